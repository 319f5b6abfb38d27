//! Recovery of what earlier releases left on the host.

mod common;

use std::{
    path::{Path, PathBuf},
    process::Command,
};
use tepui_containerizer::{Config, ContainerEvent, Exit, Kind, Limitation, RecoveredState};
use tepui_model::wire;
use common::{World, eventually, is_running, unified, used};

const HIERARCHY: &str = "/sys/fs/cgroup";

/// Starts a containerizer that names cgroups and labels as release 1bcbccf did: by an owner that is
/// unrelated to the one derived from the work directory.
async fn legacy_world(hierarchy: &Path) -> World {
    World::with(|config: &mut Config| {
        config.owner = config.owner.chars().rev().collect();
        config.process.as_mut().expect("set").cgroups_hierarchy = Some(hierarchy.to_owned());
    })
    .await
}

/// Restarts with the derived owner, and returns the legacy one.
async fn upgrade(world: &mut World) -> String {
    let current = tepui_containerizer::ownership_label::of(world.work.path()).expect("owner");
    let legacy = std::mem::replace(&mut world.config.owner, current);
    world.config.legacy_owner = Some(legacy.clone());
    world.restart().await;
    legacy
}

/// Returns the owner's existing directories, for either cgroup version.
fn owner_directories(hierarchy: &Path, owner: &str) -> Vec<PathBuf> {
    ["cpu", "cpuacct", "memory", "pids", "."]
        .into_iter()
        .map(|controller| hierarchy.join(controller).join("tepui-test").join(owner))
        .filter(|it| it.exists())
        .collect()
}

fn shell(line: &str) -> wire::CommandInfo {
    wire::CommandInfo {
        value: Some(line.into()),
        ..Default::default()
    }
}

async fn legacy_processes_are_recovered(hierarchy: &Path, marker: &str) {
    let mut world = legacy_world(hierarchy).await;
    // Only the cgroup, not the main process, accounts for the child and its CPU time.
    let line = "(while [ ! -e upgraded ]; do :; done; touch idle); sleep 1000";
    let mut task = world.spec(Kind::Process, "kept", line);
    task.health_check = Some(wire::HealthCheck {
        command: Some(shell("test -e idle")),
        delay_seconds: Some(0.0),
        interval_seconds: Some(0.1),
        grace_period_seconds: Some(3600.0),
        ..Default::default()
    });
    let started = world.launch(&task).await;
    let orphan = world.spec(Kind::Process, "orphan", &format!("sleep {marker}"));
    world.launch(&orphan).await;
    eventually("the orphan runs", || is_running(marker)).await;

    let legacy = upgrade(&mut world).await;
    let ids = [task.container_id.clone()];
    let id = &ids[0];
    let found = world.containerizer.recover(&ids).await.expect("recover");
    assert_eq!(found[0].state, RecoveredState::Running(started));
    assert!(!is_running(marker), "the orphan still runs");

    let containerizer = world.containerizer.clone();
    let measured = async {
        while used(&containerizer.statistics(id).await.expect("statistics")) < 0.05 {
            tokio::task::yield_now().await;
        }
    };
    let measured = tokio::time::timeout(common::PATIENCE, measured).await;
    measured.expect("CPU time is reported");

    let in_cgroup = shell(&format!("grep -q {legacy}/{id} /proc/self/cgroup"));
    let exit = containerizer.exec(id, &in_cgroup, None).await;
    assert_eq!(exit.expect("exec"), Exit::Code(0));
    std::fs::write(task.sandbox.join("upgraded"), "").expect("write");
    let event = world.next().await;
    assert!(
        matches!(event, ContainerEvent::Health { healthy: true, .. }),
        "{event:?}"
    );

    containerizer.remove(id).await.expect("remove");
    assert_eq!(owner_directories(hierarchy, &legacy), [] as [PathBuf; 0]);
}

#[tokio::test]
async fn legacy_processes_are_checked_measured_and_removed() {
    legacy_processes_are_recovered(Path::new(HIERARCHY), "100911").await;
}

#[tokio::test]
async fn legacy_processes_are_checked_measured_and_removed_with_cgroup_v2() {
    legacy_processes_are_recovered(&unified(), "100912").await;
}

#[tokio::test]
async fn the_oom_kill_of_a_legacy_process_is_reported() {
    let mut world = legacy_world(Path::new(HIERARCHY)).await;
    let line = "while [ ! -e upgraded ]; do sleep 0.02; done; tail /dev/zero";
    let task = world.spec(Kind::Process, "greedy", line);
    world.launch(&task).await;
    upgrade(&mut world).await;
    let ids = [task.container_id.clone()];
    world.containerizer.recover(&ids).await.expect("recover");
    std::fs::write(task.sandbox.join("upgraded"), "").expect("write");
    let limit_bytes = 64 << 20;
    let end = world.exited().await;
    assert_eq!(end.limitation, Some(Limitation::Memory { limit_bytes }));
    world.containerizer.remove(&ids[0]).await.expect("remove");
}

/// Release 343276d kept the empty cgroups of finished tasks for reuse, and leaked those of 1bcbccf.
#[tokio::test]
async fn cgroups_without_a_container_are_removed() {
    let hierarchy = Path::new(HIERARCHY);
    let mut world = legacy_world(hierarchy).await;
    let add_empty_cgroups = |owner: &str| -> Vec<PathBuf> {
        let parents = owner_directories(hierarchy, owner);
        let groups: Vec<PathBuf> = parents.iter().map(|it| it.join("finished")).collect();
        for group in &groups {
            std::fs::create_dir_all(group).expect("create");
        }
        assert!(!groups.is_empty());
        groups
    };
    add_empty_cgroups(&world.config.owner);
    let legacy = upgrade(&mut world).await;
    let spare = add_empty_cgroups(&world.config.owner);
    world.containerizer.recover(&[]).await.expect("recover");
    assert!(!spare.iter().any(|it| it.exists()), "{spare:?}");
    assert_eq!(owner_directories(hierarchy, &legacy), [] as [PathBuf; 0]);
}

/// The earlier agent could not use cgroups, or had another `--cgroups_root`.
#[tokio::test]
async fn a_process_without_a_cgroup_is_checked_and_measured() {
    let mut world =
        World::with(|it| it.process.as_mut().expect("set").cgroups_hierarchy = None).await;
    let task = world.spec(Kind::Process, "unlimited", "sleep 1000");
    world.launch(&task).await;
    world
        .config
        .process
        .as_mut()
        .expect("set")
        .cgroups_hierarchy = Some(HIERARCHY.into());
    world.restart().await;
    let (containerizer, ids) = (&world.containerizer, [task.container_id]);
    containerizer.recover(&ids).await.expect("recover");
    let exit = containerizer.exec(&ids[0], &shell("exit 4"), None).await;
    assert_eq!(exit.expect("exec"), Exit::Code(4));
    let usage = containerizer.statistics(&ids[0]).await.expect("statistics");
    assert_eq!(usage.processes, Some(1));
    containerizer.remove(&ids[0]).await.expect("remove");
}

#[tokio::test]
async fn legacy_docker_containers_are_recovered_and_orphans_removed() {
    let exists = |name: String| {
        let inspect = Command::new("docker").args(["inspect", &name]).output();
        inspect.expect("run docker").status.success()
    };
    let mut world = legacy_world(Path::new(HIERARCHY)).await;
    let task = world.spec(Kind::Docker, "kept", "sleep 1000");
    world.launch(&task).await;
    let orphan = world.spec(Kind::Docker, "orphan", "sleep 1000");
    world.launch(&orphan).await;
    upgrade(&mut world).await;
    // Without its runtime directory, only the label identifies the orphan.
    std::fs::remove_dir_all(world.config.runtime_dir.join(&orphan.container_id)).expect("remove");

    let ids = [task.container_id.clone()];
    let found = world.containerizer.recover(&ids).await.expect("recover");
    assert!(matches!(found[0].state, RecoveredState::Running(_)));
    eventually("the orphan is removed", || !exists(orphan.docker_name())).await;
    let exit = world
        .containerizer
        .exec(&ids[0], &shell("exit 4"), None)
        .await;
    assert_eq!(exit.expect("exec"), Exit::Code(4));
    world.containerizer.remove(&ids[0]).await.expect("remove");
    assert!(!exists(task.docker_name()));
}
