//! Decides which certificates to order and when, and tells users how each is doing.

use crate::{
    Attempt, Certificate, Change, MAX_CERTIFICATES, Origin, Store,
    api::{Row, State},
};
use std::collections::BTreeSet;

const MINUTE: u64 = 60;
const HOUR: u64 = 60 * MINUTE;
/// The waits after refused orders. Let's Encrypt allows five failed validations of a host in an hour.
const REFUSAL_DELAYS: [u64; 6] = [MINUTE, 5 * MINUTE, 20 * MINUTE, HOUR, 3 * HOUR, MAX_DELAY];
const MAX_DELAY: u64 = 6 * HOUR;
/// The first and the longest wait while the CA does not answer.
const OUTAGE_DELAYS: (u64, u64) = (5, 10 * MINUTE);
/// Let's Encrypt allows 300 orders in three hours. This many at once and then one in
/// [`ORDER_INTERVAL`] stay below that.
const ORDER_BURST: u64 = 100;
const ORDER_INTERVAL: u64 = MINUTE;
/// A certificate that nothing renews is expiring for at most this long.
const WARNING_TIME: u64 = 14 * 24 * HOUR;
const MAX_PROBLEM_CHARS: usize = 500;

/// The hosts of the routes with `https`.
pub type Wanted = BTreeSet<String>;

/// Why a try did not end with a certificate.
#[derive(Debug)]
pub enum Failure {
    /// The CA has refused. That ends the order, and counts toward its limits.
    Refused(String),
    /// The CA gave no answer. The order goes on.
    Interrupted(String),
}

impl Attempt {
    /// Records a failure. `outages` counts the interruptions in a row before it.
    pub fn fail(&mut self, failure: Failure, outages: u32, now: u64) {
        let (delay, problem) = match failure {
            Failure::Refused(problem) => {
                let delay = REFUSAL_DELAYS
                    .get(self.failures as usize)
                    .unwrap_or(&MAX_DELAY);
                (self.order, self.failures) = (None, self.failures.saturating_add(1));
                (*delay, problem)
            }
            Failure::Interrupted(problem) => {
                let (first, longest) = OUTAGE_DELAYS;
                (longest.min(first << outages.min(16)), problem)
            }
        };
        let problem = problem
            .chars()
            .map(|letter| if letter.is_control() { ' ' } else { letter });
        self.problem = Some(problem.take(MAX_PROBLEM_CHARS).collect());
        self.retry_at = now + delay;
    }

    /// A time that is too far ahead comes from a wrong clock.
    fn is_due(&self, now: u64) -> bool {
        self.retry_at <= now || self.retry_at > now + MAX_DELAY
    }
}

/// Spaces new orders out. Its times are seconds since any fixed start.
#[derive(Debug, Default)]
pub struct Pace {
    paid_until: u64,
}

impl Pace {
    /// Returns whether an order may be placed, and counts it if so.
    pub fn admit(&mut self, elapsed: u64) -> bool {
        let next = self.paid_until.max(elapsed) + ORDER_INTERVAL;
        let is_admitted = next <= elapsed + ORDER_BURST * ORDER_INTERVAL;
        if is_admitted {
            self.paid_until = next;
        }
        is_admitted
    }
}

impl Store {
    /// Returns the hosts whose certificates come from the CA. An HTTP challenge proves no wildcard.
    pub fn orderable<'a>(&self, wanted: &'a Wanted) -> impl Iterator<Item = &'a String> {
        let has_account = self.account.is_some();
        wanted
            .iter()
            .filter(move |host| has_account && !host.starts_with('*'))
    }

    /// A certificate of an earlier directory is replaced, since that may have been one for tests.
    fn needs_order(&self, host: &str, now: u64) -> bool {
        let directory = self.account.as_ref().map(|account| &account.directory);
        let is_current = |certificate: &Certificate| {
            certificate.directory.is_none() || certificate.directory.as_ref() == directory
        };
        !self
            .covering(host)
            .any(|certificate| is_current(certificate) && now < certificate.renew_at())
    }

    /// Returns the hosts to work on now.
    pub fn due<'a>(&self, wanted: &'a Wanted, now: u64) -> Vec<&'a String> {
        let issued = self
            .certificates
            .keys()
            .filter(|(_, origin)| *origin == Origin::Acme);
        let has_room = issued.count() < MAX_CERTIFICATES;
        let is_due = |host: &&String| {
            self.needs_order(host, now)
                && self
                    .attempts
                    .get(*host)
                    .is_none_or(|attempt| attempt.is_due(now))
                && (has_room
                    || self
                        .certificates
                        .contains_key(&((*host).clone(), Origin::Acme)))
        };
        self.orderable(wanted).filter(is_due).collect()
    }

    /// Returns the changes that remove what no route needs. A valid certificate and a running delay
    /// stay, in case the route returns.
    pub fn obsolete(&self, wanted: &Wanted, now: u64) -> Vec<Change> {
        let attempts = self.attempts.iter().filter(|(host, attempt)| {
            attempt.is_due(now) && !(wanted.contains(*host) && self.needs_order(host, now))
        });
        let expired = self
            .certificates
            .iter()
            .filter(|((name, origin), certificate)| {
                *origin == Origin::Acme && certificate.not_after < now && !wanted.contains(name)
            });
        let attempts = attempts.map(|(host, _)| Change::SetAttempt(host.clone(), None));
        attempts
            .chain(expired.map(|((name, _), _)| Change::Discard(name.clone())))
            .collect()
    }

    /// Describes each certificate, and each wanted host that has none of its own but needs one.
    pub fn rows(&self, wanted: &Wanted, now: u64) -> Vec<Row> {
        let ordered: BTreeSet<&String> = self
            .orderable(wanted)
            .filter(|host| self.needs_order(host, now))
            .collect();
        let mut rows = Vec::new();
        for ((name, origin), certificate) in &self.certificates {
            let is_renewed = *origin == Origin::Acme && ordered.contains(name);
            let is_needed = *origin == Origin::Added || wanted.contains(name);
            let state = if certificate.not_after < now {
                State::Expired
            } else if is_needed
                && !is_renewed
                && now >= certificate.renew_at()
                && certificate.not_after - now <= WARNING_TIME
            {
                State::Expiring
            } else {
                State::Valid
            };
            let row = Row {
                hosts: certificate.hosts.clone(),
                origin: Some(*origin),
                issuer: Some(certificate.issuer.clone()),
                expires_at: Some(certificate.not_after),
                state,
                problem: None,
                retry_at: None,
            };
            rows.push(if is_renewed {
                self.with_attempt(row, name)
            } else {
                row
            });
        }
        for host in wanted.iter().filter(|host| {
            !self
                .certificates
                .contains_key(&((*host).clone(), Origin::Acme))
        }) {
            let row = Row {
                hosts: vec![host.clone()],
                origin: None,
                issuer: None,
                expires_at: None,
                state: State::Missing,
                problem: None,
                retry_at: None,
            };
            if ordered.contains(host) {
                rows.push(self.with_attempt(row, host));
            } else if self.best_for(host).is_none() {
                let problem = if host.starts_with('*') {
                    "a wildcard cannot be ordered"
                } else {
                    "no ACME directory is set"
                };
                rows.push(Row {
                    problem: Some(problem.to_owned()),
                    ..row
                });
            }
        }
        rows.sort_by(|one, other| one.hosts.cmp(&other.hosts));
        rows
    }

    fn with_attempt(&self, row: Row, host: &str) -> Row {
        match self
            .attempts
            .get(host)
            .filter(|attempt| attempt.problem.is_some())
        {
            Some(attempt) => Row {
                state: State::Failing,
                problem: attempt.problem.clone(),
                retry_at: Some(attempt.retry_at),
                ..row
            },
            None => Row {
                state: State::Ordering,
                ..row
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Account, Order, Private};

    fn store(certificates: &[(&str, Option<&str>)]) -> Store {
        let private = || Private(String::new());
        let certificate = |(host, directory): &(&str, Option<&str>)| Certificate {
            hosts: vec![(*host).to_owned()],
            issuer: String::new(),
            not_before: 0,
            not_after: 90,
            directory: directory.map(str::to_owned),
            pem: private(),
        };
        let certificates = certificates.iter().map(certificate);
        Store {
            account: Some(Account {
                directory: "ca".to_owned(),
                email: None,
                ca: None,
                thumbprint: String::new(),
                credentials: private(),
            }),
            certificates: certificates
                .map(|one| ((one.name().to_owned(), one.origin()), one))
                .collect(),
            ..Store::default()
        }
    }

    fn wanted(hosts: &[&str]) -> Wanted {
        hosts.iter().map(|host| (*host).to_owned()).collect()
    }

    #[test]
    fn a_host_is_ordered_when_it_lacks_a_certificate_with_a_third_of_its_life_left() {
        let mut store = store(&[
            ("a.org", Some("ca")),
            ("*.b.org", None),
            ("c.org", Some("staging")),
        ]);
        let wanted = wanted(&["a.org", "www.b.org", "c.org", "d.org", "*.e.org"]);
        assert_eq!(store.due(&wanted, 59), ["c.org", "d.org"]);
        assert_eq!(
            store.due(&wanted, 60),
            ["a.org", "c.org", "d.org", "www.b.org"]
        );
        let states: Vec<&str> = store
            .rows(&wanted, 59)
            .iter()
            .map(|row| row.state.name())
            .collect();
        assert_eq!(
            states,
            ["valid", "missing", "valid", "ordering", "ordering"]
        );
        store.account = None;
        assert!(store.due(&wanted, 60).is_empty());
        assert_eq!(store.rows(&wanted, 60)[2].state, State::Expiring);
    }

    #[test]
    fn refusals_stay_below_five_in_an_hour_and_an_outage_keeps_the_order() {
        let order = Some(Order {
            url: String::new(),
            key: Private(String::new()),
        });
        let mut attempt = Attempt {
            order: order.clone(),
            ..Attempt::default()
        };
        attempt.fail(Failure::Interrupted("down".to_owned()), 40, 0);
        assert_eq!(
            (&attempt.order, attempt.failures, attempt.retry_at),
            (&order, 0, 600)
        );
        let mut times = Vec::new();
        for _ in 0..20 {
            times.push(attempt.retry_at);
            attempt.fail(Failure::Refused("no".to_owned()), 0, attempt.retry_at);
        }
        assert!(attempt.order.is_none() && times.windows(5).all(|five| five[4] - five[0] > HOUR));
        assert!(!attempt.is_due(attempt.retry_at - 1) && attempt.is_due(0));
    }

    #[test]
    fn new_orders_stay_below_300_in_three_hours() {
        let mut pace = Pace::default();
        let admitted = (0..3 * HOUR).filter(|second| pace.admit(*second)).count();
        assert!((250..300).contains(&admitted), "{admitted}");
    }

    #[test]
    fn a_certificate_without_a_route_stays_until_it_expires() {
        let store = store(&[("a.org", Some("ca")), ("b.org", None)]);
        assert!(
            store.obsolete(&wanted(&[]), 90).is_empty()
                && store.obsolete(&wanted(&["a.org"]), 91).is_empty()
        );
        assert!(
            matches!(&store.obsolete(&wanted(&[]), 91)[..], [Change::Discard(name)] if name == "a.org")
        );
    }
}
