//! One cluster for one path: whoever founds a cluster asks first.

use super::{
    publish::{ElectionPath, ownership_message},
    reconnect::SessionConnector,
    session::{Error, MultiOp, ZkErrorCode, ZkSession},
    url::ZkUrl,
    znode_plan::{self, ClusterFence, MasterZnode},
};
use std::time::Duration;

/// After a transaction that others disturbed, and after a refusal.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// A cluster that is to be founded.
#[derive(Debug, Clone)]
pub struct PathClaim {
    /// Its id. The same claim may be made again.
    pub cluster_id: String,
    /// `host:port` at which other masters reach its founder.
    pub raft_address: String,
    /// Its masters were named: then it may take the place of a cluster of which no master is
    /// published any more.
    pub is_explicit: bool,
}

/// The path is another cluster's.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{problem}")]
pub struct PathClaimedError {
    /// Whose it is.
    pub problem: String,
    /// `host:port` at which its masters can be reached.
    pub raft_address: String,
    /// Whether masters of it are published now.
    pub is_live: bool,
}

impl PathClaim {
    /// What stands in its way.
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
        match self.is_explicit && !is_live {
            true => Ok(()),
            false => Err(PathClaimedError {
                problem: ownership_message(path, fence),
                raft_address: fence.raft_address.clone(),
                is_live,
            }),
        }
    }
}

/// Writes down whose the path is, however long that takes. One alone of several that ask at the
/// same moment gets it.
///
/// # Errors
/// It is another cluster's.
pub async fn claim_path(
    url: ZkUrl,
    session_timeout: Duration,
    claim: &PathClaim,
) -> Result<(), PathClaimedError> {
    retry_until_decided(url, session_timeout, claim, true).await
}

/// Whether [`claim`] would be refused now; changes nothing.
///
/// # Errors
/// It would.
pub async fn check_claim(
    url: ZkUrl,
    session_timeout: Duration,
    claim: &PathClaim,
) -> Result<(), PathClaimedError> {
    retry_until_decided(url, session_timeout, claim, false).await
}

/// Asks until there is an answer.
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
        let result = match write {
            true => try_claim(&election_path, &session, claim).await,
            false => try_check(&election_path, &session, claim).await,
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
            // Looked at once more: it may have been another's.
            Ok(_) | Err(Error::Rejected(ZkErrorCode::BadVersion)) => {}
            Err(error) => return Err(error),
        }
    }
}
