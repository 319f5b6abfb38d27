//! Agents that leave the cluster on their own: at the end of a lifetime, when idle, or on SIGTERM.
//!
//! A lifetime is announced as a capability, from which the master starts a graceful drain. The
//! agent enforces the rest itself, so it also leaves on time without a master or with an older one.
//!
//! To leave, the agent kills its tasks and sends `Unregister`, again after each re-registration.
//! The master makes every task of the agent terminal, including any whose launch is in flight, and
//! confirms with `Shutdown`.

use crate::{input::LinkId, machine::Machine};
use core::time::Duration;
use tepui_model::{
    time::{Instant, WallTime},
    wire,
};
use tepui_protocol::{
    link::{self, agent_message},
    log,
};

/// How long a leaving agent waits for a master's confirmation. Covers a leader election.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(10);
/// The graceful drain starts with a quarter of the lifetime left, but at most this long.
const MAX_DRAIN_LEAD_TIME: Duration = Duration::from_secs(10 * 60);
/// Remaining tasks are killed with a sixteenth of the lifetime left, but at most this long.
const MAX_KILL_LEAD_TIME: Duration = Duration::from_secs(30);

/// When an agent leaves the cluster on its own. By default it never does.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct DeparturePolicy {
    /// `--lifetime`.
    pub lifetime: Option<Lifetime>,
    /// `--idle_timeout`.
    pub idle_timeout: Option<Duration>,
    /// `--ephemeral`.
    pub ephemeral: bool,
}

/// The period in which an agent is part of the cluster.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Lifetime {
    /// The agent's first start.
    pub start: WallTime,
    /// The time from then until the agent has left.
    pub length: Duration,
}

/// The stages of a lifetime's end, on the monotonic clock.
#[derive(Clone, Copy, Debug)]
struct LifetimeDeadlines {
    drain: Instant,
    kill: Instant,
    end: Instant,
}

#[derive(Debug)]
enum Phase {
    Serving,
    /// The lifetime is nearly over, and the remaining tasks were killed.
    Stopping,
    /// Waiting for a master to confirm `Unregister`.
    Leaving {
        deadline: Instant,
        reason: String,
    },
    Left,
}

/// The state of an agent with a [`DeparturePolicy`].
#[derive(Debug)]
pub(crate) struct Departure {
    lifetime: Option<LifetimeDeadlines>,
    idle_timeout: Option<Duration>,
    /// When the idle timeout expires; `None` while the agent is in use.
    idle_deadline: Option<Instant>,
    phase: Phase,
}

impl Machine {
    /// Sets the departure policy. Call it once, before the first step.
    #[must_use]
    pub fn with_departure_policy(mut self, policy: DeparturePolicy) -> Machine {
        if policy != DeparturePolicy::default() {
            self.departure = Some(Departure {
                lifetime: policy.lifetime.map(|it| self.announce_lifetime(it)),
                idle_timeout: policy.idle_timeout,
                idle_deadline: None,
                phase: Phase::Serving,
            });
        }
        self
    }

    /// Returns whether an agent with a departure policy has left the cluster, on its own or because
    /// a master removed it. Its exit is then not a failure.
    pub fn has_left(&self) -> bool {
        matches!(self.departure_phase(), Some(Phase::Left))
    }

    /// Returns whether the agent exits because an operator has marked it gone.
    pub fn is_gone(&self) -> bool {
        self.is_gone
    }

    pub(crate) fn is_leaving(&self) -> bool {
        matches!(
            self.departure_phase(),
            Some(Phase::Leaving { .. } | Phase::Left)
        )
    }

    fn departure_phase(&self) -> Option<&Phase> {
        self.departure.as_ref().map(|it| &it.phase)
    }

    fn replace_departure_phase(&mut self, phase: Phase) -> Option<Phase> {
        let departure = self.departure.as_mut()?;
        Some(std::mem::replace(&mut departure.phase, phase))
    }

    /// Adds the capability `TEPUI_LIFETIME:DRAIN:KILL`, with both times in milliseconds since the
    /// Unix epoch, and returns the deadlines.
    fn announce_lifetime(&mut self, Lifetime { start, length }: Lifetime) -> LifetimeDeadlines {
        let from_start = |offset: Duration| start.as_secs() + offset.as_secs_f64();
        let drain = from_start(length - (length / 4).min(MAX_DRAIN_LEAD_TIME));
        let kill = from_start(length - (length / 16).min(MAX_KILL_LEAD_TIME));
        let capability = format!("TEPUI_LIFETIME:{:.0}:{:.0}", drain * 1e3, kill * 1e3);
        self.options.capabilities.push(capability);
        let to_instant = |wall: f64| {
            self.now + Duration::try_from_secs_f64(wall - self.wall.as_secs()).unwrap_or_default()
        };
        LifetimeDeadlines {
            drain: to_instant(drain),
            kill: to_instant(kill),
            end: to_instant(from_start(length)),
        }
    }

    pub(crate) fn departure_deadline(&self) -> Option<Instant> {
        let departure = self.departure.as_ref().filter(|_| self.recovered)?;
        match departure.phase {
            Phase::Serving | Phase::Stopping => {
                let stages = departure.lifetime.into_iter();
                let stages = stages.flat_map(|it| [it.drain, it.kill, it.end]);
                let deadlines = stages.chain(departure.idle_deadline);
                deadlines.filter(|it| *it > self.now).min()
            }
            Phase::Leaving { deadline, .. } => Some(deadline),
            Phase::Left => None,
        }
    }

    /// Takes the next step of the departure, if one is due. Waits for container recovery, before
    /// which tasks cannot be killed.
    pub(crate) fn depart_if_due(&mut self) {
        let Some(departure) = self.departure.as_ref().filter(|_| self.recovered) else {
            return;
        };
        match departure.phase {
            Phase::Serving | Phase::Stopping => {
                if let Some(lifetime) = departure.lifetime {
                    self.enforce_lifetime(lifetime);
                }
                self.enforce_idle_timeout();
            }
            Phase::Leaving { deadline, .. } if deadline <= self.now => {
                self.handle_removal("no master answered".to_owned());
            }
            Phase::Leaving { .. } | Phase::Left => {}
        }
    }

    fn enforce_lifetime(&mut self, lifetime: LifetimeDeadlines) {
        if lifetime.kill <= self.now && matches!(self.departure_phase(), Some(Phase::Serving)) {
            self.replace_departure_phase(Phase::Stopping);
            // The last third is for delivering the terminal status updates.
            let grace = (lifetime.end - self.now) * 2 / 3;
            self.drain(log::Drain {
                max_grace_period_ns: u64::try_from(grace.as_nanos()).ok(),
                mark_gone: self.state.draining.is_some_and(|it| it.mark_gone),
                cancel: false,
            });
        }
        let is_drained = self.state.draining.is_some() && self.is_empty();
        if lifetime.end <= self.now || (lifetime.drain <= self.now && is_drained) {
            self.leave("the agent reached the end of its --lifetime");
        }
    }

    fn enforce_idle_timeout(&mut self) {
        let Some(timeout) = self.departure.as_ref().and_then(|it| it.idle_timeout) else {
            return;
        };
        let is_volume =
            |it: &wire::Resource| it.disk.as_ref().is_some_and(|it| it.persistence.is_some());
        let is_idle = self.is_empty() && !self.state.total.iter().flatten().any(is_volume);
        let deadline = self.departure.as_mut().and_then(|it| {
            it.idle_deadline = is_idle.then(|| it.idle_deadline.unwrap_or(self.now + timeout));
            it.idle_deadline
        });
        if deadline.is_some_and(|it| it <= self.now) {
            self.leave("the agent was idle for its --idle_timeout");
        }
    }

    /// Returns whether nothing runs and every status update of a task is acknowledged.
    fn is_empty(&self) -> bool {
        self.state.tasks.is_empty() && self.state.executors.is_empty()
    }

    /// Kills all tasks and asks the master to remove the agent.
    pub(crate) fn leave(&mut self, reason: &str) {
        if self.is_leaving() {
            return;
        }
        if self.state.identity.agent_id.is_empty() {
            return self.handle_removal(reason.to_owned());
        }
        self.replace_departure_phase(Phase::Leaving {
            deadline: self.now + CONFIRMATION_TIMEOUT,
            reason: reason.to_owned(),
        });
        self.kill_everything();
        if let Some(link) = self.registered_link {
            self.unregister_if_leaving(link);
        }
    }

    pub(crate) fn unregister_if_leaving(&mut self, link: LinkId) {
        if self.is_leaving() {
            self.send_to_master(link, agent_message::Kind::Unregister(link::Unregister {}));
        }
    }

    /// Shuts down an agent that is no longer part of the cluster.
    pub(crate) fn handle_removal(&mut self, message: String) {
        match self.replace_departure_phase(Phase::Left) {
            Some(Phase::Left) => {}
            Some(Phase::Leaving { reason, .. }) => self.shut_down(format!("{reason} ({message})")),
            _ => self.shut_down(message),
        }
    }
}
