//! How a watch begins: everything that is watched, part by part as its reader takes them.
//!
//! Until then the rows stay as they were, whatever is written meanwhile. So an account has few such readers at a time,
//! and one that takes nothing is left.

use std::{iter::Peekable, sync::Arc, time::Duration, vec};
use tepui_master_machine::model::log;
use tepui_server::proto::tepui::state::v1::SnapshotPart;
use tokio::sync::{OwnedSemaphorePermit, mpsc};

/// Names and values of one part, about.
const PART: usize = 1 << 20;
/// A part is taken within this time.
const PATIENCE: Duration = Duration::from_secs(20);
/// Snapshots of an account that are not read yet; others wait.
pub(super) const UNREAD: usize = 8;

/// The messages of a snapshot, at least one, each made when it is asked for.
struct Parts {
    rows: Peekable<vec::IntoIter<Arc<log::Variable>>>,
    revision: u64,
    is_over: bool,
}

impl Iterator for Parts {
    type Item = SnapshotPart;

    fn next(&mut self) -> Option<SnapshotPart> {
        if self.is_over {
            return None;
        }
        let (mut variables, mut bytes) = (Vec::new(), 0);
        let size = |row: &log::Variable| row.name.len() + row.value.len();
        while let Some(row) = self
            .rows
            .next_if(|it| variables.is_empty() || bytes + size(it) <= PART)
        {
            bytes += size(&row);
            variables.push(super::state_service::variable(&row));
        }
        self.is_over = self.rows.peek().is_none();
        Some(SnapshotPart {
            variables,
            revision: self.revision,
            last: self.is_over,
        })
    }
}

/// Hands the parts to a reader. The last one says so; without it the reader was too slow.
pub(super) fn read(
    rows: Vec<Arc<log::Variable>>,
    revision: u64,
    turn: OwnedSemaphorePermit,
) -> mpsc::Receiver<SnapshotPart> {
    read_within(PATIENCE, rows, revision, turn)
}

fn read_within(
    patience: Duration,
    rows: Vec<Arc<log::Variable>>,
    revision: u64,
    turn: OwnedSemaphorePermit,
) -> mpsc::Receiver<SnapshotPart> {
    let (sender, receiver) = mpsc::channel(1);
    let parts = Parts {
        rows: rows.into_iter().peekable(),
        revision,
        is_over: false,
    };
    tokio::spawn(async move {
        let _turn = turn;
        for part in parts {
            if sender.send_timeout(part, patience).await.is_err() {
                return;
            }
        }
    });
    receiver
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::sync::Semaphore;

    fn row(name: &str, size: usize) -> Arc<log::Variable> {
        Arc::new(log::Variable {
            name: name.to_owned(),
            value: vec![7; size].into(),
            version: 1,
            ..log::Variable::default()
        })
    }

    async fn begin(
        patience: Duration,
        rows: Vec<Arc<log::Variable>>,
        turns: &Arc<Semaphore>,
    ) -> mpsc::Receiver<SnapshotPart> {
        let turn = turns.clone().acquire_owned().await;
        read_within(patience, rows, 5, turn.expect("nobody closes it"))
    }

    #[tokio::test]
    async fn a_snapshot_is_cut_where_it_is_too_large() {
        let turns = Arc::new(Semaphore::new(1));
        let large = [
            row("a", PART),
            row("b", PART / 2),
            row("c", 9),
            row("d", PART),
        ];
        for (rows, expected) in [
            (vec![], &[(0, true)][..]),
            (vec![row("a", 9), row("b", 9)], &[(2, true)]),
            (large.to_vec(), &[(1, false), (2, false), (1, true)]),
        ] {
            let mut parts = begin(PATIENCE, rows, &turns).await;
            let mut sizes = Vec::new();
            while let Some(part) = parts.recv().await {
                sizes.push((part.variables.len(), part.last));
            }
            assert_eq!(sizes, expected);
        }
    }

    #[tokio::test]
    async fn who_takes_nothing_keeps_nothing() {
        let turns = Arc::new(Semaphore::new(1));
        let rows = vec![row("a", PART), row("b", PART), row("c", PART)];
        let kept = Arc::downgrade(&rows[2]);
        let mut slow = begin(Duration::from_millis(10), rows, &turns).await;
        // The next one waits until this one was left.
        let mut next = begin(PATIENCE, vec![], &turns).await;
        assert!(kept.upgrade().is_none());
        assert!(slow.recv().await.is_some_and(|it| !it.last));
        assert!(slow.recv().await.is_none());
        assert!(next.recv().await.is_some_and(|it| it.last));
    }
}
