//! The leader's event loop: it steps the state machine and carries out its output.

use crate::{
    Cluster, Config,
    agent_calls::AgentCalls,
    metrics::Metrics,
    observer,
    provider::ProviderCall,
    store::{self, Term},
};
use anyhow::{Result, bail, ensure};
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use std::{
    convert::Infallible,
    time::{Duration, Instant},
};
use tepui_autoscaler_machine::{Action, Autoscaler, Event, EventKind, Input, Observation, Status};
use tepui_framework_machine::{Now, Timestamp};
use tepui_operator_api::Api;
use tepui_service::observability::system;
use tokio::sync::{mpsc, watch};

/// The shortest time between the starts of two observations.
pub(crate) const OBSERVATION_INTERVAL: Duration = Duration::from_millis(500);
/// The number of events that can wait to be written. Further ones are only logged.
const EVENT_QUEUE_CAPACITY: usize = 10_000;

/// Returns the current time, with monotonic time counted from `start`.
pub(crate) fn now(start: Instant) -> Now {
    Now {
        monotonic: tepui_framework_machine::Instant::ZERO + start.elapsed(),
        wall: Timestamp((system::now() * 1000.0) as i64),
    }
}

/// Leads until a write fails or the lease is lost.
pub(crate) async fn lead(
    config: &Config,
    cluster: &Cluster,
    term: &Term,
    metrics: &Metrics,
) -> Result<Infallible> {
    let records = store::read_records(&term.state).await?;
    let start = Instant::now();
    let machine = Autoscaler::recover(config.machine.clone(), records, now(start), rand::random())?;
    let (status, status_changes) = watch::channel(machine.status());
    let (events, event_queue) = mpsc::channel(EVENT_QUEUE_CAPACITY);
    let leader = Leader {
        config,
        cluster,
        term,
        metrics,
        machine,
        start,
        status,
        events,
    };
    tokio::select! {
        biased;
        () = term.elected.lost() => bail!("the leader's lease expired"),
        failure = term.publish_status(status_changes) => failure,
        failure = term.publish_events(event_queue) => failure,
        failure = leader.run() => failure,
    }
}

struct Leader<'a> {
    config: &'a Config,
    cluster: &'a Cluster,
    term: &'a Term,
    metrics: &'a Metrics,
    machine: Autoscaler,
    start: Instant,
    status: watch::Sender<Status>,
    events: mpsc::Sender<Event>,
}

impl Leader<'_> {
    async fn run(mut self) -> Result<Infallible> {
        let (config, metrics) = (self.config, self.metrics);
        let masters = &self.cluster.state.masters.join(",");
        let mut provider_calls = FuturesUnordered::new();
        let mut agent_actions = Vec::new();
        let mut read_error = None;
        let mut cycle = Box::pin(Poller::new().poll(self.api(), Vec::new()));
        loop {
            let mut idle_poller = None;
            let input = tokio::select! {
                Some(input) = provider_calls.next() => Some(input),
                (poller, result) = &mut cycle => {
                    idle_poller = Some(poller);
                    read_error = result.as_ref().err().map(|error| {
                        metrics.update(|it| it.observation_failures += 1);
                        format!("no decisions are made while the masters cannot be read: {error:#}")
                    });
                    // An observation must have started after the last call to the masters.
                    result.ok().filter(|_| agent_actions.is_empty()).map(Input::Observed)
                }
            };
            if let Some(input) = input {
                for action in self.step(input).await? {
                    match ProviderCall::new(config, &action) {
                        Some(call) => {
                            let api = self.api();
                            let run = async move { call.run(&api, masters, metrics).await };
                            provider_calls.push(run);
                        }
                        None => agent_actions.push(action),
                    }
                }
            }
            if let Some(poller) = idle_poller {
                cycle = Box::pin(poller.poll(self.api(), std::mem::take(&mut agent_actions)));
            }
            self.update_status(read_error.clone());
        }
    }

    /// Returns a client for the current masters, which may have replaced the configured ones.
    fn api(&self) -> Api {
        let known = self.term.state.masters().into_iter().rev();
        known.fold(self.cluster.api.clone(), |api, master| api.first(master))
    }

    /// Steps the state machine, stores its writes, reports its events and returns its actions.
    async fn step(&mut self, input: Input) -> Result<Vec<Action>> {
        let (started, is_decision) = (Instant::now(), matches!(input, Input::Observed(_)));
        let output = self.machine.step(now(self.start), input);
        if is_decision {
            self.metrics.update(|it| {
                it.decisions += 1;
                it.decision_time += started.elapsed();
            });
        }
        let has_effect = |it| !matches!(it, &Action::List { .. });
        if !output.writes.is_empty() || output.actions.iter().any(has_effect) {
            self.term.write_records(output.writes).await?;
        }
        ensure!(self.term.elected.is_leader(), "the leader's lease expired");
        for event in output.events {
            let (pool, text) = (event.pool.as_str(), event.text.as_str());
            match event.kind {
                EventKind::NodeFailed | EventKind::ProviderFailed => tracing::warn!(pool, "{text}"),
                _ => tracing::info!(pool, "{text}"),
            }
            let _ = self.events.try_send(event);
        }
        Ok(output.actions)
    }

    fn update_status(&self, read_error: Option<String>) {
        let mut status = self.machine.status();
        status.warnings.extend(read_error);
        self.status.send_if_modified(|current| {
            if *current == status {
                return false;
            }
            for warning in &status.warnings {
                if !current.warnings.contains(warning) {
                    tracing::warn!("{warning}");
                }
            }
            current.clone_from(&status);
            true
        });
        self.metrics.update(|it| it.status = Some(status));
    }
}

/// Alternates between calls to the masters and observations.
struct Poller {
    calls: AgentCalls,
    next_observation: Instant,
}

impl Poller {
    fn new() -> Poller {
        Poller {
            calls: AgentCalls::default(),
            next_observation: Instant::now(),
        }
    }

    /// Sends `actions` to the masters, and then makes the next observation.
    async fn poll(mut self, api: Api, actions: Vec<Action>) -> (Poller, Result<Observation>) {
        self.calls.send(&api, &actions).await;
        tokio::time::sleep_until(self.next_observation.into()).await;
        let started = Instant::now();
        self.next_observation = started + OBSERVATION_INTERVAL;
        let mut result = observer::read_agents_and_quotas(&api).await;
        if let Ok(observation) = &mut result {
            // Keep the masters of a large cluster busy for at most a third of the time. One read
            // that waited for an election must not cause a long pause.
            let interval = (3 * started.elapsed()).min(Duration::from_secs(10));
            self.next_observation = self.next_observation.max(started + interval);
            observation.warnings.extend(self.calls.warnings());
            if let Err(error) = observer::read_workloads(&api, observation).await {
                result = Err(error);
            }
        }
        (self, result)
    }
}
