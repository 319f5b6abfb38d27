//! Test harness: a replica whose listener stores one record per entry.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    sync::{
        Arc,
        mpsc::{Receiver, Sender, channel},
    },
    time::Duration,
};

use bytes::Bytes;
use tepui_replication::{
    BoxError, CommittedEntry, DirtyRecords, NodeId, ProposalId, RaftHandle, RaftStore, Replica,
    ReplicaListener, ReplicaOptions, StoreIdentity, StoreOpenError,
};
use tokio::runtime::{self, Runtime};

/// Long enough for any disk. Only a broken test waits this long.
const EVENT_TIMEOUT: Duration = Duration::from_secs(60);

/// Entry data that removes the record of the previous entry.
pub const REMOVE: &[u8] = b"remove the row before";

#[derive(Debug, PartialEq)]
pub enum ListenerEvent {
    Committed(CommittedEntry),
    Leader(u64),
    Follower(Option<NodeId>),
    Confirmed(u64),
    Fatal(String),
}

struct TestListener {
    records: BTreeMap<Bytes, Bytes>,
    dirty: BTreeSet<Bytes>,
    events: Sender<ListenerEvent>,
}

impl ReplicaListener for TestListener {
    fn on_committed(&mut self, entry: CommittedEntry) -> Result<(), BoxError> {
        if entry.data.as_ref() == b"poison" {
            return Err("unknown operation".into());
        }
        let key = Bytes::copy_from_slice(&entry.index.to_be_bytes());
        self.records.insert(key.clone(), entry.data.clone());
        self.dirty.insert(key);
        if entry.data.as_ref() == REMOVE {
            let key = Bytes::copy_from_slice(&(entry.index - 1).to_be_bytes());
            self.records.remove(&key);
            self.dirty.insert(key);
        }
        let _ = self.events.send(ListenerEvent::Committed(entry));
        Ok(())
    }

    fn take_dirty_records(&mut self) -> DirtyRecords {
        let dirty = std::mem::take(&mut self.dirty);
        let record = |key: Bytes| {
            let record = self.records.get(&key).cloned();
            (key, record)
        };
        let records: Vec<_> = dirty.into_iter().map(record).collect();
        Box::new(move || records)
    }

    fn on_leader(&mut self, term: u64) {
        let _ = self.events.send(ListenerEvent::Leader(term));
    }

    fn on_follower(&mut self, leader: Option<NodeId>) {
        let _ = self.events.send(ListenerEvent::Follower(leader));
    }

    fn on_leadership_confirmed(&mut self, round: u64) {
        let _ = self.events.send(ListenerEvent::Confirmed(round));
    }
}

/// Returns a runtime with one worker thread, as in a master.
pub fn runtime() -> Runtime {
    let mut runtime = runtime::Builder::new_multi_thread();
    runtime.worker_threads(1).enable_time();
    runtime.build().expect("a runtime")
}

pub fn identity() -> StoreIdentity {
    StoreIdentity::for_first_member("store", "cluster")
}

/// Returns options under which records are flushed only on a clean stop, unless a test overrides
/// them.
pub fn options(dir: &Path) -> ReplicaOptions {
    ReplicaOptions {
        flush_interval: Duration::from_secs(3600),
        ..ReplicaOptions::new(dir, identity())
    }
}

pub struct TestReplica {
    pub replica: Replica,
    pub handle: RaftHandle,
    pub term: u64,
    events: Receiver<ListenerEvent>,
    /// Entry data by index: the records found at startup and everything committed since.
    pub entries: BTreeMap<u64, Bytes>,
    /// Number of entries delivered as committed since this start.
    pub replayed: usize,
    /// Applied index of the records found at startup.
    pub applied: u64,
    // Declared last, so that it is dropped after the replica.
    _runtime: Runtime,
}

impl TestReplica {
    /// Starts a replica and waits until it is the leader. Fatal errors become events instead of
    /// aborting.
    pub fn start(options: &ReplicaOptions) -> Result<TestReplica, StoreOpenError> {
        let (sender, events) = channel();
        let fatal_sender = sender.clone();
        let options = ReplicaOptions {
            on_fatal: Arc::new(move |fatal| {
                let _ = fatal_sender.send(ListenerEvent::Fatal(fatal.to_string()));
            }),
            ..options.clone()
        };
        TestReplica::start_with(&options, sender, events)
    }

    /// Like [`TestReplica::start`], but a fatal error aborts the process.
    pub fn start_with_abort_on_fatal(
        options: &ReplicaOptions,
    ) -> Result<TestReplica, StoreOpenError> {
        let (sender, events) = channel();
        TestReplica::start_with(options, sender, events)
    }

    fn start_with(
        options: &ReplicaOptions,
        sender: Sender<ListenerEvent>,
        events: Receiver<ListenerEvent>,
    ) -> Result<TestReplica, StoreOpenError> {
        let store = RaftStore::open(options)?;
        let mut records = BTreeMap::new();
        let mut entries = BTreeMap::new();
        for value in store.records() {
            let (key, value) = value.expect("readable record");
            let index = u64::from_be_bytes(key.as_ref().try_into().expect("index"));
            entries.insert(index, value.clone());
            records.insert(key, value);
        }
        let applied = store.applied();
        let listener = TestListener {
            records,
            dirty: BTreeSet::new(),
            events: sender,
        };
        let runtime = runtime();
        let replica = Replica::start(store, options, Box::new(listener), runtime.handle())?;
        let mut running = TestReplica {
            handle: replica.handle(),
            replica,
            _runtime: runtime,
            term: 0,
            events,
            entries,
            replayed: 0,
            applied,
        };
        running.await_leadership();
        Ok(running)
    }

    pub fn next_event(&mut self) -> ListenerEvent {
        let event = self.events.recv_timeout(EVENT_TIMEOUT).expect("an event");
        if let ListenerEvent::Committed(entry) = &event {
            let last = self.entries.last_key_value().map_or(0, |it| *it.0);
            assert!(entry.index > last.max(self.applied), "out of order");
            self.entries.insert(entry.index, entry.data.clone());
            self.replayed += 1;
        }
        event
    }

    pub fn await_leadership(&mut self) {
        loop {
            if let ListenerEvent::Leader(term) = self.next_event() {
                assert!(term > self.term, "the term must increase");
                self.term = term;
                return;
            }
        }
    }

    pub fn propose(&self, data: &[u8]) -> ProposalId {
        let data = Bytes::copy_from_slice(data);
        self.handle.propose(self.term, data).expect("leads")
    }

    /// Waits until the proposal is committed.
    pub fn await_commit(&mut self, proposal: ProposalId) {
        loop {
            if let ListenerEvent::Committed(entry) = self.next_event()
                && (entry.term, entry.sequence) == (proposal.term, proposal.sequence)
            {
                return;
            }
        }
    }

    pub fn commit(&mut self, data: &[u8]) {
        let proposal = self.propose(data);
        self.await_commit(proposal);
    }

    /// Returns the entry data in log order.
    pub fn payloads(&self) -> Vec<&[u8]> {
        self.entries.values().map(AsRef::as_ref).collect()
    }
}
