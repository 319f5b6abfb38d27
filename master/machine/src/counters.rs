//! What the machine counts, under the names of Mesos' metrics (`metrics.tsv`,
//! prefix `master/`). They begin at zero with each term, and go on when a machine takes
//! the place of one that panicked.

use std::collections::BTreeMap;

use tepui_model::wire::{OperationState, offer::operation};

macro_rules! counters {
    ($($(#[$doc:meta])* $variant:ident => $name:literal,)*) => {
        /// One counter each.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Counter {
            $($(#[$doc])* #[doc = concat!("`master/", $name, "`.")] $variant,)*
        }
        const NAMES: &[&str] = &[$($name,)*];
    };
}

counters! {
    MessagesRegisterFramework => "messages_register_framework",
    MessagesReregisterFramework => "messages_reregister_framework",
    MessagesUnregisterFramework => "messages_unregister_framework",
    MessagesKillTask => "messages_kill_task",
    MessagesStatusUpdateAcknowledgement => "messages_status_update_acknowledgement",
    MessagesOperationStatusUpdateAcknowledgement => "messages_operation_status_update_acknowledgement",
    MessagesResourceRequest => "messages_resource_request",
    MessagesLaunchTasks => "messages_launch_tasks",
    MessagesDeclineOffers => "messages_decline_offers",
    MessagesReviveOffers => "messages_revive_offers",
    MessagesSuppressOffers => "messages_suppress_offers",
    MessagesReconcileOperations => "messages_reconcile_operations",
    MessagesReconcileTasks => "messages_reconcile_tasks",
    MessagesFrameworkToExecutor => "messages_framework_to_executor",
    MessagesExecutorToFramework => "messages_executor_to_framework",
    MessagesRegisterSlave => "messages_register_slave",
    MessagesReregisterSlave => "messages_reregister_slave",
    MessagesUnregisterSlave => "messages_unregister_slave",
    MessagesUpdateSlave => "messages_update_slave",
    MessagesStatusUpdate => "messages_status_update",
    MessagesOperationStatusUpdate => "messages_operation_status_update",
    MessagesExitedExecutor => "messages_exited_executor",
    ValidFrameworkToExecutorMessages => "valid_framework_to_executor_messages",
    InvalidFrameworkToExecutorMessages => "invalid_framework_to_executor_messages",
    ValidExecutorToFrameworkMessages => "valid_executor_to_framework_messages",
    InvalidExecutorToFrameworkMessages => "invalid_executor_to_framework_messages",
    ValidStatusUpdateAcknowledgements => "valid_status_update_acknowledgements",
    InvalidStatusUpdateAcknowledgements => "invalid_status_update_acknowledgements",
    ValidStatusUpdates => "valid_status_updates",
    InvalidStatusUpdates => "invalid_status_updates",
    ValidOperationStatusUpdateAcknowledgements => "valid_operation_status_update_acknowledgements",
    InvalidOperationStatusUpdateAcknowledgements => "invalid_operation_status_update_acknowledgements",
    ValidOperationStatusUpdates => "valid_operation_status_updates",
    InvalidOperationStatusUpdates => "invalid_operation_status_updates",
    RecoverySlaveRemovals => "recovery_slave_removals",
    SlaveRegistrations => "slave_registrations",
    SlaveReregistrations => "slave_reregistrations",
    SlaveRemovals => "slave_removals",
    SlaveRemovalsReasonUnhealthy => "slave_removals/reason_unhealthy",
    SlaveRemovalsReasonUnregistered => "slave_removals/reason_unregistered",
    SlaveRemovalsReasonRegistered => "slave_removals/reason_registered",
    SlaveUnreachableScheduled => "slave_unreachable_scheduled",
    SlaveUnreachableCompleted => "slave_unreachable_completed",
    SlaveUnreachableCanceled => "slave_unreachable_canceled",
    TasksFinished => "tasks_finished",
    TasksFailed => "tasks_failed",
    TasksKilled => "tasks_killed",
    TasksLost => "tasks_lost",
    TasksError => "tasks_error",
    TasksDropped => "tasks_dropped",
    TasksGone => "tasks_gone",
    TasksGoneByOperator => "tasks_gone_by_operator",
    AllocationRuns => "allocator/allocation_runs",
    /// Not of Mesos:
    TasksLaunched => "tasks_launched",
    /// Not of Mesos:
    OffersMade => "offers_made",
    /// Not of Mesos:
    OffersRescinded => "offers_rescinded",
    /// Those of them that lay while somebody else could use them. Not of Mesos:
    IdleOffersRescinded => "offers_rescinded_hoarded",
    /// Not of Mesos:
    TasksPreempted => "tasks_preempted",
}

/// All counters of one machine.
#[derive(Clone, Debug)]
pub struct MasterCounters {
    values: Vec<u64>,
    // Terminal states by (state, source, reason), numbers of the v1 enums; reason -1 = none.
    terminal_tasks: BTreeMap<(i32, i32, i32), u64>,
    // Operations on offers that are over, by (type, state), numbers of the v1 enums.
    operations: BTreeMap<(i32, i32), u64>,
}

impl Default for MasterCounters {
    fn default() -> MasterCounters {
        MasterCounters {
            values: vec![0; NAMES.len()],
            terminal_tasks: BTreeMap::new(),
            operations: BTreeMap::new(),
        }
    }
}

impl MasterCounters {
    pub(crate) fn increment(&mut self, counter: Counter) {
        self.values[counter as usize] += 1;
    }

    pub(crate) fn count_terminal_task(&mut self, state: i32, source: i32, reason: Option<i32>) {
        *self
            .terminal_tasks
            .entry((state, source, reason.unwrap_or(-1)))
            .or_default() += 1;
    }

    pub(crate) fn count_terminal_operation(
        &mut self,
        kind: operation::Type,
        state: OperationState,
    ) {
        let key = (kind as i32, state as i32);
        *self.operations.entry(key).or_default() += 1;
    }

    /// The value of one counter.
    pub fn get(&self, counter: Counter) -> u64 {
        self.values[counter as usize]
    }

    /// Every counter with its name below `master/`.
    pub fn iter(&self) -> impl Iterator<Item = (&'static str, u64)> + '_ {
        NAMES.iter().copied().zip(self.values.iter().copied())
    }

    /// Operations on offers that are over, by numbers of `Offer.Operation.Type` and
    /// `OperationState`, for `master/operations/<type>/<state>`.
    pub fn operations(&self) -> impl Iterator<Item = (i32, i32, u64)> + '_ {
        let all = self.operations.iter();
        all.map(|((kind, state), count)| (*kind, *state, *count))
    }

    /// Terminal task states counted by numbers of `TaskState`, `TaskStatus.Source`
    /// and `TaskStatus.Reason` (`None` when the status had none), for
    /// `master/<task_state>/<source>/<reason>`.
    pub fn terminal_tasks(&self) -> impl Iterator<Item = (i32, i32, Option<i32>, u64)> + '_ {
        self.terminal_tasks
            .iter()
            .map(|((state, source, reason), count)| {
                (*state, *source, (*reason >= 0).then_some(*reason), *count)
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counter_names_are_unique() {
        let mut counters = MasterCounters::default();
        counters.increment(Counter::OffersRescinded);
        counters.count_terminal_task(2, 0, None);
        assert_eq!(counters.get(Counter::OffersRescinded), 1);
        assert_eq!(
            counters
                .iter()
                .filter(|(_, value)| *value == 1)
                .collect::<Vec<_>>(),
            [("offers_rescinded", 1)]
        );
        assert_eq!(
            counters.terminal_tasks().collect::<Vec<_>>(),
            [(2, 0, None, 1)]
        );
        let names: std::collections::BTreeSet<_> = counters.iter().map(|(name, _)| name).collect();
        assert_eq!(names.len(), NAMES.len());
    }
}
