//! Tests the descriptions from which a service scheduler adopts instances.

use crate::support::MasterHarness;
use std::time::Duration;
use tepui_master_machine::output::MessageBody;
use tepui_model::event::Event;
use tepui_workload::services::reconciliation::InstanceDescription;

const INSTANCE: &str = "web.instance-018bcfe5-74b3-7004-a121-cbecdb5cd037";

/// Ends one of a pod's two containers, and returns the number of tasks that can then be adopted.
fn adoptable_tasks(end: &str, is_acknowledged: bool) -> usize {
    let mut harness = MasterHarness::new();
    drop(harness.start_term());
    let (main, log) = (format!("{INSTANCE}.main.1"), format!("{INSTANCE}.log.1"));
    let caps = "TEPUI_CUSTOM_EXECUTOR,TEPUI_DEFAULT_EXECUTOR,MULTI_ROLE";
    for line in [
        &format!("agent a1 caps={caps} res=cpus:8;mem:4096;disk:100"),
        "subscribe c1 label=tepui.gateway:services",
    ] {
        drop(harness.run(line));
    }
    harness.advance(Duration::from_secs(1));
    let lines = [
        format!("accept c1 @m1-S0 | group {main},{log} cpus:1;mem:32 fw=m1-0000"),
        "done a1 1".to_owned(),
        format!("update a1 m1-0000/{main} TASK_RUNNING uuid=1"),
        format!("update a1 m1-0000/{log} {end} uuid=2"),
    ];
    let acknowledge = is_acknowledged.then(|| format!("acknowledge c1 {log} agent=m1-S0 uuid=2"));
    for line in lines.into_iter().chain(acknowledge) {
        drop(harness.run(&line));
    }
    let live = harness
        .machine()
        .state()
        .tasks_of_framework(&"m1-0000".into())
        .count();
    assert_eq!(live, if is_acknowledged { 1 } else { 2 });
    let output = harness.run(&format!("reconcile c1 {main}"));
    let description = output.messages.iter().find_map(|it| match &it.message {
        MessageBody::Event { event, .. } => match &**event {
            Event::Update(status) => InstanceDescription::from_status(status),
            _ => None,
        },
        _ => None,
    });
    description.expect("a description").tasks.len()
}

#[test]
fn pod_is_adoptable_after_a_container_has_finished_but_not_after_one_has_failed() {
    for is_acknowledged in [false, true] {
        assert_eq!(adoptable_tasks("TASK_FINISHED", is_acknowledged), 1);
        assert_eq!(adoptable_tasks("TASK_FAILED", is_acknowledged), 0);
    }
}
