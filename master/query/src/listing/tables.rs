//! A point-in-time snapshot of everything that can be listed.
//!
//! The tables are backed by a [`ListingIndex`], whose update cost is proportional to the changes
//! since the previous [`ListingTables`]. Agent, framework and role rows are built lazily on first
//! use.

use super::{
    CpuTimer,
    amounts::ColumnAmounts,
    index::{IndexedTaskKey, ListingIndex},
    rows::{AgentRow, FrameworkRow, ParsedAgentInfo, ParsedFrameworkInfo, RoleRow, TaskRow},
    value::ListField,
};
use crate::{
    agent_reports::{MeasuredUsage, ReportsByAgent},
    history::HistoryEvent,
    view::{View, authorization::Approver},
};
use std::cmp::Ordering;
use std::{
    collections::{BTreeMap, HashMap, HashSet},
    sync::{Arc, OnceLock},
    time::Duration,
};
use tepui_master_machine::{
    auth::{acls::Action, hosts::Hosts},
    model::{Role, id::FrameworkId, offer::Offer},
};
use tepui_protocol::log;
use tepui_service::observability::system;
use tepui_state::ClusterState;

/// Resources summed over agents.
#[derive(Debug, Default)]
pub(crate) struct ClusterResourceTotals {
    /// Total, allocated, reserved and offered amounts, in that order.
    pub(crate) amounts: [ColumnAmounts; 4],
    /// The whole hosts' usage of each of [`RESOURCE_NAMES`](super::amounts::RESOURCE_NAMES), if it
    /// was measured.
    pub(crate) measured: [Option<f64>; 4],
    /// The part of that which tasks use.
    pub(crate) actual: [Option<f64>; 4],
}

/// A row type that can be filtered, sorted and paginated.
pub(crate) trait ListRow: Send + Sync + Sized + 'static {
    /// The row's fields, most important first.
    const FIELDS: &'static [ListField<Self>];
    /// The default order, in the syntax of the `sort` parameter.
    const DEFAULT_SORT: &'static str;
    /// The names of the sums that a group of these rows has.
    const GROUP_SUMS: &'static [&'static str] = &[];

    /// Returns all rows, in no particular order.
    fn all(tables: &ListingTables) -> impl Iterator<Item = &Self>;

    /// Returns the parts of the key that identifies a row for its lifetime. Clients see them joined
    /// by slashes.
    fn key(&self) -> [&str; 3];

    /// Compares two rows by key.
    fn compare_keys(&self, other: &Self) -> Ordering {
        self.key().cmp(&other.key())
    }

    /// Returns the row if it is a task. Groups of tasks have resource sums.
    fn as_task(&self) -> Option<&TaskRow> {
        None
    }

    /// Returns whether the reader may see this row.
    fn is_visible(&self, tables: &ListingTables, approver: &Approver) -> bool;

    /// Returns the actions that can be performed on this row, and the ACL object to authorize them
    /// against, if any.
    fn acl_actions<'a>(&'a self, _: &'a ListingTables) -> (&'static [Action], Option<&'a str>) {
        (&[], None)
    }
}

/// The rows of all lists at one point in time.
#[derive(Debug)]
pub struct ListingTables {
    pub(crate) view: Arc<View>,
    /// When the tables were built, in seconds since the epoch.
    pub timestamp: f64,
    /// The CPU time that building the tables took.
    pub build_time: Duration,
    /// History events, newest first. Empty unless the tables come from
    /// [`ListingTables::from_events`].
    pub(crate) events: Vec<Arc<HistoryEvent>>,
    hosts: Arc<Hosts>,
    usages: ReportsByAgent,
    index: ListingIndex,
    /// Sorted by ID.
    agents: OnceLock<Vec<AgentRow>>,
    frameworks: OnceLock<Vec<FrameworkRow>>,
    roles: OnceLock<Vec<RoleRow>>,
}

impl ListingTables {
    /// Builds tables from `view` and the agents' usage reports, reusing unchanged data from
    /// `previous`.
    pub(crate) fn new(
        view: Arc<View>,
        usages: ReportsByAgent,
        previous: Option<&ListingTables>,
    ) -> ListingTables {
        let timer = CpuTimer::start();
        let index = match previous {
            Some(previous) => {
                let mut index = previous.index.clone();
                index.apply_diff((&previous.view, &previous.usages), (&view, &usages));
                index
            }
            None => {
                let empty_view = View::new(ClusterState::new());
                let mut index = ListingIndex::default();
                index.apply_diff((&empty_view, &ReportsByAgent::new()), (&view, &usages));
                index
            }
        };
        ListingTables {
            hosts: view.hosts(),
            view,
            timestamp: system::now(),
            events: Vec::new(),
            usages,
            index,
            agents: OnceLock::new(),
            frameworks: OnceLock::new(),
            roles: OnceLock::new(),
            build_time: timer.elapsed(),
        }
    }

    /// Builds tables that contain only history events. Events need no lookups, since each records
    /// the details of its subject.
    pub fn from_events(events: Vec<Arc<HistoryEvent>>) -> ListingTables {
        let empty_view = View::new(ClusterState::new());
        ListingTables {
            events,
            ..ListingTables::new(Arc::new(empty_view), ReportsByAgent::new(), None)
        }
    }

    // ------------------------------------------------------------ lists

    /// Returns all tasks, including retained completed ones.
    pub(crate) fn tasks(&self) -> impl Iterator<Item = &TaskRow> {
        self.index.tasks.values()
    }

    /// Returns the tasks that are not completed. Their keys tell that much faster than their records.
    pub(crate) fn active_tasks(&self) -> impl Iterator<Item = &TaskRow> {
        let tasks = self.index.tasks.iter();
        let active = tasks.filter(|((_, key), _)| matches!(key, IndexedTaskKey::Active(_)));
        active.map(|(_, task)| task)
    }

    /// Returns the tasks of the framework with this interner slot.
    pub(super) fn tasks_of_slot(&self, framework: u32) -> impl Iterator<Item = &TaskRow> {
        let first = (framework, IndexedTaskKey::Active("".into()));
        let last = (framework, IndexedTaskKey::Completed(u64::MAX));
        self.index.tasks.range(first..=last).map(|(_, it)| it)
    }

    /// Returns all agents, sorted by ID.
    pub(crate) fn agents(&self) -> &[AgentRow] {
        self.agents.get_or_init(|| {
            let rows = self.index.agents.iter().filter_map(|(id, it)| {
                let info = it.info.clone()?;
                let mut reserved = ColumnAmounts::default();
                info.reserved.iter().for_each(|(_, it)| reserved += *it);
                Some(AgentRow {
                    host_name: self.name_of_host(&info).map(Into::into),
                    link: self.view.agent_connection(id),
                    conditions: self.view.agent_conditions(id),
                    total: info.total,
                    reserved,
                    used: it.totals.used,
                    offered: it.totals.offered,
                    tasks: it.totals.tasks,
                    version: it.version.clone(),
                    is_open: it.is_open,
                    usage: it.usage.clone(),
                    info,
                })
            });
            rows.collect()
        })
    }

    /// Returns all frameworks, sorted by ID.
    pub(crate) fn frameworks(&self) -> &[FrameworkRow] {
        self.frameworks.get_or_init(|| {
            let mut measured: HashMap<&FrameworkId, MeasuredUsage> = HashMap::new();
            for (_, agent) in self.index.agents.iter() {
                for (framework, usage) in agent.usage_by_framework.iter() {
                    measured.entry(framework).or_default().add(*usage);
                }
            }
            let rows = self.index.frameworks.iter().filter_map(|(id, it)| {
                let info = it.info.clone()?;
                Some(FrameworkRow {
                    link: self.view.framework_connection(id),
                    recovered: !info.record.completed && self.view.is_recovered(id),
                    used: it.totals.used,
                    offered: it.totals.offered,
                    offers: it.totals.offers,
                    measured: measured.get(id).copied().unwrap_or_default(),
                    tasks: it.tasks.clone(),
                    info,
                })
            });
            rows.collect()
        })
    }

    /// Returns the roles that have resources, subscribers, a weight or a quota, and their
    /// ancestors, sorted by name.
    pub(crate) fn roles(&self) -> &[RoleRow] {
        self.roles.get_or_init(|| {
            let mut roles: BTreeMap<Role, RoleRow> = BTreeMap::new();
            for (name, totals) in &self.index.roles {
                role_entry(&mut roles, name).totals = *totals;
            }
            let live = self.frameworks().iter();
            for framework in live.filter(|it| !it.info.record.completed) {
                let suppressed = &framework.info.record.suppressed_roles;
                let suppressed: HashSet<&str> = suppressed.iter().map(String::as_str).collect();
                for name in &framework.info.roles {
                    let row = role_entry(&mut roles, name);
                    let wants_offers = framework.link.active && !suppressed.contains(name.as_str());
                    row.frameworks += 1;
                    row.waiting += usize::from(wants_offers);
                }
            }
            let state = self.view.state();
            let weighted_roles = state.weights().map(|(name, _)| name);
            for name in weighted_roles.chain(state.quotas().map(|(name, _)| name)) {
                role_entry(&mut roles, &name.into());
            }
            let mut roles = roll_up_roles(roles);
            for row in &mut roles {
                row.weight = state.weight(&row.name);
                row.quota = state.quota(&row.name).cloned();
            }
            roles
        })
    }

    /// Returns the outstanding offers.
    pub(crate) fn offers(&self) -> impl ExactSizeIterator<Item = &Arc<Offer>> {
        self.view.offers()
    }

    // ------------------------------------------------------------ lookups

    /// Looks up an agent by ID.
    pub(crate) fn agent(&self, id: &str) -> Option<&AgentRow> {
        let agents = self.agents();
        let found = agents.binary_search_by(|it| it.info.record.agent_id.as_str().cmp(id));
        agents.get(found.ok()?)
    }

    /// Looks up an active task, or else the latest completed one with this ID.
    pub(super) fn task(&self, framework: &str, id: &str) -> Option<&TaskRow> {
        let slot = self.index.frameworks.slot_of(framework)?;
        let active = self
            .index
            .tasks
            .get(&(slot, IndexedTaskKey::Active(id.into())));
        active.or_else(|| {
            let [first, last] = [0, u64::MAX].map(|it| (slot, IndexedTaskKey::Completed(it)));
            let completed = self.index.tasks.range(first..=last).map(|(_, it)| it);
            completed
                .filter(|it| it.record.task_id.as_str() == id)
                .max_by_key(|it| it.record.ring_sequence)
        })
    }

    /// Looks up a framework by ID.
    pub(crate) fn framework(&self, id: &str) -> Option<&ParsedFrameworkInfo> {
        let slot = self.index.frameworks.slot_of(id)?;
        self.index.frameworks.get(slot)?.info.as_deref()
    }

    /// Returns a task's framework.
    pub(crate) fn framework_of(&self, task: &TaskRow) -> Option<&ParsedFrameworkInfo> {
        self.index
            .frameworks
            .get(task.framework_slot)?
            .info
            .as_deref()
    }

    /// Returns the host name of a task's agent, unless the agent has been removed.
    pub(crate) fn host_of(&self, task: &TaskRow) -> Option<&str> {
        let agent = self.index.agents.get(task.agent_slot)?;
        Some(&agent.info.as_ref()?.host)
    }

    /// Returns the name under which the host of a task's agent has joined.
    pub(crate) fn host_name_of(&self, task: &TaskRow) -> Option<&str> {
        let agent = self.index.agents.get(task.agent_slot)?;
        self.name_of_host(agent.info.as_ref()?)
    }

    fn name_of_host(&self, agent: &ParsedAgentInfo) -> Option<&str> {
        self.hosts.name_of_agent(&agent.record.principal)
    }

    /// Returns the user that a task runs as, which defaults to its framework's user.
    pub(crate) fn user_of<'a>(&'a self, task: &'a TaskRow) -> &'a str {
        match &task.user {
            Some(user) => user,
            None => self.framework_of(task).map_or("", |it| &it.user),
        }
    }

    /// Returns a task's most recently measured usage.
    pub(crate) fn usage_of(&self, task: &TaskRow) -> Option<MeasuredUsage> {
        let agent = self.index.agents.get(task.agent_slot)?;
        agent
            .usage
            .as_ref()?
            .container_usage(task.record.container_id())
    }

    /// Sums the resources of all admitted agents, including temporarily disconnected ones.
    pub(crate) fn resource_totals(&self) -> ClusterResourceTotals {
        let mut totals = ClusterResourceTotals::default();
        let mut seen_boot_ids = HashSet::new();
        let admitted = |it: &&AgentRow| it.info.record.state() == log::AgentState::Admitted;
        for agent in self.agents().iter().filter(admitted) {
            let amounts = [agent.total, agent.used, agent.reserved, agent.offered];
            let pairs = totals.amounts.iter_mut().zip(amounts);
            pairs.for_each(|(sum, it)| *sum += it);
            // Agents on the same host report the same host usage, so count it once per boot ID.
            let boot_id = agent.info.record.boot_id.as_str();
            if let Some(usage) = &agent.usage
                && (boot_id.is_empty() || seen_boot_ids.insert(boot_id))
            {
                let host_usage = usage.host;
                let amounts = [host_usage.cpus, host_usage.mem, host_usage.disk, None];
                for (sum, it) in totals.measured.iter_mut().zip(amounts) {
                    *sum = it.map(|it| sum.unwrap_or(0.0) + it).or(*sum);
                }
            }
        }
        let mut actual = MeasuredUsage::default();
        for (_, agent) in self.index.agents.iter() {
            if agent.usage.is_some() && agent.totals.tasks == 0 {
                actual.add(MeasuredUsage::IDLE);
            }
            agent
                .usage_by_framework
                .iter()
                .for_each(|(_, it)| actual.add(*it));
        }
        let actual = actual.rounded();
        totals.actual = [actual.cpus, actual.mem, actual.disk, None];
        totals
    }
}

/// Returns the row of a role, inserting an empty one if necessary.
fn role_entry<'a>(roles: &'a mut BTreeMap<Role, RoleRow>, name: &Role) -> &'a mut RoleRow {
    let row = roles.entry(name.clone());
    row.or_insert_with(|| RoleRow {
        name: name.as_str().into(),
        ..RoleRow::default()
    })
}

/// Adds each role's totals to its ancestors, creating rows for ancestors that have none.
fn roll_up_roles(direct: BTreeMap<Role, RoleRow>) -> Vec<RoleRow> {
    let mut rolled_up: BTreeMap<Role, RoleRow> = BTreeMap::new();
    for (name, row) in direct {
        for ancestor in name.ancestors() {
            role_entry(&mut rolled_up, &ancestor).add_totals(&row);
        }
        role_entry(&mut rolled_up, &name).add_totals(&row);
    }
    rolled_up.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        agent_reports::AgentReports,
        listing::page::{ListKind, PageQuery},
    };
    use rand::{RngExt, SeedableRng, rngs::StdRng};
    use tepui_master_machine::{input::ConnectionId, model::wire, output::ViewChange};

    fn scalar(name: &str, value: f64, role: Option<&str>) -> wire::Resource {
        let reservations = role.map(|role| wire::resource::ReservationInfo {
            role: Some(role.to_owned()),
            ..Default::default()
        });
        wire::Resource {
            name: name.to_owned(),
            scalar: Some(wire::value::Scalar { value }),
            reservations: reservations.into_iter().collect(),
            ..Default::default()
        }
    }

    fn put_agent(id: &str, total: Vec<wire::Resource>) -> log::operation::Kind {
        let agent = log::Agent {
            agent_id: id.into(),
            state: log::AgentState::Admitted as i32,
            total,
            ..Default::default()
        };
        log::operation::Kind::PutAgent(Box::new(log::PutAgent { agent: Some(agent) }))
    }

    fn put_framework(id: &str) -> log::operation::Kind {
        let framework = log::Framework {
            framework_id: id.into(),
            ..Default::default()
        };
        log::operation::Kind::PutFramework(Box::new(log::PutFramework {
            framework: Some(framework),
        }))
    }

    /// Returns an operation that launches a running task.
    fn launch(
        [framework, agent, id, container]: [&str; 4],
        role: &str,
        resources: Vec<wire::Resource>,
    ) -> log::operation::Kind {
        let task = log::Task {
            framework_id: framework.into(),
            task_id: id.into(),
            agent_id: agent.into(),
            container_id: container.into(),
            role: role.into(),
            state: wire::TaskState::TaskRunning as i32,
            resources,
            ..Default::default()
        };
        log::operation::Kind::LaunchTask(Box::new(log::LaunchTask {
            task: Some(task),
            ..Default::default()
        }))
    }

    fn apply(view: &mut View, operations: Vec<log::operation::Kind>) {
        let operations = operations.into_iter();
        let entry = log::Entry {
            operations: operations
                .map(|kind| log::Operation { kind: Some(kind) })
                .collect(),
            ..Default::default()
        };
        view.apply_entry(&prost::Message::encode_to_vec(&entry))
            .unwrap();
    }

    fn build_tables(
        view: &View,
        usages: &AgentReports,
        previous: Option<&ListingTables>,
    ) -> ListingTables {
        ListingTables::new(Arc::new(view.clone()), usages.snapshot(), previous)
    }

    #[test]
    fn totals_include_descendant_roles() {
        let mut view = View::new(ClusterState::new());
        let total = vec![scalar("cpus", 4.0, None), scalar("cpus", 4.0, Some("a/b"))];
        let first = vec![scalar("cpus", 1.0, Some("a/b"))];
        let second = vec![scalar("cpus", 0.5, None)];
        let operations = vec![
            put_agent("S", total),
            put_framework("F"),
            launch(["F", "S", "1", "c1"], "a/b", first),
            launch(["F", "S", "2", "c2"], "a/c", second),
        ];
        apply(&mut view, operations);
        let tables = build_tables(&view, &AgentReports::default(), None);
        let cpus = |it: ColumnAmounts| it.0[0].as_f64();
        let role = |name: &str| {
            let found = tables.roles().iter().find(|it| &*it.name == name);
            found.unwrap().totals
        };
        assert_eq!(cpus(role("a").used), 1.5);
        assert_eq!(cpus(role("a/b").reserved), 4.0);
        // Three of the reserved CPUs are unused, and still count against the quota.
        assert_eq!(cpus(role("a").quota_consumed()), 4.5);
        let agent = tables.agent("S").unwrap();
        assert_eq!((cpus(agent.total), cpus(agent.used)), (8.0, 1.5));
        assert_eq!(cpus(agent.free()), 6.5);
    }

    /// Returns the JSON of every row in every list.
    fn render_all_lists(tables: &ListingTables) -> Vec<String> {
        let query = PageQuery::parse(Some("limit=1000")).unwrap();
        let pages =
            ListKind::ALL.map(|(_, list)| list.build_page(tables, &Approver::default(), &query));
        let rows = pages.into_iter().flat_map(|it| it.unwrap().rows);
        rows.map(|it| it.json).collect()
    }

    /// Applies one random change to a small cluster.
    fn apply_random_change(rng: &mut StdRng, view: &mut View) {
        let mut name = |kind: char, count: u32| format!("{kind}{}", rng.random_range(0..count));
        let (agent, framework, task) = (name('S', 3), name('F', 3), name('t', 8));
        let role = ["a", "a/b", "c"][rng.random_range(0..3)];
        let cpus = f64::from(rng.random_range(1..9)) / 4.0;
        let reserved = vec![
            scalar("cpus", 8.0, None),
            scalar("mem", 64.0 * cpus, Some(role)),
        ];
        let kind = match rng.random_range(0..12) {
            0 => put_agent(&agent, reserved),
            1 => put_framework(&framework),
            2 => log::operation::Kind::RemoveAgent(log::RemoveAgent {
                agent_id: agent,
                ..Default::default()
            }),
            3 => log::operation::Kind::RemoveFramework(log::RemoveFramework {
                framework_id: framework,
                ..Default::default()
            }),
            4 => log::operation::Kind::RemoveTask(log::RemoveTask {
                framework_id: framework,
                task_id: task,
            }),
            5 | 6 => log::operation::Kind::UpdateTask(Box::new(log::UpdateTask {
                framework_id: framework,
                task_id: task,
                status: Some(log::TaskStatus {
                    state: rng.random_range(0..9),
                    timestamp: cpus,
                    ..Default::default()
                }),
                ..Default::default()
            })),
            7 | 8 => {
                let id = format!("o{}", rng.random_range(0..4));
                let exists = view.offers().any(|it| it.id.as_str() == id);
                let change = if exists {
                    ViewChange::OfferRemoved(id.as_str().into())
                } else {
                    ViewChange::OfferAdded(Arc::new(offer(&id, &agent, &framework, role)))
                };
                return view.apply_change(&change);
            }
            _ => launch(
                [&framework, &agent, &task, &rng.random::<u64>().to_string()],
                role,
                vec![scalar("cpus", cpus, None)],
            ),
        };
        apply(view, vec![kind]);
    }

    /// Connects or disconnects a random agent. Each link reports a different version.
    fn change_random_link(rng: &mut StdRng, usages: &AgentReports) {
        let agent = format!("S{}", rng.random_range(0..3)).as_str().into();
        let link = rng.random_range(0..3);
        if rng.random() {
            usages.on_agent_connected(
                &agent,
                ConnectionId(link),
                crate::agent_reports::AgentMetadata {
                    release: Some(format!("0.{link}").into()),
                    is_open: link == 0,
                },
            )
        } else {
            usages.on_agent_disconnected(&agent, ConnectionId(link))
        }
    }

    fn offer(id: &str, agent: &str, framework: &str, role: &str) -> Offer {
        Offer {
            id: id.into(),
            framework_id: framework.into(),
            agent_id: agent.into(),
            hostname: "host".into(),
            ip: "127.0.0.1".into(),
            port: 5051,
            role: role.into(),
            resources: Arc::new(
                tepui_master_machine::model::Resources::parse("cpus:2", "*").unwrap(),
            ),
            attributes: Default::default(),
            executor_ids: Vec::new(),
            domain: None,
            unavailability: None,
        }
    }

    #[test]
    fn incremental_update_matches_full_rebuild() {
        for seed in 0..10 {
            let mut rng = StdRng::seed_from_u64(seed);
            let mut view = View::new(ClusterState::new());
            let usages = AgentReports::default();
            let mut incremental = build_tables(&view, &usages, None);
            for _ in 0..30 {
                for _ in 0..rng.random_range(1..8) {
                    apply_random_change(&mut rng, &mut view);
                }
                change_random_link(&mut rng, &usages);
                incremental = build_tables(&view, &usages, Some(&incremental));
                let rebuilt = build_tables(&view, &usages, None);
                assert_eq!(
                    render_all_lists(&incremental),
                    render_all_lists(&rebuilt),
                    "seed {seed}"
                );
            }
        }
    }
}
