//! Tracks each role's demand for offers and sends SUPPRESS, REVIVE and UPDATE_FRAMEWORK.
//!
//! A role stays unsuppressed while it has pending launches. An offer that matches nothing is
//! declined with a long filter, since it would not match next time either. New demand sends REVIVE,
//! which clears all filters. The first REVIVE is immediate and later ones are at least
//! [`MIN_REVIVE_INTERVAL`] apart. One more follows after a delay if launches are still pending, in
//! case something changed that no offer reflects.
//!
//! Before a first REVIVE, a scheduler may state its work and ask for a shortlist, so that it is offered
//! a few agents instead of all.
//!
//! The master rejects the whole framework if one role is unauthorized. Such roles are dropped from
//! the subscription and retried later. Their launches wait; other roles continue.

use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tepui_model::{
    framework::{MAX_LEVELS, MAX_ROLES},
    time::Instant,
    wire::{Filters, FrameworkInfo, scheduler::Call},
};
use tepui_scheduler_machine::call;

/// Minimum time between two REVIVE calls, however much new demand there is.
const MIN_REVIVE_INTERVAL: Duration = Duration::from_millis(50);
/// How long a role must be idle before SUPPRESS is sent, since new demand often follows
/// immediately. Until then, resources that tasks free are offered needlessly.
const SUPPRESS_DELAY: Duration = Duration::from_millis(100);

/// Delay before rejected roles are tried again, since the masters' ACLs and role list may change.
const REJECTED_ROLE_RETRY_DELAY: Duration = Duration::from_secs(60);

/// Roles that the masters reject, with the reason for each.
pub type RejectedRoles = Arc<BTreeMap<String, String>>;

/// Returns whether a rejection message mentions `role`.
pub fn mentions_role(role: &str, reason: &str) -> bool {
    reason.contains(&format!("'{role}'"))
}

/// The calls that are due, in the order of the fields.
#[derive(Debug, Default)]
pub struct DemandCalls {
    /// UPDATE_FRAMEWORK and SUPPRESS.
    pub updates: Vec<Call>,
    /// The roles that are revived for new demand. A REQUEST for their shortlists belongs here.
    pub new_demand: Vec<String>,
    /// REVIVE.
    pub revive: Option<Call>,
}

/// The demand for offers of all of a framework's roles.
#[derive(Clone, Debug)]
pub struct OfferDemand {
    revive_repeat_delay: Duration,
    decline_duration: Duration,
    roles: BTreeMap<String, RoleDemand>,
    rejected: RejectedRoles,
    /// When the rejected roles are next added to the subscription.
    retry_rejected_at: Option<Instant>,
    /// The number of subscribed roles and the sum of their depths. The masters limit both per
    /// framework.
    subscribed_size: (usize, usize),
    /// Whether an UPDATE_FRAMEWORK with the current roles is pending.
    roles_changed: bool,
    last_revive_at: Option<Instant>,
    /// No call is due before this time. Avoids scanning every role on each step.
    next_due_at: Option<Instant>,
}

#[derive(Clone, Debug, Default)]
struct RoleDemand {
    /// Whether the role has pending launches.
    wants_offers: bool,
    /// Whether the master has the role as unsuppressed; `None` if its state there is unknown.
    master_sends_offers: Option<bool>,
    /// When the next REVIVE is due.
    revive_at: Option<Instant>,
    /// When the next SUPPRESS is due.
    suppress_at: Option<Instant>,
    /// Whether the next REVIVE is the repeat, and thus the last until there is new demand.
    is_repeat_revive: bool,
}

impl OfferDemand {
    /// Creates a tracker that repeats REVIVE after `revive_repeat_delay` and declines offers for
    /// `decline_duration`.
    pub fn new(revive_repeat_delay: Duration, decline_duration: Duration) -> OfferDemand {
        OfferDemand {
            revive_repeat_delay,
            decline_duration,
            roles: BTreeMap::new(),
            rejected: RejectedRoles::default(),
            retry_rejected_at: None,
            subscribed_size: (0, 0),
            roles_changed: false,
            last_revive_at: None,
            next_due_at: None,
        }
    }

    /// Returns the filters for DECLINE and for the resources that an ACCEPT leaves unused.
    pub fn filters(&self) -> Filters {
        Filters {
            refuse_seconds: Some(self.decline_duration.as_secs_f64()),
        }
    }

    /// Returns all of the framework's roles, sorted.
    pub fn roles(&self) -> impl Iterator<Item = &String> {
        self.roles.keys()
    }

    /// Returns the roles to subscribe with: all except the rejected ones.
    pub fn subscribed_roles(&self) -> impl Iterator<Item = &String> {
        self.roles.keys().filter(|it| !self.is_rejected(it))
    }

    /// Returns the rejected roles, with the reason for each.
    pub fn rejected_roles(&self) -> &RejectedRoles {
        &self.rejected
    }

    fn is_rejected(&self, role: &str) -> bool {
        self.rejected.contains_key(role)
    }

    /// Adds a role to the framework. A new role has no demand.
    pub fn add_role(&mut self, role: &str) {
        if !self.roles.contains_key(role) {
            self.roles.insert(role.to_owned(), RoleDemand::default());
            self.subscribe_role(role);
        }
    }

    /// Removes a role that the framework has stopped using.
    pub fn remove_role(&mut self, role: &str) {
        if self.roles.remove(role).is_none() {
            return;
        }
        if self.is_rejected(role) {
            Arc::make_mut(&mut self.rejected).remove(role);
        } else {
            self.unsubscribe_role(role)
        }
    }

    /// Adds a role to the subscription, or marks it as rejected if it would exceed the masters'
    /// limits.
    fn subscribe_role(&mut self, role: &str) {
        let size = (
            self.subscribed_size.0 + 1,
            self.subscribed_size.1 + role_depth(role),
        );
        if size.0 > MAX_ROLES || size.1 > MAX_LEVELS {
            let reason = format!(
                "role '{role}' exceeds the masters' limit of {MAX_ROLES} roles per framework"
            );
            Arc::make_mut(&mut self.rejected).insert(role.to_owned(), reason);
            return;
        }
        self.subscribed_size = size;
        self.roles_changed = true;
    }

    /// Removes a role from the subscription.
    fn unsubscribe_role(&mut self, role: &str) {
        self.subscribed_size = (
            self.subscribed_size.0 - 1,
            self.subscribed_size.1 - role_depth(role),
        );
        self.roles_changed = true;
    }

    /// Handles the master's rejection of a SUBSCRIBE or UPDATE_FRAMEWORK by dropping the roles that
    /// `reason` mentions from the subscription.
    pub fn handle_rejection(&mut self, reason: &str, now: Instant) {
        let mentioned = self
            .subscribed_roles()
            .filter(|it| mentions_role(it, reason));
        let mentioned: Vec<String> = mentioned.cloned().collect();
        if mentioned.is_empty() {
            return;
        }
        for role in mentioned {
            self.unsubscribe_role(&role);
            Arc::make_mut(&mut self.rejected).insert(role, reason.to_owned());
        }
        // Calls that included a rejected role had no effect, so resend the state of all roles.
        self.handle_subscribed(now);
    }

    /// Adds rejected roles back to the subscription once their retry delay has passed.
    fn retry_rejected_roles(&mut self, now: Instant) {
        if self.retry_rejected_at.is_some_and(|it| it <= now) {
            self.retry_rejected_at = None;
            for role in std::mem::take(&mut self.rejected).keys() {
                self.subscribe_role(role);
            }
            self.schedule_wakeup(now);
        }
        if self.retry_rejected_at.is_none() && !self.rejected.is_empty() {
            self.retry_rejected_at = Some(now + REJECTED_ROLE_RETRY_DELAY);
        }
    }

    /// Records new demand for a role and schedules a REVIVE, since offers declined earlier may
    /// match now.
    pub fn request_offers(&mut self, role: &str, now: Instant) {
        self.add_role(role);
        let due = self
            .last_revive_at
            .map_or(now, |it| now.max(it + MIN_REVIVE_INTERVAL));
        if let Some(demand) = self.roles.get_mut(role) {
            demand.wants_offers = true;
            demand.suppress_at = None;
            demand.is_repeat_revive = false;
            let before = demand.revive_at.filter(|it| *it <= due);
            demand.revive_at = before.or(Some(due));
            self.schedule_wakeup(due);
        }
    }

    /// Records that a role has no pending launches and schedules a SUPPRESS.
    pub fn stop_requesting_offers(&mut self, role: &str, now: Instant) {
        if let Some(demand) = self.roles.get_mut(role)
            && demand.wants_offers
        {
            demand.wants_offers = false;
            demand.revive_at = None;
            demand.suppress_at = Some(now + SUPPRESS_DELAY);
            self.schedule_wakeup(now + SUPPRESS_DELAY);
        }
    }

    fn schedule_wakeup(&mut self, at: Instant) {
        self.next_due_at = Some(self.next_due_at.map_or(at, |it| it.min(at)));
    }

    /// Handles a new subscription. The master may have lost the roles' state, so all of it is
    /// resent.
    pub fn handle_subscribed(&mut self, now: Instant) {
        self.roles_changed = true;
        self.last_revive_at = None;
        for demand in self.roles.values_mut() {
            demand.master_sends_offers = None;
            if demand.wants_offers {
                demand.revive_at = Some(now);
            } else {
                demand.suppress_at = Some(now);
            }
        }
        self.schedule_wakeup(now);
    }

    /// Returns the calls that are due. Call it only while subscribed. `info` provides the
    /// `FrameworkInfo`, whose roles are filled in here.
    pub fn take_due_calls(
        &mut self,
        now: Instant,
        info: impl FnOnce() -> FrameworkInfo,
    ) -> DemandCalls {
        self.retry_rejected_roles(now);
        let mut calls = DemandCalls::default();
        if std::mem::take(&mut self.roles_changed) {
            let mut info = info();
            info.roles = self.subscribed_roles().cloned().collect();
            for demand in self.roles.values_mut() {
                // Otherwise the update would bring the offers of all agents before the REVIVE.
                let awaits_revive =
                    demand.revive_at.is_some() && demand.master_sends_offers != Some(true);
                demand.master_sends_offers = Some(demand.wants_offers && !awaits_revive);
            }
            let suppressed = self
                .subscribed_roles()
                .filter(|role| self.roles[*role].master_sends_offers == Some(false))
                .cloned();
            let update = call::update_framework(info, suppressed.collect());
            calls.updates.push(update);
        }
        let is_due = |it: Option<Instant>| it.is_some_and(|it| it <= now);
        if !is_due(self.next_due_at) {
            return calls;
        }
        let (mut suppress, mut revive) = (Vec::new(), Vec::new());
        let rejected = &self.rejected;
        let subscribed = self.roles.iter_mut();
        for (role, demand) in subscribed.filter(|(role, _)| !rejected.contains_key(*role)) {
            if is_due(demand.suppress_at) {
                demand.suppress_at = None;
                if demand.master_sends_offers.replace(false) != Some(false) {
                    suppress.push(role.clone());
                }
            }
            if is_due(demand.revive_at) {
                let is_last = std::mem::replace(&mut demand.is_repeat_revive, true);
                demand.revive_at = (!is_last).then(|| now + self.revive_repeat_delay);
                demand.master_sends_offers = Some(true);
                revive.push(role.clone());
                calls.new_demand.extend((!is_last).then(|| role.clone()));
            }
        }
        if !suppress.is_empty() {
            calls.updates.push(call::suppress(suppress));
        }
        if !revive.is_empty() {
            self.last_revive_at = Some(now);
            calls.revive = Some(call::revive(revive));
        }
        let subscribed = self.subscribed_roles().filter_map(|it| self.roles.get(it));
        let due = subscribed.flat_map(|it| [it.suppress_at, it.revive_at]);
        self.next_due_at = due.flatten().min();
        calls
    }

    /// Returns when the next call is due. The result may be early, but is never late.
    pub fn next_deadline(&self) -> Option<Instant> {
        self.next_due_at
            .into_iter()
            .chain(self.retry_rejected_at)
            .min()
    }
}

fn role_depth(role: &str) -> usize {
    role.split('/').count()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fmt::Write as _;

    /// Formats the calls that are due at `ms` milliseconds.
    fn due_calls(demand: &mut OfferDemand, ms: u64) -> String {
        let mut text = String::new();
        let calls = demand.take_due_calls(at(ms), FrameworkInfo::default);
        for it in calls.updates.into_iter().chain(calls.revive) {
            if let Some(it) = it.update_framework {
                let _ = write!(
                    text,
                    "update{:?}{:?} ",
                    it.framework_info.roles, it.suppressed_roles
                );
            }
            it.suppress
                .iter()
                .for_each(|it| text += &format!("suppress{:?} ", it.roles));
            it.revive
                .iter()
                .for_each(|it| text += &format!("revive{:?} ", it.roles));
        }
        text.trim_end().replace('"', "")
    }

    fn at(ms: u64) -> Instant {
        Instant::ZERO + Duration::from_millis(ms)
    }

    #[test]
    fn revive_is_immediate_but_rate_limited() {
        let mut demand = OfferDemand::new(Duration::from_secs(5), Duration::from_secs(120));
        demand.add_role("a");
        demand.handle_subscribed(at(0));
        assert_eq!(due_calls(&mut demand, 0), "update[a][a]");
        demand.request_offers("a", at(10));
        assert_eq!(due_calls(&mut demand, 10), "revive[a]");
        demand.request_offers("a", at(11));
        demand.request_offers("b", at(12));
        assert_eq!(due_calls(&mut demand, 12), "update[a, b][b]");
        assert_eq!(demand.next_deadline(), Some(at(60)));
        assert_eq!(due_calls(&mut demand, 60), "revive[a, b]");
        demand.stop_requesting_offers("b", at(61));
        assert_eq!(due_calls(&mut demand, 160), "");
        assert_eq!(due_calls(&mut demand, 161), "suppress[b]");
        // REVIVE is repeated once, and then no more calls follow.
        assert_eq!(due_calls(&mut demand, 5060), "revive[a]");
        assert_eq!(demand.next_deadline(), None);
        demand.remove_role("b");
        demand.handle_subscribed(at(9000));
        assert_eq!(due_calls(&mut demand, 9000), "update[a][a] revive[a]");
    }

    #[test]
    fn rejected_role_does_not_block_other_roles() {
        let mut demand = OfferDemand::new(Duration::from_secs(500), Duration::from_secs(120));
        ["a", "b", "c"]
            .iter()
            .for_each(|role| demand.add_role(role));
        demand.handle_rejection(
            "framework_info.roles: 'b' is not in the master's --roles",
            at(0),
        );
        assert_eq!(demand.subscribed_roles().collect::<Vec<_>>(), ["a", "c"]);
        demand.handle_subscribed(at(0));
        demand.request_offers("a", at(0));
        demand.request_offers("b", at(0));
        assert_eq!(due_calls(&mut demand, 0), "update[a, c][a, c] revive[a]");
        assert!(demand.rejected_roles()["b"].contains("--roles"));
        demand.handle_rejection("something else is wrong", at(10));
        assert_eq!(demand.rejected_roles().len(), 1);
        // The role is retried, since an operator may have permitted it.
        assert_eq!(demand.next_deadline(), Some(at(60_000)));
        assert_eq!(
            due_calls(&mut demand, 60_000),
            "update[a, b, c][b, c] revive[b]"
        );
        demand.handle_rejection("'b' is still not permitted", at(60_001));
        assert_eq!(
            due_calls(&mut demand, 60_001),
            "update[a, c][a, c] revive[a]"
        );
        demand.remove_role("b");
        assert!(demand.rejected_roles().is_empty());
    }

    #[test]
    fn roles_over_the_limit_wait_for_a_free_slot() {
        let mut demand = OfferDemand::new(Duration::from_secs(500), Duration::from_secs(120));
        let role = |number: usize| format!("r{number:04}");
        (0..MAX_ROLES + 2).for_each(|number| demand.add_role(&role(number)));
        assert_eq!(demand.subscribed_roles().count(), MAX_ROLES);
        let last = [role(MAX_ROLES), role(MAX_ROLES + 1)];
        assert!(demand.rejected_roles().keys().eq(&last));
        demand.handle_subscribed(at(0));
        due_calls(&mut demand, 0);
        demand.remove_role(&role(7));
        due_calls(&mut demand, 60_000);
        assert!(demand.rejected_roles().keys().eq(&last[1..]));
        assert_eq!(demand.subscribed_roles().count(), MAX_ROLES);
    }

    #[test]
    fn new_demand_cancels_pending_suppress() {
        let mut demand = OfferDemand::new(Duration::from_secs(5), Duration::from_secs(120));
        demand.add_role("a");
        demand.handle_subscribed(at(0));
        due_calls(&mut demand, 0);
        demand.request_offers("a", at(100));
        assert_eq!(due_calls(&mut demand, 100), "revive[a]");
        demand.stop_requesting_offers("a", at(200));
        demand.request_offers("a", at(290));
        assert_eq!(due_calls(&mut demand, 310), "revive[a]");
        assert_eq!(demand.next_deadline(), Some(at(5310)));
    }
}
