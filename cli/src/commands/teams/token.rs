//! `tepui token`: secrets with a scope and an expiry, for CI and other programs.

use super::{
    Grant, GrantName, change, fetch_directory, grants_of, leaving::CreatedTokens, rows, whoami,
};
use crate::{
    Context,
    confirm::{self, Impact},
    exit_code::FailureKind,
    output::{self, TableColumn},
    time_format,
};
use anyhow::{Result, ensure};
use clap::Subcommand;
use serde_json::json;
use std::{process::ExitCode, time::Duration};
use tepui_cli_connection::sessions::is_login_token;
use tepui_operator_api::{Api, text};
use tepui_service::auth::teams::{Grants, PERSON_PREFIX};

/// Options of `tepui token`.
#[derive(Debug, clap::Args)]
pub(crate) struct TokenOptions {
    #[command(subcommand)]
    command: TokenCommand,
}

#[derive(Debug, Subcommand)]
enum TokenCommand {
    /// List your tokens and those that you manage
    #[command(visible_alias = "ls")]
    List,
    /// Create a token and print it, once; use it as TEPUI_SECRET, a bearer token or a password
    Create(CreateOptions),
    /// Revoke a token, which also ends its streams and shells, and list the tokens that it has created
    #[command(visible_aliases = ["rm", "remove", "delete"])]
    Revoke {
        /// OWNER/NAME
        name: String,
        #[command(flatten)]
        created: CreatedTokens,
    },
}

#[derive(Debug, clap::Args)]
struct CreateOptions {
    /// TEAM/NAME for a team's token, or USER/NAME for one that ends with its user's access; NAME
    /// alone is your own
    name: String,
    /// Its level, or a component
    #[arg(long, value_enum, default_value = "deployer")]
    level: GrantName,
    /// Limit a user's token to this team (default: wherever the user has access)
    #[arg(long, value_name = "TEAM")]
    team: Option<String>,
    /// How long it works, such as 12h or 365d
    #[arg(long, value_name = "TIME", default_value = "90d", value_parser = time_format::parse_duration)]
    expires: Duration,
}

const COLUMNS: [TableColumn; 4] = [
    ("TOKEN", |it| text(it, "name").to_owned()),
    ("GRANTS", |it| grants_of(it).to_string()),
    ("EXPIRES", |it| {
        match it["expires"].as_f64().unwrap_or_default() - time_format::now() {
            left if left > 0.0 => format!("in {}", output::format_duration(left)),
            _ => "expired".to_owned(),
        }
    }),
    ("CREATED BY", |it| text(it, "created_by").to_owned()),
];

/// Runs a `tepui token` subcommand.
pub(crate) async fn run(context: &Context, options: TokenOptions) -> Result<ExitCode> {
    let api = context.api()?;
    match options.command {
        TokenCommand::List => {
            let directory = fetch_directory(&api).await?;
            let empty_message = "no tokens found; create one with `tepui token create TEAM/NAME`";
            output::print_table_or(context, rows(&directory, "tokens"), &COLUMNS, empty_message)?;
        }
        TokenCommand::Create(options) => create(context, &api, options).await?,
        TokenCommand::Revoke { name, created } => {
            let name = full_name(&api, name).await?;
            confirm::prompt(
                context,
                Impact::Irreversible,
                &format!("Revoke token {name}?"),
            )?;
            let done = format!("revoked token {name}");
            created
                .end(context, &api, "revoke_token", &name, &done)
                .await?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns `OWNER/NAME`. The default owner is the caller.
async fn full_name(api: &Api, name: String) -> Result<String> {
    Ok(if name.contains('/') {
        name
    } else {
        let caller = whoami(api).await?;
        let caller = text(&caller, "principal");
        let user = caller.rsplit_once('/').filter(|_| is_login_token(caller));
        format!("{}/{name}", user.map_or(caller, |(user, _)| user))
    })
}

async fn create(context: &Context, api: &Api, options: CreateOptions) -> Result<()> {
    let (name, directory) = (
        full_name(api, options.name).await?,
        fetch_directory(api).await?,
    );
    let owner = name.rsplit_once('/').map_or("", |it| it.0);
    let message = "name: the provider's people have no personal tokens; use a team's token";
    ensure!(
        !owner.starts_with(PERSON_PREFIX),
        FailureKind::Usage.error(message)
    );
    let find = |list| rows(&directory, list).iter().find(|it| it["name"] == owner);
    let team = options.team.as_deref().or(find("teams").map(|_| owner));
    let scope = match (options.level.into(), team) {
        (Grant::Level(level), Some(team)) => Grants::of(Some(team), level),
        (Grant::Level(level), None) => {
            let held = find("users").map(grants_of).unwrap_or_default();
            held.limited_to(&Grants::of(None, level))
        }
        (Grant::Component(component), _) => Grants {
            components: [component].into(),
            ..Grants::default()
        },
    };
    let message = format!("{owner:?} is no team or user with access that you manage");
    ensure!(!scope.is_empty(), FailureKind::NotFound.error(message));
    confirm::prompt(
        context,
        Impact::Normal,
        &format!("Create token {name} ({scope})?"),
    )?;
    let fields = json!({"name": name, "scope": scope, "seconds": options.expires.as_secs()});
    let token = change(api, "create_token", fields).await?["token"].take();
    eprintln!("tepui: this is the token {name} ({scope}); it cannot be shown again");
    if directory["enforced"] != true {
        eprintln!("tepui: it works once teams are on; see `tepui auth enable`");
    }
    let result = json!({"name": name, "grants": scope, "token": token});
    output::print_result(context, &result, text(&result, "token"))
}
