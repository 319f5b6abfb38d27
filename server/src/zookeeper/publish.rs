//! Keeps a master published, through lost connections and sessions.

use super::{
    reconnect::Keeper,
    znode_plan::{self, Fence, Found, Master, Node, plan},
    session::{Access, Code, Error, Session},
    url::Url,
};
use std::time::Duration;
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

/// Between two looks when there is no news.
const LOOK: Duration = Duration::from_secs(10);
/// After a transaction that others disturbed, and after a refusal.
const AGAIN: Duration = Duration::from_millis(20);
/// Sessions that have to pass without masters of Mesos until the path is taken over: when
/// ZooKeeper was away they all end at once, and are back half a minute later.
const ABSENCE: u32 = 6;

/// Publishes what `master` says, as long as it says something. Returns when `master` is closed,
/// and takes the node away then. What is wrong with the path for as long as another cluster's
/// masters are published there goes to `refused`.
pub async fn publish(
    url: Url,
    session_timeout: Duration,
    mut master: watch::Receiver<Option<Master>>,
    refused: watch::Sender<Option<String>>,
) {
    let mut publisher = Publisher {
        place: Place::of(&url),
        absence: session_timeout * ABSENCE,
        beside: None,
        refused,
        told: None,
        published: None,
    };
    let mut keeper = Keeper::new(url, session_timeout);
    loop {
        let mut session = tokio::select! {
            session = keeper.connect() => session,
            () = closed(&mut master) => return,
        };
        let ended = publisher.serve(&mut session, &mut master).await;
        match ended {
            Ok(()) => {
                session.close().await;
                return;
            }
            Err(error) => {
                tracing::warn!(%error, "ZooKeeper: this master is published again when it can be");
                // Refusals that stay must not make a busy loop.
                sleep(match error {
                    Error::Refused(_) | Error::Credentials => LOOK,
                    _ => AGAIN,
                })
                .await;
            }
        }
    }
}

async fn closed(master: &mut watch::Receiver<Option<Master>>) {
    while master.changed().await.is_ok() {}
}

/// Where masters are published, and for whom.
pub(super) struct Place {
    pub(super) path: String,
    access: Access,
}

impl Place {
    pub(super) fn of(url: &Url) -> Place {
        Place {
            access: match url.credentials {
                Some(_) => Access::Creator,
                None => Access::Open,
            },
            path: url.path.clone(),
        }
    }

    /// Whether a cluster of ours has ever been here.
    pub(super) async fn is_there(&self, session: &Session) -> Result<bool, Error> {
        let fence = session.exists(&znode_plan::fence(&self.path), false).await?;
        Ok(fence.is_some())
    }

    /// All that is there. Makes the path and the fence when they are not.
    pub(super) async fn look(&self, session: &Session) -> Result<Found<'_>, Error> {
        let fence_path = znode_plan::fence(&self.path);
        loop {
            // Before the fence, which then knows every node of ours that is seen here.
            let children = session.children(&self.path).await?;
            let fence = session.data(&fence_path).await?;
            let (Some(children), Some((data, stat))) = (children, fence) else {
                self.make(session).await?;
                continue;
            };
            let mut nodes = Vec::new();
            for child in children {
                let path = format!("{}/{child}", self.path);
                if let Some(number) = znode_plan::number(&child)
                    && let Some((data, stat)) = session.data(&path).await?
                {
                    nodes.push(Node {
                        path,
                        number,
                        owner: stat.owner,
                        data,
                    });
                }
            }
            return Ok(Found {
                path: &self.path,
                session: session.key.id,
                fence: Fence::decode(&data),
                version: stat.version,
                nodes,
                access: self.access,
            });
        }
    }

    async fn make(&self, session: &Session) -> Result<(), Error> {
        let mut path = String::new();
        for part in self.path.split('/').filter(|it| !it.is_empty()) {
            path = format!("{path}/{part}");
            self.make_node(session, &path, b"").await?;
        }
        self.make_node(session, &znode_plan::skipped(&self.path), b"")
            .await?;
        self.make_node(session, &znode_plan::fence(&self.path), b"{}")
            .await
    }

    /// Makes a node that stays, unless it is there.
    async fn make_node(&self, session: &Session, path: &str, data: &[u8]) -> Result<(), Error> {
        match session.create(path, data, self.access).await {
            Ok(()) | Err(Error::Refused(Code::NodeExists)) => Ok(()),
            // Some folders above may be another's, who has made them already.
            Err(Error::Refused(Code::NoAuth)) if session.exists(path, false).await?.is_some() => {
                Ok(())
            }
            Err(error) => Err(error),
        }
    }
}

struct Publisher {
    place: Place,
    absence: Duration,
    /// Until when Mesos' masters are waited for, once they were seen.
    beside: Option<Instant>,
    refused: watch::Sender<Option<String>>,
    /// What was last complained about.
    told: Option<String>,
    /// Whether this master is published and whether it leads, as last logged.
    published: Option<bool>,
}

impl Publisher {
    /// Until `master` is closed.
    async fn serve(
        &mut self,
        session: &mut Session,
        master: &mut watch::Receiver<Option<Master>>,
    ) -> Result<(), Error> {
        loop {
            let wanted = master.borrow_and_update().clone();
            let wait = match wanted {
                Some(wanted) => self.stand(session, &wanted).await?,
                None => LOOK,
            };
            tokio::select! {
                changed = master.changed() => {
                    if changed.is_err() {
                        // The node goes with the session.
                        return Ok(());
                    }
                }
                event = session.event() => event?,
                () = sleep(wait) => {}
            }
        }
    }

    /// Sees to it that the master has its node, and the leader the first; how long to wait until
    /// the next look.
    async fn stand(&mut self, session: &Session, master: &Master) -> Result<Duration, Error> {
        let found = self.place.look(session).await?;
        let now = Instant::now();
        let may_join = self.beside.is_none_or(|until| until <= now);
        let plan = plan(&found, master, may_join);
        if let Some(other) = plan.other {
            let problem = belongs_to(&self.place.path, &other);
            self.refused.send_if_modified(|it| {
                let changed = it.as_ref() != Some(&problem);
                *it = Some(problem.clone());
                changed
            });
            self.tell(Some(format!("{problem}; this master is not published")));
            return Ok(LOOK);
        }
        self.refused.send_if_modified(|it| it.take().is_some());
        let strangers = plan.strangers.join(", ");
        match (plan.strangers.is_empty(), plan.published) {
            (false, false) => {
                self.beside = Some(now + self.absence);
                self.tell(Some(format!(
                    "masters that are not Tepui's are published, as those of Mesos are \
                     ({strangers}): this cluster leads its own agents and publishes nothing beside \
                     them; it takes the path over when they have been gone for {} s",
                    self.absence.as_secs()
                )));
            }
            (false, true) => self.tell(Some(format!(
                "masters that are not Tepui's came to this cluster's path ({strangers}): stop \
                 them, or clients may be sent to them after a change of leader"
            ))),
            (true, _) => self.tell(None),
        }
        if !plan.published && self.published.take().is_some() {
            tracing::info!("ZooKeeper: this master is not published any more");
        }
        if plan.steps.is_empty() {
            return Ok(match self.beside {
                Some(until) if until > now => (until - now).min(LOOK),
                _ => LOOK,
            });
        }
        match session.multi(&plan.steps).await {
            Ok(_) => {
                if self.published.replace(master.leads.is_some()) != Some(master.leads.is_some()) {
                    let (path, leads) = (&self.place.path, master.leads.is_some());
                    tracing::info!(path, leads, "ZooKeeper: this master is published");
                }
                self.beside = None;
                Ok(Duration::ZERO)
            }
            // Another one changed it meanwhile, or a node ended with its session.
            Err(Error::Refused(Code::BadVersion | Code::NoNode)) => Ok(AGAIN),
            Err(error) => Err(error),
        }
    }

    fn tell(&mut self, problem: Option<String>) {
        if let Some(problem) = &problem
            && self.told.as_ref() != Some(problem)
        {
            tracing::warn!(path = self.place.path, "ZooKeeper: {problem}");
        }
        self.told = problem;
    }
}

/// Whose a path is, for a text.
pub(super) fn belongs_to(path: &str, other: &Fence) -> String {
    let Fence {
        cluster_id,
        raft_address,
        ..
    } = other;
    format!(
        "{path} belongs to another Tepui cluster, {cluster_id}, whose master is at {raft_address}"
    )
}
