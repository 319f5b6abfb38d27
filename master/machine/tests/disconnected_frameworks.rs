//! Tests the limit on disconnected frameworks whose failover timeout is years long.

use crate::support::MasterHarness;

/// Number of disconnected frameworks without tasks that the master keeps.
const MAX_DISCONNECTED: usize = 1000;

fn subscribe_and_disconnect(harness: &mut MasterHarness, name: &str) {
    let _ = harness.run(&format!("subscribe {name} failover=1000000000"));
    let _ = harness.run(&format!("disconnect {name}"));
}

fn live_frameworks(harness: &MasterHarness) -> Vec<&str> {
    let all = harness.replica.frameworks();
    all.map(|(id, _)| id.as_str()).collect()
}

#[test]
fn oldest_disconnected_framework_without_tasks_is_evicted() {
    let mut harness = MasterHarness::new();
    let _ = harness.start_term();
    let _ = harness.run("agent a1");
    let _ = harness.run("subscribe worker failover=1000000000");
    harness.advance(std::time::Duration::from_secs(2));
    let _ = harness.run("accept worker @m1-S0 | launch t1 cpus:1;mem:32 agent=m1-S0");
    let _ = harness.run("disconnect worker");
    for index in 1..=MAX_DISCONNECTED {
        harness.advance(std::time::Duration::from_millis(1));
        subscribe_and_disconnect(&mut harness, &format!("c{index}"));
    }
    assert_eq!(
        live_frameworks(&harness).len(),
        1 + MAX_DISCONNECTED,
        "the first framework has a task and does not count toward the limit"
    );

    // The oldest reconnects briefly, so the next oldest is evicted instead.
    let _ = harness.run("subscribe again id=m1-0001 failover=1000000000");
    subscribe_and_disconnect(&mut harness, "one-more");
    let _ = harness.run("disconnect again");
    assert_eq!(live_frameworks(&harness).len(), 1 + MAX_DISCONNECTED);
    assert_eq!(
        live_frameworks(&harness)[..3],
        ["m1-0000", "m1-0001", "m1-0003"]
    );

    // A new leader keeps the same eviction order, and does not count frameworks that were connected
    // at the failover.
    let _ = harness.run("subscribe stays failover=1000000000");
    let _ = harness.start_term();
    subscribe_and_disconnect(&mut harness, "after");
    assert_eq!(
        live_frameworks(&harness)[..3],
        ["m1-0000", "m1-0001", "m1-0004"]
    );
    assert_eq!(live_frameworks(&harness).len(), 2 + MAX_DISCONNECTED);

    // Frameworks that never resubscribe with the new leader count toward the limit long before
    // their failover timeout.
    harness.advance(std::time::Duration::from_secs(30 * 60));
    assert_eq!(live_frameworks(&harness).len(), 1 + MAX_DISCONNECTED);
    assert_eq!(
        live_frameworks(&harness)[..3],
        ["m1-0000", "m1-0001", "m1-0005"]
    );
}
