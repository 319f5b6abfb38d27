//! Ensures that a ZooKeeper path belongs to one cluster: a master claims the path before it
//! bootstraps a cluster.

use super::{
    publish::{ElectionPath, ownership_message},
    reconnect::SessionConnector,
    session::{Error, MultiOp, ZkErrorCode, ZkSession},
    url::ZkUrl,
    znode_plan::{self, ClusterFence, MasterZnode},
};
use std::time::Duration;

/// Delay before retrying after a connection error or a rejected request.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// A claim on a path by a cluster that is about to be bootstrapped.
#[derive(Debug, Clone)]
pub struct PathClaim {
    /// The cluster's ID. Claiming again with the same ID is idempotent.
    pub cluster_id: String,
    /// Raft address (`host:port`) of the bootstrapping master.
    pub raft_address: String,
    /// Whether the masters were listed explicitly. If so, the claim may replace a cluster that has
    /// no published masters left.
    pub is_explicit: bool,
}

/// The path belongs to another cluster.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{problem}")]
pub struct PathClaimedError {
    /// Error message that names the owning cluster.
    pub problem: String,
    /// Raft address (`host:port`) of a master of that cluster.
    pub raft_address: String,
    /// Whether any master of that cluster is currently published.
    pub is_live: bool,
}

impl PathClaim {
    /// Returns an error if another cluster owns the path and this claim may not replace it.
    fn check_conflict(
        &self,
        path: &str,
        fence: Option<&ClusterFence>,
        nodes: &[MasterZnode],
    ) -> Result<(), PathClaimedError> {
        let Some(fence) = fence.filter(|it| it.cluster_id != self.cluster_id) else {
            return Ok(());
        };
        let is_live = fence.is_live(nodes);
        if self.is_explicit && !is_live {
            Ok(())
        } else {
            Err(PathClaimedError {
                problem: ownership_message(path, fence),
                raft_address: fence.raft_address.clone(),
                is_live,
            })
        }
    }
}

/// Records this cluster as the owner of the path, retrying indefinitely. Only one of several
/// concurrent claims succeeds.
///
/// # Errors
/// The path belongs to another cluster.
pub async fn claim_path(
    url: ZkUrl,
    session_timeout: Duration,
    claim: &PathClaim,
) -> Result<(), PathClaimedError> {
    retry_until_decided(url, session_timeout, claim, true).await
}

/// Checks whether [`claim_path`] would succeed now, without changing anything.
///
/// # Errors
/// The path belongs to another cluster.
pub async fn check_claim(
    url: ZkUrl,
    session_timeout: Duration,
    claim: &PathClaim,
) -> Result<(), PathClaimedError> {
    retry_until_decided(url, session_timeout, claim, false).await
}

/// Retries until ZooKeeper gives a definite result. Records the claim only if `write` is set.
async fn retry_until_decided(
    url: ZkUrl,
    session_timeout: Duration,
    claim: &PathClaim,
    write: bool,
) -> Result<(), PathClaimedError> {
    let election_path = ElectionPath::from_url(&url);
    let mut connector = SessionConnector::new(url, session_timeout);
    loop {
        let session = connector.connect().await;
        let result = if write {
            try_claim(&election_path, &session, claim).await
        } else {
            try_check(&election_path, &session, claim).await
        };
        match result {
            Ok(result) => {
                session.close().await;
                return result;
            }
            Err(error) => {
                tracing::warn!(%error, "ZooKeeper: cannot determine the owner of the path; retrying");
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }
}

async fn try_check(
    election_path: &ElectionPath,
    session: &ZkSession,
    claim: &PathClaim,
) -> Result<Result<(), PathClaimedError>, Error> {
    if !election_path.has_fence(session).await? {
        return Ok(Ok(()));
    }
    let snapshot = election_path.read_snapshot(session).await?;
    Ok(claim.check_conflict(
        &election_path.path,
        snapshot.fence.as_ref(),
        &snapshot.nodes,
    ))
}

async fn try_claim(
    election_path: &ElectionPath,
    session: &ZkSession,
    claim: &PathClaim,
) -> Result<Result<(), PathClaimedError>, Error> {
    loop {
        let snapshot = election_path.read_snapshot(session).await?;
        let fence = snapshot.fence.as_ref();
        let conflict = claim.check_conflict(&election_path.path, fence, &snapshot.nodes);
        if conflict.is_err() || fence.is_some_and(|it| it.cluster_id == claim.cluster_id) {
            return Ok(conflict);
        }
        let fence = ClusterFence {
            cluster_id: claim.cluster_id.clone(),
            raft_address: claim.raft_address.clone(),
            ..ClusterFence::default()
        };
        let op = MultiOp::SetData {
            path: znode_plan::fence_path(&election_path.path),
            data: fence.encode(),
            version: snapshot.fence_version,
        };
        match session.multi(&[op]).await {
            // Read the fence again: another cluster may have won the race.
            Ok(_) | Err(Error::Rejected(ZkErrorCode::BadVersion)) => {}
            Err(error) => return Err(error),
        }
    }
}
