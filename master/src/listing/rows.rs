//! The rows of the lists: what is read out of a source once, and what is said about it now.

use super::amounts::{Amounts, Holding};
use crate::{
    render::{agents, frameworks},
    shell::agent_reports::{AgentUsage, Figures},
    view::{
        AgentLink, FrameworkLink,
        authorization::{user_of_framework, user_of_task},
    },
};
use std::{collections::BTreeMap, sync::Arc};
use tepui_master_machine::model::{
    Role, log,
    truncate::{MAX_NAME, cut},
    wire,
};
use tepui_state::{Agent, Status, Task};

/// In seconds. Nobody waits so long for a framework to come back.
const YEAR: f64 = 365.0 * 86_400.0;

/// A task, of the past ones, too. What most lists look at in all of them stands in the row itself.
#[derive(Debug, Clone)]
pub(crate) struct TaskRow {
    pub(crate) row: Arc<Task>,
    /// As whom it runs, where it says so itself.
    pub(super) user: Option<Arc<str>>,
    /// Everything that it was given.
    pub(crate) given: Amounts,
    /// When it came into the state that it is in.
    pub(crate) since: f64,
    /// The state that people are told, of the wire.
    pub(crate) state: i32,
    /// The numbers of its agent and its framework.
    pub(super) agent: u32,
    pub(super) framework: u32,
}

impl TaskRow {
    pub(super) fn new(row: &Arc<Task>, agent: u32, framework: u32) -> TaskRow {
        let newest = row.last_status();
        TaskRow {
            user: user_of_task(row.info_payload()).map(Into::into),
            given: Amounts::read(&row.resources(), |_| true),
            since: newest.map_or(row.wall_launched, |it| it.timestamp),
            state: state_of(row),
            agent,
            framework,
            row: row.clone(),
        }
    }

    /// The newest status.
    pub(crate) fn status(&self) -> Option<Status<'_>> {
        self.row.last_status()
    }
}

/// The state that people are told.
pub(super) fn state_of(row: &Task) -> i32 {
    match row.unreachable {
        true => wire::TaskState::TaskUnreachable as i32,
        false => row.state,
    }
}

/// What an agent said of itself.
#[derive(Debug, Clone)]
pub(crate) struct AgentFacts {
    pub(crate) row: Arc<Agent>,
    pub(crate) host: Arc<str>,
    pub(crate) attributes: Arc<[(Box<str>, Box<str>)]>,
    /// Region and zone.
    pub(crate) domain: Option<(Arc<str>, Arc<str>)>,
    pub(super) total: Amounts,
    /// By role.
    pub(super) reserved: Arc<[(Box<str>, Amounts)]>,
}

impl AgentFacts {
    /// Its row changes with every command; what `before` has read of it mostly does not.
    pub(super) fn new(row: &Arc<Agent>, before: Option<&AgentFacts>) -> AgentFacts {
        let is_same =
            |it: &Agent| it.info_payload == row.info_payload && it.total_key() == row.total_key();
        match before.filter(|it| is_same(&it.row)) {
            Some(same) => AgentFacts {
                row: row.clone(),
                ..same.clone()
            },
            None => AgentFacts::read(row),
        }
    }

    fn read(row: &Arc<Agent>) -> AgentFacts {
        let info = agents::info(row);
        let mut reserved: BTreeMap<&str, Amounts> = BTreeMap::new();
        let total = row.total();
        for it in &total {
            if let Some(innermost) = it.reservations.last() {
                let one = Amounts::read(std::slice::from_ref(it), |_| true);
                *reserved.entry(innermost.role()).or_default() += one;
            }
        }
        let domain = info.domain.as_ref().and_then(|it| it.fault_domain.as_ref());
        AgentFacts {
            host: info.hostname.as_str().into(),
            attributes: agents::attribute_texts(&info.attributes).into(),
            domain: domain.map(|it| {
                let (region, zone) = (it.region.name.as_str(), it.zone.name.as_str());
                (region.into(), zone.into())
            }),
            total: Amounts::read(&total, |_| true),
            reserved: reserved
                .into_iter()
                .map(|(role, sum)| (role.into(), sum))
                .collect(),
            row: row.clone(),
        }
    }
}

/// An agent with what is on it.
#[derive(Debug)]
pub(crate) struct AgentRow {
    pub(crate) facts: Arc<AgentFacts>,
    pub(crate) link: Option<AgentLink>,
    pub(crate) total: Amounts,
    pub(crate) reserved: Amounts,
    pub(crate) used: Amounts,
    pub(crate) offered: Amounts,
    /// That hold resources.
    pub(crate) tasks: usize,
    /// Its release of Tepui, while it is connected.
    pub(crate) release: Option<Arc<str>>,
    /// What was measured there last.
    pub(crate) usage: Option<Arc<AgentUsage>>,
}

impl AgentRow {
    /// In one word.
    pub(crate) fn state(&self) -> &'static str {
        let row = &self.facts.row;
        let draining = wire::DrainState::Draining as i32;
        match log::AgentState::try_from(row.state) {
            Ok(log::AgentState::Unreachable) => "unreachable",
            Ok(log::AgentState::Gone) => "gone",
            _ => match (&row.drain, self.link) {
                // It was known to the leader before this one.
                (_, None) => "recovering",
                (_, Some(link)) if !link.connected => "disconnected",
                (Some(drain), _) if drain.state == draining => "draining",
                (Some(_), _) => "drained",
                _ if row.deactivated => "deactivated",
                (_, Some(link)) if !link.active => "inactive",
                _ => "active",
            },
        }
    }

    /// Whether tasks can be sent there now.
    pub(crate) fn is_open(&self) -> bool {
        self.state() == "active"
    }

    /// What nothing runs on; offered or not.
    pub(crate) fn free(&self) -> Amounts {
        self.total.without(&self.used)
    }
}

/// What a framework said of itself.
#[derive(Debug)]
pub(crate) struct FrameworkFacts {
    pub(crate) row: Arc<log::Framework>,
    pub(crate) name: Box<str>,
    pub(crate) user: String,
    pub(crate) host: Box<str>,
    pub(crate) url: Box<str>,
    pub(crate) failover_timeout: f64,
    pub(crate) roles: Vec<Role>,
}

impl FrameworkFacts {
    pub(super) fn new(row: &Arc<log::Framework>) -> FrameworkFacts {
        let info = frameworks::info(row);
        // Each of its tasks has them in its row.
        let short = |text: &str| cut(text, MAX_NAME).into_owned();
        FrameworkFacts {
            name: short(&info.name).into(),
            user: short(&user_of_framework(row)),
            host: short(info.hostname()).into(),
            url: info.webui_url().into(),
            failover_timeout: info.failover_timeout(),
            roles: frameworks::roles(row),
            row: row.clone(),
        }
    }
}

/// A framework with what it has.
#[derive(Debug)]
pub(crate) struct FrameworkRow {
    pub(crate) facts: Arc<FrameworkFacts>,
    pub(crate) link: FrameworkLink,
    pub(crate) recovered: bool,
    pub(crate) used: Amounts,
    pub(crate) offered: Amounts,
    pub(crate) offers: usize,
    /// Of its tasks, where it was measured.
    pub(crate) measured: Figures,
    /// Tasks by state, remembered past ones among them.
    pub(crate) tasks: BTreeMap<i32, usize>,
}

impl FrameworkRow {
    /// In one word.
    pub(crate) fn state(&self) -> &'static str {
        match &self.link {
            _ if self.facts.row.completed => "completed",
            _ if self.recovered => "recovering",
            link if !link.connected => "disconnected",
            link if !link.active => "inactive",
            _ => "active",
        }
    }

    /// Seconds since the epoch at which its tasks end if it does not come back; nothing for one that has left
    /// them for good, as `tepui run --detach` does.
    pub(crate) fn ends_at(&self) -> Option<f64> {
        let since = self.facts.row.wall_disconnected?;
        let timeout = Some(self.facts.failover_timeout).filter(|it| *it < YEAR);
        timeout
            .filter(|_| self.state() == "disconnected")
            .map(|it| since + it)
    }
}

/// A role and what is below it.
#[derive(Debug, Default)]
pub(crate) struct RoleRow {
    pub(crate) name: Box<str>,
    /// Subscribed to it or to one below.
    pub(crate) frameworks: usize,
    /// Of these, who wants offers now.
    pub(crate) waiting: usize,
    pub(crate) holding: Holding,
    pub(crate) weight: Option<u64>,
    pub(crate) quota: Option<Arc<wire::quota::QuotaConfig>>,
}

impl RoleRow {
    /// Adds what a role below has.
    pub(super) fn take(&mut self, below: &RoleRow) {
        self.frameworks += below.frameworks;
        self.waiting += below.waiting;
        self.holding.count(&below.holding, true);
    }
}
