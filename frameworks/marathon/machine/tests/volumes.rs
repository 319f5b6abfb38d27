//! Resizing services with persistent volumes, and restoring released ones.

use crate::kept_room::run_for;
use crate::releases::{
    apply, cluster, end, is_settled, outcome, phase, submit, used_features, with,
};
use crate::stateful::members;
use crate::support::{CrashPoint, SchedulerHarness};
use serde_json::{Value, json};
use std::time::Duration;
use tepui_framework_machine::Scheduler as _;
use tepui_marathon_machine::{
    PathId,
    command::{ReleasedInstance, ReleasedVolume, RequestedChange},
    release::ReleasePhase,
};
use tepui_model::{Resource, wire::TaskState};

pub fn db(cpus: u32, size: u32) -> Value {
    let volume =
        json!({"containerPath": "/var/lib/db", "mode": "RW", "persistent": {"size": size}});
    json!({"id": "/shop/db", "cmd": "db", "cpus": cpus, "container": {"type": "MESOS", "volumes": [volume]}})
}

/// Returns the CPUs, volume size and persistence ID of a task.
fn holdings(world: &SchedulerHarness, task: &str) -> (f64, f64, String) {
    let find = |is_wanted: fn(&&Resource) -> bool| {
        world.cluster.tasks[task]
            .resources
            .iter()
            .find(is_wanted)
            .unwrap()
    };
    let (cpus, volume) = (
        find(|it| &*it.name == "cpus"),
        find(|it| it.is_persistent_volume()),
    );
    let amount = |it: &Resource| it.amount().unwrap().as_f64();
    (
        amount(cpus),
        amount(volume),
        volume.persistence_id().unwrap().to_string(),
    )
}

pub fn only_task(world: &SchedulerHarness) -> String {
    let [task] = crate::kept_room::tasks(world, "shop_db")
        .try_into()
        .unwrap();
    task
}

pub fn has_idle_reservation(world: &SchedulerHarness) -> bool {
    let mut free = world.cluster.agents.values().flat_map(|it| it.free.iter());
    free.any(|it| !it.is_unreserved())
}

/// Describes the volume of a task as the masters will once it is released.
pub fn released(world: &SchedulerHarness, task: &str) -> ReleasedInstance {
    let agent = world.cluster.tasks[task].info.agent_id.value.clone();
    ReleasedInstance {
        instance: task.split("._app").next().unwrap().to_owned(),
        host: format!("{agent}.host"),
        agent,
        role: "shop".into(),
        volumes: vec![ReleasedVolume {
            id: holdings(world, task).2,
            root: None,
        }],
    }
}

fn restore(world: &mut SchedulerHarness, instances: &[ReleasedInstance]) -> Result<(), String> {
    world.send_command(
        RequestedChange::RestoreVolumes(PathId::new("/shop/db"), instances.to_vec()),
        "",
    );
    outcome(world)
}

fn delete(world: &mut SchedulerHarness) {
    world.send_command(RequestedChange::DeleteApp(PathId::new("/shop/db")), "");
    run_for(world, 2);
    assert!(world.cluster.tasks.is_empty() && !has_idle_reservation(world));
}

#[test]
fn absolute_path_and_missing_role_need_a_relaxed_change() {
    let world = &mut cluster(&[("a", 4)]);
    world.put_app("/shop/db", db(1, 10), "");
    assert!(outcome(world).unwrap_err().contains("containerPath"));
    apply(world, &json!({"id": "/shop", "apps": [db(1, 10)]}), "");
    let task = only_task(world);
    let mount = &world.cluster.tasks[&task]
        .info
        .container
        .as_ref()
        .unwrap()
        .volumes[0];
    assert_eq!(
        (mount.host_path(), &*mount.container_path),
        ("var-lib-db", "/var/lib/db")
    );
    apply(world, &with(&db(1, 10), json!({"role": "shop"})), "");
    assert_eq!(only_task(world), task);
    let error = submit(world, &with(&db(1, 10), json!({"id": "/db"})), "").unwrap_err();
    assert!(error.contains("put the service into a group"), "{error}");
    assert_eq!(used_features(world), [""; 0]);
}

#[test]
fn resize_keeps_the_volume_and_reserves_no_more_than_it_uses() {
    let world = &mut cluster(&[("a", 4), ("b", 16)]);
    apply(world, &db(1, 10), "");
    let volume = holdings(world, &only_task(world)).2;
    for (cpus, size) in [(3, 10), (2, 50), (4, 60)] {
        submit(world, &db(cpus, size), "").unwrap();
        assert_eq!(used_features(world), ["resizing a service with volumes"]);
        world.send_offers();
        world.fail_over();
        run_for(world, 2);
        assert_eq!(
            holdings(world, &only_task(world)),
            (cpus.into(), size.into(), volume.clone())
        );
        assert!(is_settled(world) && !has_idle_reservation(world));
    }
    assert!(
        submit(world, &db(4, 59), "")
            .unwrap_err()
            .contains("cannot shrink")
    );
    world.put_app("/shop/db", json!({"cpus": 1}), "");
    assert!(outcome(world).unwrap_err().contains("cannot be changed"));
}

#[test]
fn old_instance_keeps_running_until_its_host_has_room() {
    let world = &mut cluster(&[("a", 4)]);
    apply(world, &db(1, 10), "");
    apply(
        world,
        &json!({"id": "/other", "cmd": "other", "cpus": 2}),
        "",
    );
    let task = only_task(world);
    apply(world, &db(3, 10), "");
    assert_eq!(only_task(world), task);
    let expected =
        "waiting for free CPUs on a.host, which has the volume; the old instance keeps running";
    assert_eq!(
        phase(world, "/shop/db"),
        Some(ReleasePhase::Resize(expected.into()))
    );
    end(world, "db", TaskState::TaskFailed);
    assert_eq!(holdings(world, &only_task(world)).0, 1.0);
    world.send_command(RequestedChange::DeleteApp(PathId::new("/other")), "");
    run_for(world, 2);
    assert_eq!(holdings(world, &only_task(world)).0, 3.0);
    assert!(is_settled(world));
}

#[test]
fn canceled_resize_gives_its_room_back() {
    let world = &mut cluster(&[("a", 4)]);
    apply(world, &db(1, 10), "");
    let task = only_task(world);
    submit(world, &db(3, 10), "").unwrap();
    world.send_offers();
    assert!(has_idle_reservation(world));
    let id = *world
        .scheduler
        .view()
        .state
        .deployments
        .keys()
        .next()
        .unwrap();
    world.send_command(RequestedChange::CancelDeployment(id), "");
    run_for(world, 2);
    assert_eq!(only_task(world), task);
    assert!(!has_idle_reservation(world));
}

#[test]
fn pod_with_a_volume_is_resized() {
    let pod = |mem| {
        let container = json!({"name": "c", "resources": {"mem": mem}, "exec": {"command": {"shell": "db"}},
            "volumeMounts": [{"name": "data", "mountPath": "data"}]});
        json!({"id": "/shop/db", "containers": [container], "volumes": [{"name": "data", "persistent": {"size": 10}}]})
    };
    let world = &mut cluster(&[("a", 4)]);
    apply(world, &pod(100), "");
    let first = only_task(world);
    apply(world, &pod(200), "");
    assert_eq!(only_task(world), first.replace(".c.1", ".c.2"));
    assert!(is_settled(world) && !has_idle_reservation(world));
}

#[test]
fn restore_works_before_and_after_the_service_is_created_again() {
    let world = &mut cluster(&[("a", 4), ("b", 8)]);
    apply(world, &db(1, 10), "");
    let old = [released(world, &only_task(world))];
    for is_created_first in [false, true] {
        delete(world);
        if is_created_first {
            apply(world, &db(1, 10), "");
            assert_ne!(holdings(world, &only_task(world)).2, old[0].volumes[0].id);
        }
        restore(world, &old).unwrap();
        assert_eq!(used_features(world), ["restoring volumes"]);
        world.fail_over();
        run_for(world, 3);
        let now = released(world, &only_task(world));
        assert_eq!((&now.agent, &now.volumes), (&old[0].agent, &old[0].volumes));
        assert!(is_settled(world) && !has_idle_reservation(world));
        assert!(restore(world, &old).unwrap_err().contains("in use already"));
    }
    let mut foreign = old.clone();
    foreign[0].volumes[0].id = foreign[0].volumes[0].id.replace("shop_db", "shop_x");
    assert!(
        restore(world, &foreign)
            .unwrap_err()
            .contains("its own volumes")
    );
}

#[test]
fn restore_goes_on_if_only_its_reservation_was_made() {
    let world = &mut cluster(&[("a", 4)]);
    apply(world, &db(1, 10), "");
    let old = [released(world, &only_task(world))];
    delete(world);
    restore(world, &old).unwrap();
    world.advance(Duration::from_secs(6));
    world.crash = Some(CrashPoint::AfterFirstOperation);
    assert!(world.send_offers() && has_idle_reservation(world));
    run_for(world, 10);
    assert_eq!(released(world, &only_task(world)).volumes, old[0].volumes);
    assert!(is_settled(world) && !has_idle_reservation(world));
}

#[test]
fn restored_volumes_return_to_their_indexes() {
    let world = &mut cluster(&[("a", 4), ("b", 4)]);
    let app = with(&db(1, 10), json!({"stateful": true, "instances": 3}));
    let volumes = |world: &SchedulerHarness| {
        Vec::from_iter(
            members(world, false)
                .iter()
                .map(|it| released(world, &it.1)),
        )
    };
    apply(world, &app, "");
    let old = volumes(world);
    delete(world);
    apply(world, &app, "");
    let empty = volumes(world);
    restore(world, &old[1..]).unwrap();
    run_for(world, 3);
    let ids = |all: &[ReleasedInstance]| Vec::from_iter(all.iter().map(|it| it.volumes.clone()));
    assert_eq!(
        ids(&volumes(world)),
        [ids(&empty[..1]), ids(&old[1..])].concat()
    );
}

#[test]
fn error_in_a_group_names_its_app() {
    let group = json!({"id": "/shop", "apps": [with(&db(1, 0), json!({"id": "db"}))]});
    let error = submit(&mut cluster(&[]), &group, "").unwrap_err();
    assert!(
        error.contains("/shop/db: /container/volumes(0)/persistent/size"),
        "{error}"
    );
}
