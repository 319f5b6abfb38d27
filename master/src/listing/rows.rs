//! The rows of the lists: what is read out of a source once, and what is said about it now.

use super::amounts::{AllocationTotals, ColumnAmounts};
use crate::{
    render::{agents, frameworks},
    shell::agent_reports::{AgentUsage, MeasuredUsage},
    view::{
        AgentConnection, FrameworkConnection,
        authorization::{user_of_framework, user_of_task},
    },
};
use std::{collections::BTreeMap, sync::Arc};
use tepui_master_machine::model::{
    Role, log,
    truncate::{MAX_NAME, truncate_str},
    wire,
};
use tepui_state::{AgentRecord, TaskRecord, TaskStatusView};

/// In seconds. Nobody waits so long for a framework to come back.
const UNLIMITED_FAILOVER_SECS: f64 = 365.0 * 86_400.0;

/// A task, of the past ones, too. What most lists look at in all of them stands in the row itself.
#[derive(Debug, Clone)]
pub(crate) struct TaskRow {
    pub(crate) record: Arc<TaskRecord>,
    /// As whom it runs, where it says so itself.
    pub(super) user: Option<Arc<str>>,
    /// Everything that it was given.
    pub(crate) allocated: ColumnAmounts,
    /// When it came into the state that it is in.
    pub(crate) since: f64,
    /// The state that people are told, of the wire.
    pub(crate) state: i32,
    /// The numbers of its agent and its framework.
    pub(super) agent_slot: u32,
    pub(super) framework_slot: u32,
}

impl TaskRow {
    pub(super) fn new(record: &Arc<TaskRecord>, agent_slot: u32, framework_slot: u32) -> TaskRow {
        let last_status = record.last_status();
        TaskRow {
            user: user_of_task(record.info_payload()).map(Into::into),
            allocated: ColumnAmounts::from_resources(&record.resources(), |_| true),
            since: last_status.map_or(record.wall_launched, |it| it.timestamp),
            state: displayed_state(record),
            agent_slot,
            framework_slot,
            record: record.clone(),
        }
    }

    /// The newest status.
    pub(crate) fn last_status(&self) -> Option<TaskStatusView<'_>> {
        self.record.last_status()
    }
}

/// The state that people are told.
pub(super) fn displayed_state(record: &TaskRecord) -> i32 {
    match record.unreachable {
        true => wire::TaskState::TaskUnreachable as i32,
        false => record.state,
    }
}

/// What an agent said of itself.
#[derive(Debug, Clone)]
pub(crate) struct ParsedAgentInfo {
    pub(crate) record: Arc<AgentRecord>,
    pub(crate) host: Arc<str>,
    pub(crate) attributes: Arc<[(Box<str>, Box<str>)]>,
    /// Region and zone.
    pub(crate) domain: Option<(Arc<str>, Arc<str>)>,
    pub(super) total: ColumnAmounts,
    /// By role.
    pub(super) reserved: Arc<[(Box<str>, ColumnAmounts)]>,
}

impl ParsedAgentInfo {
    /// Its row changes with every command; what `before` has read of it mostly does not.
    pub(super) fn new(
        record: &Arc<AgentRecord>,
        previous: Option<&ParsedAgentInfo>,
    ) -> ParsedAgentInfo {
        let is_unchanged = |it: &AgentRecord| {
            it.info_payload == record.info_payload
                && it.total_cache_key() == record.total_cache_key()
        };
        match previous.filter(|it| is_unchanged(&it.record)) {
            Some(unchanged) => ParsedAgentInfo {
                record: record.clone(),
                ..unchanged.clone()
            },
            None => ParsedAgentInfo::parse(record),
        }
    }

    fn parse(record: &Arc<AgentRecord>) -> ParsedAgentInfo {
        let info = agents::decode_info(record);
        let mut reserved: BTreeMap<&str, ColumnAmounts> = BTreeMap::new();
        let total = record.total();
        for it in &total {
            if let Some(innermost) = it.reservations.last() {
                let amounts = ColumnAmounts::from_resources(std::slice::from_ref(it), |_| true);
                *reserved.entry(innermost.role()).or_default() += amounts;
            }
        }
        let domain = info.domain.as_ref().and_then(|it| it.fault_domain.as_ref());
        ParsedAgentInfo {
            host: info.hostname.as_str().into(),
            attributes: agents::attributes_as_strings(&info.attributes).into(),
            domain: domain.map(|it| {
                let (region, zone) = (it.region.name.as_str(), it.zone.name.as_str());
                (region.into(), zone.into())
            }),
            total: ColumnAmounts::from_resources(&total, |_| true),
            reserved: reserved
                .into_iter()
                .map(|(role, sum)| (role.into(), sum))
                .collect(),
            record: record.clone(),
        }
    }
}

/// An agent with what is on it.
#[derive(Debug)]
pub(crate) struct AgentRow {
    pub(crate) info: Arc<ParsedAgentInfo>,
    pub(crate) link: Option<AgentConnection>,
    pub(crate) total: ColumnAmounts,
    pub(crate) reserved: ColumnAmounts,
    pub(crate) used: ColumnAmounts,
    pub(crate) offered: ColumnAmounts,
    /// That hold resources.
    pub(crate) tasks: usize,
    /// Its release of Tepui, while it is connected.
    pub(crate) version: Option<Arc<str>>,
    /// What was measured there last.
    pub(crate) usage: Option<Arc<AgentUsage>>,
}

impl AgentRow {
    /// In one word.
    pub(crate) fn state(&self) -> &'static str {
        let record = &self.info.record;
        let draining = wire::DrainState::Draining as i32;
        match log::AgentState::try_from(record.state) {
            Ok(log::AgentState::Unreachable) => "unreachable",
            Ok(log::AgentState::Gone) => "gone",
            _ => match (&record.drain, self.link) {
                // It was known to the leader before this one.
                (_, None) => "recovering",
                (_, Some(link)) if !link.connected => "disconnected",
                (Some(drain), _) if drain.state == draining => "draining",
                (Some(_), _) => "drained",
                _ if record.deactivated => "deactivated",
                (_, Some(link)) if !link.active => "inactive",
                _ => "active",
            },
        }
    }

    /// Whether tasks can be sent there now.
    pub(crate) fn is_schedulable(&self) -> bool {
        self.state() == "active"
    }

    /// What nothing runs on; offered or not.
    pub(crate) fn free(&self) -> ColumnAmounts {
        self.total.saturating_sub(&self.used)
    }
}

/// What a framework said of itself.
#[derive(Debug)]
pub(crate) struct ParsedFrameworkInfo {
    pub(crate) record: Arc<log::Framework>,
    pub(crate) name: Box<str>,
    pub(crate) user: String,
    pub(crate) host: Box<str>,
    pub(crate) url: Box<str>,
    pub(crate) failover_timeout: f64,
    pub(crate) roles: Vec<Role>,
}

impl ParsedFrameworkInfo {
    pub(super) fn new(record: &Arc<log::Framework>) -> ParsedFrameworkInfo {
        let info = frameworks::decode_info(record);
        // Each of its tasks has them in its row.
        let truncate = |text: &str| truncate_str(text, MAX_NAME).into_owned();
        ParsedFrameworkInfo {
            name: truncate(&info.name).into(),
            user: truncate(&user_of_framework(record)),
            host: truncate(info.hostname()).into(),
            url: info.webui_url().into(),
            failover_timeout: info.failover_timeout(),
            roles: frameworks::subscribed_roles(record),
            record: record.clone(),
        }
    }
}

/// A framework with what it has.
#[derive(Debug)]
pub(crate) struct FrameworkRow {
    pub(crate) info: Arc<ParsedFrameworkInfo>,
    pub(crate) link: FrameworkConnection,
    pub(crate) recovered: bool,
    pub(crate) used: ColumnAmounts,
    pub(crate) offered: ColumnAmounts,
    pub(crate) offers: usize,
    /// Of its tasks, where it was measured.
    pub(crate) measured: MeasuredUsage,
    /// Tasks by state, remembered past ones among them.
    pub(crate) tasks: BTreeMap<i32, usize>,
}

impl FrameworkRow {
    /// In one word.
    pub(crate) fn state(&self) -> &'static str {
        match &self.link {
            _ if self.info.record.completed => "completed",
            _ if self.recovered => "recovering",
            link if !link.connected => "disconnected",
            link if !link.active => "inactive",
            _ => "active",
        }
    }

    /// Seconds since the epoch at which its tasks end if it does not come back; nothing for one that has left
    /// them for good, as `tepui run --detach` does.
    pub(crate) fn failover_deadline(&self) -> Option<f64> {
        let since = self.info.record.wall_disconnected?;
        let timeout = Some(self.info.failover_timeout).filter(|it| *it < UNLIMITED_FAILOVER_SECS);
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
    pub(crate) totals: AllocationTotals,
    pub(crate) weight: Option<u64>,
    pub(crate) quota: Option<Arc<wire::quota::QuotaConfig>>,
}

impl RoleRow {
    /// Adds what a role below has.
    pub(super) fn add_totals(&mut self, other: &RoleRow) {
        self.frameworks += other.frameworks;
        self.waiting += other.waiting;
        self.totals.update(&other.totals, true);
    }
}
