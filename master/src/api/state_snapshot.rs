//! Streams the initial snapshot of a watch in parts, at the pace at which the client reads them.
//!
//! The snapshot pins its records in memory until they are sent, even if they are overwritten
//! meanwhile. Each principal is therefore limited to a few concurrent snapshots, and a client that
//! stops reading is dropped.

use std::{iter::Peekable, sync::Arc, time::Duration, vec};
use tepui_protocol::log;
use tepui_service::proto::tepui::state::v1::SnapshotPart;
use tokio::sync::{OwnedSemaphorePermit, mpsc};

/// Approximate size of the names and values in one part.
const TARGET_PART_BYTES: usize = 1 << 20;
/// Time that a client has to read each part.
const PART_SEND_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum number of snapshots streamed to one principal at once. Further watches wait.
pub(super) const MAX_CONCURRENT_SNAPSHOTS: usize = 8;

/// Lazily splits a snapshot into messages. Always yields at least one.
struct SnapshotParts {
    records: Peekable<vec::IntoIter<Arc<log::Variable>>>,
    revision: u64,
    is_done: bool,
}

impl Iterator for SnapshotParts {
    type Item = SnapshotPart;

    fn next(&mut self) -> Option<SnapshotPart> {
        if self.is_done {
            return None;
        }
        let (mut variables, mut bytes) = (Vec::new(), 0);
        let size = |record: &log::Variable| record.name.len() + record.value.len();
        while let Some(record) = self
            .records
            .next_if(|it| variables.is_empty() || bytes + size(it) <= TARGET_PART_BYTES)
        {
            bytes += size(&record);
            variables.push(super::state_service::to_wire_variable(&record));
        }
        self.is_done = self.records.peek().is_none();
        Some(SnapshotPart {
            variables,
            revision: self.revision,
            last: self.is_done,
        })
    }
}

/// Streams the parts of a snapshot through a channel. The final part has `last` set; if the channel
/// closes before it, the client was too slow.
pub(super) fn stream_parts(
    records: Vec<Arc<log::Variable>>,
    revision: u64,
    permit: OwnedSemaphorePermit,
) -> mpsc::Receiver<SnapshotPart> {
    stream_parts_with_timeout(PART_SEND_TIMEOUT, records, revision, permit)
}

fn stream_parts_with_timeout(
    send_timeout: Duration,
    records: Vec<Arc<log::Variable>>,
    revision: u64,
    permit: OwnedSemaphorePermit,
) -> mpsc::Receiver<SnapshotPart> {
    let (sender, receiver) = mpsc::channel(1);
    let parts = SnapshotParts {
        records: records.into_iter().peekable(),
        revision,
        is_done: false,
    };
    tokio::spawn(async move {
        let _permit = permit;
        for part in parts {
            if sender.send_timeout(part, send_timeout).await.is_err() {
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

    fn variable_of_size(name: &str, size: usize) -> Arc<log::Variable> {
        Arc::new(log::Variable {
            name: name.to_owned(),
            value: vec![7; size].into(),
            version: 1,
            ..log::Variable::default()
        })
    }

    async fn start_stream(
        send_timeout: Duration,
        records: Vec<Arc<log::Variable>>,
        permits: &Arc<Semaphore>,
    ) -> mpsc::Receiver<SnapshotPart> {
        let permit = permits.clone().acquire_owned().await;
        stream_parts_with_timeout(
            send_timeout,
            records,
            5,
            permit.expect("the semaphore is never closed"),
        )
    }

    #[tokio::test]
    async fn large_snapshot_is_split_into_parts() {
        let permits = Arc::new(Semaphore::new(1));
        let large = [
            variable_of_size("a", TARGET_PART_BYTES),
            variable_of_size("b", TARGET_PART_BYTES / 2),
            variable_of_size("c", 9),
            variable_of_size("d", TARGET_PART_BYTES),
        ];
        for (records, expected) in [
            (vec![], &[(0, true)][..]),
            (
                vec![variable_of_size("a", 9), variable_of_size("b", 9)],
                &[(2, true)],
            ),
            (large.to_vec(), &[(1, false), (2, false), (1, true)]),
        ] {
            let mut parts = start_stream(PART_SEND_TIMEOUT, records, &permits).await;
            let mut sizes = Vec::new();
            while let Some(part) = parts.recv().await {
                sizes.push((part.variables.len(), part.last));
            }
            assert_eq!(sizes, expected);
        }
    }

    #[tokio::test]
    async fn stalled_client_releases_its_records_and_permit() {
        let permits = Arc::new(Semaphore::new(1));
        let records = vec![
            variable_of_size("a", TARGET_PART_BYTES),
            variable_of_size("b", TARGET_PART_BYTES),
            variable_of_size("c", TARGET_PART_BYTES),
        ];
        let last_record = Arc::downgrade(&records[2]);
        let mut slow = start_stream(Duration::from_millis(10), records, &permits).await;
        // The next snapshot gets the permit only after the stalled one has timed out.
        let mut next = start_stream(PART_SEND_TIMEOUT, vec![], &permits).await;
        assert!(last_record.upgrade().is_none());
        assert!(slow.recv().await.is_some_and(|it| !it.last));
        assert!(slow.recv().await.is_none());
        assert!(next.recv().await.is_some_and(|it| it.last));
    }
}
