//! Checks of an app's instances.

use indexmap::IndexSet;

/// How an instance is known to work.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct HealthCheck {
    /// How it is asked.
    pub protocol: HealthProtocol,
    /// Failures do not count for so long after the start, in seconds, until the first success.
    pub grace_seconds: u32,
    /// Between two of them.
    pub interval_seconds: u32,
    /// Until it has failed. Marathon takes negative numbers, too; they are none.
    pub timeout_seconds: i32,
    /// Before the first one. Nothing can be said of it for plain protocols, which begin at once.
    pub delay_seconds: u32,
    /// So many in a row end the instance; 0: never.
    pub max_failures: u32,
}

impl HealthCheck {
    /// Each once, as they came: what is said twice is one check.
    pub(crate) fn deduplicate(checks: Vec<HealthCheck>) -> Vec<HealthCheck> {
        let unique: IndexSet<HealthCheck> = checks.into_iter().collect();
        unique.into_iter().collect()
    }

    /// Whether agents ran it in Marathon's time, too. The others it made itself.
    pub(crate) fn is_mesos_check(&self) -> bool {
        match self.protocol {
            HealthProtocol::Http { mesos, .. } | HealthProtocol::Tcp { mesos, .. } => mesos,
            HealthProtocol::Command(_) => true,
        }
    }
}

/// What a health check does. `MESOS_*` and plain protocols differ in who asked, which is always
/// the agent here, and in how they are written again.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum HealthProtocol {
    /// `HTTP`, `HTTPS`, `MESOS_HTTP`, `MESOS_HTTPS`: an answer of 200 to 399.
    Http {
        /// Whether it is one of the `MESOS_` protocols.
        mesos: bool,
        /// With TLS, without a look at the certificate.
        scheme: HttpScheme,
        /// `/` without.
        path: Option<String>,
        /// Where.
        port: PortRef,
        /// By IPv6.
        ipv6: bool,
    },
    /// `TCP`, `MESOS_TCP`: a connection.
    Tcp {
        /// Whether it is `MESOS_TCP`.
        mesos: bool,
        /// Where.
        port: PortRef,
        /// By IPv6.
        ipv6: bool,
    },
    /// `COMMAND`: exit status 0 of a line for the shell, inside.
    Command(String),
}

/// With or without TLS.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum HttpScheme {
    /// `HTTP`
    #[default]
    Http,
    /// `HTTPS`
    Https,
}

/// A port of the instance: the first one when nothing is said.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct PortRef {
    /// This number, whatever the index says.
    pub number: Option<u16>,
    /// The nth of its definitions or mappings, from 0.
    pub index: Option<u16>,
}

/// When a new instance is ready, during a deployment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadinessCheck {
    /// For results.
    pub name: String,
    /// With TLS.
    pub scheme: HttpScheme,
    /// Of the request.
    pub path: String,
    /// A port by its name.
    pub port_name: String,
    /// Between two of them.
    pub interval_seconds: u32,
    /// Until it has failed; less than the interval.
    pub timeout_seconds: u32,
    /// Answers that say yes. Marathon takes numbers that no answer has.
    pub ready_statuses: Vec<i32>,
    /// The last answer is shown with the deployment.
    pub preserve_last_response: bool,
}

/// A check that is only reported.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Check {
    /// What it does.
    pub kind: CheckKind,
    /// Between two of them.
    pub interval_seconds: u32,
    /// Until it has failed.
    pub timeout_seconds: u32,
    /// Before the first one.
    pub delay_seconds: u32,
}

/// What a check does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CheckKind {
    /// Reports the status of an answer.
    Http {
        /// Where.
        port: PortRef,
        /// Of the request, which is one without TLS.
        path: Option<String>,
    },
    /// Reports whether there is a connection.
    Tcp {
        /// Where.
        port: PortRef,
    },
    /// Reports the exit status.
    Command(CheckCommand),
}

/// Something that is run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CheckCommand {
    /// A line for the shell.
    Shell(String),
    /// A program and its arguments.
    Argv(Vec<String>),
}
