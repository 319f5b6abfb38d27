//! Tests that process tasks and Docker tasks share a parent cgroup, in which their `cpus` compare.

use crate::common::TestEnv;
use std::{
    fs,
    path::{Path, PathBuf},
};
use tepui_containerizer::{ContainerizerKind, RecoveredState};

const HIERARCHY: &str = "/sys/fs/cgroup";

/// Returns the directory of a process's cgroup with the CPU controller, for either cgroup version.
fn cpu_cgroup(pid: u32) -> PathBuf {
    let text = fs::read_to_string(format!("/proc/{pid}/cgroup")).expect("a running process");
    let find = |controller: &str| {
        text.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(":/")?;
            let matches = controllers.split(',').any(|it| it == controller);
            matches.then(|| Path::new(HIERARCHY).join(controller).join(path))
        })
    };
    find("cpu").or_else(|| find("")).expect("a cgroup")
}

fn cpu_weight(cgroup: &Path) -> u64 {
    let read = |name| fs::read_to_string(cgroup.join(name));
    let text = read("cpu.shares").or_else(|_| read("cpu.weight"));
    text.expect("a weight").trim().parse().expect("a number")
}

#[tokio::test]
async fn both_kinds_of_task_compete_by_their_cpus_and_are_recovered() {
    let mut env = TestEnv::with_config(|it| it.slice_hierarchy = Some(HIERARCHY.into())).await;
    let (mut ids, mut cgroups) = (Vec::new(), Vec::new());
    for (kind, name, cpus) in [
        (ContainerizerKind::Process, "web", 3.0),
        (ContainerizerKind::Docker, "hog", 0.1),
    ] {
        let mut task = env.spec(kind, name, "sleep 1000");
        task.amounts.cpus = cpus;
        cgroups.push(cpu_cgroup(env.launch(&task).await.pid));
        ids.push(task.container_id);
    }
    assert_eq!(cgroups[0].parent(), cgroups[1].parent());
    assert_eq!((cpu_weight(&cgroups[0]) + 2) / cpu_weight(&cgroups[1]), 30);

    env.restart().await;
    let recovered = env.containerizer.recover(&ids).await.expect("recover");
    for (task, id) in recovered.iter().zip(&ids) {
        assert!(matches!(task.state, RecoveredState::Running(_)), "{id}");
    }
    assert!(cgroups.iter().all(|it| it.is_dir()), "{cgroups:?}");
    for id in &ids {
        env.containerizer.remove(id).await.expect("remove");
    }
    assert!(!cgroups[0].exists());
}

#[tokio::test]
async fn a_process_in_its_owners_directory_stays_managed() {
    let mut env = TestEnv::new().await;
    let mut old = env.spec(ContainerizerKind::Process, "old", "sleep 1000");
    old.amounts.cpus = 3.0;
    let started = env.launch(&old).await;
    let cgroup = cpu_cgroup(started.pid);
    env.config.slice_hierarchy = Some(HIERARCHY.into());
    env.restart().await;
    let ids = [old.container_id];
    let recovered = env.containerizer.recover(&ids).await.expect("recover");
    assert_eq!(recovered[0].state, RecoveredState::Running(started));
    let directory = cgroup.parent().expect("a parent");
    // Beside the slice, the directory keeps the default weight.
    if !Path::new(HIERARCHY).join("init.scope").is_dir() {
        assert_eq!(cpu_weight(directory), cpu_weight(&cgroup));
    }
    let usage = env.containerizer.statistics(&ids[0]).await;
    assert!(usage.expect("statistics").mem_total_bytes.is_some());
    env.containerizer.remove(&ids[0]).await.expect("remove");
    assert!(!directory.exists(), "{directory:?}");
}
