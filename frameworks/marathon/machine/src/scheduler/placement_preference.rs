//! The agents that a waiting instance avoids although its constraints allow them.

use super::{MarathonScheduler, app_state::AppTarget, timers::SchedulerTimer};
use crate::{App, Instance, instance::Condition};
use std::time::Duration;
use tepui_framework_machine::offer_matching::OfferRemainder;
use tepui_workload::placement::BETTER_OFFER_WAIT;

/// How long the last instance waits for another agent than the one that has all the others.
const SECOND_AGENT_WAIT: Duration = Duration::from_secs(3);

/// How long an app avoids an agent on which a task has failed early.
const FAILED_AGENT_TIME: Duration = Duration::from_secs(5 * 60);

/// A task that has run for longer says nothing about its agent when it fails.
const EARLY_FAILURE_TIME: Duration = Duration::from_secs(10);

/// How suitable an agent is for an app's next instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum AgentPreference {
    Preferred,
    /// Used only after a wait for a preferred agent.
    Crowded,
    /// The app has just failed there. Used last, but without a wait if all agents are on offer.
    Failed,
    /// Used only if no other agent has room.
    Avoided,
    /// Not used, because the instance would replace one that is leaving such an agent, or
    /// because the agent cannot run pods.
    Excluded,
}

impl MarathonScheduler {
    /// Rates an offer's agent. An instance avoids departing agents, those on which its app has just
    /// failed and, in an upgrade, agents where `UNIQUE` or `MAX_PER` would be violated if the old
    /// instances counted. Those constraints often protect a fixed port or a lock. If not all of the
    /// cluster's `agents` are on offer, it also avoids an agent or a zone that has its even share of
    /// the app.
    pub(super) fn agent_preference(
        &self,
        app: &App,
        offer: &OfferRemainder,
        agents: Option<u32>,
    ) -> AgentPreference {
        if app.is_pod()
            && (self.outdated_agents).contains(&offer.agent_id.value, self.now.monotonic)
        {
            return AgentPreference::Excluded;
        }
        let Some(app_state) = self.app_states.get(&app.id).filter(|_| !app.daemon) else {
            return AgentPreference::Preferred;
        };
        if self.departure(&offer.agent_id.value).is_some() {
            let is_replacement =
                app_state.instance_index.waiting_count() <= app_state.migrating_count;
            return if is_replacement {
                AgentPreference::Excluded
            } else {
                AgentPreference::Avoided
            };
        }
        match self.replacement_agent(&app.id) {
            Some(target) if target == offer.agent_id.value => return AgentPreference::Preferred,
            Some(_) => return AgentPreference::Avoided,
            None => {}
        }
        let agent = &offer.agent;
        let is_beside_old_instance = matches!(app_state.target, AppTarget::Replace(_))
            && app_state.exclusion_tracker.first_violated(agent).is_some()
            && app_state.constraint_tracker.first_violated(agent).is_none();
        let even_share = |places: u32| app_state.target_count().div_ceil(places.max(1)).max(1);
        let (replicas, zones) = (&app_state.replicas, self.session.zones.len() as u32);
        let is_crowded = agents.is_some_and(|agents| {
            replicas.on_agent(&offer.agent_id.value) >= even_share(agents)
                || zones > 1 && replicas.in_zone(&agent.zone) >= even_share(zones)
        });
        let has_failed = (app_state.avoided_agents.get(&offer.agent_id.value))
            .is_some_and(|until| self.now.monotonic < *until);
        match is_beside_old_instance {
            true => AgentPreference::Avoided,
            false if has_failed => AgentPreference::Failed,
            false if is_crowded => AgentPreference::Crowded,
            false => AgentPreference::Preferred,
        }
    }

    /// Returns whether [`Self::agent_preference`] may avoid agents for reasons that the master does not know.
    pub(super) fn avoids_agents(&self, app: &App) -> bool {
        self.replacement_agent(&app.id).is_some()
            || self.app_states.get(&app.id).is_some_and(|app_state| {
                let mut avoided_until = app_state.avoided_agents.values();
                avoided_until.any(|until| self.now.monotonic < *until)
                    || matches!(app_state.target, AppTarget::Replace(_))
                        && !app.constraints.is_empty()
            })
    }

    /// Has the app's next launches prefer other agents, if this task has failed early.
    pub(super) fn avoid_agent_of(&mut self, failed: &Instance) {
        let (now, app_state) = (self.now, self.app_states.get_mut(&failed.id.app));
        let (Some(app_state), Some(location)) = (app_state, &failed.location) else {
            return;
        };
        let is_early = |started_at| now.wall.since(started_at) < EARLY_FAILURE_TIME;
        if failed.condition == Condition::Failed && failed.started_at.is_none_or(is_early) {
            let avoided = &mut app_state.avoided_agents;
            avoided.retain(|_, until| now.monotonic < *until);
            avoided.insert(location.agent_id.clone(), now.monotonic + FAILED_AGENT_TIME);
        }
    }

    /// Returns whether an instance must not take an offer yet, because its agent would then have the
    /// whole service while other `agents` may have room.
    pub(super) fn waits_for_second_agent(
        &mut self,
        instance: &Instance,
        offer: &OfferRemainder,
        agents: Option<u32>,
    ) -> bool {
        let is_last_there = self.app_states.get(&instance.id.app).is_some_and(|it| {
            it.target_count() > 1
                && it.replicas.on_agent(&offer.agent_id.value) + 1 == it.target_count()
        });
        agents.is_some() && is_last_there && !self.has_waited(instance, SECOND_AGENT_WAIT)
    }

    /// Returns whether the instance has waited long enough for a preferred agent.
    pub(super) fn may_use_avoided_agents(&mut self, instance: &Instance) -> bool {
        self.has_waited(instance, BETTER_OFFER_WAIT)
    }

    /// Returns whether `wait` has passed since the instance could first have taken an offer. The time
    /// before the first offer does not count: slow storage holds up all frameworks' answers alike. If
    /// it has not passed, offers are requested again once it has.
    fn has_waited(&mut self, instance: &Instance, wait: Duration) -> bool {
        let Some(app_state) = self.app_states.get_mut(&instance.id.app) else {
            return true;
        };
        let since = instance
            .since
            .max(*app_state.passed_over_since.get_or_insert(self.now.wall));
        let remaining = wait.saturating_sub(self.now.wall.since(since));
        // After the clock was set back, the time waited is unknown.
        if remaining.is_zero() || since > self.now.wall {
            return true;
        }
        let timer = SchedulerTimer::RelaxPlacement(instance.id.app.clone());
        self.timers.set_after(self.now, remaining, timer);
        false
    }
}
