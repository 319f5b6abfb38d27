//! `tepui doctor`: reports the cluster's problems with their remedies.
//!
//! `survey` asks the cluster, `checks` finds the problems in the responses without I/O, and `bundle`
//! writes the archive.

mod bundle;
mod checks;
mod open_resolvers;
mod survey;

use crate::{Context, commands::archive, output};
use anyhow::Result;
use serde_json::{Value, json};
use std::{path::PathBuf, process::ExitCode};
use tepui_service::observability::alert::{Alert, AlertKind};

/// Options of `tepui doctor`.
#[derive(Debug, clap::Args)]
pub(crate) struct DoctorOptions {
    /// Also write the findings, state, settings and logs into this new .tar.gz file, without secrets
    #[arg(long, value_name = "FILE")]
    bundle: Option<PathBuf>,
}

/// Runs `tepui doctor`, which fails if it finds an error.
pub(crate) async fn run(context: &Context, options: DoctorOptions) -> Result<ExitCode> {
    let survey = survey::take(context).await?;
    let findings = checks::find_all(&survey);
    let rows = findings.iter().map(|it| {
        json!({"check": it.kind, "level": it.level, "problem": it.problem, "remedy": it.remedy})
    });
    let report = json!({"findings": Value::from_iter(rows)});
    if context.json {
        output::print_result(context, &report, "")?;
    } else {
        print(&findings, survey.has_leader())?;
    }
    if !context.json
        && survey.has_leader()
        && archive::status(&context.api()?)
            .await
            .is_ok_and(|status| !status.is_set)
    {
        eprintln!(
            "tepui: note: the cluster has no archive, so a lost host costs the logs and results of its \
             tasks, its volumes and its copies of the masters' backups; see `tepui archive set`"
        );
    }
    if let Some(path) = options.bundle {
        bundle::write(context, &survey, &report, &path).await?;
        eprintln!(
            "tepui: wrote {}; it names hosts, users and workloads",
            path.display()
        );
    }
    Ok(if findings.iter().any(Alert::is_error) {
        ExitCode::FAILURE
    } else {
        ExitCode::SUCCESS
    })
}

fn print(findings: &[Alert], has_leader: bool) -> Result<()> {
    for (kind, check) in AlertKind::ALL {
        let own = Vec::from_iter(findings.iter().filter(|it| it.kind == kind));
        if own.is_empty() {
            // Most checks need the leader's view.
            let state = if has_leader { "ok" } else { "unknown" };
            output::print_line(format_args!("{state:<8} {check}"))?;
        }
        for finding in own {
            let [problem, remedy] =
                [&finding.problem, &finding.remedy].map(|it| output::sanitize(it));
            output::print_line(format_args!(
                "{:<8} {check}: {problem}",
                finding.level.name()
            ))?;
            output::print_line(format_args!("         {remedy}"))?;
        }
    }
    Ok(())
}
