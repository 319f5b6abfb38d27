//! State service clients that contend on a few variables, and a linearizability check of their
//! histories.

use parking_lot::{Mutex, MutexGuard};
use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};
use tepui_allocator::random::SplitMix64;
use tepui_linearizability::{
    LinearizabilityChecker, RegisterRequest, RegisterResponse, WriteEffect,
};
use tepui_scheduler_api::{
    Error, Result,
    state::{Expect, Options, State, Variable, Written},
};
use tokio::sync::watch;

const VARIABLE_COUNT: u64 = 4;
/// How long a call is retried before its outcome counts as unknown.
const CALL_TIMEOUT: Duration = Duration::from_secs(4);

/// The requests and responses of all clients, with one history per variable, since linearizability
/// can be checked for each separately. The client library does not report the revision of a read;
/// for a variable that is never expunged, its version serves instead.
#[derive(Debug)]
pub struct StateCallHistory {
    started: Instant,
    histories: Mutex<BTreeMap<String, LinearizabilityChecker>>,
}

impl Default for StateCallHistory {
    fn default() -> Self {
        StateCallHistory {
            started: Instant::now(),
            histories: Mutex::default(),
        }
    }
}

impl StateCallHistory {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, LinearizabilityChecker>> {
        self.histories.lock()
    }

    fn now(&self) -> u64 {
        self.started.elapsed().as_nanos() as u64
    }

    fn record_request(&self, name: &str, request: RegisterRequest) -> usize {
        let mut histories = self.lock();
        let history = histories.entry(name.to_owned());
        // The timestamp is taken under the lock, so it precedes sending this call and follows those
        // of earlier calls.
        history.or_default().begin_call(self.now(), request)
    }

    fn record_response(&self, name: &str, call_id: usize, response: RegisterResponse) {
        let now = self.now();
        if let Some(history) = self.lock().get_mut(name) {
            history.complete_call(now, call_id, response);
        }
    }

    /// Returns the number of calls that got a response.
    pub fn completed_count(&self) -> usize {
        self.lock()
            .values()
            .map(LinearizabilityChecker::completed_count)
            .sum()
    }

    /// Returns the linearizability violations.
    pub fn check(&self) -> Vec<String> {
        let histories = self.lock();
        let violations = histories.iter().filter_map(|(name, history)| {
            let violation = history.check().err()?;
            Some(format!("variable {name} is not linearizable: {violation}"))
        });
        violations.collect()
    }
}

/// Runs one client, which sends calls sequentially until it is told to stop.
///
/// # Errors
/// If the list of masters is invalid.
pub async fn run(
    client: u64,
    masters: Vec<String>,
    seed: u64,
    calls: Arc<StateCallHistory>,
    stopped: watch::Receiver<bool>,
) -> anyhow::Result<()> {
    let state = State::with(Options::new(masters).timeout(CALL_TIMEOUT))?;
    let mut random = SplitMix64::new(seed ^ ((client + 1) << 40));
    let mut known_versions: BTreeMap<String, Option<u64>> = BTreeMap::new();
    let mut write_count = 0;
    while !*stopped.borrow() {
        let name = format!("torture/x{}", random.below(VARIABLE_COUNT));
        let version = known_versions.get(&name).copied().flatten();
        let outcome = match random.below(5) {
            0 | 1 => {
                let call_id =
                    calls.record_request(&name, RegisterRequest::Get { name: name.clone() });
                (
                    call_id,
                    to_checker_response(state.get(name.as_str()).await, read_response),
                )
            }
            kind => {
                write_count += 1;
                let value = (client + 1) << 32 | write_count;
                let expected = (kind != 2).then(|| version.unwrap_or(0));
                let expect = match expected {
                    None => Expect::Any,
                    Some(0) => Expect::Absent,
                    Some(version) => Expect::Version(version),
                };
                let condition = expected.map(|it| (name.clone(), it));
                let request = RegisterRequest::Commit {
                    conditions: condition.into_iter().collect(),
                    writes: vec![(name.clone(), WriteEffect::Value { value, lease: 0 })],
                };
                let call_id = calls.record_request(&name, request);
                let bytes = value.to_be_bytes().to_vec();
                let response = state.set(name.as_str(), bytes, expect).await;
                (
                    call_id,
                    to_checker_response(response, |it| write_response(&name, it)),
                )
            }
        };
        let (call_id, response) = outcome;
        if let Some(response) = response {
            let version = match &response {
                RegisterResponse::Found { variable, .. } => variable.map(|it| it.0),
                RegisterResponse::Conflict { found, .. } => found[0].1.map(|it| it.0),
                RegisterResponse::Written { revision } => Some(*revision),
                _ => None,
            };
            known_versions.insert(name.clone(), version);
            calls.record_response(&name, call_id, response);
        }
        let pause = Duration::from_millis(5 + random.below(40));
        tokio::time::sleep(pause).await;
    }
    Ok(())
}

/// Converts a call's result for the checker. Returns `None` if it is unknown whether the call took
/// effect.
fn to_checker_response<T>(
    response: Result<T>,
    convert: impl FnOnce(T) -> RegisterResponse,
) -> Option<RegisterResponse> {
    match response {
        Ok(it) => Some(convert(it)),
        Err(Error::Rejected { .. }) => Some(RegisterResponse::Rejected),
        Err(_) => None,
    }
}

fn version_and_value(variable: Option<Variable>) -> Option<(u64, u64)> {
    let variable = variable?;
    let value = <[u8; 8]>::try_from(variable.value.as_ref());
    Some((variable.version, value.map_or(0, u64::from_be_bytes)))
}

fn read_response(variable: Option<Variable>) -> RegisterResponse {
    let variable = version_and_value(variable);
    let revision = variable.map_or(0, |it| it.0);
    RegisterResponse::Found { variable, revision }
}

fn write_response(name: &str, written: Written) -> RegisterResponse {
    match written {
        Written::Done(revision) => RegisterResponse::Written { revision },
        Written::Conflict(current) => {
            let variable = version_and_value(current);
            let revision = variable.map_or(0, |it| it.0);
            let found = vec![(name.to_owned(), variable)];
            RegisterResponse::Conflict { found, revision }
        }
    }
}
