//! Where instances go without constraints, and which service goes first.

use crate::kept_room::{deploy, run_for, tasks};
use crate::support::{self, SchedulerHarness};
use serde_json::json;
use tepui_framework_machine::Scheduler as _;
use tepui_marathon_machine::MarathonScheduler;
use tepui_model::wire;
use tepui_workload::offers::HINTS_ATTRIBUTE;

fn cluster(agents: &[(&str, u32)]) -> SchedulerHarness {
    let mut world = SchedulerHarness::new(support::settings());
    for (name, cpus) in agents {
        world
            .cluster
            .add_agent(name, &format!("cpus:{cpus};mem:4096"), "");
    }
    world.subscribe();
    world
}

fn agents(world: &SchedulerHarness, app: &str) -> String {
    let all = tasks(world, app)
        .into_iter()
        .map(|it| world.cluster.tasks[&it].info.agent_id.value.clone());
    let mut all = Vec::from_iter(all);
    all.sort();
    all.concat()
}

#[test]
fn services_are_packed_and_their_instances_are_spread() {
    let world = &mut cluster(&[("a", 4), ("b", 8), ("c", 16), ("d", 32)]);
    for (instances, expected) in [(1, "a"), (2, "ab"), (3, "abc")] {
        deploy(world, "/web", json!({"instances": instances}));
        assert_eq!(agents(world, "web"), expected);
    }
    deploy(world, "/next", json!({"instances": 2}));
    assert_eq!(agents(world, "next"), "ab");
}

#[test]
fn zones_count_more_than_hosts() {
    let world = &mut cluster(&[("a", 4), ("b", 8), ("c", 16)]);
    for (agent, zone) in world
        .cluster
        .agents
        .values_mut()
        .zip(["east", "east", "west"])
    {
        let domain = tepui_model::agent::FaultDomain {
            region: "r".into(),
            zone: zone.into(),
        };
        agent.domain = Some(domain.to_wire());
    }
    deploy(world, "/web", json!({"instances": 2}));
    assert_eq!(agents(world, "web"), "ac");
}

#[test]
fn instance_waits_briefly_for_an_agent_that_is_not_on_offer() {
    let world = &mut cluster(&[("a", 4)]);
    world.cluster.agents.get_mut("a").unwrap().attributes = vec![wire::Attribute {
        name: HINTS_ATTRIBUTE.into(),
        r#type: wire::value::Type::Text as i32,
        text: Some(wire::value::Text {
            value: json!({"agents": 2}).to_string(),
        }),
        ..wire::Attribute::default()
    }];
    world.put_app(
        "/web",
        json!({"cmd": "serve", "instances": 4, "portDefinitions": []}),
        "force",
    );
    // The wait begins with the first offer, however late that comes.
    world.advance(std::time::Duration::from_secs(10));
    world.send_offers();
    assert_eq!(agents(world, "web"), "aa");
    run_for(world, 2);
    assert_eq!(agents(world, "web"), "aaa");
    run_for(world, 2);
    assert_eq!(agents(world, "web"), "aaaa");
}

#[test]
fn higher_priority_starts_first() {
    let world = &mut cluster(&[]);
    deploy(world, "/low", json!({"instances": 3}));
    deploy(world, "/high", json!({"instances": 3, "priority": 7}));
    assert_eq!(world.cluster.requested[0].demand.name, "/high");
    world.cluster.add_agent("a", "cpus:4;mem:4096", "");
    run_for(world, 1);
    assert_eq!([agents(world, "high"), agents(world, "low")], ["aaa", "a"]);
    let task = &world.cluster.tasks[&tasks(world, "high")[0]].info;
    let label = &task.labels.as_ref().unwrap().labels[0];
    assert_eq!((&*label.key, label.value()), ("priority", "7"));
}

#[test]
fn priority_that_is_no_integer_is_ignored() {
    let container = json!({"name": "c", "resources": {"cpus": 1, "mem": 32}, "exec": {"command": {"shell": "serve"}}});
    for priority in [
        json!("high"),
        json!("5"),
        json!(1.5),
        json!(true),
        json!({}),
        json!(1_i64 << 31),
    ] {
        let world = &mut cluster(&[]);
        deploy(world, "/web", json!({"priority": priority}));
        let pod = json!({"priority": priority, "containers": [container]});
        world.put_pod("/pod", pod, "force");
        let view = world.scheduler.view();
        let priorities = Vec::from_iter(view.state.apps.values().map(|it| it.priority));
        assert_eq!(priorities, [0, 0], "{priority}");
    }
}

#[test]
fn only_the_priority_field_is_gated() {
    let is_gated = |world: &SchedulerHarness| {
        world
            .records
            .values()
            .any(MarathonScheduler::FEATURES[0].is_used_by)
    };
    let world = &mut cluster(&[]);
    deploy(
        world,
        "/web",
        json!({"priority": 0, "labels": {"priority": "1"}}),
    );
    assert!(!is_gated(world));
    deploy(world, "/web", json!({"priority": 1}));
    assert!(is_gated(world));

    let world = &mut cluster(&[]);
    let container = json!({"name": "c", "resources": {"cpus": 1, "mem": 32}, "exec": {"command": {"shell": "serve"}}});
    world.put_pod(
        "/pod",
        json!({"priority": 1, "containers": [container]}),
        "force",
    );
    assert!(is_gated(world));
}
