//! Metric counters of the master, named as in Mesos (`metrics.tsv`, prefix `master/`). They start
//! at zero in each term and are preserved when the state machine is rebuilt after a panic.

use std::collections::BTreeMap;

use tepui_model::wire::{OperationState, offer::operation};

macro_rules! counters {
    ($($(#[$doc:meta])* $variant:ident => $name:literal,)*) => {
        /// Identifies a counter.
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
    /// Tepui-specific:
    TasksLaunched => "tasks_launched",
    /// Tepui-specific:
    OffersMade => "offers_made",
    /// Revives that brought only the best few agents. Tepui-specific:
    OfferShortlists => "offer_shortlists",
    /// Those after which all agents were offered. Tepui-specific:
    OfferShortlistsWidened => "offer_shortlists_widened",
    /// Tepui-specific:
    OffersRescinded => "offers_rescinded",
    /// Idle offers rescinded because another framework could use them. Tepui-specific:
    IdleOffersRescinded => "offers_rescinded_hoarded",
    /// Tepui-specific:
    TasksPreempted => "tasks_preempted",
    /// Tepui-specific:
    HoldsStarted => "holds_started",
    /// Holds that ended before their task could start. Tepui-specific:
    HoldsExpired => "holds_expired",
    /// Flushes in which some names did not fit into their day. Tepui-specific:
    AccountingOverflows => "accounting_overflows",
}

/// The values of all counters of a state machine.
#[derive(Clone, Debug)]
pub struct MasterCounters {
    values: Vec<u64>,
    // Terminal task updates by (state, source, reason), as v1 enum values. Reason -1 means none.
    terminal_tasks: BTreeMap<(i32, i32, i32), u64>,
    // Terminal offer operations by (type, state), as v1 enum values.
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

    /// Returns the value of one counter.
    pub fn get(&self, counter: Counter) -> u64 {
        self.values[counter as usize]
    }

    /// Returns every counter with its name, without the `master/` prefix.
    pub fn iter(&self) -> impl Iterator<Item = (&'static str, u64)> + '_ {
        NAMES.iter().copied().zip(self.values.iter().copied())
    }

    /// Returns the counts of terminal offer operations by `Offer.Operation.Type` and
    /// `OperationState` value, for `master/operations/<type>/<state>`.
    pub fn operations(&self) -> impl Iterator<Item = (i32, i32, u64)> + '_ {
        let all = self.operations.iter();
        all.map(|((kind, state), count)| (*kind, *state, *count))
    }

    /// Returns the counts of terminal tasks by `TaskState`, `TaskStatus.Source` and
    /// `TaskStatus.Reason` value (`None` if the status had no reason), for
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
