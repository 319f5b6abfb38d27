//! Task and operation reconciliation. A reply can depend on the absence of a record, so replies
//! wait until leadership is confirmed.
//!
//! A framework with a million tasks gets a million replies and may read them slowly. Replies are
//! therefore sent in batches, with backpressure: the next batch follows once the client has read
//! the previous one. This keeps steps short and send buffers small.

use std::collections::{BTreeMap, VecDeque};

use tepui_model::call::{ReconcileOperation, ReconcileTask};
use tepui_model::event::Event;
use tepui_model::id::{AgentId, FrameworkId, TaskId};
use tepui_model::time::WallTime;
use tepui_model::wire::task_status::Reason;
use tepui_model::wire::{self, OperationState, TaskState};
use tepui_protocol::log;
use tepui_state::TaskRecord;
use tepui_workload::services::reconciliation;

use crate::agents::absence::may_run_tasks;
use crate::counters::Counter;
use crate::input::ConnectionId;
use crate::machine::Machine;
use crate::output::{Destination, MessageBody, OutboxMessage, SendCondition};
use crate::tasks::statuses::{self, MasterStatus};

/// Maximum number of replies that a framework may have unread at a time.
const RECONCILE_BATCH_SIZE: usize = 512;
/// Number of explicitly named tasks that a framework may have queued regardless of other
/// frameworks.
const GUARANTEED_PENDING_TASKS: usize = 10_000;
/// Limit on the tasks queued by all frameworks together; applies to a framework that exceeds
/// [`GUARANTEED_PENDING_TASKS`].
const MAX_TOTAL_PENDING_TASKS: usize = 2_000_000;
/// Maximum number of operations reported per RECONCILE_OPERATIONS call.
const MAX_OPERATIONS_PER_CALL: usize = 10_000;

/// The reconciliation replies still owed to one framework.
#[derive(Debug)]
pub(crate) struct PendingReconciliation {
    // Explicitly named tasks, oldest request first.
    explicit: VecDeque<ReconcileTask>,
    implicit: Option<ImplicitScan>,
    // Number of replies that may be sent before waiting for the client to read them.
    credit: usize,
    /// Whether this subscription has been told of all its tasks.
    pub(crate) has_listed_tasks: bool,
}

/// Progress of an implicit reconciliation, which visits all tasks of a framework in ID order.
#[derive(Debug, Default)]
struct ImplicitScan {
    after: Option<TaskId>,
    // Another implicit reconciliation was requested during this scan, so a full scan must follow
    // it.
    restart: bool,
}

impl Default for PendingReconciliation {
    fn default() -> PendingReconciliation {
        PendingReconciliation {
            explicit: VecDeque::new(),
            implicit: None,
            credit: RECONCILE_BATCH_SIZE,
            has_listed_tasks: false,
        }
    }
}

/// The next task to reply about.
enum ReconcileItem {
    Explicit(ReconcileTask),
    ImplicitAfter(Option<TaskId>),
}

impl PendingReconciliation {
    fn next(&mut self) -> Option<ReconcileItem> {
        if self.credit == 0 {
            return None;
        }
        let explicit = self.explicit.pop_front().map(ReconcileItem::Explicit);
        let implicit = || {
            Some(ReconcileItem::ImplicitAfter(
                self.implicit.as_ref()?.after.clone(),
            ))
        };
        let next = explicit.or_else(implicit)?;
        self.credit -= 1;
        Some(next)
    }

    /// Moves the implicit scan to `up_to`. `None` means that the scan has reached the end.
    fn advance_scan(&mut self, up_to: Option<TaskId>) {
        self.has_listed_tasks |= up_to.is_none();
        match (up_to, &mut self.implicit) {
            (Some(up_to), Some(scan)) => scan.after = Some(up_to),
            (None, Some(scan)) if scan.restart => *scan = ImplicitScan::default(),
            (None, implicit) => *implicit = None,
            (Some(_), None) => {}
        }
    }
}

impl Machine {
    /// Handles RECONCILE: explicit for the named tasks, or implicit for all active tasks if none is
    /// named.
    pub(crate) fn reconcile(&mut self, framework_id: &FrameworkId, tasks: &[ReconcileTask]) {
        self.counters.increment(Counter::MessagesReconcileTasks);
        let Some(pending) = self.frameworks.reconciliation_mut(framework_id) else {
            return;
        };
        let mut limit = GUARANTEED_PENDING_TASKS;
        if pending.explicit.len() + tasks.len() > GUARANTEED_PENDING_TASKS {
            let own_pending = pending.explicit.len();
            let all = self.frameworks.reconciliations();
            let other_pending = all.map(|it| it.explicit.len()).sum::<usize>() - own_pending;
            limit = MAX_TOTAL_PENDING_TASKS
                .saturating_sub(other_pending)
                .max(GUARANTEED_PENDING_TASKS);
        }
        let limit = limit.min(self.config.max_reconcile_tasks);
        let Some(pending) = self.frameworks.reconciliation_mut(framework_id) else {
            return;
        };
        if tasks.is_empty() {
            match &mut pending.implicit {
                Some(scan) => scan.restart |= scan.after.is_some(),
                none => *none = Some(ImplicitScan::default()),
            }
        } else {
            let free_slots = limit.saturating_sub(pending.explicit.len());
            pending
                .explicit
                .extend(tasks.iter().take(free_slots).cloned());
        }
        self.continue_reconciliation(framework_id);
    }

    /// Sends the next batch of replies after the client has read the previous one.
    pub(crate) fn handle_scheduler_caught_up(&mut self, connection: ConnectionId) {
        let Some(framework_id) = self.frameworks.find_by_connection(connection).cloned() else {
            return;
        };
        if let Some(pending) = self.frameworks.reconciliation_mut(&framework_id) {
            pending.credit = RECONCILE_BATCH_SIZE;
        }
        self.continue_reconciliation(&framework_id);
    }

    fn continue_reconciliation(&mut self, framework_id: &FrameworkId) {
        let mut has_sent = false;
        while let Some(pending) = self.frameworks.reconciliation_mut(framework_id)
            && let Some(item) = pending.next()
        {
            has_sent = true;
            match item {
                ReconcileItem::Explicit(pending_item) => {
                    self.reconcile_task(
                        framework_id,
                        &pending_item.task_id,
                        pending_item.agent_id.as_ref(),
                    );
                }
                ReconcileItem::ImplicitAfter(after) => {
                    let remaining = self
                        .state
                        .tasks_of_framework_after(framework_id, after.as_ref());
                    let next = remaining.map(|(task_id, _)| task_id).next().cloned();
                    if let Some(task_id) = &next {
                        self.reconcile_known_task(framework_id, task_id, true);
                    }
                    if let Some(pending) = self.frameworks.reconciliation_mut(framework_id) {
                        pending.advance_scan(next);
                    }
                }
            }
        }
        let is_out_of_credit = |pending_item: &mut PendingReconciliation| pending_item.credit == 0;
        if has_sent
            && self
                .frameworks
                .reconciliation_mut(framework_id)
                .is_some_and(is_out_of_credit)
            && let Some(session) = self.frameworks.session(framework_id)
        {
            self.output.messages.push(OutboxMessage {
                to: Destination::Scheduler(session.connection),
                message: MessageBody::CatchUpMarker,
                condition: SendCondition::LeadershipConfirmed,
            });
        }
    }

    /// Replies about one explicitly named task: with its latest state if it is known, otherwise
    /// with a state derived from its agent's. Sends nothing while the agent (or any agent, if none
    /// is named) may still re-register after a leader change.
    pub(crate) fn reconcile_task(
        &mut self,
        framework_id: &FrameworkId,
        task_id: &TaskId,
        agent_id: Option<&AgentId>,
    ) {
        if self.reconcile_known_task(framework_id, task_id, agent_id.is_some()) {
            return;
        }
        let awaiting_reregistration = match agent_id {
            Some(agent_id) => self.agents.is_recovered(agent_id),
            None => self.agents.has_recovered_agents(),
        };
        if awaiting_reregistration {
            return;
        }
        let record = agent_id.and_then(|agent_id| self.state.agent(agent_id));
        let is_stopping = record.is_some_and(|record| may_run_tasks(record))
            && self.is_service_scheduler(framework_id);
        let (state, message, unreachable_time) = match record.map(|record| (record.state(), record))
        {
            Some((log::AgentState::Admitted, _)) => (
                TaskState::TaskGone,
                "Reconciliation: Task is unknown to the agent",
                None,
            ),
            Some((log::AgentState::Unreachable, record)) => (
                TaskState::TaskUnreachable,
                "Reconciliation: Task is unreachable",
                Some(WallTime(record.wall_unreachable.unwrap_or_default())),
            ),
            Some((_, record)) if is_stopping => (
                TaskState::TaskUnreachable,
                "Reconciliation: The agent was removed, and may still be stopping the task",
                record.wall_gone.map(WallTime),
            ),
            Some((log::AgentState::Gone, record)) if record.is_given_up() => (
                TaskState::TaskGoneByOperator,
                "Reconciliation: Task is gone",
                None,
            ),
            Some((log::AgentState::Gone | log::AgentState::Unspecified, _)) | None => (
                TaskState::TaskUnknown,
                "Reconciliation: Task is unknown",
                None,
            ),
        };
        let mut status = MasterStatus {
            task_id: task_id.as_str(),
            agent_id: agent_id.map(AgentId::as_str),
            state: self.visible_state(framework_id, state),
            reason: Reason::Reconciliation,
            message,
            wall: self.wall,
        }
        .to_task_status();
        status.unreachable_time = unreachable_time.map(WallTime::to_wire);
        if is_stopping {
            reconciliation::mark_unconfirmed(&mut status);
        }
        self.add_agent_details(&mut status);
        self.send_event_when(
            framework_id,
            Event::Update(Box::new(status)),
            SendCondition::LeadershipConfirmed,
        );
    }

    fn reconcile_known_task(
        &mut self,
        framework_id: &FrameworkId,
        task_id: &TaskId,
        is_brief: bool,
    ) -> bool {
        let Some(record) = self
            .state
            .task(framework_id, task_id)
            .filter(|record| !record.unreachable)
        else {
            return false;
        };
        let mut status = self.latest_status(record);
        self.add_service_details(record, is_brief, &mut status);
        self.send_event_when(
            framework_id,
            Event::Update(Box::new(status)),
            SendCondition::LeadershipConfirmed,
        );
        true
    }

    /// Returns the state last sent to the framework; newer states arrive as regular status updates.
    pub(crate) fn latest_status(&self, record: &TaskRecord) -> wire::TaskStatus {
        let state = record
            .last_status()
            .map_or(record.state, |status| status.state);
        let master_status = MasterStatus {
            task_id: record.task_id.as_str(),
            agent_id: Some(record.agent_id.as_str()),
            state: TaskState::TaskStaging,
            reason: Reason::Reconciliation,
            message: "Reconciliation: Latest task state",
            wall: self.wall,
        };
        statuses::known_task_status(record, state, &master_status)
    }

    /// Handles RECONCILE_OPERATIONS: reports the named operations, or all of the framework's if
    /// none is named. Replies carry no UUID.
    pub(crate) fn reconcile_operations(
        &mut self,
        framework_id: &FrameworkId,
        operations: &[ReconcileOperation],
    ) {
        self.counters
            .increment(Counter::MessagesReconcileOperations);
        let known: BTreeMap<_, _> = self
            .state
            .operations_of_framework(framework_id)
            .filter(|record| !record.operation_id.is_empty())
            .map(|record| (record.operation_id.clone(), record.clone()))
            .collect();
        if operations.is_empty() {
            for record in known.values().take(MAX_OPERATIONS_PER_CALL) {
                self.send_operation_status(framework_id, record);
            }
            return;
        }
        for ReconcileOperation {
            operation_id,
            agent_id,
            ..
        } in operations
            .iter()
            .take(MAX_OPERATIONS_PER_CALL.min(self.config.max_reconcile_tasks))
        {
            if let Some(record) = known.get(operation_id.as_str()) {
                self.send_operation_status(framework_id, record);
                continue;
            }
            let record = agent_id
                .as_ref()
                .and_then(|agent_id| self.state.agent(agent_id));
            let awaiting_reregistration = agent_id
                .as_ref()
                .is_some_and(|agent_id| self.agents.is_recovered(agent_id));
            let state = match record.map(|record| record.state()) {
                _ if awaiting_reregistration => OperationState::OperationRecovering,
                Some(log::AgentState::Unreachable) => OperationState::OperationUnreachable,
                _ if record.is_some_and(|record| record.is_given_up()) => {
                    OperationState::OperationGoneByOperator
                }
                _ => OperationState::OperationUnknown,
            };
            let status = wire::OperationStatus {
                operation_id: Some(operation_id.to_wire()),
                state: state as i32,
                message: Some("Reconciliation: the operation is not known".to_owned()),
                agent_id: agent_id.as_ref().map(AgentId::to_wire),
                ..wire::OperationStatus::default()
            };
            self.send_event_when(
                framework_id,
                Event::UpdateOperationStatus(Box::new(status)),
                SendCondition::LeadershipConfirmed,
            );
        }
    }

    fn send_operation_status(&mut self, framework_id: &FrameworkId, record: &log::OfferOperation) {
        let mut status = crate::offers::operation_status::latest_status(record);
        status.uuid = None;
        self.send_event_when(
            framework_id,
            Event::UpdateOperationStatus(Box::new(status)),
            SendCondition::LeadershipConfirmed,
        );
    }
}
