//! `tepui-marathon import`: takes groups and apps over from a Marathon that runs.
//!
//! ```text
//!  GET /v2/groups  ──found──▶ groups, definitions ──each asked about here (dryRun)──▶ plan
//!  of the old one             of this one, too                                         │ shown, agreed
//!                                                    PUT /v2/groups, /v2/apps here ◀───┘
//! ```
//!
//! # Invariants
//! - The old one is only read.
//! - What runs here is never ended, scaled or replaced unasked: to repeat it does no harm.
//! - Something that cannot be taken keeps nothing else back.

mod source;
mod plan;

use anyhow::{Context as _, Result, bail, ensure};
use clap::Parser;
use source::{Found, Group, Part, bundles, list, text};
use plan::{Fate, Wishes};
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    process::ExitCode,
};
use tepui_driver::import::{Accounts, Side, agreed, say};

/// Takes groups and apps over from a Marathon that runs, with as many instances as they have there.
///
/// Shows first what it will do. The old Marathon is only read, and what runs here already is left as
/// it is: it may be repeated at any time.
#[derive(Debug, Parser)]
#[command(name = "tepui-marathon import", bin_name = "tepui-marathon import")]
struct Options {
    /// The Marathon to take from: http://[USER:PASSWORD@]HOST:PORT
    #[arg(value_name = "URL")]
    from: String,
    /// The tepui-marathon that takes them
    #[arg(long, value_name = "URL", default_value = "http://127.0.0.1:8080")]
    to: String,
    /// Only this group or app, with all that is in it; may be repeated
    #[arg(long, value_name = "ID")]
    only: Vec<String>,
    /// Define apps without any instance; the same command without this starts them later
    #[arg(long, conflicts_with = "replace")]
    suspended: bool,
    /// Replace definitions that are different here, too
    #[arg(long)]
    replace: bool,
    /// Do not ask
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    accounts: Accounts,
}

/// Runs it with what follows `import` on the command line. It fails when something could not be taken.
pub(crate) async fn run(arguments: impl Iterator<Item = String>) -> ExitCode {
    tepui_driver::import::run("tepui-marathon import", arguments, import).await
}

/// Whether everything could be taken.
async fn import(options: Options) -> Result<bool> {
    let (old, new) = options.accounts.sides(&options.from, &options.to)?;
    let version = check(&old, &new).await?;
    say(&format!(
        "{} (Marathon {version}) -> {}\n\n",
        old.url, new.url
    ));

    let part = Part::new(&options.only);
    let there = Found::new(&old.get("/v2/groups").await?, &part);
    let here = Found::new(&new.get("/v2/groups").await?, &Part::default());
    let wishes = Wishes {
        suspended: options.suspended,
        replace: options.replace,
    };
    let mut plan = Plan {
        groups: groups(&there, &here, options.replace),
        fates: fates(wishes, &there, &here, &new).await?,
    };
    // Versions before 1.4 have none, and no such path.
    let pods = old.get("/v2/pods").await.unwrap_or_default();
    for pod in pods.as_array().into_iter().flatten() {
        let id = text(pod, "id");
        if part.has(id) {
            let why = "a pod: give each of its containers an app of its own, in one group";
            plan.fates
                .insert(id.to_owned(), Fate::Refuse(why.to_owned()));
        }
    }
    ensure!(
        !plan.fates.is_empty() || !plan.groups.is_empty(),
        "there is nothing to take"
    );
    say(&plan.to_string());
    say(&secrets(&plan, &there, &new).await?);

    let mut is_whole = !plan.fates.values().any(|it| matches!(it, Fate::Refuse(_)));
    if plan.is_done() {
        say("\nnothing is left to be done\n");
    } else if agreed(options.yes)? {
        is_whole &= plan.apply(wishes, &there, &new).await;
    }
    Ok(is_whole)
}

/// Looks whether these two are what they should be; the old one's version.
async fn check(old: &Side, new: &Side) -> Result<String> {
    let there = old.get("/v2/info").await?;
    let here = new.get("/v2/info").await.context("--to")?;
    // It would do what it is only asked about.
    if !text(&here, "buildref").starts_with("tepui-") {
        bail!("--to: {} is no tepui-marathon", new.url);
    }
    let id = text(&here, "frameworkId");
    if !id.is_empty() && id == text(&there, "frameworkId") {
        bail!("{} and {} are the same", old.url, new.url);
    }
    Ok(text(&there, "version").to_owned())
}

/// Groups that have to be made or changed before their apps come.
fn groups(there: &Found, here: &Found, replace: bool) -> BTreeMap<String, Group> {
    let is_needed = |id: &str, group: &Group| match here.groups.get(id) {
        None => !group.is_used || !group.dependencies.is_empty() || group.enforces_role,
        Some(other) => {
            let says = |it: &Group| (it.dependencies.clone(), it.enforces_role);
            replace && says(group) != says(other)
        }
    };
    let groups = there.groups.iter().filter(|(id, it)| is_needed(id, it));
    groups.map(|(id, it)| (id.clone(), it.clone())).collect()
}

/// Asks the new one about each app.
async fn fates(
    wishes: Wishes,
    there: &Found,
    here: &Found,
    new: &Side,
) -> Result<BTreeMap<String, Fate>> {
    let mut fates = BTreeMap::new();
    for (id, app) in &there.apps {
        let instances = here.apps.get(id).map(|it| it.instances);
        let path = format!("/v2/apps{id}?dryRun=true&partialUpdate=false");
        let answer = new.ask("PUT", &path, &wishes.body(app, instances)).await;
        let answer = answer.as_ref().map_err(|it| format!("{it:#}"));
        fates.insert(id.clone(), wishes.fate(app, instances, answer));
    }
    Ok(fates)
}

/// Names the secrets that are still to be set: nobody can read those of Marathon.
async fn secrets(plan: &Plan, there: &Found, new: &Side) -> Result<String> {
    let taken = plan
        .fates
        .iter()
        .filter(|(_, it)| !matches!(it, Fate::Refuse(_)));
    let apps = taken.filter_map(|(id, _)| there.apps.get(id));
    let mut missing: BTreeSet<&str> = apps.flat_map(|it| it.secrets()).collect();
    if missing.is_empty() {
        return Ok(String::new());
    }
    let known = new.get("/v2/secrets").await?;
    for name in list(&known, "secrets").iter().filter_map(Value::as_str) {
        missing.remove(name);
    }
    let lines = missing.iter().map(|it| {
        format!(
            "  secret  {it}  is missing here: curl -T FILE {}/v2/secrets/{it}\n",
            new.url
        )
    });
    Ok(lines.collect())
}

/// All that is to be done.
struct Plan {
    groups: BTreeMap<String, Group>,
    fates: BTreeMap<String, Fate>,
}

impl std::fmt::Display for Plan {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for (id, group) in &self.groups {
            write!(to, "  group   {id}")?;
            if !group.dependencies.is_empty() {
                write!(to, "  after {}", group.dependencies.join(", "))?;
            }
            if group.enforces_role {
                write!(to, "  with its name as role")?;
            }
            writeln!(to)?;
        }
        to.write_str(&plan::show(&self.fates))
    }
}

impl Plan {
    fn is_done(&self) -> bool {
        self.groups.is_empty() && self.fates.values().all(|it| it.instances().is_none())
    }

    /// Whether all of it was taken; what was not is said.
    async fn apply(&self, wishes: Wishes, there: &Found, new: &Side) -> bool {
        let mut failed = 0;
        let mut refused = |what: &str, error| {
            say(&format!("  cannot  {what}  {error:#}\n"));
            failed += 1;
        };
        for (id, group) in &self.groups {
            let mut body = json!({ "dependencies": group.dependencies });
            if id.rfind('/') == Some(0) {
                body["enforceRole"] = group.enforces_role.into();
            }
            let path = format!("/v2/groups{id}?queue=true");
            if let Err(error) = new.ask("PUT", &path, &body).await {
                refused(id, error);
            }
        }
        let changed = self.fates.iter().filter(|(_, it)| it.instances().is_some());
        let changed: Vec<String> = changed.map(|(id, _)| id.clone()).collect();
        let mut count = 0;
        for bundle in bundles(&changed, there) {
            let apps = bundle.iter().filter_map(|id| {
                let instances = self.fates.get(id)?.instances();
                Some(wishes.body(there.apps.get(id)?, instances))
            });
            let body = Value::Array(apps.collect());
            let path = "/v2/apps?partialUpdate=false&queue=true";
            match new.ask("PUT", path, &body).await {
                Ok(_) => count += bundle.len(),
                Err(error) => refused(&bundle.join(", "), error),
            }
        }
        say(&format!(
            "\n{count} taken; `tepui service list` shows how they do\n"
        ));
        failed == 0
    }
}
