//! Keeps the table in step with the replicated state. An update visits only the records that have
//! changed, so its cost does not grow with the table.

use crate::{
    Agent, DrainState, EndpointState, Framework, Masters, Service, ServicePort, Table, Task,
    Version,
    drain::Balancers,
    marathon_records::{self, Records},
    row_tasks::RowTasks,
    table::put,
    task_row::{self, RowSource},
};
use prost::Message;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tepui_model::{agent::Host, id::AgentId, wire};
use tepui_protocol::log::{self, directory_record::Kind};
use tepui_state::{AgentRecord, ClusterState, TaskRecord, is_being_removed, master_variables};
use tepui_workload::service_address;
use tepui_workload::services::{
    InstanceSummary,
    id::{PRE_DEPLOY_SUFFIX, TaskId, instance_index},
    keys::{self, RecordKey},
};

/// A framework ID and the ID of a task or of a pod instance's row.
type TaskKey = (Arc<str>, Arc<str>);

/// What a task contributes to its service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Standing {
    Ready,
    /// It was ready when its host stopped responding. It is published as ready while its service
    /// has no ready task: the fault may be the master's view, and nothing is gained by withdrawing
    /// the last endpoints.
    Stranded,
    /// Stranded, and given up by its scheduler. It leaves the table once it is not needed.
    Abandoned,
    Other,
}

#[derive(Debug, Default)]
struct ServiceTasks {
    count: usize,
    ready: usize,
    /// The IDs of the stranded and abandoned tasks.
    stranded: BTreeSet<Arc<str>>,
    /// When the task that describes a service other than an app was launched.
    described_by: Option<i64>,
}

/// The work that one update has found.
#[derive(Default)]
struct Dirty {
    tasks: BTreeSet<TaskKey>,
    /// Framework IDs and app IDs.
    apps: BTreeSet<(Arc<str>, String)>,
    /// The keys of the services whose tasks or balancers have changed.
    services: BTreeSet<Arc<str>>,
}

/// Derives the endpoint table from the replicated state and from the hosts that are down.
#[derive(Debug)]
pub struct EndpointTracker {
    state: ClusterState,
    down: BTreeSet<AgentId>,
    table: Table,
    /// The service key and standing of each task in the table.
    standings: BTreeMap<TaskKey, (Arc<str>, Standing)>,
    services: BTreeMap<Arc<str>, ServiceTasks>,
    /// The IDs of the frameworks that have records, by owner and name.
    schedulers: BTreeMap<(Arc<str>, String), Arc<str>>,
    balancers: Balancers,
    /// The names of the virtual networks.
    networks: BTreeSet<String>,
    /// The index of the newest version whose addresses the hosts have put into effect.
    settled: u64,
    /// The service keys and IDs of the draining tasks.
    draining: BTreeSet<(Arc<str>, Arc<str>)>,
    drain_state: DrainState,
    /// The tasks that the master preempts. They are drained before it kills them.
    victims: BTreeSet<TaskKey>,
}

/// A framework ID contains no slash, so keys are unique, and those of a framework are adjacent.
fn service_key(framework: &str, name: &str) -> Arc<str> {
    format!("{framework}/{name}").into()
}

/// Returns an agent's row. Tasks may bind only to the address that is their agent's host name.
pub(crate) fn agent_row(record: &AgentRecord) -> Option<Agent> {
    let host = Host::from_payload(&record.info_payload).hostname;
    let (ip, port) = record.address.rsplit_once(':')?;
    let address = host
        .parse()
        .or_else(|_| ip.trim_matches(['[', ']']).parse());
    Some(Agent {
        id: record.agent_id.as_str().into(),
        address: address.ok()?,
        port: port.parse().ok()?,
        host: host.to_string(),
    })
}

/// Returns whether an agent is being drained, other than gracefully.
fn is_killing_tasks(record: &AgentRecord) -> bool {
    record.is_draining() && record.drain_deadline().is_none()
}

impl EndpointTracker {
    /// Creates a tracker with an empty table. `epoch` must differ from that of every earlier one.
    pub fn new(epoch: u64) -> EndpointTracker {
        EndpointTracker {
            state: ClusterState::new(),
            down: BTreeSet::new(),
            table: Table {
                version: Version { epoch, index: 0 },
                ..Table::default()
            },
            standings: BTreeMap::new(),
            services: BTreeMap::new(),
            schedulers: BTreeMap::new(),
            balancers: Balancers::default(),
            networks: BTreeSet::new(),
            settled: 0,
            draining: BTreeSet::new(),
            drain_state: DrainState::default(),
            victims: BTreeSet::new(),
        }
    }

    /// Returns the current table.
    pub fn table(&self) -> &Table {
        &self.table
    }

    /// Returns what the balancers have acknowledged.
    pub fn drain_state(&self) -> &DrainState {
        &self.drain_state
    }

    /// Returns the framework ID and task ID of each victim of preemption that no balancer uses any
    /// more, and that has not been killed yet.
    pub fn released_victims(&self) -> Vec<(Arc<str>, Arc<str>)> {
        let is_released = |key: &&TaskKey| {
            let row = self.row_key((*key).clone());
            let service = self.standings.get(&row).map(|(it, _)| it.clone());
            let task = service.and_then(|it| self.table.tasks.get(&(it, row.1)));
            let task = task.filter(|it| it.state == EndpointState::Draining);
            task.is_none_or(|task| self.is_released(task))
        };
        let waiting = self.victims.iter().filter(|(framework, id)| {
            let task = self.state.task_by_str(framework, id);
            task.is_some_and(|it| !it.kill_intended)
        });
        waiting.filter(is_released).cloned().collect()
    }

    /// Returns whether neither a balancer nor its service's address leads to a draining task.
    fn is_released(&self, task: &Task) -> bool {
        let service = self.table.services.get(&task.service);
        let has_address = service.is_some_and(|service| service.address.is_some());
        self.balancers.have_released(&self.table, task)
            && (!has_address || task.since <= self.settled)
    }

    /// Records [which version](crate::AddressBook::settled) the hosts have put into effect. The next
    /// update releases its draining tasks.
    pub fn set_settled(&mut self, version: Version) {
        if version.epoch == self.table.version.epoch {
            self.settled = version.index;
        }
    }

    /// Follows the list of virtual networks, which decides on the services that have an address.
    fn update_networks(&mut self, dirty: &mut Dirty) {
        let records = self.state.directory().iter();
        let records = records.filter(|record| matches!(record.kind, Some(Kind::Network(_))));
        let networks: BTreeSet<String> = records.map(|record| record.name.clone()).collect();
        if networks != self.networks {
            self.networks = networks;
            let services = self.table.services.values();
            let services = services.filter(|service| !service.networks.is_empty());
            dirty
                .services
                .extend(services.map(|service| service.key.clone()));
        }
    }

    fn is_victim(&self, task: &TaskRecord) -> bool {
        let key = || {
            (
                task.framework_id.as_str().into(),
                task.task_id.as_str().into(),
            )
        };
        !self.victims.is_empty() && self.victims.contains(&key())
    }

    /// Returns whether any balancer is alive.
    pub fn has_balancers(&self) -> bool {
        !self.balancers.is_empty()
    }

    /// Brings the table up to date. Its version advances if it has changed.
    pub fn update(&mut self, state: &ClusterState, down: &BTreeSet<AgentId>, masters: &Masters) {
        let table_before = self.table.clone();
        let before = std::mem::replace(&mut self.state, state.clone());
        let down_before = std::mem::replace(&mut self.down, down.clone());
        if *self.table.masters != *masters {
            self.table.masters = Arc::new(masters.clone());
        }
        let mut dirty = Dirty::default();
        if !state.directory().is_same(before.directory()) {
            self.update_networks(&mut dirty);
        }
        for change in state.changed_agents(&before) {
            let row = |it: Option<&Arc<AgentRecord>>| Some((agent_row(it?), is_killing_tasks(it?)));
            self.update_agent(
                change.key,
                row(change.before) != row(change.after),
                &mut dirty,
            );
        }
        for agent in down.symmetric_difference(&down_before) {
            self.update_agent(agent, true, &mut dirty);
        }
        for change in state.changed_frameworks(&before) {
            self.update_framework(change.key.as_str(), &mut dirty);
        }
        for (owner, change) in state.changed_variables(&before) {
            let values = [change.before, change.after].map(|it| it.map(|it| &it.value[..]));
            if values[0] != values[1] {
                self.apply_variable(owner, change.key, values, &mut dirty);
            }
        }
        for (framework, change) in state.changed_tasks(&before) {
            dirty
                .tasks
                .insert((framework.as_str().into(), change.key.as_str().into()));
        }
        self.apply(dirty, &table_before);
        if self.table != table_before {
            self.table.version.index += 1;
        }
        let draining = self
            .draining
            .iter()
            .filter_map(|it| self.table.tasks.get(it));
        let drained = draining.filter_map(|task| {
            let service = self.table.services.get(&task.service)?;
            let is_drained = service.is_drained_first() && self.is_released(task);
            is_drained.then(|| (service.framework_id.clone(), task.id.clone()))
        });
        self.drain_state.drained = drained.collect();
    }

    fn update_agent(&mut self, id: &AgentId, affects_tasks: bool, dirty: &mut Dirty) {
        let record = self
            .state
            .agent(id)
            .filter(|it| it.state() == log::AgentState::Admitted);
        match record
            .and_then(|it| agent_row(it))
            .filter(|_| !self.down.contains(id))
        {
            Some(agent) => put(&mut self.table.agents, agent.id.clone(), Arc::new(agent)),
            None => drop(self.table.agents.remove(id.as_str())),
        }
        if affects_tasks {
            let tasks = self.state.tasks_of_agent(id);
            dirty.tasks.extend(
                tasks.map(|(framework, task, _)| (framework.as_str().into(), task.as_str().into())),
            );
        }
    }

    /// Updates a framework's row. If it has changed, all its services are derived again.
    fn update_framework(&mut self, id: &str, dirty: &mut Dirty) {
        let id: Arc<str> = id.into();
        let record = self.state.framework_by_str(&id);
        let row = record
            .filter(|it| !it.completed && !is_being_removed(it))
            .map(|record| {
                let info =
                    wire::FrameworkInfo::decode(&record.info_payload[..]).unwrap_or_default();
                Arc::new(Framework {
                    owner: marathon_records::find_owner(
                        &self.state,
                        &id,
                        &info.name,
                        &record.principal,
                    ),
                    id: id.clone(),
                    name: info.name,
                    host: info.hostname.filter(|it| !it.is_empty()),
                    webui_url: info.webui_url,
                    user: info.user.into(),
                })
            });
        let old = self.table.frameworks.get(&id).cloned();
        if old == row {
            return;
        }
        let scheduler = |it: &Framework| Some((it.owner.clone()?, it.name.clone()));
        if let Some(key) = old.as_deref().and_then(scheduler)
            && self.schedulers.get(&key) == Some(&id)
        {
            self.schedulers.remove(&key);
        }
        let services = self.table.services.range(service_key(&id, "")..);
        for (key, service) in services.take_while(|(_, it)| it.framework_id == id) {
            dirty.services.insert(key.clone());
            dirty
                .apps
                .extend(service.is_app.then(|| (id.clone(), service.name.clone())));
            dirty.tasks.extend(
                self.table
                    .tasks_of(key)
                    .map(|it| (id.clone(), it.id.clone())),
            );
        }
        let Some(row) = row else {
            return drop(self.table.frameworks.remove(&id));
        };
        self.schedulers
            .extend(scheduler(&row).map(|it| (it, id.clone())));
        let apps = Records::of(&self.state, &row).map(Records::app_ids);
        dirty
            .apps
            .extend(apps.into_iter().flatten().map(|it| (id.clone(), it)));
        self.table.frameworks.insert(id, row);
    }

    /// Handles a changed variable, given its old and new value.
    fn apply_variable(
        &mut self,
        owner: &Arc<str>,
        name: &str,
        values: [Option<&[u8]>; 2],
        dirty: &mut Dirty,
    ) {
        if let Some((framework, task)) = master_variables::parse_victim_variable(owner, name) {
            let key: TaskKey = (framework.into(), task.into());
            match values[1] {
                Some(_) => self.victims.insert(key.clone()),
                None => self.victims.remove(&key),
            };
            dirty.tasks.insert(key);
            return;
        }
        dirty
            .services
            .extend(self.balancers.apply(owner, name, values[1]));
        let Some((scheduler, record)) = keys::parse_variable(name) else {
            if name.ends_with(keys::FRAMEWORK_ID) {
                let ids = values
                    .into_iter()
                    .flatten()
                    .filter_map(|it| str::from_utf8(it).ok());
                ids.for_each(|it| self.update_framework(it, dirty));
            }
            return;
        };
        let Some(framework) = self.schedulers.get(&(owner.clone(), scheduler.to_owned())) else {
            return;
        };
        match record {
            RecordKey::App(app) => {
                dirty.apps.insert((framework.clone(), app.to_owned()));
                // An abandoned task is kept only while its app wants instances.
                let tasks = self.services.get(&service_key(framework, app));
                let stranded = tasks.into_iter().flat_map(|it| &it.stranded);
                dirty
                    .tasks
                    .extend(stranded.map(|it| (framework.clone(), it.clone())));
            }
            RecordKey::Canary(app) => {
                dirty.apps.insert((framework.clone(), app.to_owned()));
                let tasks = self.table.tasks_of(&service_key(framework, app));
                dirty
                    .tasks
                    .extend(tasks.map(|it| (framework.clone(), it.id.clone())));
            }
            RecordKey::Instance(instance) => {
                let records = values
                    .into_iter()
                    .flatten()
                    .filter_map(InstanceSummary::parse);
                dirty
                    .tasks
                    .extend(records.map(|it| (framework.clone(), it.row_id(instance).into())));
            }
        }
    }

    /// Returns the key of the row that lists a task.
    fn row_key(&self, (framework, id): TaskKey) -> TaskKey {
        let row = self.table.frameworks.get(&framework);
        let of_pod = row
            .and_then(|it| it.owner.as_ref())
            .and_then(|_| TaskId::parse(&id));
        match of_pod.filter(|it| it.is_of_pod()) {
            Some(task) => (framework, task.row_id().into()),
            None => (framework, id),
        }
    }

    /// Returns a row and its standing, and the ID of its app if it has one.
    fn derive_task(&self, (framework, id): &TaskKey) -> Option<(Task, Standing, Option<String>)> {
        let framework = self.table.frameworks.get(framework)?;
        let records = Records::of(&self.state, framework);
        let (app, instance) = records.and_then(|it| it.instance_of(id)).unzip();
        let instance = instance.flatten();
        if app
            .as_ref()
            .is_some_and(|it| it.ends_with(PRE_DEPLOY_SUFFIX))
        {
            return None;
        }
        let row = TaskId::parse(id).filter(|_| app.is_some());
        let index = row.and_then(|it| instance_index(it.instance));
        let (pod, is_early) = (row.filter(|it| it.is_of_pod()), index.is_some());
        let tasks = match pod {
            Some(row) => {
                RowTasks::of_pod(&self.state, &framework.id, row, instance.as_ref(), is_early)?
            }
            None => RowTasks::of_task(&self.state, &framework.id, id, is_early)?,
        };
        let (record, is_unreachable) = (tasks.first(), tasks.is_unreachable());
        let agent_record = self.state.agent(&record.agent_id)?;
        let agent = agent_row(agent_record)?;
        let executor = record.executor_id().into();
        let executor = self
            .state
            .executor(&record.framework_id, &record.agent_id, &executor);
        let source = RowSource {
            id,
            tasks: tasks.records(),
            is_pod: pod.is_some(),
            executor: executor.map(|it| &**it),
            has_passed: instance.as_ref().is_some_and(|it| it.is_ready),
            index,
        };
        let mut task = task_row::derive(&source, &agent, &framework.user)?;
        task.service = service_key(&framework.id, app.as_ref().unwrap_or(&task.name));
        if let Some(app) = &app {
            task.labels.clear();
            let recorded = instance.as_ref().map(|it| it.version);
            task.version = recorded.or_else(|| task_row::launched_version(record));
            let canary = records?.canary(app);
            if canary.and_then(|it| it.weight_of(task.version)) == Some(0) {
                task.state = EndpointState::Starting;
            }
        }
        let was_ready = task.state == EndpointState::Ready;
        // A reachable task without an instance serves until its scheduler adopts or kills it.
        let is_abandoned = app.is_some() && instance.is_none();
        let is_stopping = tasks.is_ending()
            || tasks.records().iter().any(|it| self.is_victim(it))
            || is_killing_tasks(agent_record)
            || instance.is_some_and(|it| it.is_stopping());
        let standing;
        (task.state, standing) = if is_abandoned && is_unreachable {
            // Its replacement has the index now.
            task.index = None;
            let is_wanted = records?.wants_instances(app.as_ref()?);
            (was_ready && is_wanted && !is_stopping)
                .then_some((EndpointState::Unreachable, Standing::Abandoned))?
        } else if is_stopping && !is_unreachable {
            (EndpointState::Draining, Standing::Other)
        } else if is_unreachable || self.down.contains(&record.agent_id) {
            let standing = if was_ready && !is_stopping {
                Standing::Stranded
            } else {
                Standing::Other
            };
            (EndpointState::Unreachable, standing)
        } else {
            (
                task.state,
                if was_ready {
                    Standing::Ready
                } else {
                    Standing::Other
                },
            )
        };
        Some((task, standing, app))
    }

    fn apply(&mut self, mut dirty: Dirty, before: &Table) {
        // A task keeps its own key, because it was listed under it before its scheduler was known.
        let rows: Vec<TaskKey> = dirty
            .tasks
            .iter()
            .map(|it| self.row_key(it.clone()))
            .collect();
        dirty.tasks.extend(rows);
        for key in std::mem::take(&mut dirty.tasks) {
            let derived = self.derive_task(&key);
            let previous = self.forget_standing(&key);
            let service = derived.as_ref().map(|(task, ..)| &task.service);
            if let Some(previous) = previous.filter(|it| Some(it) != service) {
                self.remove_task(&previous, &key.1);
                dirty.services.insert(previous);
            }
            let Some((task, standing, app)) = derived else {
                continue;
            };
            let tasks = self.services.entry(task.service.clone()).or_default();
            tasks.count += 1;
            tasks.ready += usize::from(standing == Standing::Ready);
            if matches!(standing, Standing::Stranded | Standing::Abandoned) {
                tasks.stranded.insert(task.id.clone());
            }
            match app {
                Some(app) if !self.table.services.contains_key(&task.service) => {
                    dirty.apps.insert((key.0.clone(), app));
                }
                None if tasks.described_by <= Some(task.launched_at) => {
                    tasks.described_by = Some(task.launched_at);
                    self.describe_by_task(&key.0, &task);
                }
                _ => {}
            }
            dirty.services.insert(task.service.clone());
            self.standings.insert(key, (task.service.clone(), standing));
            self.put_task(task, before);
        }
        for (framework, app) in dirty.apps {
            self.describe_app(&framework, &app);
            dirty.services.insert(service_key(&framework, &app));
        }
        for key in dirty.services {
            self.finish_service(&key, before);
        }
    }

    /// Takes a task out of its service's counts. Returns the service's key.
    fn forget_standing(&mut self, key: &TaskKey) -> Option<Arc<str>> {
        let (service, standing) = self.standings.remove(key)?;
        let tasks = self.services.get_mut(&service)?;
        tasks.count -= 1;
        tasks.ready -= usize::from(standing == Standing::Ready);
        tasks.stranded.remove(&key.1);
        Some(service)
    }

    fn put_task(&mut self, mut task: Task, before: &Table) {
        let key = (task.service.clone(), task.id.clone());
        let unchanged = before.tasks.get(&key).filter(|it| it.state == task.state);
        task.since = unchanged.map_or(before.version.index + 1, |it| it.since);
        match task.state {
            EndpointState::Draining => self.draining.insert(key),
            _ => self.draining.remove(&key),
        };
        self.table.put_task(task);
    }

    fn remove_task(&mut self, service: &Arc<str>, id: &Arc<str>) {
        let key = (service.clone(), id.clone());
        self.table.tasks.remove(&key);
        self.draining.remove(&key);
    }

    /// Returns a service with only the fields that follow from its framework and name.
    fn new_service(&self, framework: &Framework, name: &str) -> Service {
        let mut service = Service {
            key: service_key(&framework.id, name),
            name: name.to_owned(),
            framework_id: framework.id.clone(),
            framework: framework.name.clone(),
            user: framework.user.clone(),
            ..Service::default()
        };
        self.balancers.describe(&mut service);
        service
    }

    fn describe_by_task(&mut self, framework: &str, task: &Task) {
        let Some(framework) = self.table.frameworks.get(framework) else {
            return;
        };
        let ports = task
            .endpoints
            .chunk_by(|a, b| a.index == b.index)
            .map(|it| ServicePort {
                name: it[0].name.clone(),
                protocols: it.iter().map(|it| it.protocol).collect(),
                service_port: None,
                labels: it[0].labels.clone(),
            });
        self.table.put_service(Service {
            labels: task.labels.clone(),
            ports: ports.collect(),
            user: task.user.clone(),
            ..self.new_service(framework, &task.name)
        });
    }

    fn describe_app(&mut self, framework: &str, app: &str) {
        let Some(framework) = self.table.frameworks.get(framework) else {
            return;
        };
        let mut service = Service {
            is_app: true,
            ..self.new_service(framework, app)
        };
        if let Some(records) = Records::of(&self.state, framework) {
            records.describe(&mut service);
        }
        self.table.put_service(service);
    }

    /// Decides on a service's stranded tasks, then removes the service or updates its balancers.
    fn finish_service(&mut self, key: &Arc<str>, before: &Table) {
        let Some(mut service) = self.table.services.get(key).cloned() else {
            return;
        };
        let tasks = self.services.get(key);
        let has_ready = tasks.is_some_and(|it| it.ready > 0);
        for id in tasks.map(|it| it.stranded.clone()).unwrap_or_default() {
            let task_key = (service.framework_id.clone(), id.clone());
            let state = if has_ready {
                EndpointState::Unreachable
            } else {
                EndpointState::Ready
            };
            if has_ready && self.standings[&task_key].1 == Standing::Abandoned {
                self.forget_standing(&task_key);
                self.remove_task(key, &id);
            } else if let Some(task) = self
                .table
                .tasks
                .get(&(key.clone(), id))
                .filter(|it| it.state != state)
            {
                self.put_task(
                    Task {
                        state,
                        ..(**task).clone()
                    },
                    before,
                );
            }
        }
        let name = (service.framework_id.clone(), service.name.clone());
        if self.services.get(key).is_none_or(|it| it.count == 0) {
            self.services.remove(key);
            if service.version.is_none() || !self.table.frameworks.contains_key(&name.0) {
                self.table.services.remove(key);
                return drop(self.drain_state.balanced.remove(&name));
            }
        }
        let described = Arc::make_mut(&mut service);
        self.balancers.describe(described);
        let is_virtual = described
            .networks
            .iter()
            .any(|network| self.networks.contains(network));
        described.address =
            is_virtual.then(|| service_address::of(&described.framework, &described.name));
        if service.is_drained_first() != self.drain_state.balanced.contains(&name) {
            if service.is_drained_first() {
                self.drain_state.balanced.insert(name);
            } else {
                self.drain_state.balanced.remove(&name);
            };
        }
        self.table.put_service(service);
    }
}
