//! The stored usage: one of the masters' variables for each day, of a limited size.

use std::collections::BTreeMap;

use prost::Message;
use tepui_state::ClusterState;
use tepui_state::master_variables::{OWNER, USAGE_DAYS, USAGE_WATERMARK};

use super::Account;

/// Number of days that are kept. Days without usage are not stored, and do not count.
pub const MAX_DAYS: usize = 400;
/// Stands for the names that did not fit into a day.
pub const OTHER: &str = "(other)";

/// Size of a day from which new services and jobs are summed as [`OTHER`].
const MAX_NAMED_BYTES: usize = 128 << 10;
/// Size of a day from which new roles and owners are summed too.
const MAX_DAY_BYTES: usize = 160 << 10;
/// Upper bound on the encoded size of a row without its account.
const ROW_OVERHEAD: usize = 36;

/// Days since the epoch, in UTC.
pub type Day = u64;
/// CPU seconds, megabyte seconds and GPU seconds.
pub type Usage = [f64; 3];

#[derive(Message)]
struct StoredDay {
    #[prost(message, repeated, tag = "1")]
    rows: Vec<StoredRow>,
}

#[derive(Message)]
struct StoredRow {
    #[prost(message, optional, tag = "1")]
    account: Option<Account>,
    #[prost(double, tag = "2")]
    cpus: f64,
    #[prost(double, tag = "3")]
    mem: f64,
    #[prost(double, tag = "4")]
    gpus: f64,
}

/// The usage of one day. The key `None` has that of the roles and owners that did not fit.
#[derive(Debug, Default, PartialEq)]
pub struct DayLedger(pub BTreeMap<Option<Account>, Usage>);

impl DayLedger {
    pub(super) fn read(state: &ClusterState, day: Day) -> DayLedger {
        let variable = state.variable(OWNER, &day_variable(day));
        DayLedger::decode(variable.map_or(&[], |it| &it.value))
    }

    /// Decodes the value of a day's variable.
    pub fn decode(value: &[u8]) -> DayLedger {
        let rows = StoredDay::decode(value).unwrap_or_default().rows;
        let entry = |it: StoredRow| (it.account, [it.cpus, it.mem, it.gpus]);
        DayLedger(rows.into_iter().map(entry).collect())
    }

    /// Encodes the value of a day's variable.
    pub fn encode(self) -> Vec<u8> {
        let row = |(account, [cpus, mem, gpus]): (_, Usage)| StoredRow {
            account,
            cpus,
            mem,
            gpus,
        };
        let rows = self.0.into_iter().map(row).collect();
        StoredDay { rows }.encode_to_vec()
    }

    /// Adds usage. A row is never evicted, so a named one has all of its account's usage that day.
    /// Returns whether all accounts kept their names.
    pub fn add(&mut self, mut charges: Vec<(Account, Usage)>) -> bool {
        let size =
            |it: &Option<Account>| it.as_ref().map_or(0, Account::encoded_len) + ROW_OVERHEAD;
        let mut bytes: usize = self.0.keys().map(size).sum();
        // If not all fit, the largest keep their names.
        charges.sort_by(|(_, left), (_, right)| right[0].total_cmp(&left[0]));
        let mut all_named = true;
        for (account, usage) in charges {
            let fits = |key: &_, limit| bytes + size(key) <= limit || self.0.contains_key(key);
            let mut key = Some(account);
            if !fits(&key, MAX_NAMED_BYTES) {
                let summed = key.clone().map(without_workload);
                let fits = fits(&summed, MAX_DAY_BYTES - ROW_OVERHEAD);
                all_named &= fits && summed == key;
                key = summed.filter(|_| fits);
            }
            let sums = self.0.entry(key).or_insert_with_key(|key| {
                bytes += size(key);
                Usage::default()
            });
            *sums = std::array::from_fn(|index| sums[index] + usage[index]);
        }
        all_named
    }
}

fn without_workload(mut account: Account) -> Account {
    for name in [&mut account.service, &mut account.job] {
        if !name.is_empty() {
            OTHER.clone_into(name);
        }
    }
    account
}

pub(super) fn day_variable(day: Day) -> String {
    format!("{USAGE_DAYS}{day:07}")
}

/// Returns the stored days, oldest first.
pub(super) fn stored_days(state: &ClusterState) -> impl Iterator<Item = Day> {
    let variables = state.variables(OWNER, USAGE_DAYS, None);
    variables.filter_map(|it| it.name[USAGE_DAYS.len()..].parse().ok())
}

/// Returns the time up to which usage is stored, in milliseconds since the epoch.
pub(super) fn watermark(state: &ClusterState) -> Option<u64> {
    let variable = state.variable(OWNER, USAGE_WATERMARK)?;
    str::from_utf8(&variable.value).ok()?.parse().ok()
}
