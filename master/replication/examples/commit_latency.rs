//! Benchmarks the commit latency of a single writer against a plain append and fdatasync of the
//! same bytes.
//!
//! ```text
//! cargo run --release -p tepui-replication --example commit_latency [directory] [bytes]
//! ```
//!
//! Rounds of the two alternate in one directory, because disk latency drifts over time. A final
//! burst of proposals measures the throughput of group commit (one fsync for many entries).

use std::{
    fs::File,
    io::Write,
    path::Path,
    sync::mpsc::{Receiver, SyncSender, sync_channel},
    time::{Duration, Instant},
};

use bytes::Bytes;
use tepui_replication::{
    BoxError, CommittedEntry, DirtyRecords, NodeId, ProposeError, RaftStore, Replica,
    ReplicaListener, ReplicaOptions, StoreIdentity,
};
use tokio::runtime;

const ROUNDS: usize = 20;
const WRITES_PER_ROUND: usize = 200;
const BURST_PROPOSALS: u64 = 100_000;

enum ListenerEvent {
    Leader(u64),
    Committed(u64),
}

/// A listener that stores only the latest entry.
struct BenchListener {
    last_entry: Option<CommittedEntry>,
    events: SyncSender<ListenerEvent>,
}

impl ReplicaListener for BenchListener {
    fn on_committed(&mut self, entry: CommittedEntry) -> Result<(), BoxError> {
        let sequence = entry.sequence;
        self.last_entry = Some(entry);
        Ok(self.events.send(ListenerEvent::Committed(sequence))?)
    }

    fn take_dirty_records(&mut self) -> DirtyRecords {
        let last_entry = self.last_entry.take();
        let to_record = |it: CommittedEntry| (Bytes::from_static(b"newest"), Some(it.data));
        Box::new(move || last_entry.map(to_record).into_iter().collect())
    }

    fn on_leader(&mut self, term: u64) {
        let _ = self.events.send(ListenerEvent::Leader(term));
    }

    fn on_follower(&mut self, _leader: Option<NodeId>) {}

    fn on_leadership_confirmed(&mut self, _round: u64) {}
}

fn main() -> Result<(), BoxError> {
    let mut arguments = std::env::args().skip(1);
    let parent_dir = arguments.next().unwrap_or_else(|| ".".to_owned());
    let bytes: usize = arguments.next().map_or(Ok(300), |it| it.parse())?;
    let dir = tempfile::tempdir_in(Path::new(&parent_dir))?;

    let identity = StoreIdentity::for_first_member("bench", "bench");
    let options = ReplicaOptions::new(dir.path().join("store"), identity);
    // Large enough for every in-flight proposal, so that the Raft thread never blocks on this one.
    let (events, incoming) = sync_channel(1 << 20);
    let listener = BenchListener {
        last_entry: None,
        events,
    };
    let runtime = runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_time()
        .build()?;
    let store = RaftStore::open(&options)?;
    let replica = Replica::start(store, &options, Box::new(listener), runtime.handle())?;
    let handle = replica.handle();
    let term = loop {
        if let ListenerEvent::Leader(term) = incoming.recv()? {
            break term;
        }
    };

    let entry = Bytes::from(vec![7; bytes]);
    let mut file = File::create(dir.path().join("bare"))?;
    let (mut baseline, mut commits) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        for _ in 0..WRITES_PER_ROUND {
            let start = Instant::now();
            file.write_all(&entry)?;
            file.sync_data()?;
            baseline.push(start.elapsed());
        }
        for _ in 0..WRITES_PER_ROUND {
            let start = Instant::now();
            let position = handle.propose(term, entry.clone())?;
            await_commit(&incoming, position.sequence)?;
            commits.push(start.elapsed());
        }
    }
    let baseline_median = print_percentiles("append + fdatasync", &mut baseline);
    let commit_median = print_percentiles("commit", &mut commits);
    println!(
        "ratio of the medians {:.2}",
        commit_median / baseline_median
    );

    let start = Instant::now();
    let mut last = 0;
    for _ in 0..BURST_PROPOSALS {
        last = loop {
            match handle.propose(term, entry.clone()) {
                Ok(position) => break position.sequence,
                Err(ProposeError::Full) => {
                    // Backpressure: wait for a commit to free capacity.
                    incoming.recv()?;
                }
                Err(error) => return Err(error.into()),
            }
        };
    }
    await_commit(&incoming, last)?;
    let rate = BURST_PROPOSALS as f64 / start.elapsed().as_secs_f64();
    println!("{BURST_PROPOSALS} proposals at once: {rate:.0}/s");
    replica.stop();

    let start = Instant::now();
    let applied = RaftStore::open(&options)?.applied();
    println!("reopened at entry {applied} in {:?}", start.elapsed());
    Ok(())
}

fn await_commit(incoming: &Receiver<ListenerEvent>, sequence: u64) -> Result<(), BoxError> {
    loop {
        if let ListenerEvent::Committed(committed) = incoming.recv()?
            && committed == sequence
        {
            return Ok(());
        }
    }
}

// Prints p50, p90 and p99 in microseconds and returns the median.
fn print_percentiles(label: &str, latencies: &mut [Duration]) -> f64 {
    latencies.sort();
    let percentile =
        |percent: usize| latencies[latencies.len() * percent / 100].as_secs_f64() * 1e6;
    let (median, p90, p99) = (percentile(50), percentile(90), percentile(99));
    println!("{label}: p50 {median:.0} us, p90 {p90:.0} us, p99 {p99:.0} us");
    median
}
