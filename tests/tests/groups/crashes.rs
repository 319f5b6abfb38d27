//! Kills the agent at random points while groups with networks and volumes launch and end.

use super::{
    native_images,
    support::{RclonePlugin, launch_group, member, mounts_below, with_image},
};
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
    process::Command,
    sync::mpsc,
    time::Duration,
};
use tepui_allocator::random::SplitMix64;
use tepui_tests::{
    cluster::{Cluster, prepare_docker, wait_for},
    cni::{self, CniNetworks},
    http::DEFAULT_TIMEOUT,
    scheduler::{self, TestScheduler},
};

const GROUPS: usize = 200;

/// Room for four groups at a time.
const RESOURCES: &str = "--resources=cpus:1.2;mem:4096;disk:4096";

#[test]
fn agent_crashes_leak_no_process_namespace_address_or_mount() -> Result<()> {
    crash_during_launches(false)
}

#[test]
#[ignore = "run by `make test-provisioner`"]
fn agent_crashes_during_pulls_of_native_images_leak_nothing() -> Result<()> {
    crash_during_launches(true)
}

/// With `is_native`, the agent pulls another image for each group.
fn crash_during_launches(is_native: bool) -> Result<()> {
    prepare_docker()?;
    RclonePlugin::install()?;
    cni::run_isolated(|networks| {
        networks.define("pods", 1)?;
        let plugin = RclonePlugin::start()?;
        let mut cluster = Cluster::start(&[])?;
        let [config_dir, plugins_dir] = networks.agent_flags();
        let archives = tempfile::tempdir()?;
        let registry = format!("--docker_registry={}", archives.path().display());
        let mut flags = vec![
            RESOURCES,
            "--docker_remove_delay=0secs",
            &config_dir,
            &plugins_dir,
        ];
        if is_native {
            native_images::write_archives(archives.path(), GROUPS)?;
            flags.extend(native_images::FLAGS);
            flags.push(&registry);
        }
        cluster.add_agent(&flags)?;
        let work_dir = cluster.agents[0].work_dir.clone();
        let mut scheduler = TestScheduler::subscribe_default(cluster.master.address, "groups")?;
        let (statuses, crashes) = std::thread::scope(|scope| {
            // Launches trigger the crashes, so that a slow host still makes progress between them.
            let (trigger, triggers) = mpsc::sync_channel::<()>(1);
            let (cluster, flags) = (&mut cluster, &flags);
            let killer = scope.spawn(move || {
                let mut random = SplitMix64::new(u64::from(std::process::id()));
                let mut crashes = 0;
                for () in triggers {
                    std::thread::park_timeout(Duration::from_millis(random.below(600)));
                    cluster.restart_agent(0, flags)?;
                    crashes += 1;
                }
                anyhow::Ok(crashes)
            });
            let statuses = run_groups(&mut scheduler, &plugin, is_native, trigger);
            (statuses, killer.join().expect("the killer does not panic"))
        });
        // A failed restart also stalls the launches, so it is reported first.
        let agent_log = || cluster.agents[0].log_tail();
        let crashes = crashes.with_context(agent_log)?;
        let statuses = statuses.with_context(agent_log)?;
        println!("{crashes} crashes");
        ensure!(crashes > 0);
        for number in 0..GROUPS {
            for (task, state) in [("main", "TASK_FAILED"), ("sidecar", "TASK_KILLED")] {
                let status = &statuses[&format!("{task}-{number}")];
                ensure!(status["state"] == state, "{status}");
                let message = status["message"].to_string();
                ensure!(task != "main" || message.contains("status 7"), "{status}");
            }
        }
        let groups = statuses
            .values()
            .map(|it| &it["container_status"]["container_id"]["parent"]);
        let groups: BTreeSet<&str> = groups.filter_map(|it| it["value"].as_str()).collect();
        ensure!(groups.len() == GROUPS);
        wait_for("everything to be released", DEFAULT_TIMEOUT, || {
            let leaks = find_leaks(networks, &plugin, &work_dir, &groups)?;
            ensure!(leaks.is_empty(), "{leaks:#?}");
            Ok(Some(()))
        })
    })
}

/// Launches the groups and returns the terminal status of each task. An agent's crash rescinds
/// offers, so a group that was not launched is launched again.
fn run_groups(
    scheduler: &mut TestScheduler,
    plugin: &RclonePlugin,
    is_native: bool,
    crash: mpsc::SyncSender<()>,
) -> Result<BTreeMap<String, Value>> {
    let mut waiting: BTreeSet<usize> = (0..GROUPS).collect();
    let mut ended = BTreeMap::new();
    while ended.len() < 2 * GROUPS {
        let is_progress = |it: &Value| it["type"] != "HEARTBEAT";
        let event = scheduler.wait_for_event("progress", DEFAULT_TIMEOUT, is_progress)?;
        for offer in event["offers"]["offers"].as_array().into_iter().flatten() {
            let needs = [("cpus", 0.29), ("mem", 96.0), ("disk", 10.0)];
            let fits = needs
                .iter()
                .all(|it| scheduler::scalar_amount(offer, it.0) >= it.1);
            match fits.then(|| waiting.pop_first()).flatten() {
                Some(number) => {
                    launch(scheduler, offer, number, plugin, is_native)?;
                    if number % 3 == 0 {
                        let _ = crash.try_send(());
                    }
                }
                None => scheduler.decline(offer, 0.05)?,
            }
        }
        let status = &event["update"]["status"];
        let Some(task) = status["task_id"]["value"].as_str() else {
            continue;
        };
        if status["reason"] == "REASON_INVALID_OFFERS" {
            if let Some(number) = task.strip_prefix("main-") {
                waiting.insert(number.parse()?);
            }
            continue;
        }
        if !status["uuid"].is_null() {
            scheduler.acknowledge(status)?;
        }
        if !["TASK_STARTING", "TASK_RUNNING"]
            .iter()
            .any(|it| status["state"] == *it)
        {
            ended.insert(task.to_owned(), status.clone());
        }
    }
    Ok(ended)
}

/// Launches a group whose main task fails with status 7 once it has reached the sidecar and written
/// to the external volume. Every tenth sidecar has an image.
fn launch(
    scheduler: &TestScheduler,
    offer: &Value,
    number: usize,
    plugin: &RclonePlugin,
    is_native: bool,
) -> Result<()> {
    let serve = "echo up > shared/index.html; exec busybox httpd -f -p 80 -h shared";
    let mut sidecar = member(&format!("sidecar-{number}"), offer, serve);
    sidecar["kill_policy"] = json!({ "grace_period": { "nanoseconds": 0 } });
    if number.is_multiple_of(10) {
        sidecar = with_image(sidecar);
    }
    let fetch = "until busybox wget -qO page http://127.0.0.1/; do sleep 0.05; done";
    let command = format!("{fetch}; cp page data/ && exit 7");
    let mut main = member(&format!("main-{number}"), offer, &command);
    if is_native {
        [main, sidecar] = [main, sidecar].map(|it| native_images::with_archive(it, number));
    }
    let name = format!("volume-{number}");
    let options = json!({ "parameter": [{ "key": "remote", "value": plugin.store(&name)? }] });
    let volume = json!({ "driver": "rclone", "name": name, "driver_options": options });
    let source = json!({ "type": "DOCKER_VOLUME", "docker_volume": volume });
    let volumes = main["container"]["volumes"]
        .as_array_mut()
        .context("volumes")?;
    volumes.push(json!({ "container_path": "data", "mode": "RW", "source": source }));
    let port = json!({ "host_port": 20_000 + number, "container_port": 80 });
    let network = json!({ "name": "pods", "port_mappings": [port] });
    launch_group(
        scheduler,
        offer,
        &format!("pod-{number}"),
        Some(network),
        &[main, sidecar],
    )
}

/// Describes everything that the groups still hold.
fn find_leaks(
    networks: &CniNetworks,
    plugin: &RclonePlugin,
    work_dir: &Path,
    groups: &BTreeSet<&str>,
) -> Result<Vec<String>> {
    let mut leaks = networks.in_use(work_dir)?;
    leaks.extend(plugin.mounts()?);
    leaks.extend(native_images::stored(work_dir));
    let docker = Command::new("docker")
        .args(["ps", "--all", "--no-trunc"])
        .output()?;
    ensure!(docker.status.success(), "{docker:?}");
    let mut candidates = mounts_below(work_dir)?;
    candidates.extend(String::from_utf8(docker.stdout)?.lines().map(str::to_owned));
    for process in fs::read_dir("/proc")?.flatten() {
        // A task's cgroup and a shim's command line both contain the container ID.
        let files = ["cgroup", "cmdline"].map(|it| fs::read(process.path().join(it)));
        let text = files.map(Result::unwrap_or_default).concat();
        candidates.push(String::from_utf8_lossy(&text).into_owned());
    }
    candidates.retain(|it| groups.iter().any(|group| it.contains(group)));
    leaks.extend(candidates);
    Ok(leaks)
}
