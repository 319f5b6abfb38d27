//! `tepui-bench`: the benchmark harness.
//!
//! Allocator workloads run in this process; the others drive a cluster over real sockets. Each
//! workload also measures a host baseline in the same run (bare loops, raw disk, loopback). Ratios
//! to the baseline are meaningful, whereas absolute numbers depend on the host. `docs/internals/benchmarking.md`
//! explains how to read the results.

mod allocator;
mod baseline;
mod baseline_isolated;
mod baseline_spawn;
mod cluster;
mod cluster_workloads;
mod cpu;
mod docker;
mod failover;
mod harness;
mod http_client;
mod large_state;
mod noop_agent;
mod replay;
mod scheduling;
mod suite;
mod system_calls;
mod teams;
mod trace;

use clap::{Parser, Subcommand};
use cluster_workloads::{discovery, json_commands, launch_command};
use harness::{
    compare, memory, plot, report as page, runner, table,
    workload::{Workload, current_name, old_name},
};
use std::process::exit;

#[global_allocator]
static ALLOCATOR: memory::CountingAllocator = memory::CountingAllocator;

/// Benchmarks for Tepui
#[derive(Debug, Parser)]
#[command(version = tepui_service::observability::version::with_commit())]
#[command(about)]
struct BenchCli {
    #[command(subcommand)]
    command: BenchCommand,
}

#[derive(Debug, Subcommand)]
enum BenchCommand {
    /// List the workloads with their parameters and limits
    List,
    /// Run a workload
    Run(runner::WorkloadRunOptions),
    /// Test whether two result files, or two binaries run alternately, differ by more than noise
    Compare(compare::CompareOptions),
    /// Plot results as SVG
    Plot(plot::PlotOptions),
    /// Write an HTML report from result files
    Report(page::ReportOptions),
    /// Run the benchmark suite (takes up to 15 minutes) and write an HTML report
    Suite(suite::SuiteOptions),
    /// Alias of `suite` that writes results under the workloads' old names
    #[command(hide = true)]
    Tour(suite::SuiteOptions),
    /// Generate a random job trace for the `trace` workload
    GenerateTrace(trace::GenerateTraceOptions),
    /// Drive a standalone allocator with commands in JSON lines
    Replay(replay::ReplayOptions),
    /// Replay job logs and task lists through the job scheduler, beside EASY backfill and best fit
    Scheduling(scheduling::SchedulingOptions),
    /// Run the `launch` workload with no-op agents and print its totals as JSON
    Launch(launch_command::LaunchOptions),
    /// Measure the time from leader failure to the next offer, by cluster size
    Failover(failover::FailoverOptions),
    /// Measure writes committed by a quorum of masters, compared with raw disk appends
    Commit(json_commands::CommitOptions),
    /// Measure the snapshot transfer to a master that joins a large cluster
    Snapshot(json_commands::SnapshotOptions),
    /// Compare launches through the agent with direct create and start on the same Docker engine
    Docker(json_commands::DockerOptions),
    /// Serve HTTP as a task of the `discovery` workload
    #[command(hide = true)]
    WebApp(discovery::WebAppOptions),
    /// Run no-op agents for the failover benchmarks
    #[command(hide = true)]
    NoopAgents(noop_agent::NoopAgentsOptions),
    /// Any other subcommand is treated as a workload name, as in `run`.
    #[command(external_subcommand)]
    Workload(Vec<String>),
}

/// Returns all workloads that the `run` command supports.
fn all_workloads() -> Vec<&'static Workload> {
    [allocator::ALL, cluster_workloads::ALL].concat()
}

/// Runs the command that the command line names, and exits.
pub fn main() {
    match run(BenchCli::parse()) {
        Ok(status) => exit(status),
        Err(error) => {
            eprintln!("error: {error:#}");
            exit(1)
        }
    }
}

/// Runs the subcommand and returns the exit status.
fn run(arguments: BenchCli) -> anyhow::Result<i32> {
    Ok(match arguments.command {
        BenchCommand::List => {
            print!("{}", table::format_workloads(&all_workloads()));
            0
        }
        BenchCommand::Run(options) => runner::run(&all_workloads(), &options)?,
        BenchCommand::Compare(options) => compare::run(&options)?,
        BenchCommand::Plot(options) => {
            plot::run(&options)?;
            0
        }
        BenchCommand::Report(options) => {
            page::run(&options)?;
            0
        }
        BenchCommand::Suite(options) => suite::run(&all_workloads(), &options, current_name)?,
        BenchCommand::Tour(options) => suite::run(&all_workloads(), &options, old_name)?,
        BenchCommand::GenerateTrace(options) => {
            trace::generate(&options)?;
            0
        }
        BenchCommand::Replay(options) => {
            replay::run(&options)?;
            0
        }
        BenchCommand::Scheduling(options) => print_json(&scheduling::run(&options)?),
        BenchCommand::Launch(options) => run_json_benchmark(launch_command::run(options))?,
        BenchCommand::Failover(options) => run_json_benchmark(failover::run(options))?,
        BenchCommand::Commit(options) => print_json(&json_commands::run_commit(&options)?),
        BenchCommand::Snapshot(options) => print_json(&json_commands::run_snapshot(&options)?),
        BenchCommand::Docker(options) => print_json(&json_commands::run_docker(&options)?),
        BenchCommand::WebApp(options) => {
            discovery::run_web_app(options)?;
            0
        }
        BenchCommand::NoopAgents(options) => {
            noop_agent::run_agent_process(&options)?;
            0
        }
        BenchCommand::Workload(args) => {
            let prefix = ["tepui-bench", "run"].map(str::to_owned);
            run(BenchCli::parse_from(prefix.into_iter().chain(args)))?
        }
    })
}

/// Runs a standalone benchmark and prints its report as JSON.
fn run_json_benchmark(
    run: impl Future<Output = anyhow::Result<serde_json::Value>>,
) -> anyhow::Result<i32> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()?;
    Ok(print_json(&runtime.block_on(run)?))
}

/// Prints a report and returns the exit status.
fn print_json(report: &serde_json::Value) -> i32 {
    println!("{report:#}");
    0
}
