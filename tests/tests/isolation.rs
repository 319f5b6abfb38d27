//! Tests that the agent's isolation flags and the fields of `linux_info` reach real tasks.

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tepui_tests::{
    cluster::Cluster,
    http,
    scheduler::{self, TestScheduler},
};

/// Runs a task to its end and returns its stdout.
fn run(
    cluster: &Cluster,
    scheduler: &mut TestScheduler,
    (id, line): (&str, &str),
    container: Option<Value>,
) -> Result<String> {
    let offer = scheduler.wait_for_offer(|it| scheduler::scalar_amount(it, "cpus") >= 0.5)?;
    let mut task = scheduler::command_task(id, &offer, 0.5, 64.0, line);
    task["command"]["user"] = json!("root");
    if let Some(container) = container {
        task["container"] = container;
    }
    scheduler.launch(&offer, vec![task])?;
    scheduler.wait_for_state(id, "TASK_FINISHED")?;
    let framework = &scheduler.framework_id;
    let path = format!("/frameworks/{framework}/executors/{id}/runs/latest/stdout");
    let path = format!("/files/read?path={path}&offset=0");
    let read = http::get(cluster.agents[0].address, &path)?;
    Ok(read["data"].as_str().unwrap_or_default().to_owned())
}

#[test]
fn flags_set_defaults_that_a_task_can_override() -> Result<()> {
    let mut cluster = Cluster::start(&[])?;
    let rule = json!({ "names": ["mkdir", "mkdirat"], "action": "SCMP_ACT_ERRNO" });
    let profile = json!({ "defaultAction": "SCMP_ACT_ALLOW", "syscalls": [rule] });
    std::fs::write(cluster.dir().join("deny.json"), profile.to_string())?;
    let default = json!({
        "type": "MESOS",
        "volumes": [{ "host_path": "tmp", "container_path": "/var/tmp", "mode": "RW" }],
        "linux_info": { "ipc_mode": "PRIVATE" },
    });
    cluster.add_agent(&[
        "--containerizers=process",
        "--resources=cpus:4;mem:1024;gpus:0",
        "--isolation=filesystem/linux,linux/capabilities,linux/seccomp,namespaces/ipc,gpu/nvidia",
        r#"--effective_capabilities={"capabilities":["CHOWN"]}"#,
        &format!("--seccomp_config_dir={}", cluster.dir().display()),
        "--seccomp_profile_name=deny.json",
        &format!("--default_container_info={default}"),
        "--default_container_shm_size=5MB",
    ])?;
    let mut scheduler = TestScheduler::subscribe_default(cluster.master.address, "isolated")?;
    let own_namespace = std::fs::read_link("/proc/self/ns/ipc")?;
    let line = format!(
        "grep CapEff /proc/self/status; mkdir d || echo denied; \
         test /var/tmp -ef tmp && echo volume; \
         test $(readlink /proc/self/ns/ipc) = '{}' && echo shared; \
         df --output=size /dev/shm | grep -Eo ' (5120|1024)$' | xargs",
        own_namespace.display()
    );
    let with = |info: Value| Some(json!({ "type": "MESOS", "linux_info": info }));
    let overrides = json!({
        "capability_info": { "capabilities": ["KILL"] },
        "seccomp": { "unconfined": true },
        "ipc_mode": "PRIVATE",
        "shm_size": 1,
    });
    for (id, container, expected) in [
        ("default", None, "01\ndenied\nvolume\n5120\n"),
        ("empty", with(json!({})), "01\ndenied\n\n"),
        (
            "shared",
            with(json!({ "ipc_mode": "SHARE_PARENT" })),
            "01\ndenied\nshared\n\n",
        ),
        ("own", with(overrides), "20\n1024\n"),
    ] {
        let output = run(&cluster, &mut scheduler, (id, &line), container)?;
        ensure!(
            output == format!("CapEff:\t00000000000000{expected}"),
            "{id}: {output:?}"
        );
    }
    Ok(())
}
