//! Task groups on an agent that runs images without the Docker engine.

use super::support::{launch_group, member};
use anyhow::{Result, ensure};
use serde_json::{Value, json};
use std::{fs, path::Path, process::Command};
use tepui_tests::{
    cluster::{Cluster, prepare_docker, wait_for},
    cni,
    http::DEFAULT_TIMEOUT,
    scheduler::TestScheduler,
};

/// The agent removes each image as soon as it is unused, which races with the next pull.
pub(super) const FLAGS: [&str; 3] = [
    "--containerizers=process",
    "--image_runtime=native",
    r#"--image_gc_config={"image_disk_headroom": 1.0, "image_disk_watch_interval": {"nanoseconds": 1000000000}}"#,
];

const WRITE_ARCHIVE: &str = r#"
mkdir parts && cd parts
digest() { sha256sum "$1" | cut -c-64; }
id=$(docker create tepui-test:1) && docker export -o base $id && docker rm $id >/dev/null
base=$(digest base) architecture=$(docker version -f '{{.Server.Arch}}')
for number in $(seq 0 $1); do
    echo $number >number && tar -cf layer-$number number
    printf '{"os": "linux", "architecture": "%s", "rootfs": {"type": "layers", "diff_ids": ["sha256:%s", "sha256:%s"]}}' \
        $architecture $base $(digest layer-$number) >config
    config=$(digest config) && mv config $config
    printf '{"Config": "%s", "RepoTags": ["numbered:%s"], "Layers": ["base", "layer-%s"]}\n' $config $number $number
done | paste -sd, | sed 's/.*/[&]/' >manifest.json
tar -cf ../numbered.tar *"#;

/// Writes the images `numbered:0` to `numbered:<last>`, which add `/number` to the test image.
pub(super) fn write_archives(dir: &Path, last: usize) -> Result<()> {
    let arguments = ["-ec", WRITE_ARCHIVE, "sh", &last.to_string()];
    let output = Command::new("sh")
        .args(arguments)
        .current_dir(dir)
        .output()?;
    ensure!(output.status.success(), "{output:?}");
    Ok(())
}

pub(super) fn with_archive(mut task: Value, number: usize) -> Value {
    let image = json!({ "type": "DOCKER", "docker": { "name": format!("numbered:{number}") } });
    task["container"]["mesos"] = json!({ "image": image });
    task
}

/// Lists everything in an agent's image store.
pub(super) fn stored(work_dir: &Path) -> Vec<String> {
    let list = |dir| {
        fs::read_dir(dir)
            .into_iter()
            .flatten()
            .flatten()
            .map(|it| it.path())
    };
    let paths = list(work_dir.join("images")).flat_map(list);
    paths.map(|it| it.display().to_string()).collect()
}

#[test]
fn images_of_a_group_share_its_network_and_volume_and_are_collected() -> Result<()> {
    prepare_docker()?;
    cni::run_isolated(|networks| {
        networks.define("pods", 1)?;
        let mut cluster = Cluster::start(&[])?;
        write_archives(cluster.dir(), 2)?;
        let registry = format!("--docker_registry={}", cluster.dir().display());
        let [config_dir, plugins_dir] = networks.agent_flags();
        cluster.add_agent(&[FLAGS, [&registry, &config_dir, &plugins_dir]].concat())?;
        let mut scheduler = TestScheduler::subscribe_default(cluster.master.address, "images")?;
        let offer = scheduler.wait_for_offer(|_| true)?;
        let serve = "cp /number shared/index.html; exec httpd -f -h shared";
        let mut server = with_archive(member("server", &offer, serve), 1);
        server["command"]["user"] = json!("daemon");
        let fetch = "until wget -qO page http://$(hostname)/; do sleep 0.05; done; \
                     exit $(cat page)$(cat /number)$(cat shared/index.html)";
        let client = with_archive(member("client", &offer, fetch), 2);
        launch_group(
            &scheduler,
            &offer,
            "pod",
            Some(json!({ "name": "pods" })),
            &[server, client],
        )?;
        let status = scheduler.wait_for_state("client", "TASK_FAILED")?;
        ensure!(
            status["message"].to_string().contains("status 121"),
            "{status}"
        );
        scheduler.wait_for_state("server", "TASK_KILLED")?;
        wait_for("the store to be emptied", DEFAULT_TIMEOUT, || {
            let left = stored(&cluster.agents[0].work_dir);
            ensure!(left.is_empty(), "{left:?}");
            Ok(Some(()))
        })
    })
}
