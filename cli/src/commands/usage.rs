//! `tepui usage`: reports the resource hours that were allocated in a range of days.

use crate::{
    Context,
    exit_code::FailureKind,
    output::{self, TableStyle},
};
use anyhow::{Result, ensure};
use serde_json::Value;
use std::{process::ExitCode, time::Duration};
use tepui_operator_api::{StatusCode, error_for_status, text};

const TIMEOUT: Duration = Duration::from_secs(60);
const AMOUNTS: [&str; 3] = ["cpu_hours", "mem_gb_hours", "gpu_hours"];

/// Options of `tepui usage`.
#[derive(Debug, clap::Args)]
pub(crate) struct UsageOptions {
    /// What to group by, separated by commas
    #[arg(
        long,
        value_name = "FIELDS",
        value_delimiter = ',',
        default_value = "role"
    )]
    #[arg(value_parser = ["day", "role", "owner", "service", "job"])]
    by: Vec<String>,
    /// First day in UTC, such as 2026-12-01 (default: the range has 30 days)
    #[arg(long, value_name = "DATE")]
    from: Option<String>,
    /// Last day in UTC (default: today)
    #[arg(long, value_name = "DATE")]
    to: Option<String>,
    /// Count only this role
    #[arg(long)]
    role: Option<String>,
    /// Count only this owner
    #[arg(long)]
    owner: Option<String>,
    /// Count only this service
    #[arg(long)]
    service: Option<String>,
    /// Count only this job
    #[arg(long)]
    job: Option<String>,
    /// Print CSV
    #[arg(long)]
    csv: bool,
}

/// Runs `tepui usage`.
pub(crate) async fn run(context: &Context, options: UsageOptions) -> Result<ExitCode> {
    ensure!(
        !(options.csv && context.json),
        FailureKind::Usage.error("give either --csv or --json")
    );
    let service = (options.service).map(|it| format!("/{}", it.trim_matches('/')));
    let parameters = [
        ("by", Some(options.by.join(","))),
        ("from", options.from),
        ("to", options.to),
        ("role", options.role),
        ("owner", options.owner),
        ("service", service),
        ("job", options.job),
        ("format", options.csv.then(|| "csv".to_owned())),
    ];
    let given = (parameters.iter()).filter_map(|(name, it)| Some((*name, it.as_deref()?)));
    let (api, query) = (context.api()?, Vec::from_iter(given));
    let response = (api.read("/tepui/v1/accounting", &query, "*/*", TIMEOUT)).await?;
    ensure!(
        response.status() != StatusCode::NOT_FOUND,
        "the masters do not record usage: upgrade them"
    );
    let body = error_for_status(response).await?.text().await?;
    if options.csv {
        output::print_line(format_args!("{}", body.trim_end()))?;
        return Ok(ExitCode::SUCCESS);
    }
    let report: Value = serde_json::from_str(&body)?;
    if context.json {
        output::print_line(format_args!("{report:#}"))?;
    } else {
        print_table(&report, &options.by)?;
    }
    Ok(ExitCode::SUCCESS)
}

fn print_table(report: &Value, by: &[String]) -> Result<()> {
    let rows = report["rows"].as_array().map_or(&[][..], Vec::as_slice);
    let range = format!(
        "from {} to {} (UTC)",
        text(report, "from"),
        text(report, "to")
    );
    if rows.is_empty() && output::report_empty(&format!("no usage {range}")) {
        return Ok(());
    }
    let fields = Vec::from_iter(by.iter().map(String::as_str).chain(AMOUNTS));
    let headings = fields.iter().map(|it| it.to_uppercase().replace('_', "-"));
    let cells = |row: &Value| fields.iter().map(|it| format_cell(&row[*it])).collect();
    let cells = rows.iter().map(cells).collect();
    let table = output::render_table(&TableStyle::for_stdout(), headings.collect(), cells);
    output::print_lines(&table)?;
    let [cpus, mem, gpus] = AMOUNTS.map(|it| format_cell(&report["total"][it]));
    eprintln!("\ntotal {range}: {cpus} CPU hours, {mem} GB hours, {gpus} GPU hours");
    Ok(())
}

fn format_cell(value: &Value) -> String {
    match (value.as_f64(), value.as_str()) {
        (Some(hours), _) if hours > 0.0 && hours < 0.01 => "<0.01".to_owned(),
        (Some(hours), _) => format!("{hours:.2}"),
        (_, None | Some("")) => "-".to_owned(),
        (_, Some(name)) => name.to_owned(),
    }
}
