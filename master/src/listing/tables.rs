//! Everything that there are lists of, at one moment.
//!
//! What lists are made of is [`Kept`], and costs what has changed since the last [`Tables`]; agents, frameworks
//! and roles are put together when somebody first asks for them.

use super::{
    CpuTimer,
    amounts::ColumnAmounts,
    index::ListingIndex,
    rows::{AgentRow, FrameworkRow, ParsedFrameworkInfo, RoleRow, TaskRow},
    value::ListField,
};
use crate::{
    history::HistoryEvent,
    shell::agent_reports::{MeasuredUsage, ReportsByAgent},
    view::{View, authorization::Approver},
};
use std::cmp::Ordering;
use std::{
    collections::{BTreeMap, HashMap, HashSet},
    sync::{Arc, OnceLock},
    time::Duration,
};
use tepui_master_machine::{
    auth::acls::Action,
    model::{Role, id::FrameworkId, log, offer::Offer},
};
use tepui_server::system;
use tepui_state::ClusterState;

/// What several agents have together.
#[derive(Debug, Default)]
pub(crate) struct ClusterResourceTotals {
    /// In total, used, reserved and offered.
    pub(crate) amounts: [ColumnAmounts; 4],
    /// Of each of [`KINDS`](super::amounts::KINDS), where it was measured.
    pub(crate) measured: [Option<f64>; 4],
}

/// Something that there is a list of.
pub(crate) trait ListRow: Send + Sync + Sized + 'static {
    /// What a row has, the most important first.
    const FIELDS: &'static [ListField<Self>];
    /// The order that people expect, as `sort` has it.
    const DEFAULT_SORT: &'static str;

    /// All rows, in any order.
    fn all(tables: &ListingTables) -> impl Iterator<Item = &Self>;

    /// What names a row as long as it exists: parts that are joined by slashes.
    fn key(&self) -> [&str; 3];

    /// The order of two rows by their keys.
    fn compare_keys(&self, other: &Self) -> Ordering {
        self.key().cmp(&other.key())
    }

    /// Whether a reader may see it.
    fn is_visible(&self, tables: &ListingTables, approver: &Approver) -> bool;

    /// What can be done to it, and the object for which access rules permit that; nothing for what depends on no object.
    fn acl_actions<'a>(&'a self, _: &'a ListingTables) -> (&'static [Action], Option<&'a str>) {
        (&[], None)
    }
}

/// See the module's documentation.
#[derive(Debug)]
pub(crate) struct ListingTables {
    pub(crate) view: Arc<View>,
    /// Seconds since the epoch.
    pub(crate) timestamp: f64,
    /// What making them took.
    pub(crate) build_time: Duration,
    /// The newest first; there are none beside the others, see [`Tables::of_events`].
    pub(crate) events: Vec<Arc<HistoryEvent>>,
    usages: ReportsByAgent,
    index: ListingIndex,
    /// By id.
    agents: OnceLock<Vec<AgentRow>>,
    frameworks: OnceLock<Vec<FrameworkRow>>,
    roles: OnceLock<Vec<RoleRow>>,
}

impl ListingTables {
    /// Tables of `view`, and of what agents have told; what did not change is taken from `old`.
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

    /// What happened, and nothing else: what each event is about was written down with it.
    pub(crate) fn from_events(events: Vec<Arc<HistoryEvent>>) -> ListingTables {
        let empty_view = View::new(ClusterState::new());
        ListingTables {
            events,
            ..ListingTables::new(Arc::new(empty_view), ReportsByAgent::new(), None)
        }
    }

    // ------------------------------------------------------------ lists

    /// Tasks, remembered past ones among them.
    pub(crate) fn tasks(&self) -> impl Iterator<Item = &TaskRow> {
        self.index.tasks.values()
    }

    /// Agents by id.
    pub(crate) fn agents(&self) -> &[AgentRow] {
        self.agents.get_or_init(|| {
            let rows = self.index.agents.iter().filter_map(|(id, it)| {
                let info = it.info.clone()?;
                let mut reserved = ColumnAmounts::default();
                info.reserved.iter().for_each(|(_, it)| reserved += *it);
                Some(AgentRow {
                    link: self.view.agent_connection(id),
                    total: info.total,
                    reserved,
                    used: it.totals.used,
                    offered: it.totals.offered,
                    tasks: it.totals.tasks,
                    version: it.version.clone(),
                    usage: it.usage.clone(),
                    info,
                })
            });
            rows.collect()
        })
    }

    /// Frameworks by id.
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

    /// Roles by name: those that somebody has to do with, and those around them.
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

    /// Outstanding offers.
    pub(crate) fn offers(&self) -> impl ExactSizeIterator<Item = &Arc<Offer>> {
        self.view.offers()
    }

    // ------------------------------------------------------------ single ones

    /// An agent's row.
    pub(crate) fn agent(&self, id: &str) -> Option<&AgentRow> {
        let agents = self.agents();
        let found = agents.binary_search_by(|it| it.info.record.agent_id.as_str().cmp(id));
        agents.get(found.ok()?)
    }

    /// What a framework said of itself.
    pub(crate) fn framework(&self, id: &str) -> Option<&ParsedFrameworkInfo> {
        let slot = self.index.frameworks.slot_of(id)?;
        self.index.frameworks.get(slot)?.info.as_deref()
    }

    /// What a task's framework said of itself.
    pub(crate) fn framework_of(&self, task: &TaskRow) -> Option<&ParsedFrameworkInfo> {
        self.index
            .frameworks
            .get(task.framework_slot)?
            .info
            .as_deref()
    }

    /// The name of the host that a task is on, as long as its agent is known.
    pub(crate) fn host_of(&self, task: &TaskRow) -> Option<&str> {
        let agent = self.index.agents.get(task.agent_slot)?;
        Some(&agent.info.as_ref()?.host)
    }

    /// As whom a task runs.
    pub(crate) fn user_of<'a>(&'a self, task: &'a TaskRow) -> &'a str {
        match &task.user {
            Some(user) => user,
            None => self.framework_of(task).map_or("", |it| &it.user),
        }
    }

    /// What a task used when that was last measured.
    pub(crate) fn usage_of(&self, task: &TaskRow) -> Option<MeasuredUsage> {
        let agent = self.index.agents.get(task.agent_slot)?;
        agent
            .usage
            .as_ref()?
            .container_usage(task.record.container_id())
    }

    /// Everything that agents have, those that are away for a moment as well.
    pub(crate) fn resource_totals(&self) -> ClusterResourceTotals {
        let mut totals = ClusterResourceTotals::default();
        let mut seen_boot_ids = HashSet::new();
        let admitted = |it: &&AgentRow| it.info.record.state() == log::AgentState::Admitted;
        for agent in self.agents().iter().filter(admitted) {
            let amounts = [agent.total, agent.used, agent.reserved, agent.offered];
            let pairs = totals.amounts.iter_mut().zip(amounts);
            pairs.for_each(|(sum, it)| *sum += it);
            // Several agents of one machine measure the same.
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
        totals
    }
}

/// The row of a role, which there is from now on.
fn role_entry<'a>(roles: &'a mut BTreeMap<Role, RoleRow>, name: &Role) -> &'a mut RoleRow {
    let row = roles.entry(name.clone());
    row.or_insert_with(|| RoleRow {
        name: name.as_str().into(),
        ..RoleRow::default()
    })
}

/// Every role with what is below it, and the roles above that nobody names.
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
        listing::page::{ListKind, PageQuery},
        shell::agent_reports::AgentReports,
    };
    use rand::{Rng, SeedableRng, rngs::StdRng};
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

    /// A task of a framework on an agent, in a container.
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
        // Three of the reserved ones are unused, and count.
        assert_eq!(cpus(role("a").quota_consumed()), 4.5);
        let agent = tables.agent("S").unwrap();
        assert_eq!((cpus(agent.total), cpus(agent.used)), (8.0, 1.5));
        assert_eq!(cpus(agent.free()), 6.5);
    }

    /// Everything that lists say.
    fn render_all_lists(tables: &ListingTables) -> Vec<String> {
        let query = PageQuery::parse(Some("limit=1000")).unwrap();
        let pages =
            ListKind::ALL.map(|(_, list)| list.build_page(tables, &Approver::default(), &query));
        let rows = pages.into_iter().flat_map(|it| it.unwrap().rows);
        rows.map(|it| it.json).collect()
    }

    /// Something that happens to a small cluster.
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
                let change = match exists {
                    true => ViewChange::OfferRemoved(id.as_str().into()),
                    false => ViewChange::OfferAdded(Arc::new(offer(&id, &agent, &framework, role))),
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

    /// An agent comes on a link, with a release of its own, or goes.
    fn change_random_link(rng: &mut StdRng, usages: &AgentReports) {
        let agent = format!("S{}", rng.random_range(0..3)).as_str().into();
        let link = rng.random_range(0..3);
        match rng.random() {
            true => usages.on_agent_connected(
                &agent,
                ConnectionId(link),
                Some(format!("0.{link}").into()),
            ),
            false => usages.on_agent_disconnected(&agent, ConnectionId(link)),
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
