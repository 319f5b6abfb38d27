//! `suite`: runs a suite of workloads, sized to finish in about a quarter of an hour, and writes an HTML report.

use crate::{
    cluster_workloads::{leader_failover, peers},
    docker,
    harness::{interrupt, memory, report, result::RunResults, runner, table, workload::Workload},
};
use anyhow::{Context, Result};
use std::{path::PathBuf, time::Instant};

/// Options of `tepui-bench suite`.
#[derive(Debug, clap::Args)]
pub(crate) struct SuiteOptions {
    /// Output directory for the HTML report and the result files
    #[arg(long, default_value = "target/bench")]
    out: PathBuf,
    /// Use smaller sizes to preview the report
    #[arg(long)]
    quick: bool,
    /// Run only workloads whose name contains one of these strings
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
}

/// One workload run of the suite.
struct SuiteEntry {
    workload: &'static str,
    parameters: &'static [&'static str],
    sizes: &'static [&'static str],
    /// Sizes used with `--quick`.
    quick_sizes: &'static [&'static str],
}

impl SuiteEntry {
    /// Returns whether each sample of this workload takes one second.
    fn samples_take_one_second(&self) -> bool {
        matches!(self.workload, "offers" | "launch" | "launch-transports")
    }

    /// Fails if this host lacks something that the workload needs at these sizes.
    fn check_host(&self, workload: &'static Workload, sizes: &[&str]) -> Result<()> {
        match self.workload {
            "peers" => peers::check_host().and_then(|()| docker::check_default_image())?,
            "docker-instances" => docker::check_default_image()?,
            "leader-failover" => leader_failover::check_host(sizes[0].parse()?)?,
            _ => {}
        }
        runner::validate_arguments(workload, self.parameters, sizes, memory::available_bytes())
    }
}

const SUITE: &[SuiteEntry] = &[
    SuiteEntry {
        workload: "decline",
        parameters: &[],
        sizes: &["10000"],
        quick_sizes: &["300"],
    },
    SuiteEntry {
        workload: "decline",
        parameters: &["rounds=5"],
        sizes: &["1000", "10000", "100000"],
        quick_sizes: &["100", "1000"],
    },
    SuiteEntry {
        workload: "incremental",
        parameters: &[],
        sizes: &["1000", "10000", "100000"],
        quick_sizes: &["200", "1000"],
    },
    SuiteEntry {
        workload: "churn",
        parameters: &[],
        sizes: &["1000", "10000", "100000"],
        quick_sizes: &["200", "1000"],
    },
    SuiteEntry {
        workload: "suppress-revive",
        parameters: &[],
        sizes: &["10000"],
        quick_sizes: &["500"],
    },
    SuiteEntry {
        workload: "reservations",
        parameters: &[],
        sizes: &["400", "1600", "6400"],
        quick_sizes: &["100", "400"],
    },
    SuiteEntry {
        workload: "quota",
        parameters: &[],
        sizes: &["1000", "10000"],
        quick_sizes: &["200", "1000"],
    },
    SuiteEntry {
        workload: "multi-framework",
        parameters: &[],
        sizes: &["80"],
        quick_sizes: &["80"],
    },
    SuiteEntry {
        workload: "constraints",
        parameters: &[],
        sizes: &["10000"],
        quick_sizes: &["500"],
    },
    SuiteEntry {
        workload: "hoarders",
        parameters: &[],
        sizes: &["1000"],
        quick_sizes: &["1000"],
    },
    SuiteEntry {
        workload: "cell",
        parameters: &[],
        sizes: &["12500"],
        quick_sizes: &["500"],
    },
    SuiteEntry {
        workload: "trace-allocator",
        parameters: &[],
        sizes: &["500"],
        quick_sizes: &["100"],
    },
    SuiteEntry {
        workload: "scale",
        parameters: &[],
        sizes: &["10000", "100000"],
        quick_sizes: &["1000", "10000"],
    },
    SuiteEntry {
        workload: "offers",
        parameters: &[],
        sizes: &["1000"],
        quick_sizes: &["20"],
    },
    SuiteEntry {
        workload: "launch",
        parameters: &[],
        sizes: &["1000"],
        quick_sizes: &["20"],
    },
    SuiteEntry {
        workload: "launch-transports",
        parameters: &[],
        sizes: &["1000"],
        quick_sizes: &["20"],
    },
    SuiteEntry {
        workload: "tasks",
        parameters: &[],
        sizes: &["1", "4"],
        quick_sizes: &["1"],
    },
    SuiteEntry {
        workload: "tasks",
        parameters: &["kind=sleep", "tasks=400"],
        sizes: &["1", "4"],
        quick_sizes: &["1"],
    },
    SuiteEntry {
        workload: "tasks",
        parameters: &["transport=json", "tasks=3000"],
        sizes: &["1"],
        quick_sizes: &["1"],
    },
    SuiteEntry {
        workload: "trace",
        parameters: &["longest_s=600"],
        sizes: &["50"],
        quick_sizes: &["50"],
    },
    SuiteEntry {
        workload: "latency",
        parameters: &[],
        sizes: &["200"],
        quick_sizes: &["20"],
    },
    SuiteEntry {
        workload: "leader-failover",
        parameters: &[],
        sizes: &["5000"],
        quick_sizes: &["2000"],
    },
    SuiteEntry {
        workload: "docker-instances",
        parameters: &[],
        sizes: &["20"],
        quick_sizes: &["2"],
    },
    SuiteEntry {
        workload: "peers",
        parameters: &[],
        sizes: &["200"],
        quick_sizes: &["5"],
    },
];

/// Runs the suite and returns the process exit code. `name_of` maps a workload's name to the one
/// in `--only` and in the results.
///
/// # Errors
/// Fails if the output directory cannot be written. A failed workload is listed in the report
/// instead.
pub(crate) fn run(
    workloads: &[&'static Workload],
    options: &SuiteOptions,
    name_of: fn(&str) -> &str,
) -> Result<i32> {
    let out_dir = &options.out;
    std::fs::create_dir_all(out_dir)
        .with_context(|| format!("cannot create {}", out_dir.display()))?;
    let report_path = out_dir.join("index.html");
    let mut all_results: Vec<RunResults> = Vec::new();
    let (mut failures, mut skipped) = (Vec::new(), Vec::new());
    let is_selected = |name: &str| {
        options.only.is_empty() || options.only.iter().any(|it| name.contains(it.as_str()))
    };
    let entries: Vec<&SuiteEntry> = SUITE
        .iter()
        .filter(|entry| is_selected(name_of(entry.workload)))
        .collect();
    let started = Instant::now();
    for (index, entry) in entries.iter().enumerate() {
        let Some(workload) = workloads.iter().find(|it| it.name == entry.workload) else {
            continue;
        };
        eprintln!(
            "{:4.0} s  {} of {}: {} {}",
            started.elapsed().as_secs_f64(),
            index + 1,
            entries.len(),
            entry.workload,
            entry.parameters.join(" "),
        );
        let sizes = if options.quick {
            entry.quick_sizes
        } else {
            entry.sizes
        };
        if let Err(error) = entry.check_host(workload, sizes) {
            skipped.push(format!("{} was skipped: {error:#}", workload.name));
            report::write(&report_path, &all_results, &failures, &skipped)?;
            continue;
        }
        let repeats = options
            .quick
            .then_some(3)
            .filter(|_| entry.samples_take_one_second());
        match runner::run_with(workload, entry.parameters, sizes, repeats) {
            Ok(mut results) => {
                results.workload = name_of(entry.workload).to_owned();
                let file = format!("{:02}-{}.json", index + 1, results.workload);
                results.write(&out_dir.join(file))?;
                all_results.push(results);
            }
            Err(error) => failures.push((entry.workload.to_owned(), format!("{error:#}"))),
        }
        report::write(&report_path, &all_results, &failures, &skipped)?;
        if interrupt::is_requested() {
            break;
        }
    }
    print!("{}", table::format_goal_results(&all_results));
    for (name, error) in &failures {
        println!("{name} failed: {error}");
    }
    for note in &skipped {
        println!("{note}");
    }
    println!("{}", report_path.display());
    Ok(if interrupt::is_requested() {
        interrupt::EXIT_INTERRUPTED
    } else {
        i32::from(!failures.is_empty())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suite_entries_have_valid_workloads_and_parameters() {
        let workloads = crate::all_workloads();
        for entry in SUITE {
            let found = workloads.iter().find(|it| it.name == entry.workload);
            let workload = found.unwrap_or_else(|| panic!("unknown workload {}", entry.workload));
            for sizes in [entry.sizes, entry.quick_sizes] {
                let checked = runner::validate_arguments(workload, entry.parameters, sizes, None);
                assert!(checked.is_ok(), "{}: {checked:?}", entry.workload);
            }
        }
    }
}
