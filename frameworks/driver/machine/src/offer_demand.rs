//! When a framework wants offers: SUPPRESS, REVIVE, and roles that come and go.
//!
//! Each role wants offers as long as something of it waits for one. An offer that was of no use is
//! refused for long, since the same will be of no use again; whatever new is wanted makes REVIVE forget
//! all that was refused. REVIVE is said at once, then at most each [`GAP`], and once more after
//! a while for what still waits then: something may have changed that no offer tells.
//!
//! Masters refuse a framework as a whole for one role that it may not have. So such roles are left out, and named again
//! after a while: what is of them waits, and everything else goes on.

use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tepui_model::{
    framework::{MAX_LEVELS, MAX_ROLES},
    time::Instant,
    wire::{Filters, FrameworkInfo, scheduler::Call},
};
use tepui_scheduler_machine::call;

/// Between two REVIVEs, however much is newly wanted.
const GAP: Duration = Duration::from_millis(50);
/// Nothing is wanted for so long before SUPPRESS says so: something new may come at once. Until then whatever a task
/// leaves behind is offered, for nothing.
const LINGER: Duration = Duration::from_millis(100);

/// Roles that were refused are named again after this time: rules of masters change.
const REFUSED: Duration = Duration::from_secs(60);

/// Roles that the masters do not take, and why.
pub type Refused = Arc<BTreeMap<String, String>>;

/// Whether the reason of a refusal names a role.
pub fn is_named(role: &str, reason: &str) -> bool {
    reason.contains(&format!("'{role}'"))
}

/// What the roles of a framework want.
#[derive(Clone, Debug)]
pub struct Appetite {
    repeat: Duration,
    refusal: Duration,
    roles: BTreeMap<String, Hunger>,
    refused: Refused,
    /// When these are told again.
    retry: Option<Instant>,
    /// How many the others are, and the levels of their names together: masters take so many of one framework.
    size: (usize, usize),
    /// The masters are to be told which roles there are.
    roles_changed: bool,
    /// When REVIVE was last said.
    revived: Option<Instant>,
    /// Nothing is due before: so that nobody looks at every role each time.
    next: Option<Instant>,
}

#[derive(Clone, Debug, Default)]
struct Hunger {
    /// Something waits for offers.
    wants: bool,
    /// What the masters believe, if they were told.
    known: Option<bool>,
    /// REVIVE is due then.
    revive: Option<Instant>,
    /// SUPPRESS is due then.
    suppress: Option<Instant>,
    /// The next REVIVE is the last one until something new is wanted.
    is_repetition: bool,
}

impl Appetite {
    /// REVIVE is repeated after `repeat`; offers are refused for `refusal`.
    pub fn new(repeat: Duration, refusal: Duration) -> Appetite {
        Appetite {
            repeat,
            refusal,
            roles: BTreeMap::new(),
            refused: Refused::default(),
            retry: None,
            size: (0, 0),
            roles_changed: false,
            revived: None,
            next: None,
        }
    }

    /// How long not to be offered the same again, for DECLINE and for what an ACCEPT leaves.
    pub fn filters(&self) -> Filters {
        Filters {
            refuse_seconds: Some(self.refusal.as_secs_f64()),
        }
    }

    /// The framework's roles, in order.
    pub fn roles(&self) -> impl Iterator<Item = &String> {
        self.roles.keys()
    }

    /// Those of them that the masters are told.
    pub fn told(&self) -> impl Iterator<Item = &String> {
        self.roles.keys().filter(|it| !self.is_refused(it))
    }

    /// The others, and why.
    pub fn refused(&self) -> &Refused {
        &self.refused
    }

    fn is_refused(&self, role: &str) -> bool {
        self.refused.contains_key(role)
    }

    /// The framework has this role. New ones want nothing.
    pub fn join(&mut self, role: &str) {
        if !self.roles.contains_key(role) {
            self.roles.insert(role.to_owned(), Hunger::default());
            self.admit(role);
        }
    }

    /// Nothing of the framework is of this role any more.
    pub fn leave(&mut self, role: &str) {
        if self.roles.remove(role).is_none() {
            return;
        }
        match self.is_refused(role) {
            true => drop(Arc::make_mut(&mut self.refused).remove(role)),
            false => self.withdraw(role),
        }
    }

    /// The masters are to be told a role, if there is room for it.
    fn admit(&mut self, role: &str) {
        let size = (self.size.0 + 1, self.size.1 + levels(role));
        if size.0 > MAX_ROLES || size.1 > MAX_LEVELS {
            let reason = format!(
                "the masters take {MAX_ROLES} roles of one framework, and others were there before '{role}'"
            );
            Arc::make_mut(&mut self.refused).insert(role.to_owned(), reason);
            return;
        }
        self.size = size;
        self.roles_changed = true;
    }

    /// They are not to be told it any more.
    fn withdraw(&mut self, role: &str) {
        self.size = (self.size.0 - 1, self.size.1 - levels(role));
        self.roles_changed = true;
    }

    /// The masters refuse the framework, or another description of it. They are not told the roles any more that the
    /// reason names.
    pub fn refuse(&mut self, reason: &str, now: Instant) {
        let named = self.told().filter(|it| is_named(it, reason));
        let named: Vec<String> = named.cloned().collect();
        if named.is_empty() {
            return;
        }
        for role in named {
            self.withdraw(&role);
            Arc::make_mut(&mut self.refused).insert(role, reason.to_owned());
        }
        // Whatever was said since with such a role in it was void.
        self.subscribed(now);
    }

    /// Tells refused roles again when their time has come.
    fn try_again(&mut self, now: Instant) {
        if self.retry.is_some_and(|it| it <= now) {
            self.retry = None;
            for role in std::mem::take(&mut self.refused).keys() {
                self.admit(role);
            }
            self.wake(now);
        }
        if self.retry.is_none() && !self.refused.is_empty() {
            self.retry = Some(now + REFUSED);
        }
    }

    /// Something new waits for offers: what was refused before may do now.
    pub fn want(&mut self, role: &str, now: Instant) {
        self.join(role);
        let due = self.revived.map_or(now, |it| now.max(it + GAP));
        if let Some(hunger) = self.roles.get_mut(role) {
            hunger.wants = true;
            hunger.suppress = None;
            hunger.is_repetition = false;
            let before = hunger.revive.filter(|it| *it <= due);
            hunger.revive = before.or(Some(due));
            self.wake(due);
        }
    }

    /// Nothing waits for offers any more.
    pub fn enough(&mut self, role: &str, now: Instant) {
        if let Some(hunger) = self.roles.get_mut(role)
            && hunger.wants
        {
            hunger.wants = false;
            hunger.revive = None;
            hunger.suppress = Some(now + LINGER);
            self.wake(now + LINGER);
        }
    }

    fn wake(&mut self, at: Instant) {
        self.next = Some(self.next.map_or(at, |it| it.min(at)));
    }

    /// The masters are reached, and may know of nothing.
    pub fn subscribed(&mut self, now: Instant) {
        self.roles_changed = true;
        self.revived = None;
        for hunger in self.roles.values_mut() {
            hunger.known = None;
            match hunger.wants {
                true => hunger.revive = Some(now),
                false => hunger.suppress = Some(now),
            }
        }
        self.wake(now);
    }

    /// What is to be said now. To be asked while the masters are reached. `info` is who the framework is;
    /// its roles are filled in.
    pub fn due(&mut self, now: Instant, info: impl FnOnce() -> FrameworkInfo) -> Vec<Call> {
        self.try_again(now);
        let mut calls = Vec::new();
        if std::mem::take(&mut self.roles_changed) {
            let mut info = info();
            info.roles = self.told().cloned().collect();
            let suppressed = self.told().filter(|it| !self.roles[*it].wants).cloned();
            calls.push(call::update_framework(info, suppressed.collect()));
            for hunger in self.roles.values_mut() {
                hunger.known = Some(hunger.wants);
            }
        }
        let is_due = |it: Option<Instant>| it.is_some_and(|it| it <= now);
        if !is_due(self.next) {
            return calls;
        }
        let (mut suppress, mut revive) = (Vec::new(), Vec::new());
        let refused = &self.refused;
        let told = self.roles.iter_mut();
        for (role, hunger) in told.filter(|(role, _)| !refused.contains_key(*role)) {
            if is_due(hunger.suppress) {
                hunger.suppress = None;
                if hunger.known.replace(false) != Some(false) {
                    suppress.push(role.clone());
                }
            }
            if is_due(hunger.revive) {
                let is_last = std::mem::replace(&mut hunger.is_repetition, true);
                hunger.revive = (!is_last).then(|| now + self.repeat);
                hunger.known = Some(true);
                revive.push(role.clone());
            }
        }
        if !suppress.is_empty() {
            calls.push(call::suppress(suppress));
        }
        if !revive.is_empty() {
            self.revived = Some(now);
            calls.push(call::revive(revive));
        }
        let told = self.told().filter_map(|it| self.roles.get(it));
        let due = told.flat_map(|it| [it.suppress, it.revive]);
        self.next = due.flatten().min();
        calls
    }

    /// When something is due, or a little before.
    pub fn next_deadline(&self) -> Option<Instant> {
        self.next.into_iter().chain(self.retry).min()
    }
}

fn levels(role: &str) -> usize {
    role.split('/').count()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fmt::Write as _;

    /// What is said at a time, in milliseconds.
    fn said(appetite: &mut Appetite, ms: u64) -> String {
        let mut text = String::new();
        for it in appetite.due(at(ms), FrameworkInfo::default) {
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
    fn what_is_new_is_wanted_at_once_but_not_too_often() {
        let mut it = Appetite::new(Duration::from_secs(5), Duration::from_secs(120));
        it.join("a");
        it.subscribed(at(0));
        assert_eq!(said(&mut it, 0), "update[a][a]");
        it.want("a", at(10));
        assert_eq!(said(&mut it, 10), "revive[a]");
        it.want("a", at(11));
        it.want("b", at(12));
        assert_eq!(said(&mut it, 12), "update[a, b][]");
        assert_eq!(it.next_deadline(), Some(at(60)));
        assert_eq!(said(&mut it, 60), "revive[a, b]");
        it.enough("b", at(61));
        assert_eq!(said(&mut it, 160), "");
        assert_eq!(said(&mut it, 161), "suppress[b]");
        // Once more, and then the masters are left alone.
        assert_eq!(said(&mut it, 5060), "revive[a]");
        assert_eq!(it.next_deadline(), None);
        it.leave("b");
        it.subscribed(at(9000));
        assert_eq!(said(&mut it, 9000), "update[a][] revive[a]");
    }

    #[test]
    fn a_role_that_is_refused_keeps_nobody_else_out() {
        let mut it = Appetite::new(Duration::from_secs(500), Duration::from_secs(120));
        ["a", "b", "c"].iter().for_each(|role| it.join(role));
        it.refuse(
            "framework_info.roles: 'b' is not in the master's --roles",
            at(0),
        );
        assert_eq!(it.told().collect::<Vec<_>>(), ["a", "c"]);
        it.subscribed(at(0));
        it.want("a", at(0));
        it.want("b", at(0));
        assert_eq!(said(&mut it, 0), "update[a, c][c] revive[a]");
        assert!(it.refused()["b"].contains("--roles"));
        it.refuse("something else is wrong", at(10));
        assert_eq!(it.refused().len(), 1);
        // Somebody may have changed the rules.
        assert_eq!(it.next_deadline(), Some(at(60_000)));
        assert_eq!(said(&mut it, 60_000), "update[a, b, c][c] revive[b]");
        it.refuse("'b' is still not permitted", at(60_001));
        assert_eq!(said(&mut it, 60_001), "update[a, c][c] revive[a]");
        it.leave("b");
        assert!(it.refused().is_empty());
    }

    #[test]
    fn more_roles_than_masters_take_wait_for_a_place() {
        let mut it = Appetite::new(Duration::from_secs(500), Duration::from_secs(120));
        let role = |number: usize| format!("r{number:04}");
        (0..MAX_ROLES + 2).for_each(|number| it.join(&role(number)));
        assert_eq!(it.told().count(), MAX_ROLES);
        let last = [role(MAX_ROLES), role(MAX_ROLES + 1)];
        assert!(it.refused().keys().eq(&last));
        it.subscribed(at(0));
        said(&mut it, 0);
        it.leave(&role(7));
        said(&mut it, 60_000);
        assert!(it.refused().keys().eq(&last[1..]));
        assert_eq!(it.told().count(), MAX_ROLES);
    }

    #[test]
    fn who_wants_something_again_soon_never_stopped() {
        let mut it = Appetite::new(Duration::from_secs(5), Duration::from_secs(120));
        it.join("a");
        it.subscribed(at(0));
        said(&mut it, 0);
        it.want("a", at(100));
        assert_eq!(said(&mut it, 100), "revive[a]");
        it.enough("a", at(200));
        it.want("a", at(290));
        assert_eq!(said(&mut it, 310), "revive[a]");
        assert_eq!(it.next_deadline(), Some(at(5310)));
    }
}
