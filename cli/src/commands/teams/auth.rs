//! `tepui auth`: turns teams on, grants access, and explains the caller's own.

use super::{Grant, GrantName, change, fetch_directory, grants_of, rows, whoami};
use crate::{
    Context,
    confirm::{self, Impact},
    credentials::CREDENTIALS_HINT,
    exit_code::FailureKind,
    output::{self, TableColumn},
};
use anyhow::{Result, ensure};
use clap::{Subcommand, ValueEnum as _};
use serde_json::{Value, json};
use std::{collections::BTreeMap, process::ExitCode};
use tepui_operator_api::{Api, text};
use tepui_service::auth::teams::{Component, Denial, Grants, Level, Need};

/// Options of `tepui auth`.
#[derive(Debug, clap::Args)]
pub(crate) struct AuthOptions {
    #[command(subcommand)]
    command: AuthCommand,
}

#[derive(Debug, Subcommand)]
enum AuthCommand {
    /// Show who would lose which access, and turn teams on; grants then replace the ACLs
    Enable {
        /// Only show it
        #[arg(long = "dry_run", alias = "dry-run")]
        dry_run: bool,
        /// Go ahead although running work is affected
        #[arg(long)]
        force: bool,
        /// Also make this account a component, although it does not run yet; repeatable, and
        /// applied if teams are on already
        #[arg(long, value_name = "PRINCIPAL=COMPONENT", value_parser = parse_component)]
        grant: Vec<(String, Component)>,
    },
    /// Turn teams off; credentials files and ACLs decide again, and tokens stop working
    Disable,
    /// Give a principal a level, in place of the one that it has there, or make it a component
    Grant(GrantOptions),
    /// Take a level or a component away from a principal
    Revoke(GrantOptions),
    /// Show your principal and what it has been granted
    Whoami,
    /// Say whether you may do something, and why not; the exit status is 1 if you may not
    CanI {
        /// What you want to do
        #[arg(value_enum)]
        activity: Activity,
        /// The team to do it in (default: everywhere, also outside the teams)
        #[arg(long, value_name = "TEAM")]
        team: Option<String>,
    },
}

#[derive(Debug, clap::Args)]
struct GrantOptions {
    /// A user, an account of a credentials file or a certificate, or group:NAME for single sign-on
    #[arg(id = "grantee", value_name = "PRINCIPAL")]
    name: String,
    /// A level or a component
    #[arg(value_enum)]
    grant: GrantName,
    /// The team in which the level applies
    #[arg(long, value_name = "TEAM", conflicts_with = "cluster")]
    team: Option<String>,
    /// The level applies to the cluster, and in every team
    #[arg(long)]
    cluster: bool,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Activity {
    View,
    Deploy,
    Operate,
}

const PLAN_COLUMNS: [TableColumn; 2] = [
    ("ACCOUNT", |it| text(it, "name").to_owned()),
    ("ACCESS WITH TEAMS", |it| match grants_of(it) {
        grants if grants.is_empty() => "loses all access".to_owned(),
        grants => grants.to_string(),
    }),
];

/// Runs a `tepui auth` subcommand.
pub(crate) async fn run(context: &Context, options: AuthOptions) -> Result<ExitCode> {
    let api = context.api()?;
    match options.command {
        AuthCommand::Enable {
            dry_run,
            force,
            grant,
        } => enable(context, &api, grant, dry_run, force).await?,
        AuthCommand::Disable => {
            let question = "Turn teams off? Every account then has what the ACLs give it. By default, \
                 jobs cannot use secrets.";
            confirm::prompt(context, Impact::Irreversible, question)?;
            change(&api, "disable", json!({})).await?;
            output::print_result(context, &json!({"enforced": false}), "teams are off")?;
        }
        AuthCommand::Grant(options) => set_grant(context, &api, options, true).await?,
        AuthCommand::Revoke(options) => set_grant(context, &api, options, false).await?,
        AuthCommand::Whoami => {
            let caller = identify(&api).await?;
            let name = caller["principal"].as_str().unwrap_or("anonymous");
            let message = if caller["grants"].is_null() {
                format!("{name}; teams are off, so the masters' ACLs decide")
            } else {
                format!("{name} ({})", grants_of(&caller))
            };
            let result = json!({"principal": caller["principal"], "grants": caller["grants"]});
            output::print_result(context, &result, &message)?;
        }
        AuthCommand::CanI { activity, team } => return can_i(context, &api, activity, team).await,
    }
    Ok(ExitCode::SUCCESS)
}

/// Like [`whoami`], but fails for a caller that the masters would not admit.
async fn identify(api: &Api) -> Result<Value> {
    let caller = whoami(api).await?;
    let is_admitted = caller["login"] != true;
    ensure!(
        is_admitted,
        "the credentials are missing, wrong or expired: {CREDENTIALS_HINT}"
    );
    Ok(caller)
}

fn parse_component(text: &str) -> Result<(String, Component), &'static str> {
    let parse = |(name, it)| Some((name, GrantName::from_str(it, false).ok()?.into()));
    match text.rsplit_once('=').and_then(parse) {
        Some((name, Grant::Component(it))) => Ok((String::from(name), it)),
        _ => Err("expected PRINCIPAL= and agent, scheduler, balancer, dns or autoscaler"),
    }
}

/// Returns the plan with the `components` added. Once teams are on, it proposes nothing else, so that
/// what has been revoked stays so.
async fn plan_with(api: &Api, components: Vec<(String, Component)>) -> Result<Value> {
    let directory = fetch_directory(api).await?;
    let mut plan = if directory["enforced"] == true {
        json!({"accounts": directory["users"], "grants": {}, "effects": []})
    } else {
        api.master("/tepui/v1/teams/plan", &[]).await?
    };
    let accounts = rows(&plan, "accounts").iter();
    let accounts = accounts.map(|it| (text(it, "name").to_owned(), grants_of(it)));
    let mut accounts = BTreeMap::from_iter(accounts);
    let mut added: BTreeMap<String, Grants> = serde_json::from_value(plan["grants"].take())?;
    for (name, component) in components {
        if (accounts.entry(name.clone()).or_default().components).insert(component) {
            added.entry(name).or_default().components.insert(component);
        }
    }
    let accounts = accounts
        .iter()
        .map(|(name, it)| json!({"name": name, "grants": it}));
    (plan["accounts"], plan["grants"]) = (accounts.collect(), json!(added));
    plan["applied"] = json!(directory["enforced"] != true || !added.is_empty());
    Ok(plan)
}

async fn enable(
    context: &Context,
    api: &Api,
    components: Vec<(String, Component)>,
    dry_run: bool,
    force: bool,
) -> Result<()> {
    let mut plan = plan_with(api, components).await?;
    if plan["applied"] == false {
        return output::print_result(context, &plan, "teams are on already");
    }
    if !context.json {
        output::print_text_table(rows(&plan, "accounts"), &PLAN_COLUMNS)?;
        output::print_line(format_args!(
            "\nAll other accounts and certificates lose all access, also at agents and schedulers.\n\
             --acls no longer applies. Give access with `tepui auth grant`, before or afterwards."
        ))?;
        let effects = rows(&plan, "effects").iter().filter_map(Value::as_str);
        output::print_lines(&Vec::from_iter(effects.map(output::sanitize)))?;
    }
    if !dry_run {
        confirm::prompt(context, Impact::Irreversible, "Turn teams on?")?;
        change(
            api,
            "enable",
            json!({"grants": plan["grants"], "force": force}),
        )
        .await?;
    }
    plan["applied"] = json!(!dry_run);
    let message = if dry_run {
        "nothing was changed"
    } else {
        "teams are on"
    };
    output::print_result(context, &plan, message)
}

async fn set_grant(
    context: &Context,
    api: &Api,
    options: GrantOptions,
    granted: bool,
) -> Result<()> {
    let GrantOptions { name, team, .. } = &options;
    let has_place = team.is_some() || options.cluster;
    let (kind, fields) = match options.grant.into() {
        Grant::Level(level) => {
            let message = "say where the level applies: --team TEAM or --cluster";
            ensure!(has_place, FailureKind::Usage.error(message));
            let level = granted.then_some(level);
            (
                "set_level",
                json!({"name": name, "team": team, "level": level}),
            )
        }
        Grant::Component(component) => {
            let message = "a component belongs to no team: leave out --team";
            ensure!(team.is_none(), FailureKind::Usage.error(message));
            let fields = json!({"name": name, "component": component, "granted": granted});
            ("set_component", fields)
        }
    };
    confirm::prompt(
        context,
        Impact::Normal,
        &format!("Change the access of {name}?"),
    )?;
    change(api, kind, fields).await?;
    // The caller may have given up its own access.
    let directory = fetch_directory(api).await.unwrap_or_default();
    let user = rows(&directory, "users")
        .iter()
        .find(|it| it["name"] == *name);
    let grants = user.map(grants_of).unwrap_or_default();
    if options.cluster && !granted && grants.cluster == Some(Level::Operator) {
        eprintln!("tepui: {name} stays an operator while the masters' --operators names it");
    }
    let result = json!({"name": name, "grants": grants});
    output::print_result(context, &result, &format!("{name} now has {grants}"))
}

async fn can_i(
    context: &Context,
    api: &Api,
    activity: Activity,
    team: Option<String>,
) -> Result<ExitCode> {
    let caller = identify(api).await?;
    let are_teams_on = !caller["grants"].is_null();
    ensure!(are_teams_on, "teams are off, so the masters' ACLs decide");
    let level = match activity {
        Activity::View => Level::Viewer,
        Activity::Deploy => Level::Deployer,
        Activity::Operate => Level::Operator,
    };
    let need = Need::on(team.as_deref(), level);
    let is_permitted = grants_of(&caller).permit(need, &[]);
    let message = if is_permitted {
        "yes".to_owned()
    } else {
        format!(
            "no: {}",
            Denial::new(caller["principal"].as_str(), "that", need)
        )
    };
    let result = json!({"permitted": is_permitted, "needs": need.to_string()});
    output::print_result(context, &result, &message)?;
    Ok(ExitCode::from(u8::from(!is_permitted)))
}
