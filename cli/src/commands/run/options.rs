//! The options of `tepui run`.

use crate::{containerizer::Containerizer, sizes};

/// The default of `--cpus`.
pub(super) const DEFAULT_CPUS: f64 = 0.1;

/// Options of `tepui run`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Exit status: the task's exit status, or 128 + N if it was killed by signal N. With several instances, the status of the first one that failed. Otherwise:
  2    usage error
  4    no master is reachable
  123  the task succeeded, but some output was lost (the amount is reported on standard error)
  124  no suitable offer arrived within --patience
  125  the task could not be run
  130  interrupted by Ctrl-C before the task ended"
)]
pub(crate) struct RunOptions {
    /// Docker image; if omitted, the command runs as a plain process
    #[arg(required_unless_present = "command")]
    pub(super) image: Option<String>,
    /// Command and arguments, after `--`
    #[arg(last = true)]
    pub(super) command: Vec<String>,
    /// What runs the image; with `mesos`, ports and volumes work as for a process
    #[arg(long, value_enum, default_value_t, requires = "image")]
    pub(super) containerizer: Containerizer,
    /// Exit once the task is running and print its ID; the task keeps running until it ends or is
    /// killed
    #[arg(short, long)]
    pub(super) detach: bool,
    /// Number of instances, named NAME.1, NAME.2, ...; each output line is prefixed with its task
    /// ID
    #[arg(long, default_value_t = 1, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..=1000))]
    pub(super) instances: u16,
    /// Start all instances together or none, and stop all when one fails; each gets the addresses
    /// of all in TEPUI_TASK_HOSTS
    #[arg(long, conflicts_with_all = ["detach", "ports"])]
    pub(super) gang: bool,
    /// Like --gang, but run the command in the first instance only; its mpiexec starts ranks in all
    #[arg(long, conflicts_with_all = ["detach", "ports"], requires = "command")]
    pub(super) mpi: bool,
    /// Copy a local file into each sandbox, under its own name or as PATH; up to 1.5 MB in total;
    /// may be repeated
    #[arg(long = "file", value_name = "LOCAL[:PATH]")]
    pub(super) files: Vec<String>,
    /// Number of CPUs to allocate
    #[arg(long, default_value_t = DEFAULT_CPUS, value_parser = parse_positive_number)]
    pub(super) cpus: f64,
    /// Memory to allocate, in megabytes or with a unit such as 2G
    #[arg(short, long, visible_alias = "memory", default_value_t = 64.0, value_parser = parse_memory)]
    pub(super) mem: f64,
    /// Number of GPUs to allocate
    #[arg(long, default_value_t = 0)]
    pub(super) gpus: u16,
    #[command(flatten)]
    pub(super) gpu_kind: crate::commands::gpu_hosts::GpuKind,
    /// Number of whole cores that no other task runs on, in place of --cpus
    #[arg(long, value_name = "COUNT", conflicts_with = "cpus")]
    pub(super) cores: Option<u32>,
    /// Within their role, tasks with a higher priority are preempted last (default: 0)
    #[arg(long, allow_negative_numbers = true)]
    pub(super) priority: Option<i32>,
    /// Publish a container port: 8080:80, or 80 to use any free port of the agent; append /udp for
    /// UDP. Without an image, the process gets its ports in PORT0, PORT1, ..., and 0 selects any
    /// free port. May be repeated
    #[arg(short = 'p', long = "publish", value_name = "[PORT:]PORT", value_parser = parse_port)]
    pub(super) ports: Vec<PortSpec>,
    /// Mount a directory of the agent's host, or a Docker volume: /data:/data, /data:/data:ro or
    /// name:/data; may be repeated
    #[arg(short = 'v', long = "volume", value_name = "FOLDER:PATH[:ro]", value_parser = parse_volume)]
    pub(super) volumes: Vec<VolumeSpec>,
    /// Give the task its own address on this network
    #[arg(long, value_name = "NAME", conflicts_with_all = ["gang", "mpi", "ports"], value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub(super) network: Option<String>,
    /// Run only on an agent with this attribute, or with hostname=NAME on that host; may be repeated
    #[arg(long = "attribute", value_name = "NAME=VALUE", value_parser = parse_attribute)]
    pub(super) attributes: Vec<(String, String)>,
    /// Task ID (default: generated)
    #[arg(long)]
    pub(super) name: Option<String>,
    /// Role to allocate resources from; the deployer of one team gets that team's
    #[arg(long, default_value = "*")]
    pub(super) role: String,
    /// User to run as on the agent
    #[arg(short, long, default_value = "")]
    pub(super) user: String,
    /// Set an environment variable; NAME alone copies the value from the current environment; may
    /// be repeated
    #[arg(short, long = "env", value_name = "NAME=VALUE")]
    pub(super) environment: Vec<String>,
    /// Seconds to wait for a suitable offer; 0 waits forever
    #[arg(long, default_value_t = 60, value_name = "SECONDS")]
    pub(super) patience: u64,
    /// Accepted for Docker compatibility and ignored: containers are always removed.
    #[arg(long, hide = true)]
    rm: bool,
    /// Pass standard input to the task
    #[arg(short, long, conflicts_with_all = ["detach", "instances"])]
    pub(super) interactive: bool,
    /// Give the task a terminal
    #[arg(short, long, conflicts_with_all = ["detach", "instances"])]
    pub(super) tty: bool,
}

/// A port to publish, parsed from `--publish`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct PortSpec {
    /// Port on the agent. `None` selects any free port.
    pub(super) host_port: Option<u64>,
    /// Port inside the container.
    pub(super) container_port: u32,
    pub(super) protocol: Option<String>,
}

/// A host directory or Docker volume to mount, parsed from `--volume`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct VolumeSpec {
    pub(super) source: String,
    pub(super) path: String,
    pub(super) is_read_only: bool,
}

fn parse_positive_number(input: &str) -> Result<f64, String> {
    match input.parse::<f64>() {
        Ok(amount) if amount > 0.0 && amount.is_finite() => Ok(amount),
        _ => Err("expected a number greater than 0".to_owned()),
    }
}

fn parse_memory(input: &str) -> Result<f64, String> {
    match sizes::parse_megabytes(input)? {
        amount if amount > 0.0 && amount.is_finite() => Ok(amount),
        _ => Err("expected a size greater than 0".to_owned()),
    }
}

fn parse_attribute(input: &str) -> Result<(String, String), String> {
    let pair = input
        .split_once(['=', ':'])
        .filter(|(name, _)| !name.is_empty());
    let (name, value) = pair.ok_or("expected NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}

fn parse_port(input: &str) -> Result<PortSpec, String> {
    let expected = "expected PORT or HOST_PORT:PORT, optionally followed by /tcp or /udp";
    let (ports, protocol) = match input.split_once('/') {
        Some((ports, protocol @ ("tcp" | "udp"))) => (ports, Some(protocol.to_owned())),
        Some(_) => return Err(expected.to_owned()),
        None => (input, None),
    };
    let number = |input: &str| input.parse::<u16>().map_err(|_| expected.to_owned());
    let (host_port, container_port) = match ports.split_once(':') {
        Some((host_port, container_port)) => (Some(number(host_port)?), number(container_port)?),
        None => (None, number(ports)?),
    };
    Ok(PortSpec {
        host_port: host_port.filter(|it| *it > 0).map(u64::from),
        container_port: container_port.into(),
        protocol,
    })
}

fn parse_volume(input: &str) -> Result<VolumeSpec, String> {
    let expected = || {
        "expected FOLDER:PATH with an absolute PATH, optionally followed by :ro for read-only"
            .to_owned()
    };
    let mut parts = input.split(':');
    let (source, path) = (parts.next(), parts.next());
    let is_read_only = match (parts.next(), parts.next()) {
        (None | Some("rw"), None) => false,
        (Some("ro"), None) => true,
        _ => return Err(expected()),
    };
    let (source, path) = source.zip(path).ok_or_else(expected)?;
    if source.is_empty() || !path.starts_with('/') {
        return Err(expected());
    }
    // As in Docker, a source that starts with `.` is relative to the current directory.
    let source = if source.starts_with('.') {
        std::path::absolute(source).map_err(|it| format!("{source}: {it}"))?
    } else {
        source.into()
    };
    Ok(VolumeSpec {
        source: source.display().to_string(),
        path: path.to_owned(),
        is_read_only,
    })
}

impl RunOptions {
    pub(super) fn is_gang(&self) -> bool {
        self.gang || self.mpi
    }

    /// Returns the task IDs, one per instance.
    pub(super) fn task_ids(&self) -> Vec<String> {
        let name = self
            .name
            .clone()
            .unwrap_or_else(|| format!("run-{}", &uuid::Uuid::new_v4().simple().to_string()[..8]));
        match self.instances {
            1 => vec![name],
            count => (1..=count).map(|it| format!("{name}.{it}")).collect(),
        }
    }
}
