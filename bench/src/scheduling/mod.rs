//! `scheduling`: replays public traces through the job scheduler's state machine in simulated time,
//! beside reference policies. The figures do not depend on the host.

mod chart;
mod packing;
mod queue;
mod world;

use anyhow::{Context as _, Result, ensure};
use std::{
    collections::BTreeMap,
    io::Read as _,
    path::{Path, PathBuf},
};

/// Maximum size of a trace, after decompression.
const MAX_TRACE_BYTES: u64 = 256 << 20;

/// The value of each figure under each policy.
type Figures = BTreeMap<String, BTreeMap<&'static str, f64>>;

/// Options of the `scheduling` command. Files whose names end in `.gz` are decompressed.
#[derive(Debug, clap::Args)]
pub(crate) struct SchedulingOptions {
    /// A job log in the Standard Workload Format
    #[arg(long, value_name = "FILE", required_unless_present = "nodes")]
    swf: Option<PathBuf>,
    /// Let the log's users take turns, as owners
    #[arg(long, requires = "swf")]
    owners: bool,
    /// Withhold the log's time limits from Tepui
    #[arg(long, requires = "swf")]
    no_limits: bool,
    /// A node list of Alibaba's GPU trace of 2023
    #[arg(long, value_name = "FILE", requires = "tasks")]
    nodes: Option<PathBuf>,
    /// A pod list of that trace
    #[arg(long, value_name = "FILE", requires = "nodes")]
    tasks: Option<PathBuf>,
    /// Number of nodes to take from the list
    #[arg(long, default_value_t = 24, value_parser = clap::value_parser!(u16).range(1..=10_000))]
    sample: u16,
    /// Number of random orders of arrival
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..=10_000))]
    orders: u16,
    /// Also plot the figures in this SVG file
    #[arg(long, value_name = "FILE")]
    plot: Option<PathBuf>,
}

pub(crate) fn run(options: &SchedulingOptions) -> Result<serde_json::Value> {
    let mut figures = Figures::new();
    if let Some(path) = &options.swf {
        let log = read(path, queue::parse)?;
        queue::compare(&log, options.owners, !options.no_limits, &mut figures)?;
    }
    if let Some((nodes, tasks)) = options.nodes.as_ref().zip(options.tasks.as_ref()) {
        let nodes = read(nodes, |it| packing::parse(it, "gpu"))?;
        let tasks = read(tasks, |it| packing::parse(it, "num_gpu"))?;
        packing::compare(
            &nodes,
            &tasks,
            options.sample.into(),
            options.orders,
            &mut figures,
        )?;
    }
    if let Some(path) = &options.plot {
        chart::draw(&figures, path).with_context(|| format!("--plot {}", path.display()))?;
    }
    Ok(serde_json::to_value(figures)?)
}

fn read<T>(path: &Path, parse: impl Fn(&str) -> Result<T>) -> Result<T> {
    let load = || {
        let file = std::fs::File::open(path)?;
        let reader: Box<dyn std::io::Read> = if path.extension().is_some_and(|it| it == "gz") {
            Box::new(flate2::read::MultiGzDecoder::new(file))
        } else {
            Box::new(file)
        };
        let mut bytes = Vec::new();
        let length = reader.take(MAX_TRACE_BYTES + 1).read_to_end(&mut bytes)?;
        ensure!(
            length as u64 <= MAX_TRACE_BYTES,
            "a trace has at most 256 MiB; use a part of it"
        );
        parse(String::from_utf8_lossy(&bytes).trim_start_matches('\u{feff}'))
    };
    load().with_context(|| path.display().to_string())
}
