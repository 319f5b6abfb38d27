//! State shared by the HTTP handlers.

use super::{authorization, metrics};
use crate::{
    config::{AgentIdentity, AgentSettings, CAPABILITIES},
    nested::NestedContainers,
    render::{
        containers::{self, ContainerFilter, ContainerReport, running_containers},
        executors::group_members,
        state::AgentMetadata,
    },
    shell::{
        conditions::HostConditions,
        counters::AgentCounters,
        executors::ExecutorRegistry,
        gc::SandboxCollector,
        machine_thread::MachineInbox,
        master_links::MasterLinks,
        statistics::{STATISTICS_TIMEOUT, fetch_statistics},
        uploads::Uploads,
        usage_history::UsageHistory,
        volumes::VolumeManager,
    },
};
use futures_util::{StreamExt, stream};
use http::{HeaderMap, StatusCode};
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tepui_agent_machine::{
    model::wire::{
        self,
        agent::{call::GetContainers, response::get_containers::Container},
    },
    output::{AgentView, TaskView},
    wire_container_id,
};
use tepui_containerizer::Containerizer;
use tepui_service::{
    auth::{
        BasicAuthenticator, Principal, Realm,
        acls::{Action, Authorizer, Forbidden},
    },
    http::{
        api_error::ApiError, body::HttpRejection, common_endpoints::CommonEndpoints,
        files::AttachedFiles, respond,
    },
    observability::{system, version},
    reload::Reloadable,
    security::{
        access::{Authenticator, ClientIdentity, authorize},
        accounts,
    },
};
use tokio::sync::watch;

/// Maximum number of containers queried for statistics concurrently. More would only compete for
/// the same few CPUs.
const MAX_CONCURRENT_STATISTICS: usize = 8;

/// Components that the handlers share with the rest of the agent.
pub(crate) struct SharedComponents {
    pub(crate) collector: Arc<SandboxCollector>,
    pub(crate) conditions: watch::Receiver<HostConditions>,
    pub(crate) counters: Arc<AgentCounters>,
    pub(crate) executors: Arc<ExecutorRegistry>,
    pub(crate) nested: Arc<NestedContainers>,
    pub(crate) links: Arc<MasterLinks>,
    pub(crate) uploads: Arc<Uploads>,
    pub(crate) usage_history: Arc<UsageHistory>,
    pub(crate) volumes: Arc<VolumeManager>,
}

/// State shared by all handlers.
pub(crate) struct ApiContext {
    pub(crate) settings: AgentSettings,
    pub(crate) identity: AgentIdentity,
    /// The `AgentInfo` that the agent registers with.
    pub(crate) info: wire::AgentInfo,
    pub(crate) inbox: MachineInbox,
    pub(crate) containerizer: Containerizer,
    pub(crate) files: AttachedFiles,
    pub(crate) collector: Arc<SandboxCollector>,
    pub(crate) conditions: watch::Receiver<HostConditions>,
    pub(crate) counters: Arc<AgentCounters>,
    pub(crate) executors: Arc<ExecutorRegistry>,
    pub(crate) nested: Arc<NestedContainers>,
    pub(crate) links: Arc<MasterLinks>,
    pub(crate) uploads: Arc<Uploads>,
    pub(crate) usage_history: Arc<UsageHistory>,
    pub(crate) volumes: Arc<VolumeManager>,
    pub(super) sent_passes: super::volume_copies::SentPasses,
    /// Seconds since the epoch.
    pub(crate) start_time: f64,
    /// Host name of the master that the agent is registered with.
    master_hostname: Mutex<Option<String>>,
}

impl ApiContext {
    /// Creates the context, and records the current time as the agent's start time.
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
            conditions: shared.conditions,
            counters: shared.counters,
            executors: shared.executors,
            nested: shared.nested,
            links: shared.links,
            uploads: shared.uploads,
            usage_history: shared.usage_history,
            volumes: shared.volumes,
            sent_passes: Default::default(),
            start_time: system::now(),
            master_hostname: Mutex::new(None),
        }
    }

    /// Records the master (`host:port`) that the agent is registered with.
    pub(crate) fn set_master(&self, address: &str) {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        *self.master_hostname.lock() = Some(host.to_owned());
    }

    fn master_hostname(&self) -> Option<String> {
        self.master_hostname.lock().clone()
    }

    /// Returns whether a container has terminated and will write no more output.
    pub(crate) fn has_ended(&self, id: &str) -> bool {
        // A container that is about to launch is unknown to the containerizer but already has a
        // sandbox.
        let unknown = || self.collector.sandbox_of(id).is_none();
        self.containerizer.has_ended(id).unwrap_or_else(unknown)
    }

    /// Returns a snapshot of the agent's state.
    ///
    /// # Errors
    /// Returns 503 during shutdown.
    pub(crate) async fn view(&self) -> Result<AgentView, ApiError> {
        self.inbox.view().await.ok_or_else(|| {
            ApiError::new(
                StatusCode::SERVICE_UNAVAILABLE,
                "the agent is shutting down\n",
            )
        })
    }

    /// Returns a snapshot filtered by the ACLs. It omits frameworks that the client may not view,
    /// and tasks of users for which the client is denied one of `actions`.
    ///
    /// # Errors
    /// Returns 503 during shutdown.
    pub(crate) async fn authorized_view(
        &self,
        client: &ClientIdentity,
        actions: &[Action],
    ) -> Result<AgentView, ApiError> {
        let mut view = self.view().await?;
        authorization::filter_view(self, client, &mut view, actions);
        Ok(view)
    }

    /// Returns the agent details that are not part of the state snapshot.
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

    /// Returns the running containers that match `filter`, with their resource usage.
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
        // Preserve the order, so that responses are comparable.
        stream::iter(requests)
            .buffered(MAX_CONCURRENT_STATISTICS)
            .collect()
            .await
    }

    /// Returns the nested and standalone containers that `options` ask for. A container nested in a
    /// task or an executor is included if that is in `view`.
    pub(crate) async fn other_containers(
        &self,
        client: &ClientIdentity,
        view: &AgentView,
        options: GetContainers,
    ) -> Vec<Container> {
        let mut selected = Vec::new();
        let mut visible = BTreeSet::new();
        if options.show_nested() {
            visible.extend(running_containers(view).map(|it| it.task.container_id));
            for id in group_members(view).map(|it| &it.task.container_id) {
                visible.insert(id.clone());
                selected.push((wire_container_id(id), Some(id.clone())));
            }
        }
        let show_standalone = options.show_standalone()
            && authorize(self, client, Action::ViewStandaloneContainers, None).is_ok();
        for (id, runtime_id) in self.nested.list() {
            let mut ancestors = std::iter::successors(Some(&id), |it| it.parent.as_deref());
            let is_shown = match ancestors.find(|it| self.nested.is_task(it)) {
                Some(task) => visible.contains(&task.to_string()),
                None => show_standalone && (id.parent.is_none() || options.show_nested()),
            };
            if is_shown {
                selected.push((id.to_wire(), runtime_id));
            }
        }
        let requests = selected.into_iter().map(|(id, runtime_id)| async move {
            let usage = match runtime_id {
                Some(it) => status_and_statistics(&self.containerizer, &it).await,
                None => (None, None),
            };
            containers::without_executor(id, usage.0, usage.1)
        });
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

    fn accounts(&self) -> &Reloadable<BasicAuthenticator> {
        &self.settings.authenticator
    }

    /// If writes require a password and teams are off, the principal must have an account on this
    /// agent too.
    fn accepts_forwarded(&self, realm: Realm, principal: &Principal) -> bool {
        let authenticator = self.settings.authenticator.current();
        let certificates =
            tepui_service::security::tls::client_cert_mode(&self.settings.startup_info.common);
        realm != Realm::ReadWrite
            || authenticator.teams().is_some()
            || !authenticator.requires(realm)
            || certificates != tepui_tls::ClientAuth::No
            || authenticator
                .credentials()
                .secret(principal.as_str())
                .is_some()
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

async fn inspect_container(containerizer: Containerizer, task: TaskView) -> ContainerReport {
    let (status, statistics) = status_and_statistics(&containerizer, &task.task.container_id).await;
    ContainerReport::new(&task, status, statistics)
}

async fn status_and_statistics(
    containerizer: &Containerizer,
    id: &str,
) -> (
    Option<wire::ContainerStatus>,
    Option<wire::ResourceStatistics>,
) {
    let statistics = fetch_statistics(containerizer, id).await;
    let result = tokio::time::timeout(STATISTICS_TIMEOUT, containerizer.status(id)).await;
    (result.ok().and_then(Result::ok), statistics)
}
