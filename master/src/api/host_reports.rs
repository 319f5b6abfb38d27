//! What the hosts have last told this leader, and the problems that follow from it.

use super::{context::AppContext, host_clocks::HostClocks, host_servers, hosts};
use parking_lot::Mutex;
use std::{collections::BTreeMap, net::SocketAddr};
use tepui_service::{
    auth::hosts::{
        Host, Hosts,
        protocol::{Report, RestartProgress, RestartState},
        settings::FlagName,
    },
    observability::{
        alert::{Alert, AlertKind},
        health,
        metrics::Metrics,
        system,
    },
};

/// Bounds the time until hosts know of a new master, a rotation or their removal.
const MIN_POLL_SECONDS: u64 = 5;
const MAX_POLLS_PER_SECOND: u64 = 200;
/// A host is silent after missing this many polls.
const SILENT_POLLS: u64 = 12;
/// A server has loaded new files after this long.
const RELOAD_SECS: f64 = 15.0;
const MAX_PROBLEM_CHARS: usize = 200;
/// The most hosts that are named for one kind of problem.
const MAX_NAMED: usize = 3;
/// The most overridden settings that are kept of one host.
const MAX_OVERRIDDEN: usize = 20;

/// What the leader keeps of the hosts in memory.
#[derive(Debug, Default)]
pub(crate) struct HostReports {
    /// The last report of each host, and when it arrived.
    reports: Mutex<BTreeMap<String, (Report, f64)>>,
    pub(super) clocks: HostClocks,
    pub(super) restarts: host_servers::RestartRequests,
}

impl HostReports {
    pub(super) fn record(&self, id: &str, mut report: Report, now: f64) {
        let shorten = |text: &mut String| *text = text.chars().take(MAX_PROBLEM_CHARS).collect();
        report.problem.iter_mut().for_each(shorten);
        if let Some(servers) = &mut report.servers {
            shorten(&mut servers.release);
            shorten(&mut servers.settings_digest);
            let names = std::mem::take(&mut servers.overridden).into_iter();
            let names = names.filter(|name| name.parse::<FlagName>().is_ok());
            servers.overridden = names.take(MAX_OVERRIDDEN).collect();
            if let Some(RestartProgress {
                state: RestartState::Failed(reason),
                ..
            }) = &mut servers.restart
            {
                shorten(reason);
            }
        }
        self.reports.lock().insert(id.to_owned(), (report, now));
    }
}

/// Returns a host's last report to this leader in its term, and its age in seconds.
pub(super) fn last(app: &AppContext, id: &str) -> Option<(Report, f64)> {
    let (report, at) = app.host_reports.reports.lock().get(id)?.clone();
    let now = system::now();
    is_of_term(at, app.shared.status().elected_time, now).then_some((report, now - at))
}

/// Returns whether a report arrived after the election. The clock may have been set back in between,
/// or since the report.
fn is_of_term(arrived: f64, elected: f64, now: f64) -> bool {
    arrived <= now && (arrived >= elected || elected > now)
}

/// Lists the first few of some names.
pub(super) fn name_some(mut names: Vec<&str>) -> String {
    names.sort_unstable();
    let first = names[..names.len().min(MAX_NAMED)].join(", ");
    match names.len().saturating_sub(MAX_NAMED) {
        0 => first,
        others => format!("{first} and {others} more"),
    }
}

/// How a host is doing with its certificates.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum HostState {
    /// It has not reported to this leader yet.
    Unknown,
    Silent,
    Failing(String),
    /// It may still use certificates of the previous CA.
    Renewing,
    Current,
}

impl HostState {
    pub(super) fn name(&self) -> &'static str {
        match self {
            HostState::Unknown => "unknown",
            HostState::Silent => "silent",
            HostState::Failing(_) => "failing",
            HostState::Renewing => "renewing",
            HostState::Current => "current",
        }
    }

    fn of(hosts: &Hosts, last: Option<&(Report, f64)>, elected: f64, now: f64) -> HostState {
        let last = last.filter(|(_, arrived)| is_of_term(*arrived, elected, now));
        let silence = now - last.map_or(elected, |it| it.1);
        if silence > (SILENT_POLLS * poll_seconds(hosts)) as f64 {
            return HostState::Silent;
        }
        let (Some((report, _)), Some(authority)) = (last, &hosts.authority) else {
            return HostState::Unknown;
        };
        let is_loaded = report.held.generation == authority.generation
            && now - report.held.at as f64 >= RELOAD_SECS;
        match &report.problem {
            Some(problem) => HostState::Failing(problem.clone()),
            None if authority.is_rotating() && !is_loaded => HostState::Renewing,
            None => HostState::Current,
        }
    }
}

pub(super) fn poll_seconds(hosts: &Hosts) -> u64 {
    MIN_POLL_SECONDS.max(hosts.members.len() as u64 / MAX_POLLS_PER_SECOND)
}

/// Returns the state of each member, in the order of their IDs.
pub(super) fn states(app: &AppContext, hosts: &Hosts) -> Vec<HostState> {
    let (elected, now) = (app.shared.status().elected_time, system::now());
    let mut reports = app.host_reports.reports.lock();
    reports.retain(|id, _| hosts.members.contains_key(id));
    let state = |id| HostState::of(hosts, reports.get(id), elected, now);
    hosts.members.keys().map(state).collect()
}

pub(super) fn all_have_renewed(app: &AppContext, hosts: &Hosts) -> bool {
    let states = states(app, hosts);
    states.iter().all(|it| *it == HostState::Current)
}

/// Returns the hosts' problems. Only the leader knows any.
pub(super) fn findings(app: &AppContext) -> Vec<Alert> {
    let hosts = hosts::current(app);
    if hosts.is_unused() || !app.is_serving_as_leader() {
        return Vec::new();
    }
    let masters = app.leadership.borrow().masters.clone();
    let is_member = |host: &Host| {
        let mut addresses = masters
            .iter()
            .filter_map(|it| it.parse::<SocketAddr>().ok());
        addresses.any(|it| it.ip() == host.address)
    };
    let (mut silent, mut failing, mut clocks, mut left) = (vec![], vec![], vec![], vec![]);
    for ((id, host), state) in hosts.members.iter().zip(states(app, &hosts)) {
        let name = &host.name;
        match state {
            HostState::Silent => silent.push(name.as_str()),
            HostState::Failing(reason) => failing.push(Alert::error(
                AlertKind::Certificates,
                format!("host {name} cannot store its certificates: {reason}"),
                "correct that on the host, which then tries again",
            )),
            HostState::Current if host.is_master() && !is_member(host) => {
                left.push(Alert::warning(
                    AlertKind::Quorum,
                    format!("the master of host {name} is not a member"),
                    "run `tepui join` on it again, or remove it with `tepui host remove`",
                ));
            }
            _ => {}
        }
        if let Some((report, at)) = app.host_reports.reports.lock().get(id) {
            clocks.extend(health::clock_alert(
                &format!("host {name}"),
                report.time - at,
            ));
        }
    }
    let silent = (!silent.is_empty()).then(|| {
        let names = name_some(silent);
        Alert::warning(
            AlertKind::Certificates,
            format!("certificates are not renewed on silent hosts: {names}"),
            "start the host and its unit tepui-host, or remove it with `tepui host remove`",
        )
    });
    let reports = hosts.members.iter();
    let reports = reports.filter_map(|(id, host)| Some((host, last(app, id)?.0.servers)));
    let servers = host_servers::findings(&hosts, reports);
    let others = [failing, clocks, left, servers].into_iter();
    let others = others.flat_map(|it| it.into_iter().take(MAX_NAMED));
    silent.into_iter().chain(others).collect()
}

/// Adds the numbers of hosts, which only the leader reports.
pub(super) fn export_metrics(app: &AppContext, metrics: &mut Metrics) {
    let states = if app.is_serving_as_leader() {
        states(app, &hosts::current(app))
    } else {
        Vec::new()
    };
    for name in ["unknown", "silent", "failing", "renewing", "current"] {
        let count = states.iter().filter(|it| it.name() == name).count();
        metrics.insert(format!("tepui/hosts/{name}"), count as f64);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tepui_service::auth::hosts::protocol::Issuance;

    #[test]
    fn a_rotation_waits_until_a_host_has_loaded_new_certificates() {
        let first = tepui_certificates::new_authority(None, 120, 0).unwrap();
        let hosts = Hosts {
            authority: tepui_certificates::new_authority(Some(&first), 120, 0).ok(),
            ..Hosts::default()
        };
        let state = |generation, reported: f64, now| {
            let report = Report {
                held: Issuance {
                    generation,
                    at: 1000,
                },
                ..Report::default()
            };
            HostState::of(&hosts, Some(&(report, reported)), 1000.0, now).name()
        };
        assert_eq!(state(1, 1020.0, 1020.0), "renewing");
        assert_eq!(state(2, 1005.0, 1005.0), "renewing");
        assert_eq!(state(2, 1005.0, 1020.0), "current");
        assert_eq!(state(2, 1005.0, 1070.0), "silent");
        // A report to an earlier term of this master says nothing about today.
        assert_eq!(state(2, 900.0, 1020.0), "unknown");
    }

    #[test]
    fn a_report_counts_after_the_clock_was_set_back_to_before_the_election() {
        let hosts = Hosts {
            authority: tepui_certificates::new_authority(None, 120, 0).ok(),
            ..Hosts::default()
        };
        let state = |arrived: f64| {
            let last = (Report::default(), arrived);
            HostState::of(&hosts, Some(&last), 30_000.0, 1020.0).name()
        };
        assert_eq!(state(1015.0), "current");
        // It arrived before the correction, so its age is not known.
        assert_eq!(state(30_005.0), "unknown");
    }
}
