//! The leader process of a built-in scheduler (Marathon or Chronos), with the production state
//! machine and journal.
//!
//! Replaces the I/O shell in `frameworks/runtime/src`, which persists the journal's writes with a
//! fencing token and holds the session with the masters. The process that started last becomes
//! leader without waiting for a lease, so failovers are faster than in production.

mod masters;
mod scheduler;

pub(super) use scheduler::{ClusterInput, ConvergenceContext, SimulatedScheduler, TrackedTask};

use super::{FrameworkEvent, RESTART_DELAY, SimFramework, state_client::StateServiceClient};
use crate::{
    autoscaler::observation::read_agent,
    clock::{MILLI, SECOND, SimClock},
    core::SimContext,
    network::{ConnId, SimFrame},
    offer_strategies,
    trace::note,
    workload::WorkloadKind,
};
use scheduler::{DynScheduler, StepOutput};
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    fmt,
    sync::Arc,
};
use tepui_chronos_machine::ChronosScheduler;
use tepui_endpoints::balancer::DrainStatus;
use tepui_framework_machine::{Now, RecordWrite, SchedulerInput, StoredRecord, Timestamp};
use tepui_marathon_machine::MarathonScheduler;
use tepui_master_machine::{
    input::{IdempotencyKey, StateRequest, VariableWrite as StateWrite, VersionCondition},
    output::StateResponse,
};
use tepui_model::{
    AgentId,
    wire::{self, TaskInfo, scheduler::Call},
};
use tepui_protocol::log::{self, AgentState};
use tepui_state::ClusterState;
use tepui_workload::demand::DemandReport;

/// The variable that holds the leadership. Its last writer is the leader.
const LEADER_KEY: &str = "leader";
/// The variable by which the masters recognize Marathon's records, as in `frameworks/runtime/src/keys.rs`.
const MARATHON_FRAMEWORK_ID: &str = "marathon/framework";
/// The name prefix of Marathon's records.
const MARATHON_RECORDS: &str = "marathon/rows/";
/// The name prefix of the records that the masters do not read.
pub(crate) const OTHER_RECORDS: &str = "rows/";
/// Maximum number of calls in flight on a session; further calls are queued.
const MAX_OPEN_CALLS: usize = 256;
/// Probability of a crash, per thousand steps that persist records.
const CRASHES_PER_MILLE: u64 = 30;
/// Maximum number of records in one list response.
const PAGE_SIZE: usize = 200;

/// A timer event of a built-in scheduler.
#[derive(Debug)]
pub enum LeaderEvent {
    /// Retry the request to the state service.
    RetryStateRequest,
    /// The request on this connection timed out.
    StateRequestTimeout(ConnId),
    /// The state machine's deadline, with the time for which the timer was set.
    Wake(u64),
    /// Start a new session after the previous one ended.
    Resubscribe,
    /// A simulated user submits a command.
    UserCommand,
}

/// A running process of a built-in scheduler.
pub(super) struct LeaderProcess {
    state_client: StateServiceClient,
    phase: LeaderPhase,
    clock: SimClock,
    /// Calls waiting to be sent to the master.
    pending_calls: VecDeque<Call>,
    /// Agent numbers by agent ID, learned from offers.
    agents: BTreeMap<String, usize>,
    wakes_at: u64,
    /// The framework ID that this process has written to the state service.
    stored_id: Option<String>,
}

/// The progress of a process toward leadership.
enum LeaderPhase {
    Acquiring,
    Loading {
        token: u64,
        records: Vec<StoredRecord>,
    },
    Leading {
        token: u64,
        scheduler: Box<dyn DynScheduler>,
    },
}

impl fmt::Debug for LeaderProcess {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Reign")
    }
}

impl LeaderProcess {
    fn now(&self, core: &SimContext) -> Now {
        let wall = self.clock.wall(core.now).0 * 1000.0;
        Now {
            monotonic: self.clock.now(core.now),
            wall: Timestamp(wall as i64),
        }
    }

    fn scheduler(&self) -> Option<&dyn DynScheduler> {
        match &self.phase {
            LeaderPhase::Leading { scheduler, .. } => Some(&**scheduler),
            _ => None,
        }
    }

    /// Returns whether the backlog is large enough to pause reading events.
    pub fn is_full(&self) -> bool {
        self.pending_calls.len() >= MAX_OPEN_CALLS
            || self.scheduler().is_some_and(DynScheduler::is_full)
    }
}

impl SimFramework {
    /// Returns the scheduler's principal at the state service, which is also the namespace of its
    /// variables.
    pub(super) fn state_principal(&self) -> &'static str {
        match self.style.kind {
            WorkloadKind::Jobs => "jobs",
            _ => "services",
        }
    }

    fn record_prefix(&self) -> &'static str {
        match self.style.kind {
            WorkloadKind::Jobs => OTHER_RECORDS,
            _ => MARATHON_RECORDS,
        }
    }

    /// Starts a process, which acquires leadership and then loads the stored records.
    pub(super) fn start_leader(&mut self, core: &mut SimContext) {
        let first = self.random.index(core.shape.masters);
        let Some(state_client) =
            StateServiceClient::new(core, first, self.random.next(), self.state_principal())
        else {
            return core.report_violation(
                "schedulers",
                "cannot create the state service client".to_owned(),
            );
        };
        let mut clock = SimClock::new(core.now, core.now, 0);
        clock.set_wall_offset(self.wall_clock_error);
        self.leader = Some(Box::new(LeaderProcess {
            state_client,
            phase: LeaderPhase::Acquiring,
            clock,
            pending_calls: VecDeque::new(),
            agents: BTreeMap::new(),
            wakes_at: u64::MAX,
            stored_id: None,
        }));
        self.send_state_request(core, acquire_request(self.epoch));
        self.schedule_user_command(core);
    }

    /// Handles a timer event of the leader process.
    pub(super) fn handle_leader_event(&mut self, core: &mut SimContext, event: LeaderEvent) {
        let me = self.framework_handle();
        let Some(leader) = &mut self.leader else {
            return;
        };
        let response = match event {
            LeaderEvent::RetryStateRequest => leader.state_client.retry(core, me),
            LeaderEvent::StateRequestTimeout(conn) => {
                leader.state_client.handle_timeout(core, me, conn)
            }
            LeaderEvent::Wake(due) => {
                if leader.wakes_at == due {
                    leader.wakes_at = u64::MAX;
                    self.step_scheduler(core, SchedulerInput::Tick);
                }
                None
            }
            LeaderEvent::Resubscribe => {
                self.open_session(core);
                None
            }
            LeaderEvent::UserCommand => {
                self.submit_user_command(core);
                self.schedule_user_command(core);
                None
            }
        };
        if let Some(response) = response {
            self.handle_state_response(core, response);
        }
    }

    // ------------------------------------------------------------ the state service

    fn send_state_request(&mut self, core: &mut SimContext, request: StateRequest) {
        let me = self.framework_handle();
        let leader = self.leader.as_mut();
        if let Some(response) = leader.and_then(|it| it.state_client.call(core, me, request)) {
            self.handle_state_response(core, response);
        }
    }

    /// Consumes a frame for the state service client, or returns it if it belongs to the scheduler
    /// session.
    pub(super) fn handle_state_frame(
        &mut self,
        core: &mut SimContext,
        conn: ConnId,
        frame: SimFrame,
    ) -> Option<SimFrame> {
        let me = self.framework_handle();
        let leader = self.leader.as_mut();
        let Some(leader) = leader.filter(|it| it.state_client.is_waiting_on(conn)) else {
            return Some(frame);
        };
        if let Some(response) = leader.state_client.handle_frame(core, me, conn, frame) {
            self.handle_state_response(core, response);
        }
        None
    }

    fn handle_state_response(
        &mut self,
        core: &mut SimContext,
        response: super::state_client::StateCallResult,
    ) {
        let prefix = self.record_prefix();
        let Some(leader) = &mut self.leader else {
            return;
        };
        let now = leader.now(core);
        match (&mut leader.phase, response) {
            (LeaderPhase::Acquiring, Ok(StateResponse::Written { revision: token })) => {
                let records = Vec::new();
                leader.phase = LeaderPhase::Loading { token, records };
                self.send_state_request(core, list_request(prefix, None));
            }
            (
                LeaderPhase::Loading { records, .. },
                Ok(StateResponse::Variables {
                    variables,
                    has_more,
                    ..
                }),
            ) => {
                records.extend(variables.iter().map(|it| stored_record(prefix, it)));
                match variables.last().filter(|_| has_more) {
                    Some(last) => self.send_state_request(
                        core,
                        list_request(prefix, Some(last.name.as_str().into())),
                    ),
                    None => self.begin_leading(core),
                }
            }
            (LeaderPhase::Leading { scheduler, .. }, Ok(StateResponse::Written { .. })) => {
                let output = scheduler.handle_committed(core, now);
                self.apply_step_output(core, output);
            }
            // Leadership is lost or in doubt. Exiting is safe: nothing was sent before it was
            // persisted.
            (_, response) => {
                note!(core, self.host(), "loses leadership: {response:?}");
                self.crash(core);
                self.start_after(core, RESTART_DELAY);
            }
        }
    }

    /// Recovers the scheduler from the stored records and starts leading.
    fn begin_leading(&mut self, core: &mut SimContext) {
        let seed = self.random.next();
        let Some(leader) = &mut self.leader else {
            return;
        };
        let now = leader.now(core);
        let LeaderPhase::Loading { token, records } = &mut leader.phase else {
            return;
        };
        let (token, records) = (*token, std::mem::take(records));
        note!(
            core,
            self.host(),
            "becomes leader with {} records",
            records.len()
        );
        let (number, principal) = (self.number, self.principal());
        let recovered = match self.style.kind {
            WorkloadKind::Jobs => {
                let settings = ChronosScheduler::settings(&self.style, principal);
                scheduler::recover::<ChronosScheduler>(core, number, settings, records, now, seed)
            }
            _ => {
                let settings = MarathonScheduler::settings(&self.style, principal);
                scheduler::recover::<MarathonScheduler>(core, number, settings, records, now, seed)
            }
        };
        let (scheduler, output) = match recovered {
            Ok(recovered) => recovered,
            Err(error) => return core.report_violation("schedulers", error.to_string()),
        };
        let tasks = scheduler.tracked_tasks();
        if let Some(leader) = &mut self.leader {
            leader.phase = LeaderPhase::Leading { token, scheduler };
        }
        self.register_recovered_tasks(core, tasks);
        self.open_session(core);
        self.apply_step_output(core, output);
    }

    /// Registers recovered tasks with the checkers. The previous leader may have crashed after
    /// persisting a launch but before sending it.
    fn register_recovered_tasks(&mut self, core: &mut SimContext, tasks: Vec<TrackedTask>) {
        for tracked in tasks {
            if core.checkers.tasks.get(&tracked.task_id).is_none() {
                core.checkers
                    .single_task
                    .on_launch(&tracked.task_id, tracked.name);
                let task = TaskInfo {
                    task_id: wire::TaskId {
                        value: tracked.task_id,
                    },
                    agent_id: wire::AgentId {
                        value: tracked.agent_id,
                    },
                    ..TaskInfo::default()
                };
                let agent = offer_strategies::parse_agent_index(&tracked.hostname);
                self.plan_task(core, &task, agent, None);
            }
        }
    }

    // ------------------------------------------------------------ the state machine

    /// Steps the scheduler with an input.
    pub(super) fn step_scheduler(&mut self, core: &mut SimContext, input: ClusterInput) {
        let Some(leader) = &mut self.leader else {
            return;
        };
        let now = leader.now(core);
        if let SchedulerInput::Offers(offers) = &input {
            let agents = offers.iter();
            let agents = agents.map(|it| {
                (
                    it.agent_id.value.clone(),
                    offer_strategies::agent_index_of(it),
                )
            });
            leader.agents.extend(agents);
        }
        let LeaderPhase::Leading { scheduler, .. } = &mut leader.phase else {
            return;
        };
        let output = scheduler.handle_input(core, now, input);
        self.apply_step_output(core, output);
    }

    fn apply_step_output(&mut self, core: &mut SimContext, output: StepOutput) {
        let Some(leader) = &mut self.leader else {
            return;
        };
        leader.pending_calls.extend(output.calls);
        let token = match &leader.phase {
            LeaderPhase::Leading { token, .. } => *token,
            _ => return,
        };
        if let Some(writes) = output.writes {
            // The process may crash in any step, before persisting or between persisting and
            // sending.
            let may_crash = !core.healed && self.style.contest.is_none();
            let crashes = may_crash && self.random.chance(CRASHES_PER_MILLE);
            let persists = !crashes || self.random.chance(500);
            if persists {
                self.persist(core, token, writes);
            }
            if crashes {
                self.crash(core);
                return self.start_after(core, RESTART_DELAY);
            }
        }
        self.send_pending_calls(core);
        self.schedule_wakeup(core);
    }

    /// Writes a step's records, and with them Marathon's framework ID if it is new.
    fn persist(&mut self, core: &mut SimContext, token: u64, records: Vec<RecordWrite>) {
        let prefix = self.record_prefix();
        let mut writes = variable_writes(prefix, records);
        if let (Some(leader), Some(id)) = (&mut self.leader, &self.store.id)
            && prefix == MARATHON_RECORDS
            && leader.stored_id.replace(id.clone()).as_ref() != Some(id)
        {
            writes.push(StateWrite::Set {
                name: MARATHON_FRAMEWORK_ID.into(),
                value: id.clone().into(),
                lease_id: 0,
            });
        }
        self.send_state_request(core, fenced_commit(Some(token), writes));
    }

    /// Returns whether the scheduler leads and has room for a command.
    pub(crate) fn takes_commands(&self) -> bool {
        let scheduler = self.leader.as_ref().and_then(|it| it.scheduler());
        scheduler.is_some_and(|it| !it.is_full())
    }

    /// Passes on either the agents' health or the balancers' progress, as the master reports them.
    pub(crate) fn report_drain_status(&mut self, core: &mut SimContext, status: DrainStatus) {
        let Some(leader) = &mut self.leader else {
            return;
        };
        let now = leader.now(core);
        if let LeaderPhase::Leading { scheduler, .. } = &mut leader.phase
            && let Some(output) = scheduler.step_drain_status(core, now, status)
        {
            self.apply_step_output(core, output);
            self.poll_client(core);
        }
    }

    fn schedule_wakeup(&mut self, core: &mut SimContext) {
        let me = self.framework_handle();
        let Some(leader) = &mut self.leader else {
            return;
        };
        let deadline = leader.scheduler().and_then(DynScheduler::next_deadline);
        let Some(deadline) = deadline else { return };
        let due = leader.clock.true_time(core.now, deadline);
        let due = due.max(core.now + MILLI / 100);
        if due < leader.wakes_at {
            leader.wakes_at = due;
            let event = FrameworkEvent::Leader(LeaderEvent::Wake(due));
            me.schedule(core, due - core.now, event);
        }
    }

    /// Returns the scheduler's demand report, or `None` if it has no leader.
    pub(crate) fn demand(&self, core: &SimContext) -> Option<DemandReport> {
        let leader = self.leader.as_ref()?;
        Some(leader.scheduler()?.demand(&self.style, leader.now(core)))
    }

    /// Returns the clock of the scheduler's host.
    pub(crate) fn clock(&mut self) -> Option<&mut SimClock> {
        self.leader.as_mut().map(|it| &mut it.clock)
    }

    // ------------------------------------------------------------ users

    fn schedule_user_command(&mut self, core: &mut SimContext) {
        let wait = match self.style.contest {
            Some(_) => SECOND / 10,
            None => self.random.between(SECOND / 20, 2 * SECOND),
        };
        self.schedule(core, wait, FrameworkEvent::Leader(LeaderEvent::UserCommand));
    }

    fn submit_user_command(&mut self, core: &mut SimContext) {
        let Some(leader) = &mut self.leader else {
            return;
        };
        let now = leader.now(core);
        let LeaderPhase::Leading { scheduler, .. } = &mut leader.phase else {
            return;
        };
        if let Some(output) =
            scheduler.step_random_command(core, now, &mut self.random, &self.style)
        {
            self.apply_step_output(core, output);
        }
    }

    // ------------------------------------------------------------ convergence

    /// Returns why the scheduler has not converged after all faults ended, or `None` if it has.
    pub fn unconverged_scheduler(&self, core: &SimContext, state: &ClusterState) -> Option<String> {
        let leader = self.leader.as_ref()?;
        let Some(scheduler) = leader.scheduler() else {
            return Some(format!("framework {} has no leader", self.number));
        };
        let is_usable = |it: &tepui_state::AgentRecord| {
            let is_attached = it.state() == AgentState::Admitted && it.disconnected_at_ns.is_none();
            is_attached && !it.deactivated && it.drain.is_none()
        };
        // A full agent gets no daemon instance, and that is no reason to add a node.
        let has_room = |id: &AgentId, it: &tepui_state::AgentRecord| {
            !self.style.is_elastic || read_agent(state, id, it).free.unreserved.to_array()[0] > 0.0
        };
        let usable = state
            .agents()
            .filter(|(id, it)| is_usable(it) && has_room(id, it));
        let context = ConvergenceContext {
            core,
            state,
            usable_agents: usable.count(),
            now: leader.now(core),
        };
        if context.usable_agents == 0 && !self.style.is_elastic {
            return None;
        }
        let records = stored_records(state, self.state_principal(), self.record_prefix());
        self.unconverged_tasks(core, &scheduler.tracked_tasks())
            .or_else(|| scheduler.unconverged(&context, &self.style, records))
    }

    /// Checks that the running tasks are exactly those that the scheduler tracks.
    fn unconverged_tasks(&self, core: &SimContext, tasks: &[TrackedTask]) -> Option<String> {
        let expected = tasks.iter().filter(|it| !it.is_unreachable);
        let expected: BTreeSet<&String> = expected.map(|it| &it.task_id).collect();
        let checkers = &core.checkers;
        let own_tasks = checkers.tasks.iter().map(|it| &it.plan);
        let own_tasks = own_tasks.filter(|it| it.framework == self.number);
        let is_running = |it: &&String| {
            checkers
                .launches
                .get(it)
                .is_some_and(|it| it.ended.is_none())
        };
        let running: BTreeSet<&String> = own_tasks.map(|it| &it.id).filter(is_running).collect();
        (running != expected)
            .then(|| format!("running tasks are {running:?}, expected {expected:?}"))
    }
}

pub(crate) fn stored_record(prefix: &str, variable: &log::Variable) -> StoredRecord {
    StoredRecord {
        name: variable.name[prefix.len()..].to_owned(),
        value: variable.value.clone(),
    }
}

/// Returns the records that a principal has stored.
pub(crate) fn stored_records(
    state: &ClusterState,
    principal: &str,
    prefix: &str,
) -> Vec<StoredRecord> {
    let variables = state.variables(principal, prefix, None);
    variables.map(|it| stored_record(prefix, it)).collect()
}

/// Builds the commit that makes a process the leader. Its revision is the fencing token.
pub(crate) fn acquire_request(process: u64) -> StateRequest {
    let write = StateWrite::Set {
        name: LEADER_KEY.into(),
        value: process.to_string().into(),
        lease_id: 0,
    };
    fenced_commit(None, vec![write])
}

pub(crate) fn list_request(prefix: &str, after: Option<Arc<str>>) -> StateRequest {
    StateRequest::List {
        prefix: prefix.into(),
        after,
        limit: PAGE_SIZE,
    }
}

/// Builds a commit that succeeds only if `token` is still the latest leader's.
fn fenced_commit(token: Option<u64>, writes: Vec<StateWrite>) -> StateRequest {
    let condition = |version| VersionCondition {
        name: LEADER_KEY.into(),
        version,
    };
    StateRequest::Commit {
        conditions: token.map(condition).into_iter().collect(),
        writes,
        idempotency_key: IdempotencyKey::default(),
    }
}

pub(crate) fn persist_request(token: u64, writes: Vec<RecordWrite>) -> StateRequest {
    fenced_commit(Some(token), variable_writes(OTHER_RECORDS, writes))
}

fn variable_writes(prefix: &str, writes: Vec<RecordWrite>) -> Vec<StateWrite> {
    let name = |it: &str| format!("{prefix}{it}").into();
    let writes = writes.into_iter().map(|it| match it {
        RecordWrite::Put(record) => StateWrite::Set {
            name: name(&record.name),
            value: record.value,
            lease_id: 0,
        },
        RecordWrite::Remove(record) => StateWrite::Expunge {
            name: name(&record),
        },
    });
    writes.collect()
}
