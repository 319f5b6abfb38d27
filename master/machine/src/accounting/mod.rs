//! Accounting: how long resources were allocated, and to whom.
//!
//! The ledger has all usage up to a watermark. The leader meters the time since then, and a flush
//! writes that usage and the new watermark in one log entry, so nothing is counted twice. Readers
//! and the next leader derive the usage after the watermark from the tasks that still run.
//!
//! A change of an allocation is flushed in its own step, unless the last flush was too recent. A
//! leader change therefore loses at most one flush interval of each task that has just ended.

mod account;
mod ledger;
mod meter;

use core::time::Duration;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use tepui_model::id::{AgentId, FrameworkId};
use tepui_model::time::{Instant, WallTime};
use tepui_protocol::log::{self, operation::Kind};
use tepui_state::master_variables::USAGE_WATERMARK;
use tepui_state::{ClusterState, MASTER_VARIABLES_VERSION, TaskRecord};

use crate::counters::Counter;
use crate::machine::{Machine, holds_resources};
pub use account::Account;
pub use ledger::{Day, DayLedger, MAX_DAYS, OTHER, Usage};
pub(crate) use meter::Change;
use meter::Meter;

/// A flush rewrites a whole day, so the time until the next one grows with the number of accounts.
const FLUSH_MS_PER_ACCOUNT: u64 = 10;
const MIN_FLUSH_MS: u64 = 1000;
const MAX_FLUSH_MS: u64 = 10_000;
/// A new leader loads this many agents and tasks at a time, so that failover does not wait for it.
const LOAD_BATCH: usize = 500;
const LOAD_INTERVAL: Duration = Duration::from_millis(5);

/// Returns the usage of each day in a range that has any, including that of running tasks up to
/// `wall`. Takes time linear in the number of tasks.
pub fn read_usage(
    state: &ClusterState,
    wall: WallTime,
    range: RangeInclusive<Day>,
) -> impl Iterator<Item = (Day, DayLedger)> {
    let mut running = Meter::loaded(state, wall).drain(wall);
    let days = ledger::stored_days(state).chain(running.keys().copied());
    let days = BTreeSet::from_iter(days.filter(|it| range.contains(it)));
    days.into_iter().map(move |day| {
        let mut ledger = DayLedger::read(state, day);
        ledger.add(running.remove(&day).unwrap_or_default());
        (day, ledger)
    })
}

/// The leader's meter and its flush schedule.
#[derive(Debug)]
pub(crate) struct Accounting {
    meter: Meter,
    /// The state at the start of the term, and its agents that the meter has yet to load.
    loading: Option<(ClusterState, Vec<AgentId>)>,
    is_dirty: bool,
    /// The earliest time of the next flush or batch.
    not_before: Instant,
}

impl Accounting {
    pub(crate) fn new(state: &ClusterState, now: Instant, wall: WallTime) -> Accounting {
        let agents = state.agents().map(|(id, _)| id.clone()).collect();
        Accounting {
            meter: Meter::new(state, wall),
            loading: Some((state.clone(), agents)),
            is_dirty: true,
            not_before: now,
        }
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.is_dirty.then_some(self.not_before)
    }

    pub(crate) fn record_task(
        &mut self,
        state: &ClusterState,
        task: &TaskRecord,
        change: Change,
        wall: WallTime,
    ) {
        let now = self.meter.advance(wall);
        self.meter.record_task(state, task, change, now);
        self.is_dirty = true;
    }

    pub(crate) fn record_executor(
        &mut self,
        state: &ClusterState,
        executor: &log::Executor,
        change: Change,
        wall: WallTime,
    ) {
        let now = self.meter.advance(wall);
        self.meter.record_executor(state, executor, change, now);
        self.is_dirty = true;
    }

    /// Releases everything that a framework holds, before it is removed.
    pub(crate) fn release_framework(
        &mut self,
        state: &ClusterState,
        id: &FrameworkId,
        wall: WallTime,
    ) {
        for (_, task) in state.tasks_of_framework(id) {
            if holds_resources(task) {
                self.record_task(state, task, Change::Release, wall);
            }
        }
        for executor in state.executors_of_framework(id) {
            self.record_executor(state, executor, Change::Release, wall);
        }
    }

    /// Notes the launch or the upgrade in an operation that has just been applied.
    pub(crate) fn observe(
        &mut self,
        state: &ClusterState,
        operation: &log::Operation,
        wall: WallTime,
    ) {
        match &operation.kind {
            Some(Kind::LaunchTask(launch)) => {
                if let Some(executor) = &launch.executor {
                    self.record_executor(state, executor, Change::Acquire, wall);
                }
                if let Some(task) = &launch.task
                    && let Some(task) = state.task_by_str(&task.framework_id, &task.task_id)
                    && holds_resources(task)
                {
                    self.record_task(state, task, Change::Acquire, wall);
                }
            }
            Some(Kind::SetClusterVersion(_)) => self.is_dirty = true,
            _ => {}
        }
    }

    fn load_batch(&mut self) {
        let mut loaded = 0;
        while loaded < LOAD_BATCH
            && let Some((state, agents)) = &mut self.loading
        {
            match agents.pop() {
                Some(agent_id) => {
                    self.meter.load_agent(state, &agent_id);
                    loaded += 1 + state.task_count_of_agent(&agent_id);
                }
                None => self.loading = None,
            }
        }
    }

    /// Asserts that the meter has seen every change of an allocation.
    pub(crate) fn check_invariants(&self, state: &ClusterState, wall: WallTime) {
        if self.loading.is_none() {
            let expected = Meter::loaded(state, wall);
            assert_eq!(self.meter.rates(), expected.rates(), "metered allocations");
        }
    }
}

impl Machine {
    /// Stores the metered usage after a change of an allocation, and after midnight.
    pub(crate) fn flush_usage_if_due(&mut self) {
        let accounting = &mut self.accounting;
        accounting.is_dirty |= accounting.meter.is_past_midnight(self.wall);
        if !accounting.is_dirty || accounting.not_before > self.now {
            return;
        }
        accounting.load_batch();
        if accounting.loading.is_some() {
            accounting.not_before = self.now + LOAD_INTERVAL;
            return;
        }
        accounting.is_dirty = false;
        let mut accounts = accounting.meter.account_count();
        if accounts == 0 {
            return;
        }
        let days = accounting.meter.drain(self.wall);
        let watermark = accounting.meter.watermark.to_string();
        if self.state.cluster_version() >= MASTER_VARIABLES_VERSION {
            for (day, charges) in days {
                accounts = accounts.max(self.store_usage(day, charges));
            }
            self.write_master_variable(USAGE_WATERMARK, Some(watermark.into_bytes()));
        }
        let millis = (accounts as u64 * FLUSH_MS_PER_ACCOUNT).clamp(MIN_FLUSH_MS, MAX_FLUSH_MS);
        self.accounting.not_before = self.now + Duration::from_millis(millis);
    }

    /// Adds usage to a day, and returns its number of rows. A new day may replace the oldest.
    fn store_usage(&mut self, day: Day, charges: Vec<(Account, Usage)>) -> usize {
        let mut ledger = DayLedger::read(&self.state, day);
        if ledger.0.is_empty() {
            let stored = Vec::from_iter(ledger::stored_days(&self.state));
            for expired in stored.into_iter().rev().skip(MAX_DAYS - 1) {
                self.write_master_variable(&ledger::day_variable(expired), None);
            }
        }
        if !ledger.add(charges) {
            self.counters.increment(Counter::AccountingOverflows);
        }
        let rows = ledger.0.len();
        self.write_master_variable(&ledger::day_variable(day), Some(ledger.encode()));
        rows
    }
}
