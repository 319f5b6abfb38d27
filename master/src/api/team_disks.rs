//! Adds up what each team has written on all agents, and tells an agent how much room is left.
//!
//! The agents decide which tasks to stop. A new leader starts empty, and so errs toward stopping none.

use super::context::AppContext;
use crate::shell::relay::send_to_agent;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use tepui_master_machine::input::ConnectionId;
use tepui_protocol::link::{TeamDiskLimit, TeamDiskLimits, TeamDiskReport, master_message::Kind};

const BYTES_PER_MEGABYTE: f64 = 1_048_576.0;

/// The latest reports of the connected agents.
#[derive(Debug, Default)]
pub(crate) struct TeamDisks(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// Bytes by team.
    reports: BTreeMap<ConnectionId, BTreeMap<String, u64>>,
    totals: BTreeMap<String, u128>,
}

impl TeamDisks {
    /// Returns the bytes in a team's sandboxes, writable layers and volumes.
    pub(crate) fn used_bytes(&self, team: &str) -> u64 {
        let total = self.0.lock().totals.get(team).copied();
        u64::try_from(total.unwrap_or(0)).unwrap_or(u64::MAX)
    }

    /// Replaces an agent's report. An empty one removes it.
    pub(super) fn replace(&self, link: ConnectionId, report: BTreeMap<String, u64>) {
        let State { reports, totals } = &mut *self.0.lock();
        for (team, bytes) in reports.remove(&link).unwrap_or_default() {
            let rest = totals.remove(&team).unwrap_or(0) - u128::from(bytes);
            totals.extend((rest > 0).then_some((team, rest)));
        }
        for (team, bytes) in &report {
            *totals.entry(team.clone()).or_default() += u128::from(*bytes);
        }
        reports.extend((!report.is_empty()).then_some((link, report)));
    }
}

/// Stores an agent's report, and answers it. Names that are no team's are ignored.
pub(super) fn answer(app: &AppContext, link: ConnectionId, report: TeamDiskReport) {
    let rules = app.settings.authorizer.current();
    let (Some(directory), Some(replica)) = (rules.teams(), app.replica.get()) else {
        return;
    };
    let known =
        (report.teams.into_iter()).filter(|usage| directory.teams.contains_key(&usage.team));
    let report = BTreeMap::from_iter(known.map(|usage| (usage.team, usage.used_bytes)));
    app.team_disks.replace(link, report.clone());
    let teams = report.into_iter().map(|(team, here)| TeamDiskLimit {
        limit_bytes: (replica.disk_limit(&team))
            .map(|megabytes| (megabytes * BYTES_PER_MEGABYTE) as u64),
        elsewhere_bytes: app.team_disks.used_bytes(&team).saturating_sub(here),
        team,
    });
    let teams = teams.collect();
    send_to_agent(
        &app.dispatcher,
        link,
        Kind::TeamDiskLimits(TeamDiskLimits { teams }),
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_replaces_the_same_agents_last_one() {
        let disks = TeamDisks::default();
        let report = |bytes| BTreeMap::from([("lab".to_owned(), bytes)]);
        disks.replace(ConnectionId(1), report(u64::MAX));
        disks.replace(ConnectionId(2), report(5));
        assert_eq!(disks.used_bytes("lab"), u64::MAX);
        disks.replace(ConnectionId(1), report(2));
        assert_eq!(disks.used_bytes("lab"), 7);
        disks.replace(ConnectionId(2), BTreeMap::new());
        assert_eq!((disks.used_bytes("lab"), disks.used_bytes("shop")), (2, 0));
    }
}
