//! Tests what a new leader reports from the stored records.

use crate::support::{SchedulerHarness, settings};
use bytes::Bytes;
use serde_json::{Value, json};
use tepui_framework_machine::Scheduler;
use tepui_marathon_machine::api::{self, ApiAction, ApiSnapshot, ClientInfo, ServerInfo};
use tepui_model::wire::TaskState;

fn first_task(world: &SchedulerHarness) -> Value {
    let snapshot = ApiSnapshot {
        view: world.scheduler.view(),
        ..ApiSnapshot::default()
    };
    let request = http::Request::get("/v2/tasks").body(Bytes::new()).unwrap();
    match api::handle(
        &ServerInfo::default(),
        &snapshot,
        &ClientInfo::default(),
        &request,
    ) {
        ApiAction::Respond(response) => {
            serde_json::from_slice::<Value>(response.body()).unwrap()["tasks"][0].take()
        }
        _ => panic!("expected an immediate response"),
    }
}

#[test]
fn unreachable_task_keeps_its_endpoint_across_a_failover() {
    let mut world = SchedulerHarness::new(settings());
    world.subscribe();
    let resources = "cpus:8;mem:4096;disk:4096;ports:[31000-31000]";
    world.cluster.add_agent("a", resources, "rack:a");
    world.put_app("/web", json!({ "cmd": "true" }), "");
    world.run_until_idle();
    let mut expected = first_task(&world);
    assert_eq!(expected["ports"], json!([31000]));
    expected["state"] = "TASK_UNREACHABLE".into();

    let task = expected["id"].as_str().unwrap();
    world
        .cluster
        .set_task_state(task, TaskState::TaskUnreachable, "");
    world.deliver_status_updates();
    assert_eq!(first_task(&world), expected);
    world.fail_over();
    assert_eq!(first_task(&world), expected);
}
