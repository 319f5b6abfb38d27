//! One cluster for one path: whoever founds a cluster asks first.

use super::{
    reconnect::Keeper,
    znode_plan::{self, Fence, Node},
    publish::{Place, belongs_to},
    session::{Code, Error, Session, Step},
    url::Url,
};
use std::time::Duration;

/// After a transaction that others disturbed, and after a refusal.
const AGAIN: Duration = Duration::from_millis(500);

/// A cluster that is to be founded.
#[derive(Debug, Clone)]
pub struct Claim {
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
pub struct Claimed {
    /// Whose it is.
    pub problem: String,
    /// `host:port` at which its masters can be reached.
    pub raft_address: String,
    /// Whether masters of it are published now.
    pub is_live: bool,
}

impl Claim {
    /// What stands in its way.
    fn refused(&self, path: &str, fence: Option<&Fence>, nodes: &[Node]) -> Result<(), Claimed> {
        let Some(fence) = fence.filter(|it| it.cluster_id != self.cluster_id) else {
            return Ok(());
        };
        let is_live = fence.is_live(nodes);
        match self.is_explicit && !is_live {
            true => Ok(()),
            false => Err(Claimed {
                problem: belongs_to(path, fence),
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
pub async fn claim(url: Url, session_timeout: Duration, claim: &Claim) -> Result<(), Claimed> {
    insist(url, session_timeout, claim, true).await
}

/// Whether [`claim`] would be refused now; changes nothing.
///
/// # Errors
/// It would.
pub async fn ask(url: Url, session_timeout: Duration, claim: &Claim) -> Result<(), Claimed> {
    insist(url, session_timeout, claim, false).await
}

/// Asks until there is an answer.
async fn insist(
    url: Url,
    session_timeout: Duration,
    claim: &Claim,
    write: bool,
) -> Result<(), Claimed> {
    let place = Place::of(&url);
    let mut keeper = Keeper::new(url, session_timeout);
    loop {
        let session = keeper.connect().await;
        let answer = match write {
            true => put(&place, &session, claim).await,
            false => look(&place, &session, claim).await,
        };
        match answer {
            Ok(answer) => {
                session.close().await;
                return answer;
            }
            Err(error) => {
                tracing::warn!(%error, "ZooKeeper: asking again whose the path is");
                tokio::time::sleep(AGAIN).await;
            }
        }
    }
}

async fn look(
    place: &Place,
    session: &Session,
    claim: &Claim,
) -> Result<Result<(), Claimed>, Error> {
    if !place.is_there(session).await? {
        return Ok(Ok(()));
    }
    let found = place.look(session).await?;
    Ok(claim.refused(&place.path, found.fence.as_ref(), &found.nodes))
}

async fn put(
    place: &Place,
    session: &Session,
    claim: &Claim,
) -> Result<Result<(), Claimed>, Error> {
    loop {
        let found = place.look(session).await?;
        let fence = found.fence.as_ref();
        let refused = claim.refused(&place.path, fence, &found.nodes);
        if refused.is_err() || fence.is_some_and(|it| it.cluster_id == claim.cluster_id) {
            return Ok(refused);
        }
        let fence = Fence {
            cluster_id: claim.cluster_id.clone(),
            raft_address: claim.raft_address.clone(),
            ..Fence::default()
        };
        let step = Step::SetData {
            path: znode_plan::fence(&place.path),
            data: fence.encode(),
            version: found.version,
        };
        match session.multi(&[step]).await {
            // Looked at once more: it may have been another's.
            Ok(_) | Err(Error::Refused(Code::BadVersion)) => {}
            Err(error) => return Err(error),
        }
    }
}
