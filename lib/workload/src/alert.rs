//! A problem of the cluster, and what to do about it. Masters, schedulers, `tepui status`,
//! `tepui doctor`, the console and the metrics all use this type or its JSON.

use serde::{Deserialize, Serialize};
use std::cmp::Reverse;

/// The severity of an alert.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AlertLevel {
    /// Something has failed.
    Error,
    /// Something may fail. Unknown levels mean this too.
    #[default]
    #[serde(other)]
    Warning,
}

impl AlertLevel {
    /// Returns the name that users see.
    pub fn name(self) -> &'static str {
        match self {
            AlertLevel::Error => "error",
            AlertLevel::Warning => "warning",
        }
    }
}

/// The part of the cluster that has a problem. Each is a check of `tepui doctor`. What affects the
/// whole cluster comes first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "&str", from = "String")]
pub enum AlertKind {
    /// The masters' membership and leader.
    Quorum,
    /// The releases that servers run.
    Versions,
    /// The servers' flags.
    Settings,
    /// The hosts' clocks.
    Clocks,
    /// The expiry and renewal of certificates.
    Certificates,
    /// Scheduled backups.
    Backups,
    /// Free disk space.
    Disks,
    /// Agents without authentication.
    OpenAgents,
    /// The agents' connections and conditions.
    Agents,
    /// Host names and DNS servers.
    Names,
    /// Load balancers and other readers of the endpoint table.
    Balancers,
    /// Virtual networks.
    Networks,
    /// Services, jobs, frameworks and roles.
    Workloads,
    /// Anything else, and the kinds of other releases.
    #[default]
    Other,
}

impl AlertKind {
    /// Every kind with its name, in order.
    pub const ALL: [(AlertKind, &'static str); 14] = [
        (AlertKind::Quorum, "quorum"),
        (AlertKind::Versions, "versions"),
        (AlertKind::Settings, "settings"),
        (AlertKind::Clocks, "clocks"),
        (AlertKind::Certificates, "certificates"),
        (AlertKind::Backups, "backups"),
        (AlertKind::Disks, "disks"),
        (AlertKind::OpenAgents, "open agents"),
        (AlertKind::Agents, "agents"),
        (AlertKind::Names, "names"),
        (AlertKind::Balancers, "balancers"),
        (AlertKind::Networks, "networks"),
        (AlertKind::Workloads, "workloads"),
        (AlertKind::Other, "other alerts"),
    ];

    /// Returns the name that users see.
    pub fn name(self) -> &'static str {
        AlertKind::ALL[self as usize].1
    }
}

impl From<AlertKind> for &str {
    fn from(kind: AlertKind) -> Self {
        kind.name()
    }
}

impl From<String> for AlertKind {
    fn from(name: String) -> AlertKind {
        let known = AlertKind::ALL.into_iter().find(|(_, own)| *own == name);
        known.map_or(AlertKind::Other, |(kind, _)| kind)
    }
}

/// What an alert is about.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Subject {
    /// The name of the list that has the affected objects.
    #[serde(rename = "about")]
    pub list: String,
    /// The `where` expression that selects them.
    #[serde(rename = "where")]
    pub filter: String,
    /// The ID of the service.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service: Option<String>,
    /// The name of the job.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub job: Option<String>,
}

impl Subject {
    /// The rows of a list that match a filter.
    pub fn rows(list: &str, filter: impl Into<String>) -> Subject {
        Subject {
            list: list.to_owned(),
            filter: filter.into(),
            ..Subject::default()
        }
    }

    /// The masters, or the cluster as a whole.
    pub fn masters() -> Subject {
        Subject::rows("masters", "")
    }

    /// A service. `filter` selects its tasks.
    pub fn service(id: &str, filter: impl Into<String>) -> Subject {
        Subject {
            service: Some(id.to_owned()),
            ..Subject::rows("services", filter)
        }
    }

    /// A job. `filter` selects its tasks.
    pub fn job(name: &str, filter: impl Into<String>) -> Subject {
        Subject {
            job: Some(name.to_owned()),
            ..Subject::rows("jobs", filter)
        }
    }

    /// Returns the shell command that shows it.
    pub fn command(&self) -> String {
        let quote = |word: &str| format!("'{}'", word.replace('\'', "'\\''"));
        let filter = format!("--where={}", quote(&self.filter));
        match (self.list.as_str(), &self.service, &self.job) {
            (_, Some(id), _) => format!("tepui service explain {}", quote(id)),
            (_, _, Some(name)) => format!("tepui job history {}", quote(name)),
            ("tasks", ..) => format!("tepui task list {filter}"),
            ("agents", ..) => format!("tepui agent list {filter}"),
            ("frameworks", ..) => format!("tepui framework list {filter}"),
            ("roles", ..) => format!("tepui role list {filter}"),
            ("masters", ..) => "tepui master list".to_owned(),
            ("orphans", ..) => "tepui service orphans".to_owned(),
            _ => format!("tepui events {filter}"),
        }
    }
}

/// A problem that needs attention.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Alert {
    /// The severity.
    pub level: AlertLevel,
    /// The part of the cluster.
    pub kind: AlertKind,
    /// The affected objects.
    #[serde(flatten)]
    pub subject: Subject,
    /// The line that a summary shows.
    pub text: String,
    /// What is wrong, and where.
    pub problem: String,
    /// What to do.
    pub remedy: String,
    /// The number of affected objects or events.
    pub count: usize,
    /// When the problem began, in seconds since the epoch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<f64>,
}

impl Alert {
    /// Creates an alert whose remedy is to look at its subject.
    pub fn new(level: AlertLevel, kind: AlertKind, subject: Subject, problem: String) -> Alert {
        Alert {
            level,
            kind,
            text: problem.clone(),
            problem,
            remedy: format!("see `{}`", subject.command()),
            subject,
            count: 1,
            since: None,
        }
    }

    /// Creates an alert about something in the cluster that has failed.
    pub fn error(kind: AlertKind, problem: String, remedy: &str) -> Alert {
        Alert::new(AlertLevel::Error, kind, Subject::masters(), problem).with_urgent_remedy(remedy)
    }

    /// Creates an alert about something in the cluster that may fail.
    pub fn warning(kind: AlertKind, problem: String, remedy: &str) -> Alert {
        Alert {
            level: AlertLevel::Warning,
            ..Alert::error(kind, problem, remedy)
        }
    }

    /// Sets the remedy.
    pub fn with_remedy(mut self, remedy: &str) -> Alert {
        self.remedy = remedy.to_owned();
        self
    }

    /// Sets a remedy that a summary shows too.
    pub fn with_urgent_remedy(mut self, remedy: &str) -> Alert {
        self.text = format!("{}; {remedy}", self.problem);
        self.with_remedy(remedy)
    }

    /// Sets the number of affected objects or events, and when the problem began.
    pub fn counted(self, count: usize, since: Option<f64>) -> Alert {
        Alert {
            count,
            since,
            ..self
        }
    }

    /// Reads a server's alert. One of release 0.2.0 or earlier has only a text and a subject.
    pub fn from_json(json: &serde_json::Value) -> Option<Alert> {
        let alert = Alert::deserialize(json).ok()?;
        if !alert.problem.is_empty() {
            return Some(alert);
        }
        let kind = match alert.subject.list.as_str() {
            "agents" | "events" => AlertKind::Agents,
            "masters" => AlertKind::Other,
            _ => AlertKind::Workloads,
        };
        let completed = Alert::new(alert.level, kind, alert.subject, alert.text);
        Some(completed.counted(alert.count, alert.since))
    }

    /// Returns whether something has failed already.
    pub fn is_error(&self) -> bool {
        self.level == AlertLevel::Error
    }
}

/// Puts the worst alert first.
pub fn sort(alerts: &mut [Alert]) {
    alerts.sort_by_key(|alert| (alert.level, alert.kind, Reverse(alert.count)));
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn every_kind_survives_json() {
        for (kind, name) in AlertKind::ALL {
            let alert = Alert::error(kind, "a; b".to_owned(), "c").counted(2, Some(1.5));
            let json = json!(alert);
            assert_eq!([&json["kind"], &json["text"]], [name, "a; b; c"]);
            assert_eq!(Alert::from_json(&json), Some(alert));
        }
    }

    #[test]
    fn alerts_of_other_releases_are_read() {
        let older = json!({"level": "error", "about": "jobs", "job": "a'b", "text": "fails"});
        let alert = Alert::from_json(&older).unwrap();
        assert_eq!(
            (alert.kind, &*alert.problem),
            (AlertKind::Workloads, "fails")
        );
        assert_eq!(alert.remedy, r"see `tepui job history 'a'\''b'`");
        let newer = json!({"level": "notice", "kind": "moons", "problem": "two"});
        let alert = Alert::from_json(&newer).unwrap();
        assert_eq!(
            (alert.level, alert.kind),
            (AlertLevel::Warning, AlertKind::Other)
        );
    }

    #[test]
    fn a_lost_master_comes_before_a_service_that_fails_often() {
        let mut alerts = [
            Alert::warning(AlertKind::Quorum, "even".to_owned(), ""),
            Alert::error(AlertKind::Workloads, "crashes".to_owned(), "").counted(50, None),
            Alert::error(AlertKind::Quorum, "lost".to_owned(), ""),
        ];
        sort(&mut alerts);
        assert_eq!(
            alerts.map(|alert| alert.problem),
            ["lost", "crashes", "even"]
        );
    }
}
