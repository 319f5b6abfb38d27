//! Health, readiness and report-only checks of an app's instances.

use indexmap::IndexSet;

/// A health check for an app's instances.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct HealthCheck {
    /// The probe to run.
    pub protocol: HealthProtocol,
    /// The grace period in seconds: failures are ignored for this long after the start, or until
    /// the first success.
    pub grace_seconds: u32,
    /// Seconds between probes.
    pub interval_seconds: u32,
    /// Seconds until a probe times out. Marathon also accepts negative values, which are treated as
    /// 0.
    pub timeout_seconds: i32,
    /// Seconds before the first probe. Ignored for plain protocols, whose first probe runs within
    /// one interval of the start.
    pub delay_seconds: u32,
    /// The number of consecutive failures after which the instance is killed; 0 means never.
    pub max_failures: u32,
}

impl HealthCheck {
    /// Removes duplicate checks, preserving the order.
    pub(crate) fn deduplicate(checks: Vec<HealthCheck>) -> Vec<HealthCheck> {
        let unique: IndexSet<HealthCheck> = checks.into_iter().collect();
        unique.into_iter().collect()
    }

    /// Returns the checks with `portIndex` 0 where they specify no port, and without duplicates.
    pub(super) fn with_default_ports(checks: &[HealthCheck]) -> Vec<HealthCheck> {
        let mut checks = checks.to_vec();
        for check in &mut checks {
            if let HealthProtocol::Http { port, .. } | HealthProtocol::Tcp { port, .. } =
                &mut check.protocol
                && port.number.is_none()
            {
                port.index.get_or_insert(0);
            }
        }
        HealthCheck::deduplicate(checks)
    }

    /// Returns whether Marathon also delegates this check to the agent. Marathon runs the other
    /// kinds itself.
    pub(crate) fn is_mesos_check(&self) -> bool {
        match self.protocol {
            HealthProtocol::Http { mesos, .. } | HealthProtocol::Tcp { mesos, .. } => mesos,
            HealthProtocol::Command(_) | HealthProtocol::Argv(_) => true,
        }
    }
}

/// The probe of a health check. In Marathon, `MESOS_*` and plain protocols differ in where they
/// run. Here the agent runs both, and the distinction is kept for serialization.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum HealthProtocol {
    /// `HTTP`, `HTTPS`, `MESOS_HTTP`, `MESOS_HTTPS`: passes on a status from 200 to 399.
    Http {
        /// Whether this is a `MESOS_` protocol.
        mesos: bool,
        /// HTTP or HTTPS. The certificate is not verified.
        scheme: HttpScheme,
        /// The request path; defaults to `/`.
        path: Option<String>,
        /// The port to probe.
        port: PortRef,
        /// Whether to connect over IPv6.
        ipv6: bool,
    },
    /// `TCP`, `MESOS_TCP`: passes if a connection can be established.
    Tcp {
        /// Whether this is `MESOS_TCP`.
        mesos: bool,
        /// The port to probe.
        port: PortRef,
        /// Whether to connect over IPv6.
        ipv6: bool,
    },
    /// `COMMAND`: passes if the shell command, run inside the container, exits with status 0.
    Command(String),
    /// Like `Command`, but runs a program and its arguments without a shell. Only pods have it.
    Argv(Vec<String>),
}

/// The URL scheme of an HTTP probe.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum HttpScheme {
    /// `HTTP`
    #[default]
    Http,
    /// `HTTPS`
    Https,
}

/// A reference to a port of an instance. Defaults to the first port.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct PortRef {
    /// An explicit port number, which takes precedence over the index.
    pub number: Option<u16>,
    /// A zero-based index into the port definitions or mappings.
    pub index: Option<u16>,
}

/// An HTTP check that determines when a new instance is ready during a deployment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadinessCheck {
    /// The name shown in results.
    pub name: String,
    /// HTTP or HTTPS.
    pub scheme: HttpScheme,
    /// The request path.
    pub path: String,
    /// The name of the port to probe.
    pub port_name: String,
    /// Seconds between probes.
    pub interval_seconds: u32,
    /// Seconds until a probe times out; less than the interval.
    pub timeout_seconds: u32,
    /// The status codes that mean ready. Marathon also accepts numbers that are not valid status
    /// codes.
    pub ready_statuses: Vec<i32>,
    /// Whether the last response is shown with the deployment.
    pub preserve_last_response: bool,
}

/// A check whose result is reported but never acted on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Check {
    /// The probe to run.
    pub kind: CheckKind,
    /// Seconds between probes.
    pub interval_seconds: u32,
    /// Seconds until a probe times out.
    pub timeout_seconds: u32,
    /// Seconds before the first probe.
    pub delay_seconds: u32,
}

/// The probe of a report-only check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CheckKind {
    /// Reports the status code of an HTTP response.
    Http {
        /// The port to probe.
        port: PortRef,
        /// The request path. The request does not use TLS.
        path: Option<String>,
    },
    /// Reports whether a TCP connection can be established.
    Tcp {
        /// The port to probe.
        port: PortRef,
    },
    /// Reports the exit status of a command.
    Command(CheckCommand),
}

/// The command of a check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CheckCommand {
    /// A shell command.
    Shell(String),
    /// A program and its arguments.
    Argv(Vec<String>),
}
