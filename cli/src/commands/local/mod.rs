//! `tepui local`: runs a complete cluster in this process, optionally with a demo workload.
//!
//! The masters and agents are the production implementations. They talk to each other and to the
//! workload over loopback sockets. Tasks are children of shims or of the Docker engine, as in
//! production, so shutdown has to kill them explicitly.

mod autoscaler;
mod discovery;
mod ports;

use crate::{
    Context,
    commands::{demo, job, service::hello},
    exit_code::FailureKind,
    lists::pages::get_json,
    output::{self, format_count, try_println},
};
use anyhow::{Context as _, Result, bail};
use autoscaler::LocalAutoscaler;
use discovery::{Discovery, DiscoveryOptions};
use ports::{PortAssignment, acquire_startup_lock, is_port_free, loopback};
use std::{
    net::Ipv4Addr,
    path::PathBuf,
    process::ExitCode,
    time::{Duration, Instant},
};
use tempfile::TempDir;
use tepui_operator_api::{list, text};
use tepui_service::signals::TerminationSignals;
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::watch,
};

/// State store quota for unauthenticated frameworks, which here means all of them. It fits both
/// built-in schedulers, with 100,000 jobs, and other frameworks.
const STATE_QUOTA: &str = "3GB";
/// Share of [`STATE_QUOTA`] for each built-in scheduler.
const SCHEDULER_STATE_QUOTA: &str = "1GB";
/// Timeout for agents and schedulers to register, and for another local cluster to release the
/// startup lock.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(30);

/// Options of `tepui local`.
#[derive(Debug, clap::Args)]
pub(crate) struct LocalOptions {
    /// Number of masters; each additional master uses two ports after those of the agents
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=7))]
    masters: u16,
    /// Number of agents
    #[arg(long, default_value_t = 2)]
    agents: u16,
    /// Start an autoscaler, which adds agents on demand until there are N in all, and removes them
    /// after a minute without tasks
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=1000))]
    max_agents: Option<u16>,
    /// Port of the first master (default: 5050 or the next free port); other components use the
    /// free ports after it
    #[arg(long)]
    port: Option<u16>,
    /// Directory for cluster state (default: a temporary directory that is removed on exit)
    #[arg(long, value_name = "DIR")]
    work_dir: Option<PathBuf>,
    /// Containerizers to use, in order of preference (default: those available on this host)
    #[arg(long, value_name = "docker,process")]
    containerizers: Option<String>,
    /// Run a small demo workload and print its results; if standard input is not a terminal, stop
    /// the cluster afterwards
    #[arg(long)]
    demo: bool,
    /// Docker image for the containers of --demo; it must already be present locally
    #[arg(long, value_name = "IMAGE", requires = "demo")]
    demo_image: Option<String>,
    #[command(flatten)]
    discovery: DiscoveryOptions,
}

/// A running cluster.
struct LocalCluster {
    /// The first master listens on the port selected by `--port`.
    masters: Vec<tepui_master::MasterHandle>,
    agents: Vec<tepui_agent::AgentHandle>,
    services: tepui_marathon::MarathonHandle,
    jobs: tepui_chronos::ChronosHandle,
    discovery: Discovery,
    autoscaler: Option<LocalAutoscaler>,
    /// Removed on drop. `None` if `--work-dir` was given.
    _temp_dir: Option<TempDir>,
}

/// Starts the cluster, runs the demo if requested, and keeps running until Ctrl-C.
pub(crate) async fn run(context: &Context, options: LocalOptions) -> Result<ExitCode> {
    tepui_safe_fs::set_private_umask();
    use std::io::IsTerminal;
    if options.max_agents.is_some_and(|it| it <= options.agents) {
        let message = format!(
            "--max-agents must exceed --agents, which is {}",
            options.agents
        );
        return Err(FailureKind::Usage.error(message));
    }
    let has_docker = is_docker_available();
    let containerizers = match (&options.containerizers, has_docker) {
        (Some(chosen), _) => chosen.clone(),
        (None, true) => "docker,process".to_owned(),
        (None, false) => "process".to_owned(),
    };
    try_println!(
        "==> starting {} and {} on 127.0.0.1; tasks run {}",
        format_count(options.masters, "master"),
        format_count(options.agents, "agent"),
        match (options.containerizers.as_deref(), has_docker) {
            (None, false) => "as processes (Docker is not available)",
            (Some("process"), _) => "as processes",
            (Some(_), false) => "with the requested containerizers, but Docker is not available",
            (Some("docker"), true) => "as Docker containers",
            (_, true) => "as Docker containers and as processes",
        }
    );
    let mut shutdown = shutdown_signal()?;
    let cluster = start_cluster(&options, &containerizers).await?;
    let addresses: Vec<String> = cluster
        .masters
        .iter()
        .map(|it| it.address().to_string())
        .collect();
    let master = addresses.join(",");
    let context = Context {
        master: master.clone(),
        tls: None,
        services: None,
        jobs: None,
        ..context.clone()
    };
    let mut code = ExitCode::SUCCESS;
    let work = async {
        wait_for_agents(&context, options.agents).await?;
        wait_for_schedulers(&context).await?;
        let console = &addresses[0];
        try_println!("    console  http://{console}  (services, jobs, tasks and agents)");
        for address in &addresses {
            try_println!("    master   http://{address}  (Mesos API)");
        }
        for agent in &cluster.agents {
            try_println!("    agent    http://{}", agent.address());
        }
        let services = cluster.services.address();
        try_println!("    services http://{services}  (Marathon API)");
        let jobs = cluster.jobs.address();
        try_println!("    jobs     http://{jobs}  (Chronos API)");
        output::print_lines(&cluster.discovery.summary)?;
        if let Some(max) = options.max_agents {
            try_println!("    the autoscaler adds agents on demand, up to {max} in all");
        }
        let mut demo_url = None;
        if options.demo {
            code = demo::run(&context, options.demo_image.as_deref()).await?;
            if containerizers.split(',').any(|it| it == "process") {
                demo_url = hello::run(&context, services, cluster.discovery.balancer).await?;
                job::demo::run(&context, jobs).await?;
            }
        }
        let keeps_running = !options.demo || std::io::stdin().is_terminal();
        if keeps_running {
            try_println!("==> the cluster is up; try these commands in another terminal:");
            try_println!("    tepui --master={master} run -- echo hello");
            try_println!("    tepui --master={master} agents");
            try_println!("    tepui --master={master} service list");
            try_println!("    tepui --master={master} job list");
            if options.max_agents.is_some() {
                try_println!("    tepui --master={master} autoscaler status");
            }
            if let Some(dns) = cluster.discovery.dns {
                let (ip, port) = (dns.ip(), dns.port());
                try_println!("    dig @{ip} -p {port} +short leader.mesos");
            }
            if let Some(program) = program_outside_path() {
                try_println!(
                    "    `tepui` is not in your PATH: use {program}, or run `make install`"
                );
            }
            try_println!("    or open the console at http://{console}/ui/services/");
            try_println!("    press Ctrl-C to stop the cluster");
        }
        if let Some(url) = demo_url {
            hello::print_url(&master, &url, keeps_running)?;
        }
        if keeps_running {
            std::future::pending::<()>().await;
        }
        Ok(())
    };
    let outcome = tokio::select! {
        outcome = work => outcome,
        _ = shutdown.wait_for(|it| *it) => Ok(()),
    };
    try_println!("==> stopping the cluster and its tasks");
    cluster.discovery.shutdown().await;
    // Stop the schedulers first, or they would relaunch the killed tasks.
    cluster.services.shutdown().await;
    cluster.jobs.shutdown().await;
    if let Some(autoscaler) = cluster.autoscaler {
        autoscaler.shutdown().await;
    }
    for agent in cluster.agents {
        agent.shutdown_and_kill_tasks().await;
    }
    for master in cluster.masters {
        master.shutdown().await;
    }
    outcome.map(|()| code)
}

/// Returns the path of this executable, relative to the current directory if possible, or `None` if
/// `tepui` is in `PATH`.
fn program_outside_path() -> Option<String> {
    let program = std::env::current_exe().ok()?;
    let path = std::env::var_os("PATH").unwrap_or_default();
    if std::env::split_paths(&path).any(|it| it.join("tepui").is_file()) {
        return None;
    }
    let current_dir = std::env::current_dir().ok()?;
    let relative = program.strip_prefix(current_dir).unwrap_or(&program);
    Some(relative.display().to_string())
}

/// Returns a channel that becomes true on SIGINT, SIGTERM or SIGHUP. A SIGINT or SIGTERM during
/// shutdown exits immediately.
fn shutdown_signal() -> Result<watch::Receiver<bool>> {
    let mut signals = TerminationSignals::install()?;
    let (sender, receiver) = watch::channel(false);
    // SIGHUP means that the terminal was closed, unless `nohup` has set it to be ignored. Both the
    // shell and the kernel send it, so a second one must not force an exit.
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status.lines().find_map(|it| it.strip_prefix("SigIgn:"));
    let ignored = ignored.and_then(|it| u64::from_str_radix(it.trim(), 16).ok());
    if ignored.is_none_or(|it| it & 1 == 0) {
        let (mut hangup, sender) = (signal(SignalKind::hangup())?, sender.clone());
        tokio::spawn(async move {
            while hangup.recv().await.is_some() {
                sender.send_replace(true);
            }
        });
    }
    tokio::spawn(async move {
        loop {
            signals.recv().await;
            if sender.send_replace(true) {
                std::process::exit(FailureKind::Interrupted.exit_status().into());
            }
        }
    });
    Ok(receiver)
}

/// Returns whether a Docker engine responds to a ping on its socket.
fn is_docker_available() -> bool {
    use std::io::{Read, Write};
    let Ok(mut socket) = std::os::unix::net::UnixStream::connect("/var/run/docker.sock") else {
        return false;
    };
    let timeout = Some(Duration::from_secs(3));
    let ping = b"GET /_ping HTTP/1.0\r\nHost: docker\r\n\r\n";
    let mut response = [0; 12];
    socket.set_read_timeout(timeout).is_ok()
        && socket.write_all(ping).is_ok()
        && socket.read_exact(&mut response).is_ok()
        && response.ends_with(b"200")
}

async fn start_cluster(options: &LocalOptions, containerizers: &str) -> Result<LocalCluster> {
    let (dir, temp_dir) = match &options.work_dir {
        Some(dir) => (dir.clone(), None),
        None => {
            let dir = tempfile::Builder::new().prefix("tepui-local-").tempdir()?;
            (dir.path().to_owned(), Some(dir))
        }
    };
    let _startup_lock = acquire_startup_lock().await;
    let chosen =
        PortAssignment::choose(options.port, options.masters, options.agents, is_port_free)?;
    for port in chosen.in_use {
        let holder = tepui_master::port_holder(loopback(port));
        try_println!(
            "    port {port} is in use by {}; using the next free port",
            holder.as_deref().unwrap_or("another program")
        );
    }
    let ports = chosen.masters;
    let masters = start_masters(&dir, &ports).await?;
    let master_addresses: Vec<String> = ports
        .iter()
        .map(|(port, _)| loopback(*port).to_string())
        .collect();
    let first_port = options.port.map(|_| chosen.jobs.saturating_add(1));
    let discovery_plan = options.discovery.plan(first_port);
    let mut common_flags = vec![
        format!("--containerizers={containerizers}"),
        // With the default, the first usage graph would take a minute to appear.
        "--usage_interval=5secs".to_owned(),
    ];
    common_flags.extend(discovery_plan.agent_flags());
    let most_agents = options.max_agents.unwrap_or(options.agents);
    let mut agents = Vec::new();
    for (index, port) in (0..options.agents).zip(chosen.agents) {
        let work_dir = dir.join(format!("agent-{index}"));
        let mut resources = agent_resources(most_agents, index);
        // The first agent detects the host's GPUs, and is their only owner.
        if index > 0 && withhold_gpus(&work_dir)? {
            resources.push_str(";gpus:0");
        }
        let mut flags = vec![
            format!("--work_dir={}", work_dir.display()),
            format!("--master={}", master_addresses.join(",")),
            format!("--ip={}", agent_ip(index)),
            format!("--port={port}"),
            format!("--resources={resources}"),
            format!("--attributes=local:agent-{index}"),
        ];
        if options.containerizers.is_none() && tepui_agent::should_run_images_natively(&work_dir) {
            flags.push("--image_runtime=native".to_owned());
            if index == 0 {
                try_println!("==> images run too: the agents start them without Docker");
            }
        }
        flags.extend_from_slice(&common_flags);
        let agent = tepui_agent::start(&flags)
            .await
            .with_context(|| format!("failed to start agent {index}"))?;
        agents.push(agent);
    }
    let flags = |port: u16| {
        [
            format!("--master={}", master_addresses.join(",")),
            "--http_address=127.0.0.1".to_owned(),
            format!("--http_port={port}"),
            format!("--state_quota={SCHEDULER_STATE_QUOTA}"),
        ]
    };
    let mut service_flags = flags(chosen.services).to_vec();
    service_flags.extend(super::host::default_arguments(
        tepui_service::auth::hosts::Role::Marathon,
    ));
    let service_ports = ports::service_ports(ports[0].0);
    service_flags.push(format!("--local_port_min={}", service_ports.start()));
    service_flags.push(format!("--local_port_max={}", service_ports.end()));
    let services = tepui_marathon::start(&service_flags).await;
    let services = services.context("failed to start the service scheduler (tepui-marathon)")?;
    let jobs = tepui_chronos::start(&flags(chosen.jobs)).await;
    let jobs = jobs.context("failed to start the job scheduler (tepui-chronos)")?;
    let context = Context::insecure(&master_addresses);
    let discovery = Discovery::start(&options.discovery, &context, &dir, discovery_plan).await;
    let autoscaler = match options.max_agents {
        Some(max) => {
            let counts = (options.agents, max);
            let started = LocalAutoscaler::start(&context, &dir, counts, common_flags).await;
            Some(started.context("failed to start the autoscaler")?)
        }
        None => None,
    };
    Ok(LocalCluster {
        masters,
        agents,
        services,
        jobs,
        discovery,
        autoscaler,
        _temp_dir: temp_dir,
    })
}

/// Starts the masters. If there are several, they bootstrap a cluster together.
async fn start_masters(
    dir: &std::path::Path,
    ports: &[(u16, u16)],
) -> Result<Vec<tepui_master::MasterHandle>> {
    let peers: Vec<String> = ports
        .iter()
        .map(|(_, raft)| format!("127.0.0.1:{raft}"))
        .collect();
    let mut starting = Vec::new();
    for (index, (port, raft)) in ports.iter().enumerate() {
        let name = match index {
            0 => "master".to_owned(),
            later => format!("master-{}", later + 1),
        };
        let mut flags = vec![
            format!("--work_dir={}", dir.join(name).display()),
            "--ip=127.0.0.1".to_owned(),
            format!("--port={port}"),
            format!("--raft_port={raft}"),
            "--cluster=local".to_owned(),
            format!("--state_quota={STATE_QUOTA}"),
        ];
        if ports.len() > 1 {
            flags.push(format!("--peers={}", peers.join(",")));
        }
        // Start them concurrently, because bootstrapping masters wait for each other.
        starting.push(tokio::spawn(
            async move { tepui_master::start(&flags).await },
        ));
    }
    let mut masters = Vec::new();
    for master in starting {
        masters.push(master.await?.context("failed to start a master")?);
    }
    Ok(masters)
}

/// Returns an equal share of the host's cores, and fixed memory and disk. Each agent advertises at
/// least two CPUs, so that first experiments also work on a small host.
fn resources_without_ports(agents: u16) -> String {
    let cores = std::thread::available_parallelism().map_or(2, usize::from);
    let cpus = (cores / usize::from(agents.max(1))).max(2);
    format!("cpus:{cpus};mem:2048;disk:4096")
}

/// Returns the `--resources` of one agent, with a port range of its own.
fn agent_resources(agents: u16, index: u16) -> String {
    let (others, begin) = (
        resources_without_ports(agents),
        31000 + 1000 * u32::from(index),
    );
    format!("{others};ports:[{begin}-{}]", begin + 999)
}

/// Marks a new agent as one without GPUs, and returns whether the agent has that mark. An agent that
/// an older release created has registered with the host's GPUs, and would not start without them.
fn withhold_gpus(work_dir: &std::path::Path) -> Result<bool> {
    let marker = work_dir.with_extension("no-gpus");
    if !work_dir.exists() {
        std::fs::write(&marker, "")
            .with_context(|| format!("failed to create {}", marker.display()))?;
    }
    Ok(marker.exists())
}

/// Returns a distinct loopback address for each agent, so that the agents appear as separate hosts.
fn agent_ip(agent: u16) -> Ipv4Addr {
    // Count up from 127.0.0.1. There are more loopback addresses than ports.
    Ipv4Addr::from(u32::from(Ipv4Addr::LOCALHOST) + u32::from(agent))
}

/// Waits until commands can reach both schedulers through the gateway.
async fn wait_for_schedulers(context: &Context) -> Result<()> {
    let api = context.api()?;
    let started = Instant::now();
    for kind in ["services", "jobs"] {
        let is_ready = |it: &serde_json::Value| it["kind"] == kind && it["available"] == true;
        loop {
            let gateway = get_json(&api, "gateway", &[]).await.unwrap_or_default();
            if list(gateway, "services").is_ok_and(|all| all.iter().any(is_ready)) {
                break;
            }
            if started.elapsed() > STARTUP_TIMEOUT {
                let seconds = STARTUP_TIMEOUT.as_secs();
                try_println!("    the scheduler for {kind} is still starting after {seconds} s");
                break;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
    Ok(())
}

async fn wait_for_agents(context: &Context, expected: u16) -> Result<()> {
    let api = context.api()?;
    let started = Instant::now();
    loop {
        let response = api.master("/slaves", &[]).await;
        let active = |response: &serde_json::Value| {
            let agents = response["slaves"].as_array();
            let active = agents
                .into_iter()
                .flatten()
                .filter(|it| it["active"] == true);
            active.filter(|it| !text(it, "id").is_empty()).count()
        };
        if response
            .as_ref()
            .is_ok_and(|it| active(it) >= usize::from(expected))
        {
            return Ok(());
        }
        if started.elapsed() > STARTUP_TIMEOUT {
            let registered = active(&response?);
            bail!(
                "only {registered} of {} registered within {} s",
                format_count(expected, "agent"),
                STARTUP_TIMEOUT.as_secs()
            );
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
