//! Linearizability checker for the state service: variables are linearizable registers, and leases
//! last for their TTL.
//!
//! The service numbers the writes of an account and returns the current revision with every
//! response. The revisions give a total order, so no search for a linearization is needed. The
//! checker verifies that this order is legal (each response reflects the writes before it) and
//! consistent with real time (a call that starts after another has completed is ordered after it).
//! A write without a response may take effect at any later time, or never. Its value is unique, so
//! a read of that value reveals its revision.

use std::collections::BTreeMap;

/// A client request. Each write in a history has a unique value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RegisterRequest {
    /// Reads a variable.
    Get {
        /// The variable name.
        name: String,
    },
    /// Writes several variables atomically.
    Commit {
        /// The required version of each variable; 0 means that it must not exist.
        conditions: Vec<(String, u64)>,
        /// The write to each variable.
        writes: Vec<(String, WriteEffect)>,
    },
    /// Creates a lease.
    Grant {
        /// The time to live without renewal, in nanoseconds.
        ttl: u64,
    },
    /// Renews a lease for its full TTL.
    Renew {
        /// The lease id.
        lease: u64,
    },
    /// Ends a lease and deletes the variables attached to it.
    Revoke {
        /// The lease id.
        lease: u64,
    },
}

/// A response to a client. Revisions are per account.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RegisterResponse {
    /// The result of a GET.
    Found {
        /// The version and value, if the variable exists.
        variable: Option<(u64, u64)>,
        /// The account's revision.
        revision: u64,
    },
    /// The write took effect.
    Written {
        /// The revision of the write, which is also the variable's version or the lease id.
        revision: u64,
    },
    /// A condition did not hold.
    Conflict {
        /// The actual version and value of each conflicting variable, if it exists.
        found: Vec<(String, Option<(u64, u64)>)>,
        /// The account's revision.
        revision: u64,
    },
    /// The lease was renewed, or there was no lease to revoke.
    Renewed {
        /// The account's revision.
        revision: u64,
    },
    /// The request had no effect and never will.
    Rejected,
}

#[derive(Clone, Debug)]
struct RegisterCall {
    request: RegisterRequest,
    started_at: u64,
    // `u64::MAX` if there is no response.
    completed_at: u64,
    response: Option<RegisterResponse>,
}

/// Records and checks the history of calls on one account.
#[derive(Clone, Debug, Default)]
pub struct LinearizabilityChecker {
    calls: Vec<RegisterCall>,
    // Maximum drift of the service's clocks in nanoseconds per second, and their total forward
    // jump.
    drift: u64,
    max_clock_jump: u64,
}

/// The effect of a write on a variable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteEffect {
    /// The variable is set.
    Value {
        /// The value, unique to this write.
        value: u64,
        /// The lease that the variable is attached to; 0 for none.
        lease: u64,
    },
    /// The variable is deleted.
    Deleted,
}

type WritesByName<'a> = BTreeMap<&'a str, BTreeMap<u64, WriteEffect>>;

impl RegisterRequest {
    fn writes(&self) -> &[(String, WriteEffect)] {
        match self {
            RegisterRequest::Commit { writes, .. } => writes,
            _ => &[],
        }
    }

    fn conditions(&self) -> &[(String, u64)] {
        match self {
            RegisterRequest::Commit { conditions, .. } => conditions,
            _ => &[],
        }
    }
}

/// A variable's name, with its version and value if it exists.
type Observation<'a> = (&'a str, Option<(u64, u64)>);

impl RegisterCall {
    /// Returns the variables that the call observed, and the revision at which it observed them.
    fn observations(&self) -> (Vec<Observation<'_>>, u64) {
        match (&self.request, &self.response) {
            (
                RegisterRequest::Get { name },
                Some(RegisterResponse::Found { variable, revision }),
            ) => (vec![(name, *variable)], *revision),
            (_, Some(RegisterResponse::Conflict { found, revision })) => {
                let found = found.iter().map(|(name, it)| (name.as_str(), *it));
                (found.collect(), *revision)
            }
            _ => (Vec::new(), 0),
        }
    }
}

impl LinearizabilityChecker {
    /// Creates a checker for clocks that drift by up to `drift` nanoseconds per second and jump by
    /// up to `max_clock_jump` in total.
    pub fn new(drift: u64, max_clock_jump: u64) -> LinearizabilityChecker {
        LinearizabilityChecker {
            calls: Vec::new(),
            drift,
            max_clock_jump,
        }
    }

    /// Records the start of a call and returns its index.
    pub fn begin_call(&mut self, now: u64, request: RegisterRequest) -> usize {
        self.calls.push(RegisterCall {
            request,
            started_at: now,
            completed_at: u64::MAX,
            response: None,
        });
        self.calls.len() - 1
    }

    /// Returns the request of the call with this index.
    pub fn request(&self, index: usize) -> Option<&RegisterRequest> {
        self.calls.get(index).map(|it| &it.request)
    }

    /// Records the response to a call. Later responses are ignored.
    pub fn complete_call(&mut self, now: u64, index: usize, response: RegisterResponse) {
        if let Some(call) = self.calls.get_mut(index).filter(|it| it.response.is_none()) {
            call.completed_at = now;
            call.response = Some(response);
        }
    }

    /// Returns the number of calls that have a response.
    pub fn completed_count(&self) -> usize {
        self.calls.iter().filter(|it| it.response.is_some()).count()
    }

    /// Checks that the history is linearizable.
    ///
    /// # Errors
    /// Describes the first call that is not.
    pub fn check(&self) -> Result<(), String> {
        let revisions = self.infer_revisions()?;
        let writes_by_name = self.index_writes(&revisions)?;
        for call in &self.calls {
            self.check_observations(call, &writes_by_name)?;
        }
        for (index, call) in self.calls.iter().enumerate() {
            self.check_conditions(call, revisions[index], &writes_by_name)?;
        }
        self.check_real_time_order(&revisions)
    }

    /// Returns, per call, the revision of its write if that is known to have taken effect.
    fn infer_revisions(&self) -> Result<Vec<Option<u64>>, String> {
        let mut revisions = vec![None; self.calls.len()];
        let mut writers = BTreeMap::new();
        for (index, call) in self.calls.iter().enumerate() {
            for (name, effect) in call.request.writes() {
                if let WriteEffect::Value { value, .. } = effect {
                    writers.insert(*value, (index, name.as_str()));
                }
            }
            if let Some(RegisterResponse::Written { revision }) = call.response {
                revisions[index] = Some(revision);
            }
        }
        for reader in &self.calls {
            for (name, variable) in reader.observations().0 {
                let Some((version, value)) = variable else {
                    continue;
                };
                let Some((index, written)) = writers.get(&value).copied() else {
                    return Err(format!("{reader:?}: no call wrote {value} to {name}"));
                };
                let writer = &self.calls[index];
                let may_have_applied = matches!(
                    writer.response,
                    None | Some(RegisterResponse::Written { .. })
                );
                let known = revisions[index].get_or_insert(version);
                if !may_have_applied
                    || *known != version
                    || writer.started_at > reader.completed_at
                    || written != name
                {
                    return Err(format!(
                        "{reader:?}: the value read is inconsistent with its write {writer:?}"
                    ));
                }
            }
        }
        Ok(revisions)
    }

    fn index_writes(&self, revisions: &[Option<u64>]) -> Result<WritesByName<'_>, String> {
        let mut writes_by_name = WritesByName::new();
        let mut seen: BTreeMap<u64, &RegisterCall> = BTreeMap::new();
        for (call, revision) in self.calls.iter().zip(revisions) {
            let Some(revision) = *revision else { continue };
            if let Some(other) = seen.insert(revision, call) {
                return Err(format!(
                    "revision {revision} was assigned to both {other:?} and {call:?}"
                ));
            }
            for (name, effect) in call.request.writes() {
                writes_by_name
                    .entry(name)
                    .or_default()
                    .insert(revision, *effect);
            }
        }
        Ok(writes_by_name)
    }

    /// Checks that what a call observed is the result of the writes before it.
    fn check_observations(
        &self,
        call: &RegisterCall,
        writes_by_name: &WritesByName,
    ) -> Result<(), String> {
        let (found, revision) = call.observations();
        let expected = |name: &str, version| {
            let conditions = call.request.conditions();
            conditions.iter().any(|it| it.0 == name && it.1 == version)
        };
        for (name, variable) in found {
            let version = variable.map(|it| it.0);
            self.check_version_at(call, name, version, revision, writes_by_name)?;
            if expected(name, version.unwrap_or(0)) {
                return Err(format!(
                    "{call:?}: conflict reported, but {name} had the expected version"
                ));
            }
        }
        Ok(())
    }

    /// Checks that the conditions of a successful write held when it took effect.
    fn check_conditions(
        &self,
        call: &RegisterCall,
        revision: Option<u64>,
        writes_by_name: &WritesByName,
    ) -> Result<(), String> {
        let Some(revision) = revision else {
            return Ok(());
        };
        for (name, version) in call.request.conditions() {
            let version = (*version != 0).then_some(*version);
            self.check_version_at(
                call,
                name,
                version,
                revision.saturating_sub(1),
                writes_by_name,
            )?;
        }
        Ok(())
    }

    /// Checks that a variable can have had `version` (`None`: absent) at `revision`.
    fn check_version_at(
        &self,
        call: &RegisterCall,
        name: &str,
        version: Option<u64>,
        revision: u64,
        writes_by_name: &WritesByName,
    ) -> Result<(), String> {
        let writes = writes_by_name.get(name);
        let newest = writes.and_then(|it| it.range(..=revision).next_back());
        let is_valid = match (version, newest) {
            (None, None | Some((_, WriteEffect::Deleted))) => true,
            (None, Some((newest, WriteEffect::Value { lease, .. }))) => {
                self.may_be_deleted(call, name, *newest, *lease)
            }
            // A condition that held is an observation too, even of a version that no read returned.
            (Some(version), Some((newest, WriteEffect::Value { .. }))) => *newest == version,
            (Some(_), None | Some((_, WriteEffect::Deleted))) => false,
        };
        if is_valid {
            Ok(())
        } else {
            Err(format!(
                "{call:?}: {name} had version {version:?} at revision {revision}, but the latest \
                 write up to then is {newest:?}"
            ))
        }
    }

    /// Returns whether a value with no known deletion may have been deleted by the end of its lease
    /// or by a write without a response.
    fn may_be_deleted(&self, call: &RegisterCall, name: &str, version: u64, lease: u64) -> bool {
        let before = |it: &&RegisterCall| it.started_at < call.completed_at;
        let unanswered = self.calls.iter().filter(before).any(|it| {
            let possible = |(key, expected): &(String, u64)| key != name || *expected == version;
            it.response.is_none()
                && it.request.writes().iter().any(|(key, effect)| {
                    // The write may also have set a leased value that has since expired.
                    key == name && !matches!(effect, WriteEffect::Value { lease: 0, .. })
                })
                && it.request.conditions().iter().all(possible)
        });
        unanswered || lease != 0 && self.lease_may_have_ended(call, lease)
    }

    fn lease_may_have_ended(&self, call: &RegisterCall, lease: u64) -> bool {
        let mut ttl = 0;
        let mut renewed = 0;
        for it in &self.calls {
            let is_granted = it.response == Some(RegisterResponse::Written { revision: lease });
            match it.request {
                RegisterRequest::Revoke { lease: of }
                    if of == lease
                        && it.started_at < call.completed_at
                        && it.response != Some(RegisterResponse::Rejected) =>
                {
                    return true;
                }
                RegisterRequest::Grant { ttl: of } if is_granted => {
                    ttl = of;
                    renewed = renewed.max(it.started_at);
                }
                RegisterRequest::Renew { lease: of }
                    if of == lease
                        && it.completed_at <= call.started_at
                        && matches!(it.response, Some(RegisterResponse::Renewed { .. })) =>
                {
                    renewed = renewed.max(it.started_at);
                }
                _ => {}
            }
        }
        let clock_error = u128::from(ttl) * u128::from(self.drift) / 1_000_000_000;
        let min_ttl = ttl
            .saturating_sub(clock_error as u64)
            .saturating_sub(self.max_clock_jump);
        call.completed_at >= renewed.saturating_add(min_ttl)
    }

    /// Checks that a call that starts after another has completed is ordered after it.
    fn check_real_time_order(&self, revisions: &[Option<u64>]) -> Result<(), String> {
        let position = |index: usize| match (&self.calls[index].response, revisions[index]) {
            (_, Some(revision)) => Some((revision, true)),
            (
                Some(
                    RegisterResponse::Found { revision, .. }
                    | RegisterResponse::Conflict { revision, .. }
                    | RegisterResponse::Renewed { revision },
                ),
                None,
            ) => Some((*revision, false)),
            _ => None,
        };
        let mut timeline: Vec<(u64, bool, usize)> = Vec::new();
        for (index, call) in self.calls.iter().enumerate() {
            if position(index).is_some() {
                timeline.push((call.started_at, false, index));
                if call.completed_at != u64::MAX {
                    timeline.push((call.completed_at, true, index));
                }
            }
        }
        // A call that starts at the instant another completes counts as concurrent.
        timeline.sort_unstable();
        let mut latest_completed: Option<(u64, usize)> = None;
        for (_, is_completion, index) in timeline {
            let Some((at, is_write)) = position(index) else {
                continue;
            };
            if is_completion {
                latest_completed = latest_completed.max(Some((at, index)));
            } else if let Some((min_revision, before)) = latest_completed
                && (at < min_revision || is_write && at == min_revision)
            {
                return Err(format!(
                    "{:?} is ordered at revision {at}, but started after {:?} had completed",
                    self.calls[index], self.calls[before]
                ));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(value: u64, expected: Option<u64>) -> RegisterRequest {
        let condition = expected.map(|it| ("x".to_owned(), it));
        RegisterRequest::Commit {
            conditions: condition.into_iter().collect(),
            writes: vec![("x".to_owned(), WriteEffect::Value { value, lease: 0 })],
        }
    }

    fn get() -> RegisterRequest {
        RegisterRequest::Get {
            name: "x".to_owned(),
        }
    }

    fn found(variable: Option<(u64, u64)>, revision: u64) -> RegisterResponse {
        RegisterResponse::Found { variable, revision }
    }

    /// A call's start time and request, and its completion time and response if it has one.
    type TestCall = (u64, RegisterRequest, Option<(u64, RegisterResponse)>);

    fn history(calls: Vec<TestCall>) -> LinearizabilityChecker {
        let mut registers = LinearizabilityChecker::new(0, 0);
        for (from, request, end) in calls {
            let index = registers.begin_call(from, request);
            if let Some((to, response)) = end {
                registers.complete_call(to, index, response);
            }
        }
        registers
    }

    fn written(revision: u64) -> RegisterResponse {
        RegisterResponse::Written { revision }
    }

    #[test]
    fn completed_writes_are_visible_to_later_reads() {
        let good = history(vec![
            (1, set(10, None), Some((2, written(1)))),
            (3, get(), Some((4, found(Some((1, 10)), 1)))),
            (3, set(11, Some(1)), Some((6, written(2)))),
            (7, get(), Some((8, found(Some((2, 11)), 2)))),
        ]);
        assert_eq!(good.check(), Ok(()));
        let stale = history(vec![
            (1, set(10, None), Some((2, written(1)))),
            (3, set(11, None), Some((4, written(2)))),
            (5, get(), Some((6, found(Some((1, 10)), 1)))),
        ]);
        assert!(stale.check().is_err(), "stale read");
        let lost = history(vec![
            (1, set(10, None), Some((2, written(1)))),
            (5, get(), Some((6, found(None, 1)))),
        ]);
        assert!(lost.check().is_err(), "lost write");
    }

    #[test]
    fn unacknowledged_write_may_take_effect_later() {
        let later = history(vec![
            (1, set(10, None), None),
            (2, get(), Some((3, found(None, 0)))),
            (4, get(), Some((5, found(Some((1, 10)), 1)))),
        ]);
        assert_eq!(later.check(), Ok(()));
        let twice = history(vec![
            (1, set(10, None), None),
            (4, get(), Some((5, found(Some((1, 10)), 1)))),
            (6, get(), Some((7, found(Some((2, 10)), 2)))),
        ]);
        assert!(twice.check().is_err(), "write applied twice");
        let back = history(vec![
            (1, set(10, None), None),
            (4, get(), Some((5, found(Some((1, 10)), 1)))),
            (6, get(), Some((7, found(None, 1)))),
        ]);
        assert!(back.check().is_err(), "observed write disappeared");
    }

    #[test]
    fn conditions_hold_when_a_write_takes_effect() {
        let both = history(vec![
            (1, set(10, None), Some((2, written(1)))),
            (3, set(11, Some(1)), Some((9, written(2)))),
            (3, set(12, Some(1)), Some((9, written(3)))),
        ]);
        assert!(both.check().is_err(), "two writes replaced version 1");
        let refused = history(vec![
            (1, set(10, None), Some((2, written(1)))),
            (
                3,
                set(11, Some(1)),
                Some((
                    9,
                    RegisterResponse::Conflict {
                        found: vec![("x".to_owned(), Some((1, 10)))],
                        revision: 1,
                    },
                )),
            ),
        ]);
        assert!(
            refused.check().is_err(),
            "conflict although the condition held"
        );
        let same = history(vec![
            (1, set(10, None), Some((9, written(1)))),
            (1, set(11, None), Some((9, written(1)))),
        ]);
        assert!(same.check().is_err(), "duplicate revision");
    }

    #[test]
    fn commit_is_atomic() {
        let both = RegisterRequest::Commit {
            conditions: vec![("y".to_owned(), 0)],
            writes: vec![
                (
                    "x".to_owned(),
                    WriteEffect::Value {
                        value: 10,
                        lease: 0,
                    },
                ),
                (
                    "y".to_owned(),
                    WriteEffect::Value {
                        value: 11,
                        lease: 0,
                    },
                ),
            ],
        };
        let get_variable = |name: &str| RegisterRequest::Get {
            name: name.to_owned(),
        };
        let seen = |y: Option<(u64, u64)>| {
            history(vec![
                // The commit has no response, but observing one of its writes implies the other.
                (1, both.clone(), None),
                (2, get_variable("x"), Some((3, found(Some((1, 10)), 1)))),
                (4, get_variable("y"), Some((5, found(y, 1)))),
            ])
        };
        assert_eq!(seen(Some((1, 11))).check(), Ok(()));
        assert!(seen(None).check().is_err(), "partial commit");
        let late = history(vec![
            (1, get_variable("x"), Some((2, found(None, 0)))),
            (3, both.clone(), Some((4, written(1)))),
            (5, both, Some((6, written(2)))),
        ]);
        assert!(late.check().is_err(), "y already existed");
    }

    #[test]
    fn lease_lasts_for_its_ttl_after_renewal() {
        let leased = |at: u64| {
            let value = WriteEffect::Value {
                value: 10,
                lease: 1,
            };
            let held = RegisterRequest::Commit {
                conditions: Vec::new(),
                writes: vec![("x".to_owned(), value)],
            };
            history(vec![
                (
                    1,
                    RegisterRequest::Grant { ttl: 100 },
                    Some((2, written(1))),
                ),
                (3, held, Some((4, written(2)))),
                (
                    50,
                    RegisterRequest::Renew { lease: 1 },
                    Some((60, RegisterResponse::Renewed { revision: 2 })),
                ),
                (at, get(), Some((at + 1, found(None, 3)))),
            ])
        };
        assert!(leased(120).check().is_err(), "renewed lease expired early");
        assert_eq!(leased(150).check(), Ok(()));
    }
}
