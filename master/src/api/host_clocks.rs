//! Compares the leader's clock with those of the other masters' hosts. A leader that they outvote
//! issues no certificates, which the other hosts would refuse, and hands over to one of them.

use super::{context::AppContext, hosts};
use crate::shell::peers::member_metadata;
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::{Duration, Instant},
};
use tepui_service::observability::{health::MAX_CLOCK_SKEW_SECS, system};

/// Clocks disagree if they differ by more than this, or by half of a certificate's life.
const TOLERANCE_SECS: f64 = 300.0;
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The hosts report again within this many checks, as they must after all clocks were set at once.
const CHECKS_BEFORE_HANDOVER: u32 = 8;

/// The last reading of the clock of each master's host, and when it arrived.
#[derive(Debug, Default)]
pub(super) struct HostClocks(Mutex<BTreeMap<IpAddr, (f64, Instant)>>);

impl HostClocks {
    pub(super) fn record(&self, host: IpAddr, time: f64) {
        self.0.lock().insert(host, (time, Instant::now()));
    }

    /// Returns what a host's clock should show now. No change of this master's clock affects that.
    fn estimate(&self, host: IpAddr) -> Option<f64> {
        let (time, arrived) = *self.0.lock().get(&host)?;
        Some(time + arrived.elapsed().as_secs_f64())
    }
}

/// Returns the `others` that agree with each other and not with `own`, if they are a majority of
/// all `voters`.
fn majority_against(own: f64, others: &[(u64, f64)], voters: usize, tolerance: f64) -> Vec<u64> {
    let differing = others
        .iter()
        .filter(|(_, time)| (time - own).abs() > tolerance);
    let agreeing_with = |(_, reference): &(u64, f64)| -> Vec<u64> {
        let near = differing
            .clone()
            .filter(|(_, time)| (time - reference).abs() <= tolerance);
        near.map(|(id, _)| *id).collect()
    };
    let mut camps = differing.clone().map(agreeing_with);
    camps
        .find(|camp| camp.len() * 2 > voters)
        .unwrap_or_default()
}

/// Returns the masters that outvote this one's clock, or none.
pub(super) fn outvoting_masters(app: &AppContext) -> Vec<u64> {
    let hosts = hosts::current(app);
    let (Some(authority), Some(own)) = (&hosts.authority, app.peers.local_member.get()) else {
        return Vec::new();
    };
    let members = app.peers.members.borrow();
    let others = members
        .voters
        .iter()
        .filter(|id| **id != own.identity.node_id);
    let others = others.filter_map(|id| {
        let address: SocketAddr = member_metadata(&members, *id)?
            .client_address
            .parse()
            .ok()?;
        Some((*id, app.host_reports.clocks.estimate(address.ip())?))
    });
    let others: Vec<(u64, f64)> = others.collect();
    let half_life = authority.certificate_seconds as f64 / 2.0;
    let tolerance = half_life.clamp(MAX_CLOCK_SKEW_SECS, TOLERANCE_SECS);
    majority_against(system::now(), &others, members.voters.len(), tolerance)
}

/// Gives up the leadership whenever this master's clock stays outvoted, until shutdown.
pub(crate) async fn hand_over_while_outvoted(app: Arc<AppContext>) {
    let mut checks = 0;
    loop {
        tokio::select! {
            () = tokio::time::sleep(CHECK_INTERVAL) => {}
            () = app.stop.stopped() => return,
        }
        if !app.is_serving_as_leader() {
            // Only a leader gets reports, so these would be outdated in the next term.
            app.host_reports.clocks.0.lock().clear();
        }
        let majority = outvoting_masters(&app);
        checks = if majority.is_empty() { 0 } else { checks + 1 };
        let is_connected = |id: &u64| app.peers.inbound_links.lock().contains_key(id);
        if checks >= CHECKS_BEFORE_HANDOVER
            && let Some(next) = majority.into_iter().find(is_connected)
            && let Some(own) = app.peers.local_member.get()
        {
            tracing::error!(
                next,
                "this host's clock disagrees with those of the other masters: transferring \
                 leadership; correct the clock"
            );
            // After a failure, the next check tries again.
            let _ = own.handle.step_down(Some(next));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_majority_that_agrees_outvotes_the_leader() {
        let against = |others: &[(u64, f64)], voters| majority_against(0.0, others, voters, 30.0);
        assert_eq!(against(&[(2, 3600.0), (3, 3610.0)], 3), [2, 3]);
        assert_eq!(
            against(&[(2, -90.0), (3, 0.0), (4, -91.0), (5, -92.0)], 5),
            [2, 4, 5]
        );
        assert!(against(&[(2, 3600.0), (3, 5.0)], 3).is_empty());
        assert!(against(&[(2, 3600.0), (3, -3600.0)], 3).is_empty());
        assert!(against(&[(2, 3600.0)], 2).is_empty());
        assert!(against(&[(2, 3600.0), (3, 3600.0)], 5).is_empty());
    }
}
