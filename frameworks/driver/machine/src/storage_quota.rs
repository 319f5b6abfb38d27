//! What the masters keep of a scheduler: each row has its bounds, and all of them together a quota.
//!
//! One whose rows are not taken cannot lead. So clients are refused before anything is changed
//! ([`Room::admit`]), as long as there is room for what happens to that which is defined; and what slips
//! through is found by the [`Journal`](crate::Journal), before the first byte of it is stored.

use crate::{Row, Write, journal};
use std::collections::BTreeMap;

/// Bytes of a value that the state service takes.
const VALUE: usize = 1 << 20;
/// Bytes of a name. It takes 512, and has the scheduler's folder before them.
const NAME: usize = 400;
/// What a row costs beside its name and its value: 128 bytes, and a folder.
const ROW: u64 = 128 + 32;
/// Of a name that is told.
const TOLD: usize = 80;
/// Bytes of a commit: the state service takes 4 MiB, and the condition is in it, too. A step beyond this is stored
/// twice for a while, in parts and then row by row ([`journal::parts`]).
pub(crate) const COMMIT: usize = (4 << 20) - (16 << 10);

/// Of each hundred bytes so many are for what clients define; the others for what happens to it. Definitions themselves grow by
/// that: small jobs, by what is said of their last runs, by 8 %.
const CLIENTS: u64 = 80;
/// Who removes something may first need a little more.
const REMOVALS: u64 = 95;
/// From here on nothing is launched: what runs needs the rest to end, and clients to remove something.
const LAUNCHES: u64 = 95;
/// What those hear who wait for that.
pub const FULL: &str = "nothing is started until something is deleted: what the masters keep of this scheduler is full \
                        (--state_quota, here and there)";
/// Of all that a client causes in a step.
const STEPS: u64 = 98;
/// So much more is stored as long as the masters take it: a run, a task that is to end.
const LITTLE: u64 = 16 << 10;

/// Why something cannot be stored.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Unfit {
    /// A value that no row can have.
    #[error("{row} would have {bytes} bytes: expected at most {VALUE}")]
    Long {
        /// The beginning of its name.
        row: String,
        /// Its value's length.
        bytes: usize,
    },
    /// A name that no row can have.
    #[error("{row}: expected a name of at most {NAME} bytes without control characters")]
    Name {
        /// Its beginning.
        row: String,
    },
    /// The masters keep no more.
    #[error(
        "there is no room for {more} more bytes: the masters keep {quota} of this scheduler (--state_quota, \
         here and there), and {used} are used"
    )]
    Full {
        /// What it needs.
        more: u64,
        /// What there is.
        quota: u64,
        /// What of it is used.
        used: u64,
    },
}

/// The rows of a scheduler, as lengths.
#[derive(Debug)]
pub struct Room {
    quota: u64,
    used: u64,
    rows: BTreeMap<Box<str>, u64>,
}

/// What a row costs.
fn cost(row: &Row) -> u64 {
    ROW + (row.name.len() + row.value.len()) as u64
}

/// What a step of so many bytes needs beside them, for a while.
fn twice(step: u64) -> u64 {
    if step > COMMIT as u64 { step } else { 0 }
}

impl Room {
    /// `quota` is the bytes that the masters keep; `rows` are there.
    pub fn new(quota: u64, rows: &[Row]) -> Room {
        let rows: BTreeMap<Box<str>, u64> = rows
            .iter()
            .map(|it| (it.name.as_str().into(), cost(it)))
            .collect();
        Room {
            quota,
            used: rows.values().sum(),
            rows,
        }
    }

    /// Whether more than so many of a hundred bytes are used.
    pub fn is_beyond(&self, percent: u64) -> bool {
        self.would_be_beyond(percent, 0)
    }

    /// The same with so many more bytes, which are still to be stored.
    pub fn would_be_beyond(&self, percent: u64, more: u64) -> bool {
        self.used + more > self.quota / 100 * percent
    }

    /// Why nothing is to be launched, if there is no room for it with so many more bytes.
    ///
    /// What happens by itself is not looked at before it is stored, and a scheduler whose rows are not taken cannot lead.
    pub fn obstacle(&self, more: u64) -> Option<&'static str> {
        self.would_be_beyond(LAUNCHES, more + twice(more))
            .then_some(FULL)
    }

    /// What a row costs; 0: there is none.
    pub fn cost(&self, name: &str) -> u64 {
        self.rows.get(name).copied().unwrap_or_default()
    }

    /// Whether a client may have this stored. To be asked before anything is changed.
    ///
    /// # Errors
    /// What does not fit, for the client.
    pub fn admit(&self, writes: &[Write]) -> Result<(), Unfit> {
        self.check(writes, CLIENTS, 0)
    }

    /// The same for who removes something: rows about that come before those of it go.
    ///
    /// # Errors
    /// As for [`Room::admit`].
    pub fn admit_removal(&self, writes: &[Write]) -> Result<(), Unfit> {
        self.check(writes, REMOVALS, LITTLE)
    }

    /// Whether who removes something may have what stays written anew, with `more` bytes than before and `all` of them in
    /// one step. One that is long is there twice for a while.
    pub fn admits_change(&self, more: u64, all: u64) -> bool {
        let more = more + twice(all);
        more <= LITTLE || !self.would_be_beyond(REMOVALS, more)
    }

    /// Whether all of a step that a client has caused can be stored.
    pub(crate) fn admit_step(&self, writes: &[Write]) -> Result<(), Unfit> {
        self.check(writes, STEPS, LITTLE)
    }

    /// `little` more bytes may be in the rest, too.
    fn check(&self, writes: &[Write], percent: u64, little: u64) -> Result<(), Unfit> {
        writes.iter().try_for_each(fit)?;
        let (more, less) = self.balance(writes);
        let after = (self.used + more).saturating_sub(less);
        // What is there may always become another of its size.
        let is_full = after > self.quota / 100 * percent && more.saturating_sub(less) > little;
        let most = match journal::parts(writes) {
            Some(commits) => self.most(commits.iter().map(Vec::as_slice)),
            None => self.most([writes]),
        };
        match is_full || most > self.quota {
            true => Err(Unfit::Full {
                more: after.max(most).saturating_sub(self.used),
                quota: self.quota,
                used: self.used,
            }),
            false => Ok(()),
        }
    }

    /// What comes, and what goes.
    fn balance(&self, writes: &[Write]) -> (u64, u64) {
        let (mut more, mut less) = (0, 0);
        for write in writes {
            let name = match write {
                Write::Put(row) => {
                    more += cost(row);
                    &row.name
                }
                Write::Remove(name) => name,
            };
            less += self.cost(name);
        }
        (more, less)
    }

    /// The most that is used after one of these commits, of those that use more than there was before: the masters take any
    /// other.
    fn most<'a>(&self, commits: impl IntoIterator<Item = &'a [Write]>) -> u64 {
        let (mut used, mut most) = (self.used, 0);
        for commit in commits {
            let (more, less) = self.balance(commit);
            used = (used + more).saturating_sub(less);
            if more > less {
                most = most.max(used);
            }
        }
        most
    }

    /// This is stored from now on. The [`Journal`](crate::Journal) says so after each step.
    pub fn note(&mut self, writes: &[Write]) {
        for write in writes {
            let before = match write {
                Write::Put(row) => {
                    let cost = cost(row);
                    self.used += cost;
                    self.rows.insert(row.name.as_str().into(), cost)
                }
                Write::Remove(name) => self.rows.remove(name.as_str()),
            };
            self.used -= before.unwrap_or_default();
        }
    }
}

/// Whether the state service takes a row, however much room there is.
///
/// # Errors
/// What is wrong with it.
pub(crate) fn fit(write: &Write) -> Result<(), Unfit> {
    let (name, bytes) = match write {
        Write::Put(row) => (&row.name, row.value.len()),
        Write::Remove(name) => (name, 0),
    };
    let row = || {
        let start: String = name.chars().take(TOLD).collect();
        start.escape_debug().to_string()
    };
    if name.len() > NAME || name.chars().any(char::is_control) {
        return Err(Unfit::Name { row: row() });
    }
    match bytes > VALUE {
        true => Err(Unfit::Long { row: row(), bytes }),
        false => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(name: &str, length: usize) -> Write {
        Write::Put(Row {
            name: name.to_owned(),
            value: vec![0; length].into(),
        })
    }

    #[test]
    fn what_the_masters_would_refuse_is_found_before() {
        let room = Room::new(64 << 20, &[]);
        assert_eq!(room.admit(&[put("secrets/a", VALUE)]), Ok(()));
        let long = room.admit(&[put("secrets/a", VALUE + 1)]).unwrap_err();
        let long = long.to_string();
        assert!(
            long.contains("secrets/a would have 1048577 bytes"),
            "{long}"
        );
        for name in ["secrets/a\nb", &"x".repeat(401)] {
            assert!(room.admit(&[put(name, 1)]).is_err());
        }
        assert!(
            room.admit(&[Write::Remove("secrets/\0".to_owned())])
                .is_err()
        );
    }

    #[test]
    fn clients_leave_room_for_what_happens() {
        let mut room = Room::new(100_000, &[]);
        let mut count = 0;
        while let writes = [put(&format!("jobs/{count}"), 1000)]
            && room.admit(&writes).is_ok()
        {
            room.note(&writes);
            count += 1;
        }
        assert!((65..80).contains(&count), "{count}");
        // One of the same size, a smaller one, none; and what nobody asks for.
        assert_eq!(room.admit(&[put("jobs/0", 1000)]), Ok(()));
        assert_eq!(room.admit(&[Write::Remove("jobs/0".to_owned())]), Ok(()));
        assert_eq!(room.admit_step(&[put("runs/0", 1000)]), Ok(()));
        (0..count).for_each(|it| room.note(&[Write::Remove(format!("jobs/{it}"))]));
        assert_eq!(room.used, 0);
    }

    #[test]
    fn a_step_in_parts_needs_room_for_both() {
        let room = Room::new(20 << 20, &[]);
        let rows = |count: usize| -> Vec<Write> {
            (0..count).map(|it| put(&it.to_string(), 1 << 20)).collect()
        };
        assert_eq!(room.admit(&rows(9)), Ok(()));
        let error = room.admit(&rows(11)).unwrap_err().to_string();
        assert!(error.contains("--state_quota"), "{error}");
        // Also when it changes what is there.
        let mut room = room;
        (0..16).for_each(|it| room.note(&rows(it + 1)[it..]));
        assert_eq!(room.admit(&rows(3)), Ok(()));
        assert!(room.admit(&rows(10)).is_err());
    }
}
