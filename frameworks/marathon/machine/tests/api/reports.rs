//! Tests the events for the cluster's history, and which apps are said to fit on no agent.

use crate::support::{SchedulerHarness, settings};
use serde_json::{Value, json};
use std::time::Duration;
use tepui_framework_machine::Scheduler;
use tepui_marathon_machine::{
    PathId, api::ui_stream, command::RequestedChange, unplaceable::UnplaceableApps,
};
use tepui_model::{
    Resources,
    wire::{
        self, TaskState,
        master::response::{GetAgents, get_agents::Agent},
    },
};

const TOTAL: &str = "cpus:4;mem:1024;disk:100;ports:[31000-31099]";

fn one_agent() -> SchedulerHarness {
    let mut world = SchedulerHarness::new(settings());
    world.cluster.add_agent("a", TOTAL, "");
    world.subscribe();
    world
}

/// Returns the events since the last call as `KIND CAUSE: TEXT`, once the cluster is idle.
fn events(world: &mut SchedulerHarness) -> Vec<String> {
    world.run_until_idle();
    let events = world.activity.drain(..);
    let lines = events.map(|it| format!("{:?} {:?}: {}", it.kind, it.cause, it.text));
    lines.collect()
}

fn version(world: &SchedulerHarness) -> String {
    world.scheduler.view().state.version.to_string()
}

#[test]
fn each_change_of_an_app_is_reported_with_its_outcome() {
    let (mut world, id) = (one_agent(), PathId::new("/web"));
    world.put_app("/web", json!({"cmd": "one", "instances": 2}), "");
    let first = version(&world);
    let created = "ServiceDeployed Client: /web was created with 2 instances";
    let succeeded = "DeploymentSucceeded Scheduler: the deployment of /web succeeded";
    assert_eq!(events(&mut world), [created, succeeded]);
    world.put_app("/web", json!({"instances": 1}), "");
    let scaled = "ServiceScaled Client: /web was scaled from 2 to 1 instance";
    assert_eq!(events(&mut world), [scaled, succeeded]);
    world.send_command(RequestedChange::RestartApp(id.clone()), "");
    let restarted = "ServiceRestarted Client: /web was restarted";
    assert_eq!(events(&mut world), [restarted, succeeded]);
    world.put_app("/web", json!({"version": first}), "");
    let restored = format!("ServiceRolledBack Client: /web was rolled back to version {first}");
    assert_eq!(events(&mut world), [&restored, succeeded]);
    world.put_app("/web", json!({"instances": -1}), "");
    assert_eq!(events(&mut world), [""; 0]);
    world.send_command(RequestedChange::DeleteGroup(PathId::new("/")), "");
    let destroyed = "ServiceDestroyed Client: /web was destroyed";
    assert_eq!(events(&mut world)[0], destroyed);
}

#[test]
fn scaling_an_app_with_a_health_check_is_not_an_update() {
    let mut world = one_agent();
    let app = json!({"cmd": "one", "instances": 0, "healthChecks": [{"protocol": "MESOS_HTTP"}]});
    world.put_app("/web", app, "");
    events(&mut world);
    world.put_app("/web", json!({"instances": 1}), "");
    let scaled = "ServiceScaled Client: /web was scaled from 0 to 1 instance";
    assert_eq!(events(&mut world)[0], scaled);
}

#[test]
fn pod_that_repeats_an_earlier_definition_is_rolled_back() {
    let mut world = one_agent();
    let kinds = ["one", "two", "one"].map(|command| {
        let container = json!({"name": "main", "resources": {"cpus": 0.1, "mem": 32},
            "exec": {"command": {"shell": command}}});
        world.put_pod("/pod", json!({"containers": [container]}), "");
        events(&mut world).remove(0)
    });
    assert!(kinds[1].contains("/pod was updated to"), "{kinds:?}");
    assert!(kinds[2].contains("/pod was rolled back to"), "{kinds:?}");
}

#[test]
fn automatic_rollback_says_why() {
    let mut world = one_agent();
    let app = json!({"cmd": "good", "upgradeStrategy":
        {"minimumHealthCapacity": 1, "maximumOverCapacity": 1, "maxFailures": 0}});
    world.put_app("/web", app, "");
    world.run_until_idle();
    let old = world.cluster.tasks_on_agent("a");
    world.put_app("/web", json!({"cmd": "bad"}), "");
    let bad = world.scheduler.view().state.version;
    world.activity.clear();
    world.advance(Duration::from_secs(1));
    world.send_offers();
    let mut tasks = world.cluster.tasks_on_agent("a");
    tasks.retain(|it| !old.contains(it));
    let cluster = &mut world.cluster;
    cluster.set_task_state(&tasks[0], TaskState::TaskFailed, "exit 1");
    world.deliver_status_updates();
    assert_eq!(world.activity[0].version, Some(bad));
    let reason = "more than 0 new instances of /web failed";
    let expected = [
        format!(
            "DeploymentFailed Scheduler: the deployment of /web failed: {reason}; last task \
             failure: exit 1"
        ),
        format!("ServiceRolledBack Scheduler: /web was rolled back automatically: {reason}"),
        "DeploymentSucceeded Scheduler: the rollback of /web succeeded".to_owned(),
    ];
    assert_eq!(events(&mut world), expected);
}

#[test]
fn only_apps_that_fit_on_no_empty_agent_are_unplaceable() {
    let agent = Agent {
        agent_info: wire::AgentInfo {
            hostname: "a.host".into(),
            ..Default::default()
        },
        total_resources: Resources::parse(TOTAL, "*").unwrap().to_wire(),
        ..Default::default()
    };
    let constraints = "no agent meets its constraints";
    for (mut app, expected) in [
        (json!({"cpus": 3, "instances": 2}), None),
        (json!({"cpus": 5}), Some("has the CPUs (5)")),
        (json!({"mem": 2048}), Some("has the memory (2048 MB)")),
        (
            json!({"constraints": [["rack", "IS", "b"]]}),
            Some(constraints),
        ),
        (
            json!({"constraints": [["hostname", "UNIQUE"]], "instances": 2}),
            Some(constraints),
        ),
    ] {
        let mut world = one_agent();
        app["cmd"] = "serve".into();
        world.put_app("/web", app.clone(), "");
        world.run_until_idle();
        let agents = GetAgents {
            agents: vec![agent.clone()],
            recovered_agents: Vec::new(),
        };
        let view = world.scheduler.view();
        let annotated = UnplaceableApps::find(&view, agents, &[]).annotate(view.clone());
        let delta = ui_stream::delta(&view, &annotated, world.now.wall).unwrap_or(b"{}".to_vec());
        let delta: Value = serde_json::from_slice(&delta).unwrap();
        assert_eq!(view.queue.len(), 1, "{app}");
        match (delta["apps"][0]["unplaceable"].as_str(), expected) {
            (Some(text), Some(part)) => {
                assert!(
                    text.starts_with("fits on no agent: ") && text.contains(part),
                    "{text}"
                );
            }
            (actual, expected) => assert_eq!(actual, expected, "{app}"),
        }
    }
}
