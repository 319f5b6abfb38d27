//! Decides whether a balancer with a stale table should still get requests. It steps back only if
//! that helps: when all balancers are stale, as without a quorum, they all keep serving.

use crate::{Options, labels, work_dir::WorkDir};
use std::{net::SocketAddr, sync::Arc, time::Duration};
use tepui_discovery::{Feed, Status, any_answers, ready_addresses};
use tepui_endpoints::Table;
use tokio::{sync::watch, task::JoinSet, time::sleep};

const PEERS_FILE: &str = "peers.json";
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A peer counts once it has been connected for this long. When a quorum returns, the balancers
/// reconnect a few seconds apart.
const PEER_SETTLE_SECONDS: u64 = 10;

/// The status addresses of the balancers that can replace this one, once a master has listed them.
pub(crate) type Peers = watch::Receiver<Option<Vec<SocketAddr>>>;

/// The default applies until there is a table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Verdict {
    /// Whether the health check passes.
    pub is_healthy: bool,
    /// Whether the balancer competes for the virtual IP with its full priority.
    pub has_priority: bool,
    pub has_current_peer: bool,
}

impl Verdict {
    pub const CURRENT: Verdict = Verdict {
        is_healthy: true,
        has_priority: true,
        has_current_peer: false,
    };

    /// Returns the next verdict on a stale balancer. A peer that does not answer is `None`.
    pub fn next(self, own: &Status, peers: &[Option<Status>], backends_answer: bool) -> Verdict {
        // A peer that serves another cluster lacks this balancer's services.
        let has_current_peer = peers.iter().flatten().any(|it| {
            let is_settled = it.connected_seconds >= Some(PEER_SETTLE_SECONDS);
            !it.stale && it.cluster_id == own.cluster_id && (is_settled || self.has_current_peer)
        });
        // Otherwise VRRP finds out whether a peer is current. Moving the address breaks connections,
        // and a peer that has started since another cluster answers may have no routes at all.
        let knows_peers = !peers.is_empty() && peers.iter().all(Option::is_some);
        Verdict {
            is_healthy: backends_answer && !has_current_peer,
            has_priority: !has_current_peer && (knows_peers || own.other_cluster_id.is_some()),
            has_current_peer,
        }
    }
}

/// Keeps the verdict up to date, and saves the list of peers for a start without a master.
pub(crate) async fn watch_fitness(
    options: Options,
    dir: Arc<WorkDir>,
    mut feed: Feed,
    listed_peers: Peers,
    verdicts: watch::Sender<Verdict>,
) {
    let saved = std::fs::read(dir.path.join(PEERS_FILE)).unwrap_or_default();
    let mut peers: Vec<SocketAddr> = serde_json::from_slice(&saved).unwrap_or_default();
    let mut backends = None;
    loop {
        let listed = listed_peers.borrow().clone();
        if let Some(listed) = listed.filter(|it| *it != peers) {
            peers = listed;
            if let Err(error) = dir.write(PEERS_FILE, serde_json::json!(peers).to_string()) {
                tracing::warn!("{error:#}");
            }
        }
        let table = feed.tables.borrow_and_update().clone();
        let (status, last) = (feed.status.borrow().clone(), *verdicts.borrow());
        let verdict = match &table {
            None => Verdict::default(),
            Some(_) if !status.stale => {
                backends = None;
                Verdict::CURRENT
            }
            Some(table) => {
                let backends = &*backends.get_or_insert_with(|| backends_of(table, &options));
                let check = async {
                    let lookups = JoinSet::from_iter(peers.iter().map(|it| Status::fetch(*it)));
                    let answer = backends.is_empty() || any_answers(backends).await;
                    last.next(&status, &lookups.join_all().await, answer)
                };
                // Probing many silent backends takes long.
                tokio::select! {
                    verdict = check => verdict,
                    true = async { feed.status.wait_for(|it| !it.stale).await.is_ok() } => continue,
                }
            }
        };
        if verdict != last {
            if table.is_some() && !verdict.is_healthy {
                let reason = if verdict.has_current_peer {
                    "another balancer is current"
                } else {
                    "none of its backends answers"
                };
                tracing::error!("failing the health check: the table is stale, and {reason}");
            }
            verdicts.send_replace(verdict);
        }
        tokio::select! {
            () = sleep(CHECK_INTERVAL) => {}
            Ok(()) = feed.tables.changed(), if verdict != Verdict::CURRENT => backends = None,
        }
    }
}

/// Returns an address of each ready task that the balancer routes to.
fn backends_of(table: &Table, options: &Options) -> Vec<SocketAddr> {
    let services = table.services.values();
    let routed = services.filter(|it| labels::parse(it, options).is_some());
    let addresses = routed.flat_map(|it| ready_addresses(table, &it.key));
    addresses.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(cluster: &str, connected_seconds: Option<u64>) -> Status {
        Status {
            stale: connected_seconds.is_none(),
            cluster_id: Some(cluster.to_owned()),
            connected_seconds,
            ..Status::default()
        }
    }

    #[test]
    fn a_stale_balancer_steps_back_only_if_that_helps() {
        let own = status("a", None);
        let peer = |cluster, seconds| vec![Some(status(cluster, seconds))];
        for (case, peers, backends_answer, expected) in [
            ("no quorum", peer("a", None), true, (true, true)),
            ("quorum just back", peer("a", Some(1)), true, (true, true)),
            ("current peer", peer("a", Some(60)), true, (false, false)),
            ("foreign peer", peer("b", Some(60)), true, (true, true)),
            ("silent peer", vec![None], true, (true, false)),
            ("no known peer", vec![], true, (true, false)),
            ("dead backends", vec![], false, (false, false)),
        ] {
            let it = Verdict::CURRENT.next(&own, &peers, backends_answer);
            assert_eq!((it.is_healthy, it.has_priority), expected, "{case}");
        }
    }

    #[test]
    fn an_election_does_not_bring_a_stale_balancer_back() {
        let own = status("a", None);
        let next = |last: Verdict, seconds| last.next(&own, &[Some(status("a", seconds))], true);
        let unhealthy = next(Verdict::CURRENT, Some(60));
        assert!(!next(unhealthy, Some(0)).is_healthy);
        assert!(next(unhealthy, None).is_healthy);
    }

    #[test]
    fn the_address_stays_while_another_cluster_answers() {
        let own = Status {
            other_cluster_id: Some("b".to_owned()),
            ..status("a", None)
        };
        assert_eq!(Verdict::CURRENT.next(&own, &[], true), Verdict::CURRENT);
    }
}
