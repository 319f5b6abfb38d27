//! Keeps a master published in ZooKeeper across lost connections and expired sessions.

use super::{
    reconnect::SessionConnector,
    session::{Error, ZkErrorCode, ZkSession, ZnodeAcl},
    url::ZkUrl,
    znode_plan::{self, ClusterFence, MasterAnnouncement, MasterZnode, PathSnapshot, plan_changes},
};
use std::time::Duration;
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

/// Interval between polls when no watch fires, and the delay after a rejected request.
const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// Delay before retrying after a transaction conflict or a connection error.
const RETRY_DELAY: Duration = Duration::from_millis(20);
/// Number of session timeouts for which Mesos masters must be absent before the path is taken over.
/// After a ZooKeeper outage they all exit at once and return about half a minute later.
const TAKEOVER_SESSION_TIMEOUTS: u32 = 6;

/// Publishes the current value of `master` whenever it is `Some`. Removes the znode and returns
/// when the channel is closed.
///
/// While another cluster's masters are published at the path, `conflict` holds the error message.
pub async fn publish(
    url: ZkUrl,
    session_timeout: Duration,
    mut master: watch::Receiver<Option<MasterAnnouncement>>,
    conflict: watch::Sender<Option<String>>,
) {
    let mut publisher = MasterPublisher {
        election_path: ElectionPath::from_url(&url),
        takeover_delay: session_timeout * TAKEOVER_SESSION_TIMEOUTS,
        takeover_at: None,
        conflict,
        last_warning: None,
        published_as_leader: None,
    };
    let mut connector = SessionConnector::new(url, session_timeout);
    loop {
        let mut session = tokio::select! {
            session = connector.connect() => session,
            () = wait_until_closed(&mut master) => return,
        };
        let result = publisher.run(&mut session, &mut master).await;
        match result {
            Ok(()) => {
                session.close().await;
                return;
            }
            Err(error) => {
                tracing::warn!(%error, "ZooKeeper: cannot publish this master; retrying");
                // Avoid a busy loop on persistent rejections.
                sleep(match error {
                    Error::Rejected(_) | Error::AuthFailed => POLL_INTERVAL,
                    _ => RETRY_DELAY,
                })
                .await;
            }
        }
    }
}

async fn wait_until_closed(master: &mut watch::Receiver<Option<MasterAnnouncement>>) {
    while master.changed().await.is_ok() {}
}

/// The path under which masters are published, and the ACL for its znodes.
pub(super) struct ElectionPath {
    pub(super) path: String,
    acl: ZnodeAcl,
}

impl ElectionPath {
    pub(super) fn from_url(url: &ZkUrl) -> ElectionPath {
        ElectionPath {
            acl: match url.credentials {
                Some(_) => ZnodeAcl::CreatorWrites,
                None => ZnodeAcl::Open,
            },
            path: url.path.clone(),
        }
    }

    /// Returns whether the fence znode exists, that is, whether a Tepui cluster has ever used the
    /// path.
    pub(super) async fn has_fence(&self, session: &ZkSession) -> Result<bool, Error> {
        let fence = session
            .exists(&znode_plan::fence_path(&self.path), false)
            .await?;
        Ok(fence.is_some())
    }

    /// Reads the fence and all master znodes. Creates the path and the fence if they do not exist.
    pub(super) async fn read_snapshot(
        &self,
        session: &ZkSession,
    ) -> Result<PathSnapshot<'_>, Error> {
        let fence_path = znode_plan::fence_path(&self.path);
        loop {
            // List the children before reading the fence, so that the fence covers every listed
            // znode of its cluster.
            let children = session.get_children(&self.path).await?;
            let fence = session.get_data(&fence_path).await?;
            let (Some(children), Some((data, stat))) = (children, fence) else {
                self.create_path_and_fence(session).await?;
                continue;
            };
            let mut nodes = Vec::new();
            for child in children {
                let path = format!("{}/{child}", self.path);
                if let Some(sequence) = znode_plan::parse_sequence(&child)
                    && let Some((data, stat)) = session.get_data(&path).await?
                {
                    nodes.push(MasterZnode {
                        path,
                        sequence,
                        ephemeral_owner: stat.ephemeral_owner,
                        data,
                    });
                }
            }
            return Ok(PathSnapshot {
                path: &self.path,
                session: session.key.id,
                fence: ClusterFence::decode(&data),
                fence_version: stat.version,
                nodes,
                acl: self.acl,
            });
        }
    }

    async fn create_path_and_fence(&self, session: &ZkSession) -> Result<(), Error> {
        let mut path = String::new();
        for segment in self.path.split('/').filter(|it| !it.is_empty()) {
            path = format!("{path}/{segment}");
            self.ensure_node(session, &path, b"").await?;
        }
        self.ensure_node(session, &znode_plan::log_replicas_path(&self.path), b"")
            .await?;
        self.ensure_node(session, &znode_plan::fence_path(&self.path), b"{}")
            .await
    }

    /// Creates a persistent znode unless it exists.
    async fn ensure_node(&self, session: &ZkSession, path: &str, data: &[u8]) -> Result<(), Error> {
        match session.create(path, data, self.acl).await {
            Ok(()) | Err(Error::Rejected(ZkErrorCode::NodeExists)) => Ok(()),
            // An ancestor may already exist and belong to another user.
            Err(Error::Rejected(ZkErrorCode::NoAuth))
                if session.exists(path, false).await?.is_some() =>
            {
                Ok(())
            }
            Err(error) => Err(error),
        }
    }
}

struct MasterPublisher {
    election_path: ElectionPath,
    takeover_delay: Duration,
    /// Earliest time at which the path may be taken over, after Mesos masters were seen.
    takeover_at: Option<Instant>,
    conflict: watch::Sender<Option<String>>,
    /// The last warning logged, to avoid repeating it.
    last_warning: Option<String>,
    /// The last logged state: `Some(is_leader)` while this master is published.
    published_as_leader: Option<bool>,
}

impl MasterPublisher {
    /// Keeps the znodes up to date on one connection until `master` is closed.
    async fn run(
        &mut self,
        session: &mut ZkSession,
        master: &mut watch::Receiver<Option<MasterAnnouncement>>,
    ) -> Result<(), Error> {
        loop {
            let announcement = master.borrow_and_update().clone();
            let wait = match announcement {
                Some(announcement) => self.reconcile(session, &announcement).await?,
                None => POLL_INTERVAL,
            };
            tokio::select! {
                changed = master.changed() => {
                    if changed.is_err() {
                        // The znode is removed when the session is closed.
                        return Ok(());
                    }
                }
                event = session.wait_for_event() => event?,
                () = sleep(wait) => {}
            }
        }
    }

    /// Ensures that the master has a znode, and the lowest-numbered one if it is the leader.
    /// Returns the delay until the next poll.
    async fn reconcile(
        &mut self,
        session: &ZkSession,
        master: &MasterAnnouncement,
    ) -> Result<Duration, Error> {
        let snapshot = self.election_path.read_snapshot(session).await?;
        let now = Instant::now();
        let may_join = self.takeover_at.is_none_or(|until| until <= now);
        let plan = plan_changes(&snapshot, master, may_join);
        if let Some(other) = plan.other_cluster {
            let message = ownership_message(&self.election_path.path, &other);
            self.conflict.send_if_modified(|it| {
                let changed = it.as_ref() != Some(&message);
                *it = Some(message.clone());
                changed
            });
            self.warn_if_changed(Some(format!("{message}; this master is not published")));
            return Ok(POLL_INTERVAL);
        }
        self.conflict.send_if_modified(|it| it.take().is_some());
        let foreign_nodes = plan.foreign_nodes.join(", ");
        match (plan.foreign_nodes.is_empty(), plan.published) {
            (false, false) => {
                self.takeover_at = Some(now + self.takeover_delay);
                self.warn_if_changed(Some(format!(
                    "non-Tepui masters, such as Mesos masters, are published at this path \
                     ({foreign_nodes}): this cluster manages its own agents but does not publish \
                     its masters; it takes over the path once the others have been gone for {} s",
                    self.takeover_delay.as_secs()
                )));
            }
            (false, true) => self.warn_if_changed(Some(format!(
                "non-Tepui masters have joined this cluster's path ({foreign_nodes}): stop them, \
                 or clients may be directed to them after a leader change"
            ))),
            (true, _) => self.warn_if_changed(None),
        }
        if !plan.published && self.published_as_leader.take().is_some() {
            tracing::info!("ZooKeeper: this master is no longer published");
        }
        if plan.ops.is_empty() {
            return Ok(match self.takeover_at {
                Some(until) if until > now => (until - now).min(POLL_INTERVAL),
                _ => POLL_INTERVAL,
            });
        }
        match session.multi(&plan.ops).await {
            Ok(_) => {
                if self
                    .published_as_leader
                    .replace(master.leader_term.is_some())
                    != Some(master.leader_term.is_some())
                {
                    let (path, leads) = (&self.election_path.path, master.leader_term.is_some());
                    tracing::info!(path, leads, "ZooKeeper: this master is published");
                }
                self.takeover_at = None;
                Ok(Duration::ZERO)
            }
            // Another master changed the fence concurrently, or a znode expired with its session.
            Err(Error::Rejected(ZkErrorCode::BadVersion | ZkErrorCode::NoNode)) => Ok(RETRY_DELAY),
            Err(error) => Err(error),
        }
    }

    fn warn_if_changed(&mut self, message: Option<String>) {
        if let Some(message) = &message
            && self.last_warning.as_ref() != Some(message)
        {
            tracing::warn!(path = self.election_path.path, "ZooKeeper: {message}");
        }
        self.last_warning = message;
    }
}

/// Returns the error message that names the cluster that owns `path`.
pub(super) fn ownership_message(path: &str, other: &ClusterFence) -> String {
    let ClusterFence {
        cluster_id,
        raft_address,
        ..
    } = other;
    format!(
        "{path} belongs to another Tepui cluster, {cluster_id}, whose master is at {raft_address}"
    )
}
