//! The servers on the hosts: the restarts that operators wait for, and the hosts that differ from
//! the cluster's release or settings.

use super::host_reports::name_some;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use tepui_service::{
    auth::hosts::{
        Host, Hosts,
        protocol::{RestartRequest, ServerStatus},
    },
    observability::alert::{Alert, AlertKind},
};

/// A request ends this long after it was last repeated, so an interrupted command leaves none.
const REQUEST_SECONDS: f64 = 5.0;

/// The pending request for each host, and when it was last repeated.
#[derive(Debug, Default)]
pub(super) struct RestartRequests(Mutex<BTreeMap<String, (RestartRequest, f64)>>);

impl RestartRequests {
    /// Adds or renews a request. Returns whether it is new.
    pub(super) fn put(&self, host_id: &str, request: RestartRequest, now: f64) -> bool {
        let mut requests = self.0.lock();
        requests.retain(|_, (_, repeated)| now - *repeated <= REQUEST_SECONDS);
        let id = request.id;
        let previous = requests.insert(host_id.to_owned(), (request, now));
        previous.is_none_or(|(previous, _)| previous.id != id)
    }

    pub(super) fn get(&self, host_id: &str, now: f64) -> Option<RestartRequest> {
        let (request, repeated) = self.0.lock().get(host_id)?.clone();
        (now - repeated <= REQUEST_SECONDS).then_some(request)
    }
}

/// Returns the problems in what the hosts have reported about their servers.
pub(super) fn findings<'a>(
    hosts: &Hosts,
    reports: impl Iterator<Item = (&'a Host, Option<ServerStatus>)>,
) -> Vec<Alert> {
    let (mut outdated, mut too_old, mut differing) = (Vec::new(), Vec::new(), Vec::new());
    let mut overridden = BTreeSet::new();
    for (host, status) in reports {
        let name = host.name.as_str();
        let Some(status) = status else {
            if !hosts.settings_of(host).is_empty() {
                too_old.push(name);
            }
            continue;
        };
        if !status.outdated.is_empty() {
            outdated.push(name);
        }
        if !status.overridden.is_empty() {
            differing.push(name);
            overridden.extend(status.overridden);
        }
    }
    let mut found = Vec::new();
    if !outdated.is_empty() {
        let problem = format!(
            "hosts have a new release or new settings that their servers do not use yet: {}",
            name_some(outdated)
        );
        let remedy = "run `tepui host upgrade`";
        found.push(Alert::warning(AlertKind::Versions, problem, remedy));
    }
    if !too_old.is_empty() {
        let problem = format!(
            "hosts have a release that ignores the cluster's settings: {}",
            name_some(too_old)
        );
        let remedy = "install the masters' package there, and run `tepui host upgrade`";
        found.push(Alert::warning(AlertKind::Settings, problem, remedy));
    }
    if !differing.is_empty() {
        let problem = format!(
            "hosts differ from the cluster's {}: {}",
            name_some(overridden.iter().map(String::as_str).collect()),
            name_some(differing)
        );
        let remedy = "`tepui host settings` names the files from which to remove their own values";
        found.push(Alert::warning(AlertKind::Settings, problem, remedy));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_ends_unless_it_is_repeated() {
        let requests = RestartRequests::default();
        let request = RestartRequest {
            id: 7,
            servers: BTreeSet::new(),
        };
        assert!(requests.put("a", request.clone(), 100.0));
        assert!(!requests.put("a", request.clone(), 104.0));
        assert_eq!(requests.get("a", 108.0), Some(request));
        assert_eq!(requests.get("b", 108.0), None);
        assert_eq!(requests.get("a", 110.0), None);
    }
}
