//! Clients of the state service that meet at a few variables, and whether what they were told is
//! what registers tell.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};
use tepui_scheduler_api::{
    Error, Result,
    state::{Expect, Options, State, Variable, Written},
};
use tepui_sim::{
    checkers::registers::{LinearizabilityChecker, RegisterRequest, RegisterResponse, WriteEffect},
    random::SimRng,
};
use tokio::sync::watch;

/// Variables.
const VARIABLE_COUNT: u64 = 4;
/// How long a call is tried until it counts as one without an answer.
const CALL_TIMEOUT: Duration = Duration::from_secs(4);

/// What all clients asked for and were told, a history for each variable: linearizability is a
/// property of each. The library does not say as of which revision it answers; a version says
/// as much of one variable that is never expunged.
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
        self.histories
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    fn now(&self) -> u64 {
        self.started.elapsed().as_nanos() as u64
    }

    fn record_request(&self, name: &str, request: RegisterRequest) -> usize {
        let mut histories = self.lock();
        let history = histories.entry(name.to_owned());
        // Under the lock: the time is before the call is sent, and after those that it follows.
        history.or_default().begin_call(self.now(), request)
    }

    fn record_response(&self, name: &str, call_id: usize, response: RegisterResponse) {
        let now = self.now();
        if let Some(history) = self.lock().get_mut(name) {
            history.complete_call(now, call_id, response);
        }
    }

    /// Calls that were answered.
    pub fn completed_count(&self) -> usize {
        self.lock()
            .values()
            .map(LinearizabilityChecker::completed_count)
            .sum()
    }

    /// What is wrong with them.
    pub fn check(&self) -> Vec<String> {
        let histories = self.lock();
        let violations = histories.iter().filter_map(|(name, history)| {
            let violation = history.check().err()?;
            Some(format!("variable {name} is not linearizable: {violation}"))
        });
        violations.collect()
    }
}

/// One client: call after call, until it is told to stop.
///
/// # Errors
/// The list of masters is no good.
pub async fn run(
    client: u64,
    masters: Vec<String>,
    seed: u64,
    calls: Arc<StateCallHistory>,
    stopped: watch::Receiver<bool>,
) -> anyhow::Result<()> {
    let state = State::with(Options::new(masters).timeout(CALL_TIMEOUT))?;
    let mut random = SimRng::new(seed ^ client << 40, "registers");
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

/// What an answer is to the checker; `None` when it may have taken effect or not.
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
