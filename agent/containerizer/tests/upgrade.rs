//! Tests of recovering the containers and cgroups that earlier releases left on the host.

use crate::common::{self, TestEnv, cgroup2_mount, cpu_seconds, eventually, is_running};
use std::{
    path::{Path, PathBuf},
    process::Command,
};
use tepui_containerizer::{
    ContainerEvent, ContainerizerConfig, ContainerizerKind, Exit, Limitation, RecoveredState,
};
use tepui_model::wire;

const HIERARCHY: &str = "/sys/fs/cgroup";

/// Starts a containerizer that names cgroups and labels as release 1bcbccf did: by an owner that is
/// unrelated to the one derived from the work directory.
async fn legacy_env(hierarchy: &Path) -> TestEnv {
    TestEnv::with_config(|config: &mut ContainerizerConfig| {
        config.owner = config.owner.chars().rev().collect();
        config.process.as_mut().expect("set").cgroups_hierarchy = Some(hierarchy.to_owned());
    })
    .await
}

/// Restarts with the derived owner, and returns the legacy one.
async fn upgrade(env: &mut TestEnv) -> String {
    let current =
        tepui_containerizer::ownership_label::for_work_dir(env.work_dir.path()).expect("owner");
    let legacy = std::mem::replace(&mut env.config.owner, current);
    env.config.legacy_owner = Some(legacy.clone());
    env.restart().await;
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

fn shell(command: &str) -> wire::CommandInfo {
    wire::CommandInfo {
        value: Some(command.into()),
        ..Default::default()
    }
}

async fn assert_legacy_processes_are_recovered(hierarchy: &Path, marker: &str) {
    let mut env = legacy_env(hierarchy).await;
    // Only the cgroup, not the main process, accounts for the child and its CPU time.
    let command = "(while [ ! -e upgraded ]; do :; done; touch idle); sleep 1000";
    let mut task = env.spec(ContainerizerKind::Process, "kept", command);
    task.health_check = Some(wire::HealthCheck {
        command: Some(shell("test -e idle")),
        delay_seconds: Some(0.0),
        interval_seconds: Some(0.1),
        grace_period_seconds: Some(3600.0),
        ..Default::default()
    });
    let started = env.launch(&task).await;
    let orphan = env.spec(
        ContainerizerKind::Process,
        "orphan",
        &format!("sleep {marker}"),
    );
    env.launch(&orphan).await;
    eventually("the orphan runs", || is_running(marker)).await;

    let legacy = upgrade(&mut env).await;
    let ids = [task.container_id.clone()];
    let id = &ids[0];
    let recovered = env.containerizer.recover(&ids).await.expect("recover");
    assert_eq!(recovered[0].state, RecoveredState::Running(started));
    assert!(!is_running(marker), "the orphan still runs");

    let containerizer = env.containerizer.clone();
    let measured = async {
        while cpu_seconds(&containerizer.statistics(id).await.expect("statistics")) < 0.05 {
            tokio::task::yield_now().await;
        }
    };
    let measured = tokio::time::timeout(common::WAIT_TIMEOUT, measured).await;
    measured.expect("CPU time is reported");

    // The task sees its cgroup at the root of the hierarchy.
    let root = hierarchy.display();
    let in_cgroup = shell(&format!(
        "cat {root}/cgroup.procs {root}/memory/cgroup.procs | grep -qx $$"
    ));
    let exit = containerizer.exec(id, &in_cgroup, None).await;
    assert_eq!(exit.expect("exec"), Exit::Code(0));
    std::fs::write(task.sandbox.join("upgraded"), "").expect("write");
    let event = env.next_event().await;
    assert!(
        matches!(event, ContainerEvent::Health { healthy: true, .. }),
        "{event:?}"
    );

    containerizer.remove(id).await.expect("remove");
    assert_eq!(owner_directories(hierarchy, &legacy), [] as [PathBuf; 0]);
}

#[tokio::test]
async fn legacy_processes_are_checked_measured_and_removed() {
    assert_legacy_processes_are_recovered(Path::new(HIERARCHY), "100911").await;
}

#[tokio::test]
async fn legacy_processes_are_checked_measured_and_removed_with_cgroup_v2() {
    assert_legacy_processes_are_recovered(&cgroup2_mount(), "100912").await;
}

#[tokio::test]
async fn the_oom_kill_of_a_legacy_process_is_reported() {
    let mut env = legacy_env(Path::new(HIERARCHY)).await;
    let command = "while [ ! -e upgraded ]; do sleep 0.02; done; tail /dev/zero";
    let task = env.spec(ContainerizerKind::Process, "greedy", command);
    env.launch(&task).await;
    upgrade(&mut env).await;
    let ids = [task.container_id.clone()];
    env.containerizer.recover(&ids).await.expect("recover");
    std::fs::write(task.sandbox.join("upgraded"), "").expect("write");
    let limit_bytes = 64 << 20;
    let termination = env.wait_exited().await;
    assert_eq!(
        termination.limitation,
        Some(Limitation::Memory { limit_bytes })
    );
    env.containerizer.remove(&ids[0]).await.expect("remove");
}

/// Release 343276d kept the empty cgroups of finished tasks for reuse, and leaked those of 1bcbccf.
#[tokio::test]
async fn cgroups_without_a_container_are_removed() {
    let hierarchy = Path::new(HIERARCHY);
    let mut env = legacy_env(hierarchy).await;
    let add_empty_cgroups = |owner: &str| -> Vec<PathBuf> {
        let parents = owner_directories(hierarchy, owner);
        let groups: Vec<PathBuf> = parents.iter().map(|it| it.join("finished")).collect();
        for group in &groups {
            std::fs::create_dir_all(group).expect("create");
        }
        assert!(!groups.is_empty());
        groups
    };
    add_empty_cgroups(&env.config.owner);
    let legacy = upgrade(&mut env).await;
    let spare = add_empty_cgroups(&env.config.owner);
    env.containerizer.recover(&[]).await.expect("recover");
    assert!(!spare.iter().any(|it| it.exists()), "{spare:?}");
    assert_eq!(owner_directories(hierarchy, &legacy), [] as [PathBuf; 0]);
}

/// The previous agent could not use cgroups, or had a different `--cgroups_root`.
#[tokio::test]
async fn a_process_without_a_cgroup_is_checked_and_measured() {
    let mut env =
        TestEnv::with_config(|it| it.process.as_mut().expect("set").cgroups_hierarchy = None).await;
    let task = env.spec(ContainerizerKind::Process, "unlimited", "sleep 1000");
    env.launch(&task).await;
    env.config.process.as_mut().expect("set").cgroups_hierarchy = Some(HIERARCHY.into());
    env.restart().await;
    let (containerizer, ids) = (&env.containerizer, [task.container_id]);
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
    let mut env = legacy_env(Path::new(HIERARCHY)).await;
    let task = env.spec(ContainerizerKind::Docker, "kept", "sleep 1000");
    env.launch(&task).await;
    let orphan = env.spec(ContainerizerKind::Docker, "orphan", "sleep 1000");
    env.launch(&orphan).await;
    upgrade(&mut env).await;
    // Without its runtime directory, only the label identifies the orphan.
    std::fs::remove_dir_all(env.config.runtime_dir.join(&orphan.container_id)).expect("remove");

    let ids = [task.container_id.clone()];
    let recovered = env.containerizer.recover(&ids).await.expect("recover");
    assert!(matches!(recovered[0].state, RecoveredState::Running(_)));
    eventually("the orphan is removed", || !exists(orphan.docker_name())).await;
    let exit = env
        .containerizer
        .exec(&ids[0], &shell("exit 4"), None)
        .await;
    assert_eq!(exit.expect("exec"), Exit::Code(4));
    env.containerizer.remove(&ids[0]).await.expect("remove");
    assert!(!exists(task.docker_name()));
}
