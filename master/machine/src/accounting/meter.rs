//! Integrates allocations over the time since the watermark.
//!
//! An account's usage is its current rate over that whole time, less the part of each change that
//! precedes the change. The sum is exact, and does not depend on the order of the changes.

use std::collections::BTreeMap;

use tepui_model::id::AgentId;
use tepui_model::resources::Resources;
use tepui_model::time::WallTime;
use tepui_protocol::log;
use tepui_state::{ClusterState, TaskRecord};

use super::Account;
use super::ledger::{self, Day, Usage};
use crate::machine::holds_resources;
use crate::offers::allocation::ResourceParseCache;

const DAY_MS: u64 = 86_400_000;
/// The longest outage, or forward step of the clock, that is charged. It limits the size of a flush.
const MAX_GAP_MS: u64 = 7 * DAY_MS;
/// A clock that is at most this far behind must catch up before time counts again. Beyond that, the
/// earlier time was wrong, and waiting for it could take years.
const MAX_CLOCK_SKEW_MS: u64 = 3_600_000;

/// CPUs, megabytes and GPUs in thousandths, or their products with milliseconds.
type Amounts = [i128; 3];

/// The direction in which an allocation changes.
#[derive(Clone, Copy)]
pub(crate) enum Change {
    Acquire = 1,
    Release = -1,
}

#[derive(Debug, Default)]
struct Balance {
    rate: Amounts,
    accrued: BTreeMap<Day, Amounts>,
}

impl Balance {
    fn accrue(&mut self, rate: Amounts, from: u64, to: u64) {
        let to = to.clamp(from, from + MAX_GAP_MS);
        for day in from / DAY_MS..=to / DAY_MS {
            let millis = to.min((day + 1) * DAY_MS) - from.max(day * DAY_MS);
            add_scaled(self.accrued.entry(day).or_default(), rate, millis.into());
        }
    }
}

/// The usage that is not stored yet. Times are in milliseconds since the epoch.
#[derive(Debug)]
pub(super) struct Meter {
    pub(super) watermark: u64,
    /// The latest time seen.
    now: u64,
    balances: BTreeMap<Account, Balance>,
    task_rates: ResourceParseCache<u8, Amounts>,
}

impl Meter {
    /// Starts at the stored watermark, without any allocations.
    pub(super) fn new(state: &ClusterState, wall: WallTime) -> Meter {
        let watermark = ledger::watermark(state).unwrap_or(millis(wall));
        Meter {
            watermark,
            now: watermark.max(millis(wall)),
            balances: BTreeMap::new(),
            task_rates: ResourceParseCache::default(),
        }
    }

    /// Like [`Meter::new`], with the allocations of all agents.
    pub(super) fn loaded(state: &ClusterState, wall: WallTime) -> Meter {
        let mut meter = Meter::new(state, wall);
        for (agent_id, _) in state.agents() {
            meter.load_agent(state, agent_id);
        }
        meter
    }

    /// Adds the existing allocations of an agent.
    pub(super) fn load_agent(&mut self, state: &ClusterState, agent_id: &AgentId) {
        for (_, _, task) in state.tasks_of_agent(agent_id) {
            if holds_resources(task) {
                let start = millis(WallTime(task.wall_launched)).min(self.now);
                self.record_task(state, task, Change::Acquire, start);
            }
        }
        for (_, _, executor) in state.executors_of_agent(agent_id) {
            self.record_executor(state, executor, Change::Acquire, self.watermark);
        }
    }

    /// Returns the time of a change that happens now. It does not go back with the clock.
    pub(super) fn advance(&mut self, wall: WallTime) -> u64 {
        self.now = self.now.max(millis(wall));
        self.now
    }

    pub(super) fn record_task(
        &mut self,
        state: &ClusterState,
        task: &TaskRecord,
        change: Change,
        at: u64,
    ) {
        let parse = |_: &[u8]| rate_of(&task.allocated_resources());
        let rate = *(self.task_rates).get_or_parse(task.resources_cache_key(), parse);
        self.record(Account::of_task(state, task), rate, change, at);
    }

    pub(super) fn record_executor(
        &mut self,
        state: &ClusterState,
        executor: &log::Executor,
        change: Change,
        at: u64,
    ) {
        let rate = rate_of(&Resources::from_wire(&executor.resources).unwrap_or_default());
        self.record(Account::of_executor(state, executor), rate, change, at);
    }

    fn record(&mut self, account: Account, rate: Amounts, change: Change, at: u64) {
        let (balance, sign) = (self.balances.entry(account).or_default(), change as i128);
        add_scaled(&mut balance.rate, rate, sign);
        balance.accrue(rate.map(|it| -sign * it), self.watermark, at);
    }

    pub(super) fn account_count(&self) -> usize {
        self.balances.len()
    }

    /// Returns whether there is usage of a day that has ended.
    pub(super) fn is_past_midnight(&self, wall: WallTime) -> bool {
        !self.balances.is_empty() && millis(wall) / DAY_MS > self.watermark / DAY_MS
    }

    /// Returns what is allocated to each account.
    pub(super) fn rates(&self) -> Vec<(&Account, Amounts)> {
        let rates = self.balances.iter().map(|(account, it)| (account, it.rate));
        rates.filter(|(_, rate)| *rate != [0; 3]).collect()
    }

    /// Returns the usage up to now, and moves the watermark there.
    pub(super) fn drain(&mut self, wall: WallTime) -> BTreeMap<Day, Vec<(Account, Usage)>> {
        let now = self.advance(wall);
        let mut days: BTreeMap<_, Vec<_>> = BTreeMap::new();
        self.balances.retain(|account, balance| {
            balance.accrue(balance.rate, self.watermark, now);
            for (day, amounts) in std::mem::take(&mut balance.accrued) {
                let usage = amounts.map(|it| it.max(0) as f64 / 1e6);
                if usage != [0.0; 3] {
                    days.entry(day).or_default().push((account.clone(), usage));
                }
            }
            balance.rate != [0; 3]
        });
        if now - millis(wall) > MAX_CLOCK_SKEW_MS {
            self.now = millis(wall);
        }
        self.watermark = self.now;
        days
    }
}

fn millis(wall: WallTime) -> u64 {
    (wall.as_secs() * 1000.0).round() as u64
}

fn rate_of(resources: &Resources) -> Amounts {
    let quantities = resources.quantities();
    ["cpus", "mem", "gpus"].map(|name| quantities.get(name).as_millis().into())
}

fn add_scaled(sums: &mut Amounts, amounts: Amounts, factor: i128) {
    *sums = std::array::from_fn(|index| sums[index] + amounts[index] * factor);
}
