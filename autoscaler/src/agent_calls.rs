//! Drains, reactivates and removes agents, and remembers which of these calls the masters refuse.

use futures_util::future::join_all;
use serde_json::json;
use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};
use tepui_autoscaler_machine::{Action, DRAIN_DEADLINE};
use tepui_operator_api::{Api, Error, StatusCode};

const CONCURRENT_CALLS: usize = 16;
/// How long a forbidden call is not repeated. Each one adds a line to the masters' audit log.
const FORBIDDEN_PAUSE: Duration = Duration::from_secs(10);
/// How long a failure is reported if the call is not needed again.
const WARNING_LIFETIME: Duration = Duration::from_secs(60);

/// The last failure of each type of call, by the ACL that permits it.
#[derive(Default)]
pub(crate) struct AgentCalls(BTreeMap<&'static str, Failure>);

struct Failure {
    at: Instant,
    is_forbidden: bool,
    warning: String,
}

impl AgentCalls {
    /// Sends the actions and waits for the responses. The state machine repeats those that fail.
    pub(crate) async fn send(&mut self, api: &Api, actions: &[Action]) {
        for batch in actions.chunks(CONCURRENT_CALLS) {
            let calls: Vec<_> = batch.iter().map(|it| self.send_one(api, it)).collect();
            for (acl, failure) in join_all(calls).await.into_iter().flatten() {
                match failure {
                    Some(failure) => self.0.insert(acl, failure),
                    None => self.0.remove(acl),
                };
            }
        }
    }

    /// Returns the recent failures.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let recent = self.0.values();
        let recent = recent.filter(|it| it.at.elapsed() < WARNING_LIFETIME);
        recent.map(|it| it.warning.clone()).collect()
    }

    /// Returns `None` if nothing was sent.
    async fn send_one(
        &self,
        api: &Api,
        action: &Action,
    ) -> Option<(&'static str, Option<Failure>)> {
        let operator_call = |name: &str, agent: &str| {
            let arguments = json!({"agent_id": {"value": agent}});
            json!({"type": name, name.to_ascii_lowercase(): arguments})
        };
        let (verb, acl, path, body) = match action {
            Action::Drain { agent } => (
                "drain an agent",
                "drain_agents",
                "/tepui/v1/drain",
                json!({"agent_id": agent, "deadline_seconds": DRAIN_DEADLINE.as_secs()}),
            ),
            Action::Reactivate { agent } => (
                "reactivate an agent",
                "reactivate_agents",
                "/api/v1",
                operator_call("REACTIVATE_AGENT", agent),
            ),
            Action::MarkGone { agent } => (
                "mark an agent gone",
                "mark_agents_gone",
                "/api/v1",
                operator_call("MARK_AGENT_GONE", agent),
            ),
            Action::List { .. } | Action::Create { .. } | Action::Delete { .. } => return None,
        };
        let is_paused = |it: &Failure| it.is_forbidden && it.at.elapsed() < FORBIDDEN_PAUSE;
        if self.0.get(acl).is_some_and(is_paused) {
            return None;
        }
        let failure = api.post(path, &body).await.err().map(|error| {
            let is_forbidden =
                matches!(error, Error::Refused { status, .. } if status == StatusCode::FORBIDDEN);
            let warning = if is_forbidden {
                format!(
                    "not permitted to {verb}: add the autoscaler's principal to the masters' \
                     --operators, or give it the ACL {acl}"
                )
            } else {
                format!("cannot {verb}: {:#}", anyhow::Error::new(error))
            };
            Failure {
                at: Instant::now(),
                is_forbidden,
                warning,
            }
        });
        Some((acl, failure))
    }
}
