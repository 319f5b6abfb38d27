//! Tests the pauses with which a new leader adds recovered agents to its allocator.

use std::time::Duration;

use crate::support::{MasterHarness, command};
use tepui_master_machine::input::MasterInput;

/// Steps the state machine, and returns the time until its next deadline.
fn tick(harness: &mut MasterHarness) -> Duration {
    let _ = harness.step(MasterInput::Tick);
    let deadline = harness.machine().next_deadline().expect("a deadline");
    deadline.saturating_since(harness.now)
}

#[test]
fn recovered_agents_are_loaded_with_pauses_only_at_first() {
    let mut harness = MasterHarness::new();
    let _ = harness.start_term();
    for index in 0..200 {
        let line = format!("agent a{index} term=1 host=h{index} addr=10.0.0.{index}:5051");
        let input = command::parse_input(&mut harness, &line).expect("valid command");
        let _ = harness.step(input);
    }
    let _ = harness.start_term();
    assert!(!tick(&mut harness).is_zero());

    harness.now = harness.now + Duration::from_millis(500);
    assert!(tick(&mut harness).is_zero());
    // No pause is needed to finish.
    assert!((0..20).any(|_| !tick(&mut harness).is_zero()));
}
