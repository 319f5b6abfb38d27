//! Tests of the state service client: routing, retries, write marks and elections.

use std::time::Duration;
use tepui_scheduler_machine::{
    Error, Instant,
    state::{
        AttemptFailure, ElectionAction, ElectionEvent, RequestAction, RequestAttempt, RequestInput,
        RequestRouter, RoutedRequest, next_election_action,
    },
};

struct RouterHarness {
    router: RequestRouter,
    now: Instant,
}

impl RouterHarness {
    fn new() -> RouterHarness {
        let masters = ["a:1", "b:2"].map(str::to_owned);
        RouterHarness {
            router: RequestRouter::new(&masters, 7).unwrap(),
            now: Instant::ZERO,
        }
    }

    /// Steps with `input`, skips any backoff, and returns the next attempt.
    fn send(&mut self, request: &mut RoutedRequest, input: RequestInput) -> RequestAttempt {
        let mut output = self.router.step(self.now, request, input);
        loop {
            match output {
                RequestAction::Send(attempt) => return attempt,
                RequestAction::Wait(due) => {
                    self.now = due;
                    output = self.router.step(self.now, request, RequestInput::Due);
                }
                RequestAction::Over(error) => panic!("{error}"),
            }
        }
    }

    fn deadline(&self) -> Instant {
        self.now + Duration::from_secs(30)
    }
}

fn attempt_failed(generation: u64, was_sent: bool) -> RequestInput {
    let cause = "no answer".to_owned();
    let failure = AttemptFailure {
        problem: cause,
        asked: was_sent,
        dead: true,
    };
    RequestInput::Lost(generation, failure)
}

#[test]
fn retried_write_keeps_its_mark_and_sets_repeated() {
    let mut harness = RouterHarness::new();
    harness.router.observe_revision(5);
    let mut write = harness.router.new_write(harness.deadline());
    let first = harness.send(&mut write, RequestInput::Due);
    let mark = first.mark.unwrap();
    assert_eq!((mark.repeated, mark.seen_revision), (false, 5));
    harness.router.observe_revision(9);

    let redirect = RequestInput::NotLeader(first.way, "b:2".to_owned());
    let second = harness.send(&mut write, redirect);
    assert_eq!(second.master, "b:2");
    assert_eq!(
        second.mark.as_ref(),
        Some(&mark),
        "a redirected write is not a repeat"
    );

    let third = harness.send(&mut write, attempt_failed(second.way, false));
    assert_eq!(
        third.mark.as_ref(),
        Some(&mark),
        "an unsent write is not a repeat"
    );
    let fourth = harness
        .send(&mut write, attempt_failed(third.way, true))
        .mark
        .unwrap();
    assert!(fourth.repeated);
    assert_eq!((&fourth.id, fourth.seen_revision), (&mark.id, 5));

    let mut other = harness.router.new_write(harness.deadline());
    let other = harness.send(&mut other, RequestInput::Due).mark.unwrap();
    assert_ne!(other.id, mark.id);
}

#[test]
fn concurrent_failures_switch_master_once() {
    let mut harness = RouterHarness::new();
    let mut first = harness.router.new_read(harness.deadline());
    let mut second = harness.router.new_read(harness.deadline());
    let generation = harness.send(&mut first, RequestInput::Due).way;
    assert_eq!(harness.send(&mut second, RequestInput::Due).way, generation);
    assert_eq!(
        harness
            .send(&mut first, attempt_failed(generation, true))
            .master,
        "b:2"
    );
    assert_eq!(
        harness
            .send(&mut second, attempt_failed(generation, true))
            .master,
        "b:2"
    );
}

#[test]
fn request_fails_at_deadline_with_last_error() {
    let mut harness = RouterHarness::new();
    let mut request = harness.router.new_read(harness.deadline());
    let mut input = RequestInput::Due;
    let error = loop {
        match harness.router.step(harness.now, &mut request, input) {
            RequestAction::Send(attempt) => {
                harness.now = attempt.until;
                input = attempt_failed(attempt.way, true);
            }
            RequestAction::Wait(due) => {
                harness.now = due;
                input = RequestInput::Due;
            }
            RequestAction::Over(error) => break error,
        }
    };
    assert!(matches!(error, Error::Disconnected(cause) if cause == "no answer"));
    assert!(harness.now <= Instant::ZERO + Duration::from_secs(30));
}

#[test]
fn candidate_leads_only_while_its_lease_is_held() {
    let proposed = |version, is_held| ElectionEvent::Proposed {
        lease: 'l',
        is_held,
        version,
    };
    assert!(matches!(
        next_election_action(ElectionEvent::Granted(Ok('l'))),
        ElectionAction::Propose('l')
    ));
    assert!(matches!(
        next_election_action(proposed(Ok(Some(3)), true)),
        ElectionAction::Lead('l', 3)
    ));
    assert!(matches!(
        next_election_action(proposed(Ok(Some(3)), false)),
        ElectionAction::Watch
    ));
    assert!(matches!(
        next_election_action(proposed(Ok(None), true)),
        ElectionAction::Withdraw('l')
    ));
    let unknown = Err(Error::Unknown(String::new()));
    assert!(matches!(
        next_election_action(proposed(unknown, true)),
        ElectionAction::Watch
    ));
    let rejected = Error::Rejected {
        status: 403,
        message: String::new(),
    };
    assert!(matches!(
        next_election_action::<char>(ElectionEvent::Granted(Err(rejected))),
        ElectionAction::Fail(_)
    ));
}
