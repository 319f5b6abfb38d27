//! Tests of the session state machine: which calls and events it emits, and when.

use std::time::Duration;
use tepui_scheduler_machine::{
    Acknowledge, CallMode, Error, Event, EventDelivery, Instant, Result, Session, SessionConfig,
    SessionInput, SessionOutput, SubscribeError, SubscribeRequest, SubscriptionAction, call, v1,
};
use v1::scheduler::{self, Call, call::Type, event};

/// A session with a virtual clock and its most recent output.
struct SessionHarness {
    session: Session<&'static str>,
    now: Instant,
    last_output: SessionOutput<&'static str>,
}

impl SessionHarness {
    fn new(call_mode: CallMode) -> SessionHarness {
        let framework = v1::FrameworkInfo {
            roles: vec!["a".into(), "b".into()],
            capabilities: vec![v1::framework_info::Capability {
                r#type: Some(v1::framework_info::capability::Type::MultiRole as i32),
            }],
            ..Default::default()
        };
        let config = SessionConfig {
            masters: vec!["a:1".into(), "b:2".into()],
            framework,
            suppressed_roles: Vec::new(),
            calls: call_mode,
            acknowledge: Acknowledge::Automatic,
            reconcile: true,
            patience: Duration::from_secs(15),
        };
        SessionHarness {
            session: Session::new(config, 7).unwrap(),
            now: Instant::ZERO,
            last_output: SessionOutput::default(),
        }
    }

    fn step(&mut self, input: SessionInput<&'static str>) -> &mut SessionOutput<&'static str> {
        self.last_output = self.session.step(self.now, input);
        &mut self.last_output
    }

    /// Advances the clock to the session's next deadline and ticks.
    fn advance_to_deadline(&mut self) -> &mut SessionOutput<&'static str> {
        self.now = self.session.next_deadline().unwrap().max(self.now);
        self.step(SessionInput::Tick)
    }

    fn advance(&mut self, duration: Duration) {
        self.now = self.now + duration;
    }

    /// Takes the subscribe request from the most recent output.
    fn take_subscribe_request(&mut self) -> SubscribeRequest {
        match self.last_output.link.take() {
            Some(SubscriptionAction::Open(request)) => *request,
            other => panic!("{other:?}"),
        }
    }

    /// Simulates a master that accepts the pending subscription.
    fn subscribe(&mut self) -> &mut SessionOutput<&'static str> {
        self.step(SessionInput::Opened(vec!["a:1".into(), "b:2".into()]));
        self.step(SessionInput::Event(Box::new(scheduler::Event {
            r#type: Some(event::Type::Subscribed as i32),
            subscribed: Some(event::Subscribed {
                framework_id: v1::FrameworkId { value: "f".into() },
                heartbeat_interval_seconds: Some(2.0),
                master_info: None,
            }),
            ..Default::default()
        })))
    }

    fn receive_update(&mut self, uuid: &'static str) -> &mut SessionOutput<&'static str> {
        let status = v1::TaskStatus {
            task_id: v1::TaskId { value: "t".into() },
            agent_id: Some(v1::AgentId { value: "s".into() }),
            uuid: Some(uuid.into()),
            ..Default::default()
        };
        self.step(SessionInput::Event(Box::new(scheduler::Event {
            r#type: Some(event::Type::Update as i32),
            update: Some(event::Update { status }),
            ..Default::default()
        })))
    }

    fn complete_last_call(&mut self, result: Result<()>) -> &mut SessionOutput<&'static str> {
        let call_id = self.last_output.send.last().unwrap().number;
        self.step(SessionInput::Answered(call_id, result))
    }
}

fn sent_call_types(output: &SessionOutput<&'static str>) -> Vec<Type> {
    output.send.iter().map(|it| it.call.r#type()).collect()
}

fn suppressed_roles(subscribe: &Call) -> &[String] {
    &subscribe.subscribe.as_ref().unwrap().suppressed_roles
}

#[test]
fn update_is_acknowledged_after_it_is_consumed() {
    let mut harness = SessionHarness::new(CallMode::Streamed);
    harness.advance_to_deadline();
    harness.subscribe();
    let output = harness.receive_update("u");
    assert!(output.send.is_empty(), "{output:?}");
    let EventDelivery { event, receipt } = output.deliver.pop().unwrap();
    assert!(matches!(event, Event::Update(_)));
    let output = harness.step(SessionInput::Taken(receipt));
    assert_eq!(sent_call_types(output), [Type::Acknowledge]);
}

#[test]
fn http_calls_wait_for_subscription_and_are_sent_serially() {
    let mut harness = SessionHarness::new(CallMode::Answered);
    harness.step(SessionInput::Call(
        Box::new(call::revive(Vec::new())),
        "first",
    ));
    harness.advance_to_deadline();
    harness.step(SessionInput::Call(
        Box::new(call::reconcile(Vec::new())),
        "second",
    ));
    assert_eq!(sent_call_types(harness.subscribe()), [Type::Revive]);
    let output = harness.complete_last_call(Ok(()));
    assert_eq!(sent_call_types(output), [Type::Reconcile]);
    assert!(matches!(output.answer[..], [("first", Ok(()))]));
}

#[test]
fn lost_call_response_ends_the_subscription() {
    let mut harness = SessionHarness::new(CallMode::Answered);
    harness.advance_to_deadline();
    harness.subscribe();
    harness.advance(Duration::from_secs(3));
    harness.step(SessionInput::Call(
        Box::new(call::suppress(Vec::new())),
        "suppress",
    ));
    let output = harness.complete_last_call(Err(Error::Disconnected("lost".into())));
    assert!(matches!(
        output.answer[..],
        [("suppress", Err(Error::Disconnected(_)))]
    ));
    // The call may still be in flight, but it belongs to the previous subscription.
    let request = harness.take_subscribe_request();
    assert_eq!(request.master, "b:2");
    assert!(suppressed_roles(&request.subscribe).is_empty());
}

#[test]
fn resubscription_uses_latest_info_and_suppressed_roles() {
    for call_mode in [CallMode::Answered, CallMode::Streamed] {
        let mut harness = SessionHarness::new(call_mode);
        harness.advance_to_deadline();
        harness.subscribe();
        harness.advance(Duration::from_secs(3));
        harness.step(SessionInput::Call(Box::new(call::suppress(Vec::new())), ""));
        harness.complete_last_call(Ok(()));
        harness.step(SessionInput::Call(
            Box::new(call::revive(vec!["a".into()])),
            "",
        ));
        harness.complete_last_call(Ok(()));
        harness.step(SessionInput::Ended(Ok(())));
        let request = harness.take_subscribe_request();
        assert_eq!(suppressed_roles(&request.subscribe), ["b"]);
        assert_eq!(request.subscribe.framework_id.unwrap().value, "f");
        assert_eq!(sent_call_types(harness.subscribe()), [Type::Reconcile]);
        harness.complete_last_call(Ok(()));

        let info = v1::FrameworkInfo {
            name: "new".into(),
            ..Default::default()
        };
        let update = call::update_framework(info, vec!["*".into()]);
        harness.step(SessionInput::Call(Box::new(update), ""));
        harness.complete_last_call(Ok(()));
        harness.advance(Duration::from_secs(3));
        harness.step(SessionInput::Ended(Ok(())));
        let subscribe = harness.take_subscribe_request().subscribe;
        assert_eq!(suppressed_roles(&subscribe), ["*"]);
        let info = subscribe.subscribe.unwrap().framework_info;
        assert_eq!((&*info.name, &*info.id.unwrap().value), ("new", "f"));
    }
}

#[test]
fn heartbeat_timeout_applies_only_while_reading() {
    let mut harness = SessionHarness::new(CallMode::Streamed);
    harness.advance_to_deadline();
    harness.subscribe();
    assert!(matches!(
        harness.advance_to_deadline().deliver[..],
        [EventDelivery {
            event: Event::Disconnected { .. },
            ..
        }]
    ));
    assert_eq!(
        harness.now,
        Instant(7_000_000_000),
        "three heartbeats and one second"
    );
    assert_eq!(harness.take_subscribe_request().master, "b:2");

    harness.subscribe();
    let mut updates = 0;
    while harness.session.wants_events() {
        harness.receive_update("u");
        updates += 1;
    }
    assert!(updates > 64, "{updates}");
    assert_eq!(harness.session.next_deadline(), None);
}

#[test]
fn slow_framework_does_not_block_resubscription() {
    let mut harness = SessionHarness::new(CallMode::Streamed);
    harness.advance_to_deadline();
    harness.subscribe();
    while harness.session.wants_events() {
        harness.receive_update("u");
    }
    harness.advance(Duration::from_secs(2));
    let output = harness.step(SessionInput::Ended(Ok(())));
    assert!(
        output.deliver.is_empty(),
        "the framework is at its event limit"
    );
    assert_eq!(harness.take_subscribe_request().master, "b:2");
    assert!(harness.session.wants_events());
}

#[test]
fn leader_is_found_from_any_master() {
    let mut harness = SessionHarness::new(CallMode::Answered);
    harness.advance_to_deadline();
    assert_eq!(harness.take_subscribe_request().master, "a:1");
    let leader = SubscribeError::NotLeader(Some("c:3".into()));
    harness.step(SessionInput::NotOpened(leader));
    assert_eq!(harness.take_subscribe_request().master, "c:3");
    harness.step(SessionInput::NotOpened(SubscribeError::Unavailable(
        "down".into(),
    )));
    assert!(matches!(
        harness.last_output.link,
        Some(SubscriptionAction::Close)
    ));
    harness.advance_to_deadline();
    let request = harness.take_subscribe_request();
    assert_eq!(
        (&*request.master, request.dead.as_deref()),
        ("a:1", Some("c:3"))
    );
    harness.advance_to_deadline();
    assert!(
        matches!(harness.last_output.link, Some(SubscriptionAction::Close)),
        "the attempt should time out"
    );
}

#[test]
fn teardown_ends_the_session_once_confirmed() {
    let mut harness = SessionHarness::new(CallMode::Answered);
    harness.advance_to_deadline();
    harness.subscribe();
    harness.step(SessionInput::Call(Box::new(call::teardown()), "teardown"));
    let call_id = harness.last_output.send[0].number;
    // The stream may end before the response arrives.
    assert!(harness.step(SessionInput::Ended(Ok(()))).link.is_none());
    let output = harness.step(SessionInput::Answered(call_id, Ok(())));
    assert!(matches!(output.over, Some(Ok(()))));
    assert!(matches!(output.answer[..], [("teardown", Ok(()))]));

    let mut harness = SessionHarness::new(CallMode::Streamed);
    harness.advance_to_deadline();
    harness.subscribe();
    harness.advance(Duration::from_secs(3));
    harness.step(SessionInput::Call(Box::new(call::teardown()), "teardown"));
    assert!(
        harness.complete_last_call(Ok(())).over.is_none(),
        "the teardown is written but not confirmed"
    );
    harness.step(SessionInput::Ended(Err(Error::Disconnected(
        "broken".into(),
    ))));
    harness.take_subscribe_request();
    assert_eq!(
        sent_call_types(harness.subscribe()),
        [Type::Teardown],
        "the lost teardown is sent again"
    );
    harness.complete_last_call(Ok(()));
    let output = harness.step(SessionInput::Ended(Ok(())));
    assert!(matches!(output.over, Some(Ok(()))));
}
