//! Steps that are stored together.

use super::{Said, redo};
use crate::{Output, Row, Scheduler, Write, storage_quota::COMMIT};
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};

/// What each row costs beside its name and its value: 128 bytes, and the folder that it is stored in.
const ROW: usize = 256;

/// One or several steps.
#[derive(Debug)]
pub(super) struct Batch<S: Scheduler> {
    /// The last value of each name; `None`: there is none any more.
    rows: BTreeMap<String, Option<Bytes>>,
    bytes: usize,
    pub said: Said<S>,
    pub steps: usize,
    /// Somebody waits for one of them.
    pub is_awaited: bool,
}

impl<S: Scheduler> Batch<S> {
    pub fn new(step: Output<S::Reply, S::Note>, view: S::View, is_awaited: bool) -> Batch<S> {
        let mut batch = Batch {
            rows: BTreeMap::new(),
            bytes: 0,
            said: Said {
                call: step.call,
                reply: step.reply,
                tell: step.tell,
                view: Some(view),
            },
            steps: 1,
            is_awaited,
        };
        for write in step.write {
            let (name, value) = match write {
                Write::Put(row) => (row.name, Some(row.value)),
                Write::Remove(name) => (name, None),
            };
            batch.put(name, value);
        }
        batch
    }

    fn put(&mut self, name: String, value: Option<Bytes>) {
        self.bytes += cost(&name, value.as_ref());
        if let Some(before) = self.rows.get(&name) {
            self.bytes -= cost(&name, before.as_ref());
        }
        self.rows.insert(name, value);
    }

    /// Whether there is anything to store.
    pub fn has_rows(&self) -> bool {
        !self.rows.is_empty()
    }

    /// Takes a later step in, or gives it back when it has to come after this. Steps that write
    /// nothing always fit.
    pub fn take_in(&mut self, later: Batch<S>) -> Option<Batch<S>> {
        let both = later.rows.keys();
        let replaced = both.filter_map(|it| Some(cost(it, self.rows.get(it)?.as_ref())));
        let bytes = self.bytes + later.bytes - replaced.sum::<usize>();
        if !later.rows.is_empty() && bytes > COMMIT {
            return Some(later);
        }
        for (name, value) in later.rows {
            self.put(name, value);
        }
        self.said.append(later.said);
        self.steps += later.steps;
        self.is_awaited |= later.is_awaited;
        None
    }

    /// The commits that store it, and how many of them are left when it may be spoken of.
    pub fn finish(self) -> (VecDeque<Vec<Write>>, usize, Said<S>) {
        let writes = self.rows.into_iter().map(|(name, value)| match value {
            Some(value) => Write::Put(Row { name, value }),
            None => Write::Remove(name),
        });
        let writes: Vec<Write> = writes.collect();
        let (commits, left) = match (writes.is_empty(), self.bytes > COMMIT) {
            (true, _) => (VecDeque::new(), 0),
            (false, false) => ([writes].into(), 0),
            (false, true) => redo::commits(writes),
        };
        (commits, left, self.said)
    }
}

/// The commits of a step that no single one can hold.
pub(crate) fn parts(writes: &[Write]) -> Option<VecDeque<Vec<Write>>> {
    let bytes: usize = writes.iter().map(cost_of).sum();
    (bytes > COMMIT).then(|| redo::commits(writes.to_vec()).0)
}

fn cost_of(write: &Write) -> usize {
    match write {
        Write::Put(row) => cost(&row.name, Some(&row.value)),
        Write::Remove(name) => cost(name, None),
    }
}

fn cost(name: &str, value: Option<&Bytes>) -> usize {
    ROW + name.len() + value.map_or(0, Bytes::len)
}

/// Writes in as many commits as they need, in order.
pub(super) fn divide(writes: Vec<Write>) -> VecDeque<Vec<Write>> {
    let mut commits: VecDeque<Vec<Write>> = VecDeque::new();
    let mut left = 0;
    for write in writes {
        let cost = cost_of(&write);
        match commits.back_mut() {
            Some(commit) if cost <= left => {
                commit.push(write);
                left -= cost;
            }
            _ => {
                commits.push_back(vec![write]);
                left = COMMIT.saturating_sub(cost);
            }
        }
    }
    commits
}
