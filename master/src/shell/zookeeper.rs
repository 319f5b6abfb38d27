//! ZooKeeper integration (`--zk`): publishes the masters where Mesos clients look for them, and
//! ensures that only one cluster uses a path.

use crate::{
    config::ZooKeeperSettings,
    shell::{
        leadership::LeadershipStatus, machine_thread::MachineThreadShared, peers::PeerContext,
    },
};
use anyhow::{Result, anyhow};
use std::{net::IpAddr, sync::Arc, time::Duration};
use tepui_master_machine::model::wire::MasterInfo;
use tepui_protocol::peer::Member;
use tepui_service::{
    http::listener::ShutdownSignal,
    proto::json,
    zookeeper::{self, MasterAnnouncement, PathClaim, PathClaimedError},
};
use tokio::{sync::watch, time::timeout};

/// Timeout for ZooKeeper when `--peers` is set. Such a cluster can be bootstrapped without
/// ZooKeeper.
const CLAIM_TIMEOUT_WITH_PEERS: Duration = Duration::from_secs(3);
/// Timeout of one attempt by a standalone master. Other masters with the same flags would each form
/// their own cluster, so it does not bootstrap until ZooKeeper responds.
const CLAIM_TIMEOUT_STANDALONE: Duration = Duration::from_secs(20);

/// Claims the `--zk` path for the cluster that this master is about to bootstrap with
/// `initial_peers`, the value of `--peers`.
///
/// # Errors
/// Returns [`PathClaimedError`] if the path belongs to another cluster. Any other error can be
/// retried.
pub(crate) async fn claim_zookeeper_path(
    settings: &ZooKeeperSettings,
    local_info: &Member,
    initial_peers: &[String],
) -> Result<()> {
    let claim = PathClaim {
        cluster_id: local_info.store_id.clone(),
        raft_address: external_raft_address(local_info),
        is_explicit: !initial_peers.is_empty(),
    };
    let claim_timeout = if claim.is_explicit {
        CLAIM_TIMEOUT_WITH_PEERS
    } else {
        CLAIM_TIMEOUT_STANDALONE
    };
    let request = zookeeper::claim_path(settings.url.clone(), settings.session_timeout, &claim);
    match timeout(claim_timeout, request).await {
        Ok(Ok(())) => Ok(()),
        Ok(Err(error)) => Err(add_remedy(error, &claim).into()),
        Err(_) if claim.is_explicit => {
            tracing::warn!(
                "ZooKeeper did not respond; bootstrapping the cluster without claiming the --zk path"
            );
            Ok(())
        }
        Err(_) => Err(anyhow!(
            "ZooKeeper ({}) did not respond, and a master without --peers does not bootstrap \
             until ZooKeeper confirms that no other cluster uses the path; to bootstrap anyway, \
             set --peers={}",
            settings.url,
            local_info.raft_address
        )),
    }
}

/// Checks whether [`claim_zookeeper_path`] would be rejected now. Succeeds if ZooKeeper does not
/// respond.
///
/// # Errors
/// Fails if the path belongs to another cluster.
pub(crate) async fn check_zookeeper_path(
    settings: &ZooKeeperSettings,
    store_id: &str,
    raft_address: &str,
    initial_peers: &[String],
) -> Result<(), PathClaimedError> {
    let claim = PathClaim {
        cluster_id: store_id.to_owned(),
        raft_address: raft_address.to_owned(),
        is_explicit: !initial_peers.is_empty(),
    };
    let request = zookeeper::check_claim(settings.url.clone(), settings.session_timeout, &claim);
    let result = timeout(CLAIM_TIMEOUT_WITH_PEERS, request)
        .await
        .unwrap_or(Ok(()));
    result.map_err(|error| add_remedy(error, &claim))
}

/// Extends the error for a path that belongs to another cluster with the remedies.
fn add_remedy(mut claimed: PathClaimedError, claim: &PathClaim) -> PathClaimedError {
    let (own, other) = (&claim.raft_address, &claimed.raft_address);
    let mut message = format!(
        "--zk: {}. This master will not become a leader, because clients would be split between \
         two clusters. ",
        claimed.problem
    );
    message.push_str(&match claim.is_explicit {
        _ if own == other => {
            "That cluster was created by this master from an earlier --work_dir: start it with \
             that directory"
                .to_owned()
        }
        true => "List all masters of the cluster in --peers, identically on each".to_owned(),
        false => format!(
            "To form a single cluster, start each with the same --peers (such as \
             --peers={other},{own}) and the same --cluster_key_file, or this one with \
             --join={other}"
        ),
    });
    message.push_str("; to run a separate cluster, use a different path in --zk");
    if !claimed.is_live && !claim.is_explicit {
        message.push_str(&format!(
            "; if that cluster is permanently gone, --peers={own} bootstraps a replacement"
        ));
    }
    claimed.problem = message;
    claimed
}

/// Returns the Raft address that other masters would use for this one. A standalone master binds
/// the Raft port to loopback, in which case the host of its client address is substituted.
fn external_raft_address(local_info: &Member) -> String {
    let host = |address: &str| address.rsplit_once(':').map(|(host, _)| host.to_owned());
    let is_loopback = |host: &str| {
        let ip = host.trim_matches(['[', ']']).parse::<IpAddr>();
        ip.is_ok_and(|it| it.is_loopback())
    };
    let port = local_info
        .raft_address
        .rsplit(':')
        .next()
        .unwrap_or_default();
    if host(&local_info.raft_address).is_some_and(|it| is_loopback(&it)) {
        host(&local_info.client_address).map(|it| format!("{it}:{port}"))
    } else {
        None
    }
    .unwrap_or_else(|| local_info.raft_address.clone())
}

/// Publishes this master in ZooKeeper while it is a cluster member. On shutdown, withdraws the
/// announcement and returns. A ZooKeeper outage affects nothing else.
pub(crate) async fn run(
    settings: ZooKeeperSettings,
    configured_info: MasterInfo,
    peers: Arc<PeerContext>,
    shared: Arc<MachineThreadShared>,
    mut leadership: watch::Receiver<LeadershipStatus>,
    stop: ShutdownSignal,
) {
    let (announcement_sender, announcement) = watch::channel(None);
    let (conflict_sender, mut problem) = watch::channel(None);
    let publisher_task = tokio::spawn(zookeeper::publish(
        settings.url,
        settings.session_timeout,
        announcement,
        conflict_sender,
    ));
    let mut fence = shared.subscribe_fence();
    loop {
        let leader_term = fence.borrow_and_update().as_ref().map(|it| it.term);
        leadership.borrow_and_update();
        announcement_sender.send_if_modified(|it| {
            let latest =
                build_announcement(&peers, shared.master_info_or(&configured_info), leader_term);
            let changed = *it != latest;
            *it = latest;
            changed
        });
        let keep_running = tokio::select! {
            changed = fence.changed() => changed.is_ok(),
            changed = leadership.changed() => changed.is_ok(),
            changed = problem.changed() => {
                let problem = problem.borrow_and_update().clone();
                if let Some(problem) = problem.filter(|_| changed.is_ok()) {
                    handle_path_conflict(&peers, &problem);
                }
                changed.is_ok()
            }
            () = stop.stopped() => false,
        };
        if !keep_running {
            break;
        }
    }
    drop(announcement_sender);
    // If the task panicked, that was logged, and there is nothing left to withdraw.
    let _ = publisher_task.await;
}

/// Returns this master's announcement, or `None` until it is a cluster member.
fn build_announcement(
    peers: &PeerContext,
    mut info: MasterInfo,
    leader_term: Option<u64>,
) -> Option<MasterAnnouncement> {
    let identity = &peers.local_member.get()?.identity;
    if info.id.is_empty() {
        // This master has never been the leader, so it has no master ID, but clients require one.
        info.id.clone_from(&identity.store_id);
    }
    Some(MasterAnnouncement {
        cluster_id: identity.cluster_id.clone(),
        incarnation: identity.incarnation,
        store_id: identity.store_id.clone(),
        raft_address: external_raft_address(&peers.local_info()),
        leader_term,
        info: json::encode(&info).into(),
    })
}

/// Handles another cluster being published at the `--zk` path. A standalone master stops. A
/// multi-master cluster was formed on purpose, so it keeps serving without being published.
fn handle_path_conflict(peers: &PeerContext, problem: &str) {
    if peers.members.borrow().ids().len() > 1 {
        return;
    }
    peers.stop_with_error(format!(
        "--zk: {problem}, and this master is a separate single-master cluster: it is stopping, \
         because clients would be split between the two. To join the other cluster, move {} away \
         and start this master with --join=HOST:RAFT_PORT of one of its masters; to keep this \
         cluster, use a different path in --zk",
        peers.store_dir.display()
    ));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remedy_does_not_suggest_joining_itself() {
        let remedy_for = |other: &str| {
            let claimed = PathClaimedError {
                problem: "/mesos belongs to another".to_owned(),
                raft_address: other.to_owned(),
                is_live: false,
            };
            let claim = PathClaim {
                cluster_id: "new".to_owned(),
                raft_address: "a:5052".to_owned(),
                is_explicit: false,
            };
            add_remedy(claimed, &claim).problem
        };
        assert!(remedy_for("b:5052").contains("--peers=b:5052,a:5052"));
        let remedy = remedy_for("a:5052");
        assert!(
            remedy.contains("--work_dir") && !remedy.contains("--join"),
            "{remedy}"
        );
        assert!(
            remedy.contains("--peers=a:5052 bootstraps a replacement"),
            "{remedy}"
        );
    }
}
