//! `torture`: runs real masters, agents and frameworks under fault injection; see
//! `tepui_tests::torture`.

use anyhow::{Context, Result, bail};
use clap::Parser;
use std::{path::PathBuf, process::ExitCode};
use tepui_tests::torture::{self, faults::Fault, net};

/// Injects crashes, pauses, network partitions and full disks into a cluster under load, and checks
/// what its clients observed. Requires root to create network namespaces.
#[derive(Debug, Parser)]
struct TortureArgs {
    /// Duration of fault injection, in seconds
    #[arg(long, default_value_t = 300)]
    seconds: u64,
    /// Number of masters
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=5))]
    masters: u8,
    /// Number of agents
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=9))]
    agents: u8,
    /// Number of frameworks; they alternate between gRPC and HTTP
    #[arg(long, default_value_t = 2)]
    frameworks: usize,
    /// Concurrent tasks per framework
    #[arg(long, default_value_t = 20)]
    tasks: usize,
    /// Concurrent tasks of an extra framework whose tasks exit immediately (100 keep two cores
    /// busy)
    #[arg(long, default_value_t = 0, value_name = "TASKS")]
    hurried: usize,
    /// Percentage of tasks that run in Docker
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(0..=100))]
    docker: u64,
    /// Third-party frameworks, comma-separated: http, pymesos, none
    #[arg(
        long,
        value_delimiter = ',',
        value_name = "NAMES",
        default_value = "http,pymesos"
    )]
    foreign: Vec<String>,
    /// Number of state service clients
    #[arg(long, default_value_t = 5)]
    registers: u64,
    /// Fault kinds, comma-separated (default: all)
    #[arg(long, value_delimiter = ',', value_name = "NAMES")]
    faults: Vec<String>,
    /// Random seed (default: random)
    #[arg(long)]
    seed: Option<u64>,
    /// Keep state and logs in this directory
    #[arg(long, value_name = "DIR")]
    keep: Option<PathBuf>,
}

#[tokio::main]
async fn main() -> Result<ExitCode> {
    let args = TortureArgs::parse();
    let mut faults = Vec::new();
    for name in &args.faults {
        let all: Vec<&str> = Fault::ALL.iter().map(|it| it.name()).collect();
        let unknown_fault = || {
            format!(
                "unknown fault {name:?} in --faults; expected one of {}",
                all.join(", ")
            )
        };
        faults.push(Fault::parse(name).with_context(unknown_fault)?);
    }
    if faults.is_empty() {
        faults.extend(Fault::ALL);
    }
    let third_party = third_party_interpreters(&args.foreign)?;
    if args.docker > 0 {
        prepare_docker()?;
    }
    if let Some(status) = net::reexec_in_namespaces()? {
        return match status.code() {
            Some(code) => Ok(ExitCode::from(u8::try_from(code)?)),
            None => bail!("terminated by a signal: {status}"),
        };
    }
    let seed = args.seed.unwrap_or_else(|| {
        let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
        now.map_or(0, |it| u64::from(it.subsec_nanos()))
    });
    println!("==> seed {seed}");
    let temp_dir = tempfile::Builder::new()
        .prefix("tepui-torture-")
        .tempdir()?;
    let dir = match &args.keep {
        Some(dir) => std::path::absolute(dir)?,
        None => temp_dir.path().to_owned(),
    };
    let report = torture::run(torture::TortureOptions {
        seconds: args.seconds,
        masters: args.masters.into(),
        agents: args.agents.into(),
        frameworks: args.frameworks,
        tasks: args.tasks,
        short_tasks: args.hurried,
        docker_percent: args.docker,
        third_party,
        state_clients: args.registers,
        faults,
        seed,
        dir: dir.clone(),
    })
    .await;
    // The mounts under the directory last until this process exits; it can only be removed
    // afterwards.
    let report = match report {
        Ok(report) => report,
        Err(error) => {
            println!("==> {error:#}");
            println!("    state and logs: {}", temp_dir.keep().display());
            return Ok(ExitCode::FAILURE);
        }
    };
    for (name, (count, gap)) in &report.faults {
        println!("    {name:18} {count:4} times, longest offer gap {gap:.2} s");
    }
    for (state, count) in &report.tasks {
        println!("    {state:18} {count:6} tasks");
    }
    println!("    {:6} calls to the state service", report.state_calls);
    if report.violations.is_empty() {
        println!("==> passed: no invariant violations");
        return Ok(ExitCode::SUCCESS);
    }
    for violation in &report.violations {
        println!("!!! {violation}");
    }
    println!("    state and logs: {}", temp_dir.keep().display());
    Ok(ExitCode::FAILURE)
}

/// Returns the name and Python interpreter of each third-party framework.
fn third_party_interpreters(names: &[String]) -> Result<Vec<(&'static str, String)>> {
    let mut interpreters = Vec::new();
    for name in names {
        match name.as_str() {
            "http" => interpreters.push(("http", "python3".to_owned())),
            "pymesos" => interpreters.push(("pymesos", tepui_tests::cluster::pymesos_python()?)),
            "none" => {}
            _ => bail!("unknown framework {name:?} in --foreign; expected http, pymesos or none"),
        }
    }
    Ok(interpreters)
}

/// Starts the Docker engine and prepares the test image. Must run before entering the isolated
/// network namespace.
fn prepare_docker() -> Result<()> {
    let scripts = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../scripts");
    for script in ["docker.sh", "test-image.sh"] {
        let status = std::process::Command::new(scripts.join(script)).status()?;
        if !status.success() {
            bail!("scripts/{script} failed with {status}; pass --docker=0 to run without Docker");
        }
    }
    Ok(())
}
