//! Small tasks cannot pass a large one forever.

use crate::support::room::RoomCluster;
use serde_json::json;

const SMALL: usize = 0;
const LARGE: usize = 1;

/// A task of 3 CPUs waits on a full agent, and has declined the first CPU that became free.
fn waiting(small: &str, cpus: u32) -> RoomCluster {
    let mut cluster = RoomCluster::new(1);
    cluster.fill(small);
    cluster.subscribe("");
    cluster.request(LARGE, json!({"cpus": cpus, "pending": 1}));
    cluster.wait(4);
    cluster.end(0);
    cluster.decline(LARGE);
    cluster
}

#[test]
fn room_is_collected_until_the_task_fits() {
    let mut cluster = waiting("", 3);
    cluster.end(1);
    cluster.decline(LARGE);
    assert_eq!(cluster.offered(SMALL), 0);
    cluster.end(2);
    cluster.launch(LARGE, 0, 3);
    cluster.end(3);
    assert_eq!(cluster.offered(SMALL), 1);
    assert!(cluster.victims().is_empty());
}

#[test]
fn hold_ends_with_its_time_or_its_demand() {
    let mut cluster = waiting("", 3);
    cluster.wait(50);
    assert_eq!(cluster.offered(SMALL), 0);
    cluster.wait(12);
    assert_eq!(cluster.offered(SMALL), 1);

    let mut cluster = waiting("", 3);
    cluster.call(LARGE, "request", "");
    cluster.wait(1);
    assert_eq!(cluster.offered(SMALL), 1);
}

#[test]
fn nothing_is_held_for_a_task_that_fits_on_no_agent() {
    assert_eq!(waiting("", 5).offered(SMALL), 1);
}

#[test]
fn job_scheduler_is_offered_held_room_for_backfill() {
    assert_eq!(waiting("label=tepui.gateway:jobs", 3).offered(SMALL), 1);
}
