//! Everything that there are lists of, at one moment.
//!
//! What lists are made of is [`Kept`], and costs what has changed since the last [`Tables`]; agents, frameworks
//! and roles are put together when somebody first asks for them.

use super::{
    Effort,
    amounts::Amounts,
    index::Kept,
    rows::{AgentRow, FrameworkFacts, FrameworkRow, RoleRow, TaskRow},
    value::Field,
};
use crate::{
    history::Event,
    shell::agent_reports::{ByAgent, Figures},
    view::{View, authorization::Sight},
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
pub(crate) struct Sums {
    /// In total, used, reserved and offered.
    pub(crate) given: [Amounts; 4],
    /// Of each of [`KINDS`](super::amounts::KINDS), where it was measured.
    pub(crate) measured: [Option<f64>; 4],
}

/// Something that there is a list of.
pub(crate) trait Listed: Send + Sync + Sized + 'static {
    /// What a row has, the most important first.
    const FIELDS: &'static [Field<Self>];
    /// The order that people expect, as `sort` has it.
    const ORDER: &'static str;

    /// All rows, in any order.
    fn all(tables: &Tables) -> impl Iterator<Item = &Self>;

    /// What names a row as long as it exists: parts that are joined by slashes.
    fn key(&self) -> [&str; 3];

    /// The order of two rows by their keys.
    fn order_of_keys(&self, other: &Self) -> Ordering {
        self.key().cmp(&other.key())
    }

    /// Whether a reader may see it.
    fn is_seen(&self, tables: &Tables, sight: &Sight) -> bool;

    /// What can be done to it, and the object for which access rules permit that; nothing for what depends on no object.
    fn acts<'a>(&'a self, _: &'a Tables) -> (&'static [Action], Option<&'a str>) {
        (&[], None)
    }
}

/// See the module's documentation.
#[derive(Debug)]
pub(crate) struct Tables {
    pub(crate) view: Arc<View>,
    /// Seconds since the epoch.
    pub(crate) at: f64,
    /// What making them took.
    pub(crate) took: Duration,
    /// The newest first; there are none beside the others, see [`Tables::of_events`].
    pub(crate) events: Vec<Arc<Event>>,
    usages: ByAgent,
    kept: Kept,
    /// By id.
    agents: OnceLock<Vec<AgentRow>>,
    frameworks: OnceLock<Vec<FrameworkRow>>,
    roles: OnceLock<Vec<RoleRow>>,
}

impl Tables {
    /// Tables of `view`, and of what agents have told; what did not change is taken from `old`.
    pub(crate) fn new(view: Arc<View>, usages: ByAgent, old: Option<&Tables>) -> Tables {
        let effort = Effort::begin();
        let kept = match old {
            Some(old) => {
                let mut kept = old.kept.clone();
                kept.follow((&old.view, &old.usages), (&view, &usages));
                kept
            }
            None => {
                let nothing = View::birth(ClusterState::new());
                let mut kept = Kept::default();
                kept.follow((&nothing, &ByAgent::new()), (&view, &usages));
                kept
            }
        };
        Tables {
            view,
            at: system::now(),
            events: Vec::new(),
            usages,
            kept,
            agents: OnceLock::new(),
            frameworks: OnceLock::new(),
            roles: OnceLock::new(),
            took: effort.took(),
        }
    }

    /// What happened, and nothing else: what each event is about was written down with it.
    pub(crate) fn of_events(events: Vec<Arc<Event>>) -> Tables {
        let nothing = View::birth(ClusterState::new());
        Tables {
            events,
            ..Tables::new(Arc::new(nothing), ByAgent::new(), None)
        }
    }

    // ------------------------------------------------------------ lists

    /// Tasks, remembered past ones among them.
    pub(crate) fn tasks(&self) -> impl Iterator<Item = &TaskRow> {
        self.kept.tasks.values()
    }

    /// Agents by id.
    pub(crate) fn agents(&self) -> &[AgentRow] {
        self.agents.get_or_init(|| {
            let all = self.kept.agents.iter().filter_map(|(id, it)| {
                let facts = it.facts.clone()?;
                let mut reserved = Amounts::default();
                facts.reserved.iter().for_each(|(_, it)| reserved += *it);
                Some(AgentRow {
                    link: self.view.agent_link(id),
                    total: facts.total,
                    reserved,
                    used: it.holding.used,
                    offered: it.holding.offered,
                    tasks: it.holding.tasks,
                    release: it.release.clone(),
                    usage: it.usage.clone(),
                    facts,
                })
            });
            all.collect()
        })
    }

    /// Frameworks by id.
    pub(crate) fn frameworks(&self) -> &[FrameworkRow] {
        self.frameworks.get_or_init(|| {
            let mut measured: HashMap<&FrameworkId, Figures> = HashMap::new();
            for (_, agent) in self.kept.agents.iter() {
                for (framework, share) in agent.shares.iter() {
                    measured.entry(framework).or_default().add(*share);
                }
            }
            let all = self.kept.frameworks.iter().filter_map(|(id, it)| {
                let facts = it.facts.clone()?;
                Some(FrameworkRow {
                    link: self.view.framework_link(id),
                    recovered: !facts.row.completed && self.view.is_recovered(id),
                    used: it.holding.used,
                    offered: it.holding.offered,
                    offers: it.holding.offers,
                    measured: measured.get(id).copied().unwrap_or_default(),
                    tasks: it.tasks.clone(),
                    facts,
                })
            });
            all.collect()
        })
    }

    /// Roles by name: those that somebody has to do with, and those around them.
    pub(crate) fn roles(&self) -> &[RoleRow] {
        self.roles.get_or_init(|| {
            let mut roles: BTreeMap<Role, RoleRow> = BTreeMap::new();
            for (name, holding) in &self.kept.roles {
                role(&mut roles, name).holding = *holding;
            }
            let live = self.frameworks().iter();
            for it in live.filter(|it| !it.facts.row.completed) {
                let suppressed = &it.facts.row.suppressed_roles;
                let suppressed: HashSet<&str> = suppressed.iter().map(String::as_str).collect();
                for name in &it.facts.roles {
                    let row = role(&mut roles, name);
                    let waits = it.link.active && !suppressed.contains(name.as_str());
                    row.frameworks += 1;
                    row.waiting += usize::from(waits);
                }
            }
            let state = self.view.state();
            let settings = state.weights().map(|(name, _)| name);
            for name in settings.chain(state.quotas().map(|(name, _)| name)) {
                role(&mut roles, &name.into());
            }
            let mut roles = with_ancestors(roles);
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
        let all = self.agents();
        let found = all.binary_search_by(|it| it.facts.row.agent_id.as_str().cmp(id));
        all.get(found.ok()?)
    }

    /// What a framework said of itself.
    pub(crate) fn framework(&self, id: &str) -> Option<&FrameworkFacts> {
        let number = self.kept.frameworks.find(id)?;
        self.kept.frameworks.get(number)?.facts.as_deref()
    }

    /// What a task's framework said of itself.
    pub(crate) fn framework_of(&self, task: &TaskRow) -> Option<&FrameworkFacts> {
        self.kept.frameworks.get(task.framework)?.facts.as_deref()
    }

    /// The name of the host that a task is on, as long as its agent is known.
    pub(crate) fn host_of(&self, task: &TaskRow) -> Option<&str> {
        let agent = self.kept.agents.get(task.agent)?;
        Some(&agent.facts.as_ref()?.host)
    }

    /// As whom a task runs.
    pub(crate) fn user_of<'a>(&'a self, task: &'a TaskRow) -> &'a str {
        match &task.user {
            Some(own) => own,
            None => self.framework_of(task).map_or("", |it| &it.user),
        }
    }

    /// What a task used when that was last measured.
    pub(crate) fn usage_of(&self, task: &TaskRow) -> Option<Figures> {
        let agent = self.kept.agents.get(task.agent)?;
        agent.usage.as_ref()?.of(task.row.container_id())
    }

    /// Everything that agents have, those that are away for a moment as well.
    pub(crate) fn sums(&self) -> Sums {
        let mut sums = Sums::default();
        let mut machines = HashSet::new();
        let admitted = |it: &&AgentRow| it.facts.row.state() == log::AgentState::Admitted;
        for agent in self.agents().iter().filter(admitted) {
            let its = [agent.total, agent.used, agent.reserved, agent.offered];
            let pairs = sums.given.iter_mut().zip(its);
            pairs.for_each(|(sum, it)| *sum += it);
            // Several agents of one machine measure the same.
            let boot = agent.facts.row.boot_id.as_str();
            if let Some(usage) = &agent.usage
                && (boot.is_empty() || machines.insert(boot))
            {
                let machine = usage.machine;
                let its = [machine.cpus, machine.mem, machine.disk, None];
                for (sum, it) in sums.measured.iter_mut().zip(its) {
                    *sum = it.map(|it| sum.unwrap_or(0.0) + it).or(*sum);
                }
            }
        }
        sums
    }
}

/// The row of a role, which there is from now on.
fn role<'a>(roles: &'a mut BTreeMap<Role, RoleRow>, name: &Role) -> &'a mut RoleRow {
    let row = roles.entry(name.clone());
    row.or_insert_with(|| RoleRow {
        name: name.as_str().into(),
        ..RoleRow::default()
    })
}

/// Every role with what is below it, and the roles above that nobody names.
fn with_ancestors(own: BTreeMap<Role, RoleRow>) -> Vec<RoleRow> {
    let mut all: BTreeMap<Role, RoleRow> = BTreeMap::new();
    for (name, figures) in own {
        for ancestor in name.ancestors() {
            role(&mut all, &ancestor).take(&figures);
        }
        role(&mut all, &name).take(&figures);
    }
    all.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        listing::page::{Asked, List},
        shell::agent_reports::Usages,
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

    fn tables(view: &View, usages: &Usages, old: Option<&Tables>) -> Tables {
        Tables::new(Arc::new(view.clone()), usages.all(), old)
    }

    #[test]
    fn sums_go_up_the_tree_of_roles() {
        let mut view = View::birth(ClusterState::new());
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
        let tables = tables(&view, &Usages::default(), None);
        let cpus = |it: Amounts| it.0[0].as_f64();
        let role = |name: &str| {
            let found = tables.roles().iter().find(|it| &*it.name == name);
            found.unwrap().holding
        };
        assert_eq!(cpus(role("a").used), 1.5);
        assert_eq!(cpus(role("a/b").reserved), 4.0);
        // Three of the reserved ones are unused, and count.
        assert_eq!(cpus(role("a").consumed()), 4.5);
        let agent = tables.agent("S").unwrap();
        assert_eq!((cpus(agent.total), cpus(agent.used)), (8.0, 1.5));
        assert_eq!(cpus(agent.free()), 6.5);
    }

    /// Everything that lists say.
    fn lists(tables: &Tables) -> Vec<String> {
        let asked = Asked::read(Some("limit=1000")).unwrap();
        let pages = List::ALL.map(|(_, list)| list.page(tables, &Sight::default(), &asked));
        let rows = pages.into_iter().flat_map(|it| it.unwrap().rows);
        rows.map(|it| it.json).collect()
    }

    /// Something that happens to a small cluster.
    fn happen(random: &mut StdRng, view: &mut View) {
        let mut name = |kind: char, count: u32| format!("{kind}{}", random.random_range(0..count));
        let (agent, framework, task) = (name('S', 3), name('F', 3), name('t', 8));
        let role = ["a", "a/b", "c"][random.random_range(0..3)];
        let cpus = f64::from(random.random_range(1..9)) / 4.0;
        let reserved = vec![
            scalar("cpus", 8.0, None),
            scalar("mem", 64.0 * cpus, Some(role)),
        ];
        let kind = match random.random_range(0..12) {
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
                    state: random.random_range(0..9),
                    timestamp: cpus,
                    ..Default::default()
                }),
                ..Default::default()
            })),
            7 | 8 => {
                let id = format!("o{}", random.random_range(0..4));
                let known = view.offers().any(|it| it.id.as_str() == id);
                let change = match known {
                    true => ViewChange::OfferRemoved(id.as_str().into()),
                    false => ViewChange::OfferAdded(Arc::new(offer(&id, &agent, &framework, role))),
                };
                return view.apply_change(&change);
            }
            _ => launch(
                [
                    &framework,
                    &agent,
                    &task,
                    &random.random::<u64>().to_string(),
                ],
                role,
                vec![scalar("cpus", cpus, None)],
            ),
        };
        apply(view, vec![kind]);
    }

    /// An agent comes on a link, with a release of its own, or goes.
    fn connect(random: &mut StdRng, usages: &Usages) {
        let agent = format!("S{}", random.random_range(0..3)).as_str().into();
        let link = random.random_range(0..3);
        match random.random() {
            true => usages.linked(&agent, ConnectionId(link), Some(format!("0.{link}").into())),
            false => usages.left(&agent, ConnectionId(link)),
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
    fn who_follows_changes_says_the_same_as_who_looks_at_everything() {
        for seed in 0..10 {
            let mut random = StdRng::seed_from_u64(seed);
            let mut view = View::birth(ClusterState::new());
            let usages = Usages::default();
            let mut kept = tables(&view, &usages, None);
            for _ in 0..30 {
                for _ in 0..random.random_range(1..8) {
                    happen(&mut random, &mut view);
                }
                connect(&mut random, &usages);
                kept = tables(&view, &usages, Some(&kept));
                let anew = tables(&view, &usages, None);
                assert_eq!(lists(&kept), lists(&anew), "seed {seed}");
            }
        }
    }
}
