//! `report`: renders results as a self-contained HTML page with tables and plots.

use super::{
    format,
    plot::{distributions, goals, growth_curves},
    result::{GoalResult, GoalStatus, RunResults, write_atomically},
    statistics::quantile,
    table::{format_goal_value, status_label},
};
use anyhow::Result;
use std::{
    fmt::Write,
    path::{Path, PathBuf},
};

/// Options of `tepui-bench report`.
#[derive(Debug, clap::Args)]
pub(crate) struct ReportOptions {
    /// Result files written by `tepui-bench run --out`
    #[arg(required = true, value_name = "FILE.json")]
    files: Vec<PathBuf>,
    /// Output file
    #[arg(long, value_name = "FILE.html")]
    out: PathBuf,
}

/// Writes a report from existing result files.
///
/// # Errors
/// Fails if a file is not a result file or the report cannot be written.
pub(crate) fn run(options: &ReportOptions) -> Result<()> {
    let runs: Vec<RunResults> = options
        .files
        .iter()
        .map(|it| RunResults::read(it))
        .collect::<Result<_>>()?;
    write(&options.out, &runs, &[], &[])
}

const STYLE: &str = "
body { font: 15px/1.45 system-ui, sans-serif; max-width: 980px; margin: 2em auto; padding: 0 1em;
  color: #1a1a1a; background: #fff }
h1 { font-size: 1.6em } h2 { margin-top: 2.2em; border-top: 1px solid #ddd; padding-top: .8em }
table { border-collapse: collapse; margin: .8em 0; font-variant-numeric: tabular-nums }
th { text-align: right; font-weight: 600; color: #555; font-size: .85em }
td { text-align: right } th:first-child, td:first-child { text-align: left }
th, td { padding: .2em .9em .2em 0; border-bottom: 1px solid #eee }
td.aim { color: #00704f; font-weight: 600 } td.met { color: #00704f }
td.missed { color: #b03a00; font-weight: 600 } td.open { color: #777 }
.scroll { overflow-x: auto } svg { max-width: 100%; height: auto } .quiet { color: #666 }
";

/// Writes the report: a summary of the goals, then one section per result. `failures` lists the
/// workloads without a result, each with its error, and `notes` are shown below them.
///
/// # Errors
/// Fails if the file cannot be written.
pub(crate) fn write(
    path: &Path,
    runs: &[RunResults],
    failures: &[(String, String)],
    notes: &[String],
) -> Result<()> {
    write_atomically(path, &render_page(runs, failures, notes))
}

fn render_page(runs: &[RunResults], failures: &[(String, String)], notes: &[String]) -> String {
    let mut out = format!(
        "<!doctype html>\n<html lang=\"en\"><head><meta charset=\"utf-8\">\n<meta \
         name=\"viewport\" content=\"width=device-width\">\n<title>Tepui benchmark \
         results</title><style>{STYLE}</style></head><body>\n<h1>Tepui benchmark results</h1>\n"
    );
    if let Some(first) = runs.first() {
        out += &render_environment(first);
    }
    out += &render_summary(runs);
    for (name, error) in failures {
        let _ = writeln!(
            out,
            "<p class=\"missed\">{} failed: {}</p>",
            escape(name),
            escape(error)
        );
    }
    for note in notes {
        let _ = writeln!(out, "<p>{}</p>", escape(note));
    }
    for it in runs {
        out += &render_workload(it);
    }
    out += "</body></html>\n";
    out
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
}

fn render_environment(results: &RunResults) -> String {
    let (host, versions) = (&results.machine, &results.versions);
    let mut html = format!(
        "<p class=\"quiet\">Version {} {} ({} build) on {} cores of {}, {} of memory, Linux {}; \
         load {:.1} at the start.</p>\n",
        escape(&versions.tepui),
        escape(&versions.commit),
        escape(&versions.profile),
        host.cores,
        escape(&host.cpu),
        format::bytes(host.memory_bytes as f64),
        escape(&host.kernel),
        host.load,
    );
    if versions.profile == "debug" {
        html += "<p class=\"missed\">Debug build: timings are not representative.</p>\n";
    }
    html += "<p class=\"quiet\">Metrics in parentheses are host baselines, measured in the same run. \
         Ratios to them are meaningful, whereas absolute times depend on the host and its \
         background load.</p>\n";
    html
}

/// Renders a table with a header row. Cells are escaped, and each row supplies the CSS class of its
/// last cell.
fn render_table(
    columns: &[&str],
    rows: impl Iterator<Item = (Vec<String>, &'static str)>,
) -> String {
    let mut out = "<div class=\"scroll\"><table><tr>".to_owned();
    for it in columns {
        let _ = write!(out, "<th>{}</th>", escape(it));
    }
    out += "</tr>\n";
    for (cells, class) in rows {
        out += "<tr>";
        let last = cells.len().saturating_sub(1);
        for (index, it) in cells.iter().enumerate() {
            let class = if index == last && !class.is_empty() {
                format!(" class=\"{class}\"")
            } else {
                String::new()
            };
            let _ = write!(out, "<td{class}>{}</td>", escape(it));
        }
        out += "</tr>\n";
    }
    out + "</table></div>\n"
}

fn verdict_row(verdict: &GoalResult) -> (Vec<String>, &'static str) {
    let class = match verdict.standing {
        GoalStatus::Aim => "aim",
        GoalStatus::Met => "met",
        GoalStatus::Missed => "missed",
        GoalStatus::Open => "open",
    };
    let cells = vec![
        verdict.name.clone(),
        verdict
            .size
            .map_or("all".to_owned(), |it| format::number(it as f64)),
        verdict.value.map_or("-".to_owned(), |value| {
            format_goal_value(value, verdict.unit)
        }),
        format_goal_value(verdict.must, verdict.unit),
        format_goal_value(verdict.aim, verdict.unit),
        status_label(verdict).to_owned(),
    ];
    (cells, class)
}

fn render_summary(runs: &[RunResults]) -> String {
    let rows = runs.iter().flat_map(|results| {
        results.verdicts.iter().map(move |it| {
            let (mut cells, class) = verdict_row(it);
            cells.insert(0, results.workload.clone());
            (cells, class)
        })
    });
    let columns = ["workload", "number", "size", "measured", "must", "aim", ""];
    let table = render_table(&columns, rows);
    format!("<h2>Goals</h2>\n{}{table}", goals(runs))
}

fn render_workload(it: &RunResults) -> String {
    let mut out = format!(
        "<h2>{}</h2>\n<p>{}.</p>\n",
        escape(&it.workload),
        escape(&it.about)
    );
    if let Some(point) = it.points.last() {
        let size = it.size_parameter.as_deref();
        let parameters = point.parameters.iter();
        let parameters: Vec<String> = parameters
            .filter(|(name, _)| it.points.len() == 1 || Some(name.as_str()) != size)
            .map(|(name, value)| format!("{name}={}", value.to_string().trim_matches('"')))
            .collect();
        let _ = writeln!(
            out,
            "<p class=\"quiet\">{}, seed {}, {:.1} s{}</p>",
            escape(&parameters.join(", ")),
            it.seed,
            it.seconds,
            if it.interrupted {
                "; interrupted: results are incomplete"
            } else {
                ""
            },
        );
    }
    let size = it.size_parameter.as_deref().unwrap_or("size");
    let rows = it.points.iter().flat_map(|point| {
        point.metrics.iter().map(move |metric| {
            let format_quantile =
                |fraction| format::value(quantile(&metric.samples, fraction), metric.unit);
            let counts = metric.counts.iter().filter(|(_, it)| **it != 0.0);
            let counts: Vec<String> = counts
                .map(|(name, it)| format!("{} {name}", format::number(*it)))
                .collect();
            let name = if metric.is_denominator {
                format!("({})", metric.name)
            } else {
                metric.name.clone()
            };
            let cells = vec![
                name,
                point
                    .size
                    .map_or("-".to_owned(), |it| format::number(it as f64)),
                metric.samples.len().to_string(),
                format_quantile(0.5),
                format_quantile(0.9),
                format_quantile(1.0),
                counts.join(", "),
            ];
            (cells, "quiet")
        })
    });
    let columns = [
        "metric",
        size,
        "samples",
        "median",
        "p90",
        "max",
        "counted, for one sample",
    ];
    out += &render_table(&columns, rows);
    for note in it.points.iter().flat_map(|it| &it.notes) {
        let _ = writeln!(out, "<p>{}</p>", escape(note));
    }
    let plot_input = [(it.workload.clone(), it.clone())];
    out += &match it.points.len() {
        0 | 1 => distributions(&plot_input),
        _ => growth_curves(&plot_input),
    };
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::harness::result::{MetricSamples, MetricUnit, SizeResult};

    #[test]
    fn page_is_well_formed_and_self_contained() {
        let metric = MetricSamples {
            name: "cycle <1>".into(),
            unit: MetricUnit::Seconds,
            is_denominator: false,
            samples: vec![1.0, 2.0],
            counts: [("agents".to_owned(), 3.0)].into(),
        };
        let results = RunResults {
            workload: "w".into(),
            points: vec![SizeResult {
                metrics: vec![metric],
                ..SizeResult::default()
            }],
            ..RunResults::default()
        };
        let page = render_page(
            &[results],
            &[("x".into(), "a & b".into())],
            &["y <skipped>".into()],
        );
        assert!(page.contains("y &lt;skipped&gt;"));
        assert!(page.contains("<svg") && page.ends_with("</html>\n"));
        assert!(page.contains("cycle &lt;1&gt;") && page.contains("a &amp; b"));
        // The only URLs are XML namespaces.
        assert_eq!(
            page.matches("http").count(),
            page.matches("http://www.w3.org/2000/svg").count()
        );
        for tag in ["table", "svg", "html", "body", "div", "p", "h2"] {
            let open = page.matches(&format!("<{tag}>")).count()
                + page.matches(&format!("<{tag} ")).count();
            assert_eq!(open, page.matches(&format!("</{tag}>")).count(), "{tag}");
        }
    }
}
