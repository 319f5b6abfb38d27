//! Tests the state service against a simple model, with random writes, retries, leases, watches and
//! leader changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tepui_master_machine::input::{
    ConnectionId, IdempotencyKey, MasterInput, RequestId, StateInput, StateRequest, VariableWrite,
    VersionCondition,
};
use tepui_master_machine::output::{
    Destination, MasterOutput, MessageBody, ResponseStatus, SendCondition, StateEvent,
    StateRejection, StateResponse,
};
use tepui_master_machine::{Machine, MachineConfig, config::StateQuota};
use tepui_model::id::Principal;
use tepui_model::time::{Instant, WallTime};
use tepui_state::{ClusterState, MAX_RECENT_WRITES, variable_bytes};

const QUOTA: u64 = 1600;

/// A state machine and a replica, driven as the I/O shell would.
struct TestMaster {
    machine: Machine,
    replica: ClusterState,
    now: Instant,
    term: u64,
    requests: u64,
}

/// Returns the quotas; two owners get more than the default.
fn quota() -> StateQuota {
    StateQuota {
        default_bytes: QUOTA,
        by_principal: [
            (OWNERS[0].to_owned(), QUOTA + 400),
            ("large".to_owned(), 1 << 30),
        ]
        .into(),
    }
}

fn config() -> MachineConfig {
    MachineConfig {
        cluster_id: "c".to_owned(),
        state_quota: quota(),
        ..MachineConfig::default()
    }
}

fn recover_machine(replica: &ClusterState, now: Instant, term: u64) -> (Machine, MasterOutput) {
    let (wall, id) = (WallTime(1.0), format!("m{term}"));
    Machine::recover(replica.clone(), term, now, wall, 7, &id, config())
}

impl TestMaster {
    fn new() -> TestMaster {
        let replica = ClusterState::new();
        let (machine, output) = recover_machine(&replica, Instant(1), 1);
        let mut master = TestMaster {
            machine,
            replica,
            now: Instant(1),
            term: 1,
            requests: 0,
        };
        master.replicate(&output);
        master
    }

    fn replicate(&mut self, output: &MasterOutput) {
        for operation in &output.operations {
            self.replica.apply(operation).expect("known");
        }
        self.machine.check_invariants();
        self.replica.check_invariants();
    }

    /// Fails over to a new leader whose clock is unrelated to the previous one's.
    fn change_leader(&mut self) {
        self.term += 1;
        self.now = Instant(self.now.0 / 2 + 5);
        let (machine, output) = recover_machine(&self.replica, self.now, self.term);
        self.machine = machine;
        self.replicate(&output);
    }

    fn step(&mut self, input: MasterInput) -> MasterOutput {
        let output = self.machine.step(self.now, WallTime(1.0), input);
        self.replicate(&output);
        output
    }

    /// Sends a request and returns the response and the step's output.
    fn request(&mut self, owner: &str, request: StateRequest) -> (StateResponse, MasterOutput) {
        self.requests += 1;
        let reply = RequestId(self.requests);
        let output = self.step(MasterInput::State(StateInput {
            reply,
            principal: (!owner.is_empty()).then(|| Principal::from(owner)),
            request,
        }));
        let mut responses = output.messages.iter().filter_map(|it| match &it.message {
            MessageBody::State(response) if it.to == Destination::Reply(reply) => {
                // A response that is not backed by a log entry could be stale, so it needs a
                // leadership confirmation.
                let durable = matches!(**response, StateResponse::Written { .. });
                assert!(
                    it.condition == SendCondition::LeadershipConfirmed || durable,
                    "{response:?}"
                );
                Some(StateResponse::clone(response))
            }
            _ => None,
        });
        let response = responses.next().expect("every request gets a response");
        assert!(responses.next().is_none(), "the request got two responses");
        drop(responses);
        (response, output)
    }

    fn get(&mut self, owner: &str, name: &str) -> Option<(u64, Bytes)> {
        match self
            .request(owner, StateRequest::Get { name: name.into() })
            .0
        {
            StateResponse::Variable { variable, .. } => {
                variable.map(|it| (it.version, it.value.clone()))
            }
            other => panic!("{other:?}"),
        }
    }
}

#[derive(Clone, Debug, PartialEq)]
struct ModelVariable {
    version: u64,
    value: Bytes,
    lease: u64,
}

/// Reference model of one owner's data.
#[derive(Clone, Debug, Default)]
struct ModelAccount {
    revision: u64,
    variables: BTreeMap<String, ModelVariable>,
    /// TTL and deadline, by lease ID.
    leases: BTreeMap<u64, (Duration, Instant)>,
    written: BTreeMap<Bytes, u64>,
}

impl ModelAccount {
    fn bytes(&self) -> u64 {
        let variables = self.variables.iter();
        let variables = variables.map(|(name, it)| variable_bytes(name, &it.value));
        variables.sum::<u64>() + 128 * self.leases.len() as u64
    }

    fn end_lease(&mut self, lease: u64) {
        self.leases.remove(&lease);
        self.variables.retain(|_, it| it.lease != lease);
        self.revision += 1;
    }
}

/// A watch and the state that its client has received.
struct ModelWatch {
    owner: &'static str,
    prefix: &'static str,
    known: BTreeMap<String, ModelVariable>,
    revision: u64,
}

struct TestRng(u64);

impl TestRng {
    fn below(&mut self, limit: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0 % limit
    }
}

const OWNERS: [&str; 2] = ["", "p"];
const NAMES: [&str; 4] = ["a", "a/1", "a/2", "b"];

fn apply_watch_events(watches: &mut BTreeMap<u64, ModelWatch>, output: &MasterOutput) {
    for outgoing in &output.messages {
        let (Destination::Watch(connection), MessageBody::StateEvent(event)) =
            (outgoing.to, &outgoing.message)
        else {
            continue;
        };
        let watch = watches
            .get_mut(&connection.0)
            .expect("the event belongs to an open watch");
        let revision = match event {
            StateEvent::Snapshot {
                variables,
                revision,
            } => {
                assert_eq!(outgoing.condition, SendCondition::LeadershipConfirmed);
                watch.known = variables.iter().map(to_model_entry).collect();
                *revision
            }
            StateEvent::Change {
                set,
                expunged,
                revision,
            } => {
                for it in set {
                    let (name, variable) = to_model_entry(it);
                    watch.known.insert(name, variable);
                    assert_eq!(it.version, *revision);
                }
                for name in expunged {
                    let removed = watch.known.remove(&**name);
                    assert!(removed.is_some(), "expunged variable {name} did not exist");
                }
                assert!(
                    *revision > watch.revision,
                    "one revision was sent in two events"
                );
                *revision
            }
        };
        watch.revision = revision;
    }
}

fn to_model_entry(it: &Arc<tepui_protocol::log::Variable>) -> (String, ModelVariable) {
    let variable = ModelVariable {
        version: it.version,
        value: it.value.clone(),
        lease: it.lease_id,
    };
    (it.name.clone(), variable)
}

/// Runs one random history, asserting that every response and every watch matches the model.
/// Returns the coverage counters.
fn run_history(seed: u64) -> [usize; 6] {
    let mut random = TestRng(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1);
    let mut master = TestMaster::new();
    let mut model: BTreeMap<&str, ModelAccount> = BTreeMap::new();
    let mut watches: BTreeMap<u64, ModelWatch> = BTreeMap::new();
    let mut sent: Vec<(&str, StateRequest)> = Vec::new();
    // Counts of successful writes, conflicts, rejections, expired leases, retried writes and leader
    // changes.
    let mut coverage = [0; 6];
    for step in 0..300_u64 {
        let owner = OWNERS[random.below(2) as usize];
        let account = model.entry(owner).or_default();
        let leases: Vec<u64> = account.leases.keys().copied().collect();
        let any_lease = match leases.len() as u64 {
            0 => 1 + random.below(3),
            count => leases[random.below(count) as usize],
        };
        let idempotency_key = IdempotencyKey {
            id: Bytes::copy_from_slice(&step.to_be_bytes()),
            ..IdempotencyKey::default()
        };
        let request = match random.below(20) {
            0..=9 => {
                // A commit of one variable, or of several consecutive ones.
                let first = random.below(4) as usize;
                let count = 1 + random.below(3) as usize;
                let names = || NAMES.iter().cycle().skip(first).copied();
                let mut conditions = Vec::new();
                for name in names().take(random.below(3) as usize) {
                    let version = match random.below(4) {
                        0 => random.below(account.revision + 2),
                        _ => account.variables.get(name).map_or(0, |it| it.version),
                    };
                    let name = name.into();
                    conditions.push(VersionCondition { name, version });
                }
                let mut writes = Vec::new();
                for name in names().take(count) {
                    let name = name.into();
                    writes.push(match random.below(3) {
                        0 => VariableWrite::Expunge { name },
                        _ => VariableWrite::Set {
                            name,
                            value: vec![step as u8; random.below(300) as usize].into(),
                            lease_id: any_lease * random.below(2),
                        },
                    });
                }
                StateRequest::Commit {
                    conditions,
                    writes,
                    idempotency_key,
                }
            }
            10 => StateRequest::GrantLease {
                ttl: Duration::from_secs(1 + random.below(20)),
                idempotency_key,
            },
            11 => StateRequest::RenewLease {
                lease_id: any_lease,
            },
            12 => StateRequest::RevokeLease {
                lease_id: any_lease,
                idempotency_key,
            },
            13 | 14 if !sent.is_empty() => {
                // Retry a request as if its response had been lost.
                let (retry_owner, mut retry) =
                    sent[random.below(sent.len() as u64) as usize].clone();
                if let Some(idempotency_key) = mark_of(&mut retry) {
                    idempotency_key.is_retry = true;
                }
                let account = model.entry(retry_owner).or_default();
                let known = mark_of(&mut retry).and_then(|it| account.written.get(&it.id));
                if let Some(known) = known.copied() {
                    let (response, output) = master.request(retry_owner, retry);
                    assert!(
                        matches!(response, StateResponse::Written { revision } if revision == known)
                    );
                    assert!(output.operations.is_empty(), "the write was applied twice");
                    coverage[4] += 1;
                    continue;
                }
                sent.push((retry_owner, retry.clone()));
                execute_and_compare(
                    &mut master,
                    account,
                    retry_owner,
                    retry,
                    &mut watches,
                    &mut coverage,
                );
                assert_matches_model(&mut master, &model, &watches);
                continue;
            }
            15 | 16 => {
                // Advance the clock, so that leases expire.
                master.now = master.now + Duration::from_secs(random.below(6));
                let output = master.step(MasterInput::Tick);
                for account in model.values_mut() {
                    let mut due: Vec<_> = account
                        .leases
                        .iter()
                        .filter(|(_, (_, at))| *at <= master.now)
                        .map(|(id, (_, at))| (*at, *id))
                        .collect();
                    due.sort();
                    for (_, lease) in due {
                        account.end_lease(lease);
                        coverage[3] += 1;
                    }
                }
                apply_watch_events(&mut watches, &output);
                assert_matches_model(&mut master, &model, &watches);
                continue;
            }
            17 if random.below(4) == 0 => {
                master.change_leader();
                watches.clear();
                for account in model.values_mut() {
                    for (ttl, at) in account.leases.values_mut() {
                        *at = master.now + *ttl;
                    }
                }
                coverage[5] += 1;
                assert_matches_model(&mut master, &model, &watches);
                continue;
            }
            18 => {
                let prefix = ["", "a", "a/", "c"][random.below(4) as usize];
                let watch = ModelWatch {
                    owner,
                    prefix,
                    known: BTreeMap::new(),
                    revision: 0,
                };
                watches.insert(step, watch);
                let output = master.step(MasterInput::StateWatch {
                    connection: ConnectionId(step),
                    principal: (!owner.is_empty()).then(|| Principal::from(owner)),
                    prefix: prefix.into(),
                });
                apply_watch_events(&mut watches, &output);
                assert_matches_model(&mut master, &model, &watches);
                continue;
            }
            19 if watches.len() > 3 => {
                let Some((connection, _)) = watches.pop_first() else {
                    continue;
                };
                let connection = ConnectionId(connection);
                let _ = master.step(MasterInput::StateWatchClosed { connection });
                continue;
            }
            _ => continue,
        };
        sent.push((owner, request.clone()));
        execute_and_compare(
            &mut master,
            account,
            owner,
            request,
            &mut watches,
            &mut coverage,
        );
        assert_matches_model(&mut master, &model, &watches);
    }
    coverage
}

fn mark_of(request: &mut StateRequest) -> Option<&mut IdempotencyKey> {
    match request {
        StateRequest::Commit {
            idempotency_key, ..
        }
        | StateRequest::GrantLease {
            idempotency_key, ..
        }
        | StateRequest::RevokeLease {
            idempotency_key, ..
        } => Some(idempotency_key),
        _ => None,
    }
}

/// Applies a request to the state machine and the model, and compares the results.
fn execute_and_compare(
    master: &mut TestMaster,
    account: &mut ModelAccount,
    owner: &str,
    request: StateRequest,
    watches: &mut BTreeMap<u64, ModelWatch>,
    coverage: &mut [usize; 6],
) {
    let (response, output) = master.request(owner, request.clone());
    apply_watch_events(watches, &output);
    let next = account.revision + 1;
    let id = mark_of(&mut request.clone()).map(|it| it.id.clone());
    let mut expect_written = |account: &mut ModelAccount| {
        assert!(
            matches!(response, StateResponse::Written { revision } if revision == next),
            "{response:?}, expected revision {next}"
        );
        account.revision = next;
        account.written.insert(id.clone().unwrap_or_default(), next);
        coverage[0] += 1;
    };
    match request {
        StateRequest::Commit {
            conditions, writes, ..
        } => {
            let current = |name: &str| account.variables.get(name).cloned();
            let unmet: BTreeMap<_, _> = conditions
                .iter()
                .filter(|it| current(&it.name).map_or(0, |it| it.version) != it.version)
                .map(|it| (it.name.to_string(), current(&it.name)))
                .collect();
            if !unmet.is_empty() {
                let StateResponse::Conflict { actual, revision } = response else {
                    panic!("{response:?}");
                };
                assert_eq!(revision, account.revision);
                let actual = actual.into_iter();
                let actual =
                    actual.map(|(name, it)| (name.to_string(), it.map(|it| to_model_entry(&it).1)));
                assert_eq!(actual.collect::<BTreeMap<_, _>>(), unmet);
                coverage[1] += 1;
                return;
            }
            let mut projected = account.clone();
            for write in writes {
                match write {
                    VariableWrite::Set { lease_id, .. }
                        if lease_id != 0 && !account.leases.contains_key(&lease_id) =>
                    {
                        assert!(
                            is_rejected(&response, StateRejection::NotFound),
                            "{response:?}"
                        );
                        coverage[2] += 1;
                        return;
                    }
                    VariableWrite::Set {
                        name,
                        value,
                        lease_id,
                    } => {
                        let variable = ModelVariable {
                            version: next,
                            value,
                            lease: lease_id,
                        };
                        projected.variables.insert(name.to_string(), variable);
                    }
                    VariableWrite::Expunge { name } => {
                        projected.variables.remove(&*name);
                    }
                }
            }
            if projected.bytes() > quota().limit_for(owner) && projected.bytes() > account.bytes() {
                assert!(
                    is_rejected(&response, StateRejection::QuotaExceeded),
                    "{response:?}"
                );
                coverage[2] += 1;
            } else {
                *account = projected;
                expect_written(account);
            }
        }
        StateRequest::RenewLease { lease_id } if !account.leases.contains_key(&lease_id) => {
            assert!(
                is_rejected(&response, StateRejection::NotFound),
                "{response:?}"
            );
            coverage[2] += 1;
        }
        StateRequest::GrantLease { ttl, .. } => {
            if account.bytes() + 128 > quota().limit_for(owner) {
                assert!(
                    is_rejected(&response, StateRejection::QuotaExceeded),
                    "{response:?}"
                );
                coverage[2] += 1;
            } else {
                account.leases.insert(next, (ttl, master.now + ttl));
                expect_written(account);
            }
        }
        StateRequest::RenewLease { lease_id } => {
            let Some((ttl, at)) = account.leases.get_mut(&lease_id) else {
                panic!("a missing lease is handled by an earlier arm");
            };
            *at = master.now + *ttl;
            assert!(matches!(&response, StateResponse::Renewed { ttl: it, .. } if it == ttl));
        }
        StateRequest::RevokeLease { lease_id, .. } => {
            if account.leases.contains_key(&lease_id) {
                account.end_lease(lease_id);
                account.revision -= 1;
                expect_written(account);
            } else {
                assert!(
                    matches!(response, StateResponse::Renewed { .. }),
                    "{response:?}"
                );
            }
        }
        StateRequest::Get { .. } | StateRequest::List { .. } => {}
    }
}

fn is_rejected(response: &StateResponse, expected: StateRejection) -> bool {
    matches!(response, StateResponse::Rejected { kind: reason, .. } if *reason == expected)
}

fn assert_matches_model(
    master: &mut TestMaster,
    model: &BTreeMap<&str, ModelAccount>,
    watches: &BTreeMap<u64, ModelWatch>,
) {
    for (owner, account) in model {
        let (response, _) = master.request(
            owner,
            StateRequest::List {
                prefix: "".into(),
                after: None,
                limit: 100,
            },
        );
        let StateResponse::Variables {
            variables,
            has_more,
            revision,
        } = response
        else {
            panic!("{response:?}");
        };
        let listed: BTreeMap<_, _> = variables.iter().map(to_model_entry).collect();
        assert_eq!(listed, account.variables, "{owner}");
        assert_eq!(revision, account.revision, "{owner}");
        assert!(!has_more);
    }
    for watch in watches.values() {
        let expected = model.get(watch.owner).map(|it| it.variables.clone());
        let mut expected = expected.unwrap_or_default();
        expected.retain(|name, _| name.starts_with(watch.prefix));
        assert_eq!(watch.known, expected, "prefix {:?}", watch.prefix);
    }
}

#[test]
fn responses_and_watches_match_the_model() {
    let mut coverage = [0; 6];
    for seed in 1..=20 {
        for (sum, more) in coverage.iter_mut().zip(run_history(seed)) {
            *sum += more;
        }
    }
    // Every case must have been exercised.
    assert!(coverage.iter().all(|it| *it > 10), "{coverage:?}");
}

/// Builds a write that is conditional on the variable's version, if one is given.
fn set_request(name: &str, version: Option<u64>, idempotency_key: IdempotencyKey) -> StateRequest {
    let condition = |version| VersionCondition {
        name: name.into(),
        version,
    };
    StateRequest::Commit {
        conditions: version.map(condition).into_iter().collect(),
        writes: vec![VariableWrite::Set {
            name: name.into(),
            value: Bytes::from_static(b"x"),
            lease_id: 0,
        }],
        idempotency_key,
    }
}

fn mark(id: &[u8]) -> IdempotencyKey {
    IdempotencyKey {
        id: Bytes::copy_from_slice(id),
        ..IdempotencyKey::default()
    }
}

#[test]
fn retried_write_is_idempotent_after_later_writes() {
    let mut master = TestMaster::new();
    let first = set_request("a", Some(0), mark(b"one"));
    assert!(matches!(
        master.request("p", first.clone()).0,
        StateResponse::Written { revision: 1 }
    ));
    let other = set_request("a", Some(1), mark(b"two"));
    assert!(matches!(
        master.request("p", other).0,
        StateResponse::Written { revision: 2 }
    ));
    master.change_leader();
    assert!(matches!(
        master.request("p", first).0,
        StateResponse::Written { revision: 1 }
    ));
    assert_eq!(master.get("p", "a").map(|it| it.0), Some(2));
    // Another principal does not see the variable.
    assert_eq!(master.get("", "a"), None);
}

#[test]
fn retry_of_a_forgotten_write_is_rejected() {
    let mut master = TestMaster::new();
    let _ = master.request("", set_request("a", None, mark(b"lost")));
    for number in 0..MAX_RECENT_WRITES as u64 {
        let _ = master.request("", set_request("b", None, mark(&number.to_be_bytes())));
    }
    let repeated = |seen_revision| IdempotencyKey {
        is_retry: true,
        seen_revision,
        ..mark(b"lost")
    };
    let (response, output) = master.request("", set_request("a", None, repeated(0)));
    assert!(
        is_rejected(&response, StateRejection::OutcomeUnknown),
        "{response:?}"
    );
    assert!(output.operations.is_empty());
    // A write first sent after the last forgotten revision cannot have been applied, so it is
    // applied now.
    let (response, _) = master.request("", set_request("a", None, repeated(1)));
    assert!(
        matches!(response, StateResponse::Written { .. }),
        "{response:?}"
    );
}

#[test]
fn new_leader_restarts_lease_ttls() {
    let mut master = TestMaster::new();
    let grant = StateRequest::GrantLease {
        ttl: Duration::from_secs(10),
        idempotency_key: IdempotencyKey::default(),
    };
    let _ = master.request("", grant);
    let leased_write = StateRequest::Commit {
        conditions: Vec::new(),
        writes: vec![VariableWrite::Set {
            name: "leader".into(),
            value: Bytes::from_static(b"me"),
            lease_id: 1,
        }],
        idempotency_key: IdempotencyKey::default(),
    };
    let _ = master.request("", leased_write);
    master.now = master.now + Duration::from_secs(9);
    let _ = master.step(MasterInput::Tick);
    master.change_leader();
    master.now = master.now + Duration::from_secs(9);
    let _ = master.step(MasterInput::Tick);
    assert!(master.get("", "leader").is_some());
    let deadline = master
        .machine
        .next_deadline()
        .expect("the lease has a deadline");
    assert!(deadline <= master.now + Duration::from_secs(1));
    master.now = master.now + Duration::from_secs(1);
    let output = master.step(MasterInput::Tick);
    assert!(
        !output.operations.is_empty(),
        "the lease's expiry must be logged"
    );
    assert_eq!(master.get("", "leader"), None);
}

#[test]
fn variables_per_lease_are_limited() {
    let mut master = TestMaster::new();
    let grant = StateRequest::GrantLease {
        ttl: Duration::from_secs(10),
        idempotency_key: IdempotencyKey::default(),
    };
    let _ = master.request("large", grant);
    let leased_write = |numbers: std::ops::Range<u32>| {
        let write = |it: u32| VariableWrite::Set {
            name: it.to_string().into(),
            value: Bytes::new(),
            lease_id: 1,
        };
        StateRequest::Commit {
            conditions: Vec::new(),
            writes: numbers.map(write).collect(),
            idempotency_key: IdempotencyKey::default(),
        }
    };
    for (numbers, is_done) in [
        (0..10_001, false),
        (0..10_000, true),
        (5..8, true),
        (9_999..10_001, false),
    ] {
        let (response, _) = master.request("large", leased_write(numbers));
        if is_done {
            assert!(
                matches!(response, StateResponse::Written { .. }),
                "{response:?}"
            )
        } else {
            assert!(
                is_rejected(&response, StateRejection::QuotaExceeded),
                "{response:?}"
            )
        }
    }
}

#[test]
fn watches_per_principal_are_limited() {
    let mut master = TestMaster::new();
    let mut rejected = BTreeSet::new();
    for connection in 0..300 {
        let output = master.step(MasterInput::StateWatch {
            connection: ConnectionId(connection),
            principal: None,
            prefix: "".into(),
        });
        let closed = |it: &MessageBody| matches!(it, MessageBody::Close { status, .. } if *status == ResponseStatus::TooManyRequests);
        if output.messages.iter().any(|it| closed(&it.message)) {
            rejected.insert(connection);
        }
    }
    assert_eq!(rejected, (256..300).collect());
}

#[test]
fn list_is_paginated() {
    let mut master = TestMaster::new();
    for name in ["a", "b/1", "b/2", "b/3", "c"] {
        let _ = master.request("", set_request(name, None, IdempotencyKey::default()));
    }
    let mut page = |after: Option<&str>| {
        let list = StateRequest::List {
            prefix: "b/".into(),
            after: after.map(Arc::from),
            limit: 2,
        };
        match master.request("", list).0 {
            StateResponse::Variables {
                variables,
                has_more,
                ..
            } => {
                let names = variables.iter().map(|it| it.name.clone());
                (names.collect::<Vec<_>>(), has_more)
            }
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(page(None), (vec!["b/1".into(), "b/2".into()], true));
    assert_eq!(page(Some("b/2")), (vec!["b/3".into()], false));
    assert_eq!(page(Some("a")), (vec!["b/1".into(), "b/2".into()], true));
}
