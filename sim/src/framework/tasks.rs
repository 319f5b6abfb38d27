//! A scheduler's calls about its tasks: reconciliation and kills.

use super::{CallContext, SimFramework};
use crate::{
    clock::SECOND, core::SimContext, offer_strategies, trace::note, workload::WorkloadKind,
};
use tepui_model::wire::{
    self, TaskState,
    scheduler::{self, call},
};

impl SimFramework {
    pub(super) fn schedule_reconcile(&mut self, core: &mut SimContext) {
        let wait = if core.workload_stopped {
            3 * SECOND
        } else {
            self.random.between(8 * SECOND, 20 * SECOND)
        };
        if let Some(process) = &mut self.process {
            process.reconcile_at = core.now + wait;
        }
    }

    /// Reconciles all non-terminal tasks.
    pub(super) fn reconcile(&mut self, core: &mut SimContext) {
        self.schedule_reconcile(core);
        let tasks = self
            .store
            .tasks
            .iter()
            .map(|(id, entry)| call::reconcile::Task {
                task_id: wire::TaskId { value: id.clone() },
                agent_id: Some(wire::AgentId {
                    value: entry.agent_id.clone(),
                }),
            });
        // An empty list requests implicit reconciliation, which also covers tasks presumed lost.
        let tasks: Vec<_> = if self.random.chance(500) {
            Vec::new()
        } else {
            tasks.collect()
        };
        let call = scheduler::Call {
            r#type: Some(call::Type::Reconcile as i32),
            reconcile: Some(call::Reconcile { tasks }),
            ..scheduler::Call::default()
        };
        self.send_call(core, call, CallContext::Untracked);
        if self.style.kind == WorkloadKind::Reserver {
            self.reconcile_operations(core);
        }
    }

    /// Reconciles operations: either all pending ones, or those that created volumes.
    fn reconcile_operations(&mut self, core: &mut SimContext) {
        let agent = self.store.tasks.values().next();
        let agent_id = agent.map(|it| wire::AgentId {
            value: it.agent_id.clone(),
        });
        let volumes = self.store.volumes.keys();
        let operations = volumes.map(|it| call::reconcile_operations::Operation {
            operation_id: offer_strategies::operation_id("create", it),
            agent_id: agent_id.clone(),
            resource_provider_id: None,
        });
        let operations = if self.random.chance(500) {
            Vec::new()
        } else {
            operations.collect()
        };
        let call = scheduler::Call {
            r#type: Some(call::Type::ReconcileOperations as i32),
            reconcile_operations: Some(call::ReconcileOperations { operations }),
            ..scheduler::Call::default()
        };
        self.send_call(core, call, CallContext::Untracked);
    }

    pub(super) fn kill_random_tasks(&mut self, core: &mut SimContext) {
        let uses_executors = self.style.kind == WorkloadKind::Executors;
        let kills = uses_executors
            || matches!(
                self.style.kind,
                WorkloadKind::Service(_) | WorkloadKind::Rough
            );
        let per_mille = if uses_executors { 700 } else { 150 };
        if kills && !core.workload_stopped && self.random.chance(per_mille) {
            // A task may also be killed before it reaches its executor.
            let can_kill = |state| uses_executors || state == Some(TaskState::TaskRunning);
            let candidates: Vec<String> = self
                .store
                .tasks
                .iter()
                .filter(|(_, it)| can_kill(it.state) && !it.kill_requested)
                .map(|(id, _)| id.clone())
                .collect();
            if !candidates.is_empty() {
                let id = self.random.pick(&candidates).clone();
                self.kill(core, &id);
                if self.style.kind == WorkloadKind::Rough {
                    self.kill(core, &id);
                }
            }
        }
        // Retry every KILL that the master has not acknowledged.
        let unacknowledged: Vec<String> = self
            .store
            .tasks
            .iter()
            .filter(|(_, it)| it.kill_requested && !it.kill_acknowledged)
            .map(|(id, _)| id.clone())
            .collect();
        if self.pending_calls() == 0 && self.random.chance(300) {
            for id in unacknowledged {
                self.kill(core, &id);
            }
        }
    }

    /// Requests that a task be killed.
    pub fn kill(&mut self, core: &mut SimContext, task: &str) {
        let Some(entry) = self.store.tasks.get_mut(task) else {
            return;
        };
        entry.kill_requested = true;
        let agent = entry.agent_id.clone();
        core.checkers.tasks.on_kill_requested(task);
        if self.random.chance(200) {
            // A command task's executor has the task's id. The response to SHUTDOWN does not
            // confirm that the executor existed, so a KILL follows later.
            let executor = core.checkers.tasks.plan(task).and_then(|it| it.executor);
            let value = executor.map_or_else(|| task.to_owned(), |it| it.id);
            core.checkers.tasks.on_shutdown_requested(&value);
            note!(core, self.host(), "shuts down executor {value}");
            let shutdown = call::Shutdown {
                executor_id: wire::ExecutorId { value },
                agent_id: wire::AgentId { value: agent },
            };
            let call = scheduler::Call {
                r#type: Some(call::Type::Shutdown as i32),
                shutdown: Some(shutdown),
                ..scheduler::Call::default()
            };
            return self.send_call(core, call, CallContext::Untracked);
        }
        note!(core, self.host(), "kills {task}");
        let call = scheduler::Call {
            r#type: Some(call::Type::Kill as i32),
            kill: Some(call::Kill {
                task_id: wire::TaskId {
                    value: task.to_owned(),
                },
                ..call::Kill::default()
            }),
            ..scheduler::Call::default()
        };
        self.send_call(core, call, CallContext::Kill(task.to_owned()));
    }
}
