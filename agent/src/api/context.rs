//! What the handlers share.

use super::{
    authorization,
    metrics::{self, AgentCounters},
};
use crate::{
    config::{AgentIdentity, AgentSettings, CAPABILITIES},
    render::{
        containers::{ContainerFilter, ContainerReport, running_containers},
        state::AgentMetadata,
    },
    shell::{executors::ExecutorRegistry, gc::SandboxCollector, machine_thread::MachineInbox},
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
    access::{Authenticator, ClientIdentity},
    accounts,
    api_error::ApiError,
    auth::{
        Principal, Realm,
        acls::{Action, Authorizer, Forbidden},
    },
    body::HttpRejection,
    common_endpoints::CommonEndpoints,
    files::AttachedFiles,
    respond, system, version,
};

/// Containers asked at the same time for what they use; more would only compete for the same
/// few processors.
const MAX_CONCURRENT_STATISTICS: usize = 8;
/// A container that does not say what it uses within this time is shown without.
const STATISTICS_TIMEOUT: Duration = Duration::from_secs(5);

/// Parts of the agent that others work with, too.
pub(crate) struct SharedComponents {
    pub(crate) collector: Arc<SandboxCollector>,
    pub(crate) counters: Arc<AgentCounters>,
    pub(crate) executors: Arc<ExecutorRegistry>,
}

/// Parts of the agent that its handlers share.
pub(crate) struct ApiContext {
    pub(crate) settings: AgentSettings,
    pub(crate) identity: AgentIdentity,
    /// As the agent registers.
    pub(crate) info: wire::AgentInfo,
    pub(crate) inbox: MachineInbox,
    pub(crate) containerizer: Containerizer,
    pub(crate) files: AttachedFiles,
    pub(crate) collector: Arc<SandboxCollector>,
    pub(crate) counters: Arc<AgentCounters>,
    pub(crate) executors: Arc<ExecutorRegistry>,
    /// Seconds since the epoch.
    pub(crate) start_time: f64,
    /// Host name of the master on which the agent is registered.
    master_hostname: Mutex<Option<String>>,
}

impl ApiContext {
    /// What handlers need; the agent starts now.
    pub(crate) fn new(
        settings: AgentSettings,
        identity: AgentIdentity,
        inbox: MachineInbox,
        containerizer: Containerizer,
        files: AttachedFiles,
        shared: SharedComponents,
    ) -> ApiContext {
        let info = settings.machine_options(&identity).info;
        ApiContext {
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
            master_hostname: Mutex::new(None),
        }
    }

    /// Tells which master the agent is registered on (`host:port`).
    pub(crate) fn set_master(&self, address: &str) {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        *self
            .master_hostname
            .lock()
            .unwrap_or_else(PoisonError::into_inner) = Some(host.to_owned());
    }

    fn master_hostname(&self) -> Option<String> {
        self.master_hostname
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
    pub(crate) async fn view(&self) -> Result<AgentView, ApiError> {
        self.inbox.view().await.ok_or_else(|| {
            ApiError::new(
                StatusCode::SERVICE_UNAVAILABLE,
                "the agent is shutting down\n",
            )
        })
    }

    /// What the agent knows now, without frameworks that a client may not see, and tasks of users whose
    /// `kinds` it may not.
    ///
    /// # Errors
    /// 503 while it ends.
    pub(crate) async fn authorized_view(
        &self,
        client: &ClientIdentity,
        actions: &[Action],
    ) -> Result<AgentView, ApiError> {
        let mut view = self.view().await?;
        authorization::filter_view(self, client, &mut view, actions);
        Ok(view)
    }

    /// What of the agent is not in its view.
    pub(crate) fn metadata(&self) -> AgentMetadata<'_> {
        let log_dir = &self.settings.startup_info.common.log_dir;
        AgentMetadata {
            version: version::fields(),
            start_time: self.start_time,
            info: &self.info,
            address: self.identity.address.to_string(),
            capabilities: CAPABILITIES,
            master_hostname: self.master_hostname(),
            log_dir: log_dir.as_ref().map(|it| it.display().to_string()),
            flags: self.settings.startup_info.display_values.clone(),
            work_dir: &self.settings.work_dir,
        }
    }

    /// The running containers with what they use.
    pub(crate) async fn containers(
        &self,
        view: &AgentView,
        filter: &ContainerFilter,
    ) -> Vec<ContainerReport> {
        let matching: Vec<TaskView> = running_containers(view)
            .filter(|it| filter.matches(it))
            .collect();
        let requests = matching
            .into_iter()
            .map(|it| inspect_container(self.containerizer.clone(), it));
        // In order, so that answers are comparable.
        stream::iter(requests)
            .buffered(MAX_CONCURRENT_STATISTICS)
            .collect()
            .await
    }
}

impl Authenticator for ApiContext {
    fn admit(&self, realm: Realm, headers: &HeaderMap) -> Result<Option<Principal>, HttpRejection> {
        let result = accounts::authenticate(&self.settings.authenticator.current(), realm, headers);
        let realm_name = match realm {
            Realm::ReadOnly => "mesos-agent-readonly",
            _ => "mesos-agent-readwrite",
        };
        result.map_err(|rejection| Box::new(respond::unauthorized(rejection.reason, realm_name)))
    }

    fn rules(&self) -> Arc<Authorizer> {
        self.settings.authorizer.current()
    }
}

impl CommonEndpoints for ApiContext {
    fn flags(&self) -> &BTreeMap<String, String> {
        &self.settings.startup_info.display_values
    }

    fn files(&self) -> &AttachedFiles {
        &self.files
    }

    async fn authorize_file(&self, client: &ClientIdentity, path: &str) -> Result<(), Forbidden> {
        authorization::authorize_file(self, client, path).await
    }

    async fn metrics(&self) -> Result<BTreeMap<String, f64>, ApiError> {
        let view = self.view().await?;
        Ok(metrics::collect(self, &view))
    }
}

/// What a container uses; nothing when it ended a moment ago, or its engine is silent.
pub(crate) async fn fetch_statistics(
    containerizer: &Containerizer,
    id: &str,
) -> Option<wire::ResourceStatistics> {
    // To read a cgroup never waits, and there may be a thousand: others have their turn in between.
    tokio::task::yield_now().await;
    let result = tokio::time::timeout(STATISTICS_TIMEOUT, containerizer.statistics(id)).await;
    result.ok().and_then(Result::ok)
}

async fn inspect_container(containerizer: Containerizer, task: TaskView) -> ContainerReport {
    let id = &task.task.container_id;
    let statistics = fetch_statistics(&containerizer, id).await;
    let result = tokio::time::timeout(STATISTICS_TIMEOUT, containerizer.status(id)).await;
    let status = result.ok().and_then(Result::ok);
    ContainerReport::new(&task, status, statistics)
}
