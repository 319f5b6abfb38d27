//! Formats workloads and results as tables for the terminal.

use super::{
    format,
    result::{GoalResult, GoalStatus, MetricGrowth, MetricSamples, MetricUnit, RunResults},
    statistics::quantile,
    workload::{NO_LIMIT, Workload},
};
use comfy_table::{CellAlignment, ContentArrangement, Table, presets::NOTHING};

/// Creates a borderless table with the given column headings.
pub(crate) fn new_table(columns: &[&str]) -> Table {
    let mut table = Table::new();
    table
        .load_style(NOTHING)
        .set_content_arrangement(ContentArrangement::Disabled)
        .set_header(columns.iter().map(|it| it.to_uppercase()));
    for (index, column) in table.column_iter_mut().enumerate() {
        column.set_padding((0, 2));
        if index > 0 {
            column.set_cell_alignment(CellAlignment::Right);
        }
    }
    table
}

/// Formats the workloads with their parameters and goals.
pub(crate) fn format_workloads(workloads: &[&Workload]) -> String {
    let mut output = String::new();
    for workload in workloads {
        output += &format!("{}\n  {}\n", workload.name, workload.description);
        let mut parameters = Table::new();
        parameters.load_style(NOTHING);
        for parameter in workload.parameters {
            let name = if workload.size == Some(parameter.name) {
                format!("{} (--sizes)", parameter.name)
            } else {
                parameter.name.to_owned()
            };
            parameters.add_row([
                name,
                parameter.describe_allowed_values(),
                parameter.help.into(),
            ]);
        }
        for line in parameters.lines() {
            output += &format!("   {}\n", line.trim_end());
        }
        for goal in workload.goals {
            if goal.aim == NO_LIMIT {
                output += &format!("    ratio: {}\n", goal.name());
                continue;
            }
            let must = if goal.must == NO_LIMIT {
                String::new()
            } else {
                format!(" must be {},", format::significant_digits(goal.must))
            };
            let aim = format::significant_digits(goal.aim);
            output += &format!("    goal: {}:{must} aim {aim}\n", goal.name());
        }
        output += "\n";
    }
    output
}

/// Formats the results of a run.
pub(crate) fn format_results(results: &RunResults) -> String {
    let size = results.size_parameter.as_deref().unwrap_or("size");
    let mut rows = new_table(&[
        "metric", size, "samples", "p10", "median", "p90", "p99", "max",
    ]);
    for point in &results.points {
        for it in &point.metrics {
            let format_quantile =
                |fraction| format::value(quantile(&it.samples, fraction), it.unit);
            rows.add_row([
                metric_label(it),
                format_size(point.size),
                it.samples.len().to_string(),
                format_quantile(0.1),
                format_quantile(0.5),
                format_quantile(0.9),
                format_quantile(0.99),
                format_quantile(1.0),
            ]);
        }
    }
    let mut output = format!("{rows}\n");
    output += &format_counts(results);
    // Omit counters that do not vary with the size; the table above already shows them.
    let is_growing = |it: &&MetricGrowth| !it.metric.contains(": ") || it.exponent.abs() >= 0.02;
    let growing: Vec<&MetricGrowth> = results.growth.iter().filter(is_growing).collect();
    if !growing.is_empty() {
        let mut rows = new_table(&["growth", "exponent", "error"]);
        for it in growing {
            let error = it.error.map_or("-".to_owned(), |it| format!("{it:.2}"));
            rows.add_row([it.metric.clone(), format!("{:.2}", it.exponent), error]);
        }
        output += &format!("\n{rows}\n");
    }
    if !results.verdicts.is_empty() {
        output += &format!("\n{}", format_goal_results(std::slice::from_ref(results)));
    }
    for note in results.points.iter().flat_map(|it| &it.notes) {
        output += &format!("{note}\n");
    }
    let (host, versions) = (&results.machine, &results.versions);
    output += &format!(
        "{} {} ({}), {} cores of {}, {} of memory, Linux {}, load {:.1}; seed {}, {:.1} s\n",
        versions.tepui,
        versions.commit,
        versions.profile,
        host.cores,
        host.cpu,
        format::bytes(host.memory_bytes as f64),
        host.kernel,
        host.load,
        results.seed,
        results.seconds,
    );
    if versions.profile == "debug" {
        output += "debug build: timings are not representative\n";
    }
    if results.interrupted {
        output += "interrupted: results are incomplete\n";
    }
    output
}

/// Formats the goals of each run with their status. Returns an empty string if there are no goals.
pub(crate) fn format_goal_results(runs: &[RunResults]) -> String {
    let mut goals = new_table(&["goal", "workload", "size", "measured", "must", "aim", ""]);
    let goal_results = runs
        .iter()
        .flat_map(|results| results.verdicts.iter().map(move |it| (results, it)));
    for (results, it) in goal_results {
        goals.add_row([
            it.name.clone(),
            results.workload.clone(),
            it.size
                .map_or("all".to_owned(), |it| format::number(it as f64)),
            it.value
                .map_or("-".to_owned(), |value| format_goal_value(value, it.unit)),
            format_goal_value(it.must, it.unit),
            format_goal_value(it.aim, it.unit),
            status_label(it).to_owned(),
        ]);
    }
    if goals.is_empty() {
        String::new()
    } else {
        format!("{goals}\n")
    }
}

fn metric_label(metric: &MetricSamples) -> String {
    if metric.is_denominator {
        format!("({})", metric.name)
    } else {
        metric.name.clone()
    }
}

fn format_size(size: Option<u64>) -> String {
    size.map_or("-".to_owned(), |it| format::number(it as f64))
}

/// Formats a goal's measured, required or target value.
pub(crate) fn format_goal_value(value: f64, unit: Option<MetricUnit>) -> String {
    match unit {
        _ if value == NO_LIMIT => "-".to_owned(),
        None => format::significant_digits(value),
        Some(unit) => format::value(value, unit),
    }
}

/// Formats the timing-independent counters for one sample of each metric. Returns an empty string
/// if there are none.
fn format_counts(results: &RunResults) -> String {
    let mut names: Vec<&str> = Vec::new();
    let metrics = results.points.iter().flat_map(|it| &it.metrics);
    for name in metrics.flat_map(|it| it.counts.keys()) {
        if !names.contains(&name.as_str()) {
            names.push(name);
        }
    }
    if names.is_empty() {
        return String::new();
    }
    let size = results.size_parameter.as_deref().unwrap_or("size");
    let mut rows = new_table(&[&["a sample of", size], &names[..]].concat());
    for point in &results.points {
        for it in point.metrics.iter().filter(|it| !it.counts.is_empty()) {
            let counts = names.iter().map(|name| it.counts.get(*name));
            let counts = counts.map(|it| it.map_or(String::new(), |it| format::number(*it)));
            let row = [metric_label(it), format_size(point.size)].into_iter();
            rows.add_row(row.chain(counts));
        }
    }
    format!("\n{rows}\n")
}

/// Returns the display label for a goal's status.
pub(crate) fn status_label(verdict: &GoalResult) -> &'static str {
    match verdict.standing {
        GoalStatus::Aim => "aim reached",
        GoalStatus::Met if verdict.aim == NO_LIMIT => "no aim",
        GoalStatus::Met if verdict.must == NO_LIMIT => "aim not reached",
        GoalStatus::Met => "met",
        GoalStatus::Missed => "MISSED",
        GoalStatus::Open => "not measured",
    }
}
