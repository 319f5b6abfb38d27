//! Looks at every entry that is committed, on the raft thread: what is worth telling goes to the thread that
//! writes it down, with the rows that it is about as they were at that moment.
//!
//! Worth telling is what went wrong and what somebody did. Launches and ends that went well are thousands a
//! second; they are passed over at the price of a look at their kind.

use super::event::Place;
use std::sync::Arc;
use tepui_master_machine::model::{
    id::{AgentId, FrameworkId},
    log::{self, command, operation::Kind},
    wire::{DrainState, TaskState, task_status::Reason},
};
use tepui_server::system;
use tepui_state::{Agent, ClusterState, LEAVING, Task, is_leaving, is_terminal};

/// Entries that wait to be written down. One has some hundred happenings at most; what comes when there
/// is no room is counted, and missed.
const ENTRIES: usize = 256;
/// Numbers of happenings that are in no entry begin here.
const BESIDE: u32 = 1 << 30;

/// What has happened.
#[derive(Debug, Clone)]
pub(super) enum What {
    Formed,
    Leads(String),
    Version(u64),
    MasterAdded(String),
    MasterRemoved(String),
    /// The state came as it was, from other masters or from a time without history.
    Restored,
    Registered,
    AgentBack,
    AgentDisconnected,
    /// With so many tasks, as in the two below.
    Unreachable(usize),
    Gone(usize),
    AgentRemoved(usize),
    Deactivated,
    Draining,
    Drained,
    Reactivated,
    /// A reservation or a volume was made or given up: `mesos.v1.Offer.Operation`.
    Operation(bytes::Bytes),
    Subscribed,
    FrameworkBack,
    FrameworkDisconnected,
    /// With so many tasks that ran; so the two below.
    TornDown(usize),
    /// By itself.
    FrameworkEnded(usize),
    FrameworkRemoved(usize),
    Ended(Box<log::TaskStatus>),
    Killed,
    Weight(log::Weight),
    Quota(Box<tepui_master_machine::model::wire::quota::QuotaConfig>),
    /// What there was, and what there is.
    Maintenance(Option<Arc<log::SetMaintenance>>, Box<log::SetMaintenance>),
}

/// Something that has happened, and what it is about.
#[derive(Debug, Clone)]
pub(super) struct Happening {
    pub(super) place: Place,
    /// Seconds since the epoch.
    pub(super) at: f64,
    pub(super) what: What,
    /// Who asked for it; empty for somebody without an account.
    pub(super) author: Option<String>,
    pub(super) agent: Option<Arc<Agent>>,
    pub(super) framework: Option<Arc<log::Framework>>,
    pub(super) task: Option<Arc<Task>>,
}

/// Everything of one entry.
#[derive(Debug, Default)]
pub(super) struct Batch {
    pub(super) happenings: Vec<Happening>,
    /// How many found no room before these.
    pub(super) missed: usize,
}

/// The end of the queue at the raft thread.
#[derive(Debug)]
pub(crate) struct Witness {
    queue: flume::Sender<Batch>,
    missed: usize,
    newest: Place,
}

impl Witness {
    /// Of a master that has applied the log up to `applied`.
    pub(super) fn new(applied: u64) -> (Witness, flume::Receiver<Batch>) {
        let (queue, batches) = flume::bounded(ENTRIES);
        let witness = Witness {
            queue,
            missed: 0,
            newest: Place(applied, BESIDE),
        };
        (witness, batches)
    }

    /// Begins an entry, whose operations are to be shown before they are applied.
    pub(crate) fn entry(&mut self, index: u64, entry: &mut log::Entry) -> Notes {
        self.newest = Place(index, BESIDE);
        Notes {
            index,
            at: match entry.wall_time {
                // Of an older release.
                0.0 => system::now(),
                at => at,
            },
            authors: std::mem::take(&mut entry.authors),
            lost: 0,
            happenings: Vec::new(),
        }
    }

    /// Hands over what was seen of an entry. Waits for nobody.
    pub(crate) fn tell(&mut self, notes: Notes) {
        if notes.happenings.is_empty() {
            return;
        }
        let batch = Batch {
            happenings: notes.happenings,
            missed: self.missed,
        };
        self.missed = match self.queue.try_send(batch) {
            Ok(()) => 0,
            // The writer is gone only when everything ends.
            Err(error) => self.missed + error.into_inner().happenings.len(),
        };
    }

    /// A master is a member now, or none any more: its address.
    pub(crate) fn member(&mut self, address: String, is_added: bool) {
        self.beside(match is_added {
            true => What::MasterAdded(address),
            false => What::MasterRemoved(address),
        });
    }

    /// The rows of another master are in the place of ours.
    pub(crate) fn restored(&mut self) {
        self.beside(What::Restored);
    }

    /// Something that no entry says, behind the newest one.
    fn beside(&mut self, what: What) {
        self.newest.1 += 1;
        self.tell(Notes {
            happenings: vec![Happening {
                place: self.newest,
                at: system::now(),
                what,
                author: None,
                agent: None,
                framework: None,
                task: None,
            }],
            ..Notes::default()
        });
    }
}

/// What was seen of one entry so far.
#[derive(Debug, Default)]
pub(crate) struct Notes {
    index: u64,
    at: f64,
    authors: Vec<log::Author>,
    /// Tasks that have just ended because their agent is no more: it is told with the agent.
    lost: usize,
    happenings: Vec<Happening>,
}

impl Notes {
    /// Looks at an operation; `state` does not have it yet.
    pub(crate) fn see(&mut self, state: &ClusterState, number: usize, kind: &Kind) {
        match kind {
            Kind::UpdateTask(it) => self.task(state, number, it),
            Kind::KillTask(it) => {
                // What a framework does with its own tasks is its business.
                if self.author(number).is_some()
                    && let Some(row) = state.task_named(&it.framework_id, &it.task_id)
                {
                    let row = row.clone();
                    self.about_task(state, number, What::Killed, row);
                }
            }
            Kind::AddCommand(it) => {
                let command = it.command.as_ref().and_then(|it| it.kind.as_ref());
                if let Some(command::Kind::ApplyOperation(operation)) = command {
                    let what = What::Operation(operation.info_payload.clone());
                    let happening = self.about_agent(state, number, what, &it.agent_id);
                    happening.framework = framework(state, &operation.framework_id);
                }
            }
            Kind::PutAgent(it) => {
                let Some(row) = &it.agent else { return };
                let what = match state.agent(&AgentId::from(row.agent_id.as_str())) {
                    None => What::Registered,
                    Some(known) if is_away(known) => What::AgentBack,
                    Some(_) => return,
                };
                self.push(number, what).agent = Some(Arc::new(row.into()));
            }
            Kind::AgentConnected(it) => {
                let known = state.agent(&AgentId::from(it.agent_id.as_str()));
                if known.is_some_and(|it| is_away(it)) {
                    self.about_agent(state, number, What::AgentBack, &it.agent_id);
                }
            }
            Kind::AgentDisconnected(it) => {
                self.about_agent(state, number, What::AgentDisconnected, &it.agent_id);
            }
            Kind::MarkUnreachable(it) => {
                let tasks = state.task_count_of_agent(&AgentId::from(it.agent_id.as_str()));
                self.about_agent(state, number, What::Unreachable(tasks), &it.agent_id);
            }
            Kind::MarkGone(it) => {
                let tasks = std::mem::take(&mut self.lost);
                self.about_agent(state, number, What::Gone(tasks), &it.agent_id);
            }
            Kind::RemoveAgent(it) => {
                let tasks = std::mem::take(&mut self.lost);
                let known = state.agent(&AgentId::from(it.agent_id.as_str()));
                // One that was gone for long is only forgotten.
                if known.is_some_and(|it| it.state() == log::AgentState::Admitted) {
                    self.about_agent(state, number, What::AgentRemoved(tasks), &it.agent_id);
                }
            }
            Kind::SetAgentActivation(it) => {
                let draining = DrainState::Draining as i32;
                let what = match &it.drain {
                    Some(drain) if drain.state == draining => What::Draining,
                    Some(_) => What::Drained,
                    None if it.deactivated => What::Deactivated,
                    None => What::Reactivated,
                };
                self.about_agent(state, number, what, &it.agent_id);
            }
            Kind::PutFramework(it) => {
                if let Some(row) = &it.framework
                    && framework(state, &row.framework_id).is_none()
                {
                    let row = Arc::new(row.clone());
                    self.push(number, What::Subscribed).framework = Some(row);
                }
            }
            Kind::FrameworkConnected(it) => {
                let known = framework(state, &it.framework_id);
                if known.is_some_and(|it| it.disconnected_at_ns.is_some()) {
                    self.about_framework(state, number, What::FrameworkBack, &it.framework_id);
                }
            }
            Kind::FrameworkDisconnected(it) if it.cluster_time_ns == LEAVING => {
                self.removal(state, number, &it.framework_id);
            }
            Kind::FrameworkDisconnected(it) => {
                let what = What::FrameworkDisconnected;
                self.about_framework(state, number, what, &it.framework_id);
            }
            Kind::RemoveFramework(it) => {
                let row = state.framework(&FrameworkId::from(it.framework_id.as_str()));
                // One that went step by step was told of with the first of them.
                if !row.is_some_and(|it| is_leaving(it)) {
                    self.removal(state, number, &it.framework_id);
                }
            }
            Kind::SetWeights(it) => {
                for weight in &it.weights {
                    self.push(number, What::Weight(weight.clone()));
                }
            }
            Kind::SetQuotas(it) => {
                for quota in &it.quotas {
                    self.push(number, What::Quota(Box::new(quota.clone())));
                }
            }
            Kind::SetMaintenance(it) => {
                let before = state.maintenance().cloned();
                self.push(number, What::Maintenance(before, Box::new(it.clone())));
            }
            Kind::FormCluster(_) => {
                self.push(number, What::Formed);
            }
            Kind::BeginTerm(it) => {
                self.push(number, What::Leads(it.address.clone()));
            }
            Kind::SetClusterVersion(it) => {
                self.push(number, What::Version(it.version));
            }
            Kind::LaunchTask(_)
            | Kind::AcknowledgeTask(_)
            | Kind::RemoveTask(_)
            | Kind::ConfirmCommands(_)
            | Kind::SetAgentResources(_)
            | Kind::SetSuppressed(_)
            | Kind::RemoveExecutor(_)
            | Kind::PutOperation(_)
            | Kind::UpdateOperation(_)
            | Kind::RemoveOperation(_)
            | Kind::PutVariable(_)
            | Kind::RemoveVariable(_)
            | Kind::PutLease(_)
            | Kind::RemoveLease(_)
            | Kind::Synthetic(_) => {}
        }
    }

    fn task(&mut self, state: &ClusterState, number: usize, update: &log::UpdateTask) {
        let Some(status) = &update.status else { return };
        let is_bad = matches!(
            TaskState::try_from(status.state),
            Ok(TaskState::TaskFailed
                | TaskState::TaskError
                | TaskState::TaskLost
                | TaskState::TaskDropped
                | TaskState::TaskGone
                | TaskState::TaskGoneByOperator)
        );
        if !is_bad {
            return;
        }
        let with_agent = [Reason::AgentRemoved, Reason::AgentRemovedByOperator];
        if with_agent
            .iter()
            .any(|it| status.reason == Some(*it as i32))
        {
            self.lost += 1;
            return;
        }
        let Some(row) = state.task_named(&update.framework_id, &update.task_id) else {
            return;
        };
        // It is told once, however often it is said.
        let was_told = row.last_status().is_some_and(|it| is_terminal(it.state));
        if !was_told || row.unreachable {
            let (what, row) = (What::Ended(Box::new(status.clone())), row.clone());
            self.about_task(state, number, what, row);
        }
    }

    fn removal(&mut self, state: &ClusterState, number: usize, framework_id: &str) {
        let id = FrameworkId::from(framework_id);
        let tasks = state.tasks_of_framework(&id);
        let tasks = tasks.filter(|(_, it)| !is_terminal(it.state)).count();
        let row = state.framework(&id);
        let is_there = row.is_some_and(|it| it.disconnected_at_ns.is_none());
        let what = match (self.author(number), is_there) {
            (Some(_), _) => What::TornDown(tasks),
            // Nobody removes one that is connected but itself.
            (None, true) => What::FrameworkEnded(tasks),
            (None, false) => What::FrameworkRemoved(tasks),
        };
        self.about_framework(state, number, what, framework_id);
    }

    /// Who asked for an operation.
    fn author(&self, number: usize) -> Option<&str> {
        let number = u32::try_from(number).ok()?;
        let author = self
            .authors
            .iter()
            .find(|it| (it.from..it.to).contains(&number));
        author.map(|it| it.principal.as_str())
    }

    fn push(&mut self, number: usize, what: What) -> &mut Happening {
        // One operation may tell several things.
        let place = Place(self.index, self.happenings.len() as u32);
        let author = self.author(number).map(str::to_owned);
        self.happenings.push(Happening {
            place,
            at: self.at,
            what,
            author,
            agent: None,
            framework: None,
            task: None,
        });
        let last = self.happenings.len() - 1;
        &mut self.happenings[last]
    }

    fn about_agent(
        &mut self,
        state: &ClusterState,
        number: usize,
        what: What,
        id: &str,
    ) -> &mut Happening {
        let happening = self.push(number, what);
        happening.agent = state.agent(&AgentId::from(id)).cloned();
        happening
    }

    fn about_framework(&mut self, state: &ClusterState, number: usize, what: What, id: &str) {
        self.push(number, what).framework = framework(state, id);
    }

    fn about_task(&mut self, state: &ClusterState, number: usize, what: What, row: Arc<Task>) {
        let happening = self.about_agent(state, number, what, row.agent_id.as_str());
        happening.framework = framework(state, row.framework_id.as_str());
        happening.task = Some(row);
    }
}

fn framework(state: &ClusterState, id: &str) -> Option<Arc<log::Framework>> {
    state.framework(&FrameworkId::from(id)).cloned()
}

fn is_away(row: &Agent) -> bool {
    row.state() == log::AgentState::Unreachable || row.disconnected_at_ns.is_some()
}
