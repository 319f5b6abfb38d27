//! `tepui-chronos import`: takes jobs over from a Chronos that runs.
//!
//! ```text
//!  GET jobs of the old one ──┬─ each asked about here (preview) ──▶ plan ──▶ shown, agreed ──▶ POST here
//!  GET jobs of this one ─────┘                                                   --hand-over: disabled there before
//! ```
//!
//! # Invariants
//! - The old one is only read, unless somebody says `--hand-over`.
//! - What is here already is not replaced unasked: to repeat it does no harm.
//! - A job that cannot be taken keeps no other back.

mod source;
mod plan;

use anyhow::{Result, bail, ensure};
use clap::Parser;
use source::{Body, Found};
use plan::{Fate, Plan, Wishes};
use serde_json::Value;
use std::{
    collections::BTreeMap,
    process::ExitCode,
    time::{Duration, Instant},
};
use tepui_driver::{
    import::{Accounts, Refused, Side, agreed, say},
    machine::Timestamp,
};
use tepui_operator_api::text;
use tepui_server::system;

/// A job that is due so soon may be under way to its run: it is handed over after that.
const NEAR: Duration = Duration::from_secs(3);
/// How long that may take.
const PATIENCE: Duration = Duration::from_secs(60);
/// Between two looks.
const LOOK: Duration = Duration::from_millis(500);

/// Takes jobs over from a Chronos that runs.
///
/// Shows first what it will do, and may be repeated at any time. Jobs come disabled, so that none runs twice; --hand-over
/// then disables each there and enables it here.
#[derive(Debug, Parser)]
#[command(name = "tepui-chronos import", bin_name = "tepui-chronos import")]
struct Options {
    /// The Chronos to take from: http://[USER:PASSWORD@]HOST:PORT
    #[arg(value_name = "URL")]
    from: String,
    /// The tepui-chronos that takes them
    #[arg(long, value_name = "URL", default_value = "http://127.0.0.1:4400")]
    to: String,
    /// Only this job; may be repeated
    #[arg(long, value_name = "JOB")]
    only: Vec<String>,
    /// Disable each job there, and then let it run here
    #[arg(long, alias = "hand_over")]
    hand_over: bool,
    /// Let jobs run here while they run there, too: for when that one is about to end
    #[arg(long, conflicts_with = "hand_over")]
    enabled: bool,
    /// Replace jobs that are different here, too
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
    tepui_driver::import::run("tepui-chronos import", arguments, import).await
}

/// Whether everything could be taken.
async fn import(options: Options) -> Result<bool> {
    let (old, new) = options.accounts.sides(&options.from, &options.to)?;
    let way = Way::find(old, new).await?;
    let (old, new) = (&way.old.url, &way.new.url);
    let there = Found::new(&way.jobs(&way.old).await?, &options.only);
    say(&format!("{old} (Chronos {}) -> {new}\n\n", way.version()));
    ensure!(!there.jobs.is_empty(), "there is nothing to take");
    let here = Found::new(&way.jobs(&way.new).await?, &[]);
    let wishes = Wishes {
        runs_here: options.enabled || options.hand_over,
        replace: options.replace,
    };
    let mut fates = BTreeMap::new();
    for (name, body) in &there.jobs {
        let refusal = way.refusal(body).await;
        let fate = wishes.fate(body, here.jobs.get(name), refusal);
        fates.insert(name.clone(), fate);
    }
    let plan = Plan(fates);
    say(&plan.to_string());
    let mut is_whole = plan.is_whole();
    if plan.is_done() {
        say("\nnothing is left to be done\n");
    } else if agreed(options.yes)? {
        // Parents first: older ones want them to be there.
        let order = there.order();
        let changed = order.iter().filter(|it| plan.0[**it].changes());
        let mut count = 0;
        for name in changed {
            match take(&way, &options, &there.jobs[*name], &plan.0[*name]).await {
                Ok(()) => count += 1,
                Err(error) => {
                    say(&format!("  cannot  {name}  {error:#}\n"));
                    is_whole = false;
                    // Without an answer from there nothing more is taken away here.
                    way.jobs(&way.new).await?;
                }
            }
        }
        say(&format!("\n{count} taken; `tepui job list` shows them\n"));
    }
    Ok(is_whole)
}

/// Takes one.
async fn take(way: &Way, options: &Options, body: &Body, fate: &Fate) -> Result<()> {
    let runs = matches!(fate, Fate::Start | Fate::Replace { runs: true });
    if !(runs && options.hand_over && !body.is_disabled()) {
        return way.put(&way.new, &body.with_disabled(!runs)).await;
    }
    let body = way.settled(body).await?;
    way.put(&way.old, &body.with_disabled(true)).await?;
    let Err(error) = way.put(&way.new, &body.with_disabled(false)).await else {
        return Ok(());
    };
    if error.downcast_ref::<Refused>().is_none() {
        // The answer may be all that was lost, and it must not run on both sides.
        let stops = way.put(&way.new, &body.with_disabled(true)).await;
        if let Err(error) = stops
            && error.downcast_ref::<Refused>().is_none()
        {
            let text = "nobody knows whether it runs there, so it stays disabled at the old one";
            return Err(error.context(text));
        }
    }
    // It goes on where it was.
    way.put(&way.old, &body.with_disabled(false)).await?;
    Err(error)
}

/// Both sides, and the words that both understand.
struct Way {
    old: Side,
    new: Side,
    /// `/v1/scheduler`, or `/scheduler` as before Chronos 3.
    prefix: &'static str,
}

impl Way {
    /// Looks whether these two are what they should be.
    async fn find(old: Side, new: Side) -> Result<Way> {
        let ours = new.get("/tepui/v1/timeline?from=0&to=1").await;
        if let Err(error) = ours {
            bail!("--to: {} is no tepui-chronos: {error:#}", new.url);
        }
        let mut prefix = "/v1/scheduler";
        if old.get("/v1/scheduler/jobs/summary").await.is_err() {
            prefix = "/scheduler";
        }
        let way = Way { old, new, prefix };
        let leader = async |side: &Side| {
            let answer = side.get("/v1/scheduler/leader").await.unwrap_or_default();
            text(&answer, "leader").to_owned()
        };
        let (there, here) = (leader(&way.old).await, leader(&way.new).await);
        ensure!(
            there.is_empty() || there != here,
            "{} and {} are the same",
            way.old.url,
            way.new.url
        );
        Ok(way)
    }

    fn version(&self) -> &'static str {
        match self.prefix {
            "/scheduler" => "2",
            _ => "3",
        }
    }

    async fn jobs(&self, side: &Side) -> Result<Value> {
        side.get(&format!("{}/jobs", self.prefix)).await
    }

    /// Why a job cannot be here; `None`: it can.
    async fn refusal(&self, body: &Body) -> Option<String> {
        let path = format!("{}/preview?count=1", self.prefix);
        let answer = self.new.ask("POST", &path, &body.with_disabled(true)).await;
        answer.err().map(|it| format!("{it:#}"))
    }

    async fn put(&self, side: &Side, body: &Value) -> Result<()> {
        let door = match body.get("parents") {
            Some(_) => "dependency",
            None => "iso8601",
        };
        let path = format!("{}/{door}", self.prefix);
        side.ask("POST", &path, body).await.map(drop)
    }

    /// A job as it is there now, with its next run some time ahead.
    ///
    /// Chronos moves a schedule when it starts a run: whoever writes it back just before would have that run once more.
    async fn settled(&self, body: &Body) -> Result<Body> {
        let started = Instant::now();
        loop {
            let jobs = self.jobs(&self.old).await?;
            let mut jobs = jobs.as_array().into_iter().flatten();
            let found = jobs.find(|it| text(it, "name") == body.name());
            let Some(found) = found.map(Body::new) else {
                bail!("it is gone there");
            };
            let now = Timestamp((system::now() * 1000.0) as i64);
            let is_near = found.start().is_some_and(|it| it < now.after(NEAR));
            if !is_near || started.elapsed() > PATIENCE {
                return Ok(found);
            }
            tokio::time::sleep(LOOK).await;
        }
    }
}
