//! What the handlers share.

use super::{
    metrics::{self, Counters},
    authorization,
};
use crate::{
    config::{CAPABILITIES, Identity, Settings},
    render::{
        containers::{Container, Filter, running},
        state::About,
    },
    shell::{executors::Executors, gc::Collector, machine_thread::Inbox},
};
use futures_util::{StreamExt, stream};
use http::{HeaderMap, StatusCode};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};
use tepui_agent_machine::{
    model::wire,
    output::{AgentView, TaskView},
};
use tepui_containerizer::Containerizer;
use tepui_server::{
    access::{Client, Doorkeeper},
    accounts,
    auth::{
        Principal, Realm,
        acls::{Action, Forbidden, Rules},
    },
    body::Refusal,
    api_error::Failure,
    files::Files,
    respond,
    common_endpoints::Service,
    system, version,
};

/// Containers asked at the same time for what they use; more would only compete for the same
/// few processors.
const ASKED_AT_ONCE: usize = 8;
/// A container that does not say what it uses within this time is shown without.
const STATISTICS: Duration = Duration::from_secs(5);

/// Parts of the agent that others work with, too.
pub(crate) struct Shared {
    pub(crate) collector: Arc<Collector>,
    pub(crate) counters: Arc<Counters>,
    pub(crate) executors: Arc<Executors>,
}

/// Parts of the agent that its handlers share.
pub(crate) struct App {
    pub(crate) settings: Settings,
    pub(crate) identity: Identity,
    /// As the agent registers.
    pub(crate) info: wire::AgentInfo,
    pub(crate) inbox: Inbox,
    pub(crate) containerizer: Containerizer,
    pub(crate) files: Files,
    pub(crate) collector: Arc<Collector>,
    pub(crate) counters: Arc<Counters>,
    pub(crate) executors: Arc<Executors>,
    /// Seconds since the epoch.
    pub(crate) start_time: f64,
    /// Host name of the master on which the agent is registered.
    master: Mutex<Option<String>>,
}

impl App {
    /// What handlers need; the agent starts now.
    pub(crate) fn new(
        settings: Settings,
        identity: Identity,
        inbox: Inbox,
        containerizer: Containerizer,
        files: Files,
        shared: Shared,
    ) -> App {
        let info = settings.options(&identity).info;
        App {
            settings,
            identity,
            info,
            inbox,
            containerizer,
            files,
            collector: shared.collector,
            counters: shared.counters,
            executors: shared.executors,
            start_time: system::now(),
            master: Mutex::new(None),
        }
    }

    /// Tells which master the agent is registered on (`host:port`).
    pub(crate) fn set_master(&self, address: &str) {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        *self.master.lock().unwrap_or_else(PoisonError::into_inner) = Some(host.to_owned());
    }

    fn master(&self) -> Option<String> {
        self.master
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    /// Whether a container writes nothing any more.
    pub(crate) fn has_ended(&self, id: &str) -> bool {
        // One that nobody runs yet has its sandbox already.
        let unknown = || self.collector.sandbox_of(id).is_none();
        self.containerizer.has_ended(id).unwrap_or_else(unknown)
    }

    /// Everything that the agent knows now.
    ///
    /// # Errors
    /// 503 while it ends.
    pub(crate) async fn view(&self) -> Result<AgentView, Failure> {
        self.inbox.view().await.ok_or_else(|| {
            Failure::new(
                StatusCode::SERVICE_UNAVAILABLE,
                "the agent is about to end\n",
            )
        })
    }

    /// What the agent knows now, without frameworks that a client may not see, and tasks of users whose
    /// `kinds` it may not.
    ///
    /// # Errors
    /// 503 while it ends.
    pub(crate) async fn see(
        &self,
        client: &Client,
        kinds: &[Action],
    ) -> Result<AgentView, Failure> {
        let mut view = self.view().await?;
        authorization::limit(self, client, &mut view, kinds);
        Ok(view)
    }

    /// What of the agent is not in its view.
    pub(crate) fn about(&self) -> About<'_> {
        let log_dir = &self.settings.start.common.log_dir;
        About {
            version: version::fields(),
            start_time: self.start_time,
            info: &self.info,
            address: self.identity.address.to_string(),
            capabilities: CAPABILITIES,
            master_hostname: self.master(),
            log_dir: log_dir.as_ref().map(|it| it.display().to_string()),
            flags: self.settings.start.shown.clone(),
            work_dir: &self.settings.work_dir,
        }
    }

    /// The running containers with what they use.
    pub(crate) async fn containers(&self, view: &AgentView, filter: &Filter) -> Vec<Container> {
        let wanted: Vec<TaskView> = running(view).filter(|it| filter.takes(it)).collect();
        let asked = wanted
            .into_iter()
            .map(|it| container(self.containerizer.clone(), it));
        // In order, so that answers are comparable.
        stream::iter(asked).buffered(ASKED_AT_ONCE).collect().await
    }
}

impl Doorkeeper for App {
    fn admit(&self, realm: Realm, headers: &HeaderMap) -> Result<Option<Principal>, Refusal> {
        let admitted = accounts::admit(&self.settings.authority.now(), realm, headers);
        let name = match realm {
            Realm::ReadOnly => "mesos-agent-readonly",
            _ => "mesos-agent-readwrite",
        };
        admitted.map_err(|refused| Box::new(respond::unauthorized(refused.reason, name)))
    }

    fn rules(&self) -> Arc<Rules> {
        self.settings.rules.now()
    }
}

impl Service for App {
    fn flags(&self) -> &BTreeMap<String, String> {
        &self.settings.start.shown
    }

    fn files(&self) -> &Files {
        &self.files
    }

    async fn permit_file(&self, client: &Client, path: &str) -> Result<(), Forbidden> {
        authorization::permit_file(self, client, path).await
    }

    async fn metrics(&self) -> Result<BTreeMap<String, f64>, Failure> {
        let view = self.view().await?;
        Ok(metrics::collect(self, &view))
    }
}

/// What a container uses; nothing when it ended a moment ago, or its engine is silent.
pub(crate) async fn statistics(
    containerizer: &Containerizer,
    id: &str,
) -> Option<wire::ResourceStatistics> {
    // To read a cgroup never waits, and there may be a thousand: others have their turn in between.
    tokio::task::yield_now().await;
    let asked = tokio::time::timeout(STATISTICS, containerizer.statistics(id)).await;
    asked.ok().and_then(Result::ok)
}

async fn container(containerizer: Containerizer, task: TaskView) -> Container {
    let id = &task.task.container_id;
    let statistics = statistics(&containerizer, id).await;
    let asked = tokio::time::timeout(STATISTICS, containerizer.status(id)).await;
    let status = asked.ok().and_then(Result::ok);
    Container::new(&task, status, statistics)
}
