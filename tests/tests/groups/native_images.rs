//! Tasks and task groups on an agent that runs images without the Docker engine.

use super::support::{launch_group, member};
use anyhow::{Result, ensure};
use serde_json::{Value, json};
use std::{fs, path::Path, process::Command};
use tepui_tests::{
    cluster::{Cluster, binary, prepare_docker, wait_for},
    cni,
    http::{self, DEFAULT_TIMEOUT},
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

/// The image gets the libraries of the shim `$0`, which launches MPI tasks.
const SAVE_IMAGE_WITH_USER: &str = r#"
id=$(docker create tepui-test:1) tag=with-user:$$
ldd "$0" | grep -o '/[^ ]*' | tar -ch /etc/ld.so.cache -T - | docker cp - $id:/
docker commit -c 'USER daemon' -c 'ENTRYPOINT ["env", "VIA=entry-point"]' $id $tag >/dev/null
docker save -o with-user.tar $tag && docker rm $id >/dev/null && docker rmi $tag >/dev/null
echo sent >note && printf $tag"#;

#[test]
fn command_line_runs_and_prunes_images_on_a_host_without_docker() -> Result<()> {
    prepare_docker()?;
    let mut cluster = Cluster::start(&[])?;
    let dir = cluster.dir().to_owned();
    let saved = Command::new("sh")
        .args(["-ec", SAVE_IMAGE_WITH_USER])
        .arg(binary("tepui-shim"))
        .current_dir(&dir)
        .output()?;
    ensure!(saved.status.success(), "{saved:?}");
    let image = String::from_utf8(saved.stdout)?;
    cluster.add_agent(&[
        "--image_runtime=native",
        &format!("--docker_socket={}/absent", dir.display()),
        &format!("--docker_registry={}", dir.display()),
        &format!("--docker_store_dir={}/store", dir.display()),
    ])?;
    let run = |options: &str, script: &str, expected: &str| {
        let line = format!(
            "--master {} run {options} {image} -- sh -ec",
            cluster.master.address
        );
        let output = Command::new(binary("tepui"))
            .args(line.split_whitespace())
            .arg(script)
            .current_dir(&dir)
            .output()?;
        let text = String::from_utf8([output.stdout, output.stderr].concat())?;
        ensure!(text.contains(expected), "{line}: {text}");
        Ok(())
    };
    run(
        "",
        "echo $VIA $(id -un) in $PWD.",
        "entry-point daemon in /.",
    )?;
    let append = "echo $VIA $(id -un) >>note; echo $(cat note)";
    run(
        "--containerizer mesos --file note",
        append,
        "sent entry-point daemon",
    )?;
    run(
        "--containerizer mesos --mpi --instances 2",
        "echo as $(id -un)",
        "as daemon",
    )?;

    let store = fs::read_dir(dir.join("store"))?
        .next()
        .expect("the agent has a store")?
        .path();
    let layers = || fs::read_dir(store.join("layers")).map(Iterator::count);
    ensure!(layers()? > 0);
    wait_for("the image to be pruned", DEFAULT_TIMEOUT, || {
        let (json, call) = (
            [("Content-Type", "application/json")],
            br#"{"type": "PRUNE_IMAGES"}"#,
        );
        let status = http::send(cluster.agents[0].address, "POST", "/api/v1", &json, call)?.status;
        ensure!(status == 200, "status {status}");
        Ok((layers()? == 0).then_some(()))
    })
}

#[test]
fn agent_that_cannot_mount_images_says_why() -> Result<()> {
    let cluster = Cluster::start(&[])?;
    let output = Command::new("timeout")
        .args([
            "60",
            "setpriv",
            "--bounding-set=-sys_admin",
            "--inh-caps=-sys_admin",
        ])
        .arg(binary("tepui-agent"))
        .args(FLAGS)
        .args(["--ip=127.0.0.1", "--port=0"])
        .arg(format!("--master={}", cluster.master.address))
        .arg(format!("--work_dir={}/agent", cluster.dir().display()))
        .output()?;
    let errors = String::from_utf8(output.stderr)?;
    ensure!(
        output.status.code() == Some(1) && errors.contains("needs CAP_SYS_ADMIN"),
        "{errors}"
    );
    Ok(())
}
