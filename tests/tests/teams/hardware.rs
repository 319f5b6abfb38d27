//! A team's tasks on a host with fake GPUs, and with cores to reserve.

use super::{
    APPS, JOBS, app,
    images::IMAGE,
    job,
    site::{Client, Site, expect},
    user_namespaces, wait_for_logs,
};
use crate::dependency_rules::workspace_root;
use anyhow::{Result, ensure};
use serde_json::{Value, json};
use std::{fs, os::unix::fs::PermissionsExt as _, process::Command};
use tempfile::TempDir;
use tepui_tests::{
    cluster::{binary, prepare_docker, resources_with_free_ports, wait_for},
    http::DEFAULT_TIMEOUT,
};

/// A cluster whose agent has two GPUs, with a deployer of the team `lab`.
struct GpuSite {
    site: Site,
    lab: Client,
    root: TempDir,
    _images: TempDir,
}

impl GpuSite {
    fn start() -> Result<GpuSite> {
        prepare_docker()?;
        // /tmp may not allow device nodes.
        let root = tempfile::tempdir_in("/var/tmp")?;
        fs::set_permissions(&root, fs::Permissions::from_mode(0o755))?;
        let library = binary("tepui").with_file_name("examples/libfake_nvml.so");
        let mut install = Command::new(workspace_root().join("tests/rig/fake-gpus.sh"));
        ensure!(install.arg(library).arg(root.path()).status()?.success());
        let path = root.path().display();
        let (site, _images) = user_namespaces::start(&[
            "--manage_gpus",
            "--confine_team_images",
            &format!("--cdi_spec_dirs={path}/etc/cdi"),
            &format!("LD_LIBRARY_PATH={path}/usr/lib"),
            &format!("FAKE_GPUS={path}/etc/fake-gpus"),
        ])?;
        let (_, lab) = site.enable_teams()?;
        Ok(GpuSite {
            site,
            lab,
            root,
            _images,
        })
    }

    /// Changes what the driver reports of a GPU.
    fn report(&self, index: u32, busy_percent: u32, errors: u32) -> Result<()> {
        let dir = self.root.path().join("etc/fake-gpus");
        let line = format!("NVIDIA A100-SXM4-40GB,40960,{busy_percent},2048,{errors}");
        fs::write(dir.join("new"), line)?;
        Ok(fs::rename(dir.join("new"), dir.join(index.to_string()))?)
    }

    /// Runs a process task, and returns the GPUs that it can open.
    fn opened_by_process(&self, options: &str) -> Result<String> {
        let script = list_gpus(&self.root.path().join("dev").to_string_lossy());
        shell(&self.lab, &format!("run {options}"), &script)
    }
}

/// Returns a script that prints the GPUs in `dir` that it can open, and those that CUDA is told of.
fn list_gpus(dir: &str) -> String {
    format!(
        "for n in 0 1; do cat {dir}/nvidia$n 2>&1 | grep -q 'No such device' && printf 'nvidia%s ' $n; \
         done; echo \"[$CUDA_VISIBLE_DEVICES]\""
    )
}

fn shell(client: &Client, command: &str, script: &str) -> Result<String> {
    let mut command = client.command(command);
    let output = command.args(["--", "sh", "-c", script]).output()?;
    ensure!(output.status.success(), "{output:?}");
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}

fn wait_for_text(client: &Client, command: &str, text: &str) -> Result<()> {
    wait_for(command, DEFAULT_TIMEOUT, || {
        let output = client.command(command).output()?;
        let output = String::from_utf8(output.stdout)?;
        ensure!(output.contains(text), "{output}");
        Ok(Some(()))
    })
}

#[test]
fn a_task_opens_only_its_own_gpus() -> Result<()> {
    let mut host = GpuSite::start()?;
    let lab = host.lab.clone();
    let script = format!("{}; sleep 600", list_gpus("/dev"));
    let notebook = json!({
        "cmd": script, "gpus": 1, "env": {"KEY": "of-the-task"},
        "container": {"type": "DOCKER", "docker": {"image": IMAGE}},
    });
    expect(lab.send("POST", APPS, &app("/lab/nb", notebook))?, 201, "")?;
    wait_for_logs(&lab, "/lab/nb", "nvidia0 [0]\n")?;
    let inside = |script| shell(&lab, "exec /lab/nb", script);
    assert_eq!(inside("id -u; cat /usr/lib/libcuda.so.1")?, "0\ndriver");
    let of_hook = inside("cat /usr/lib/hook-environment")?;
    ensure!(of_hook.contains("NVIDIA_CTK_DEBUG=false") && !of_hook.contains("of-the-task"));
    assert_eq!(inside(&list_gpus("/dev"))?, "nvidia0 [0]");

    host.site.respawn_agent()?;
    assert_eq!(host.opened_by_process("--gpus 1")?, "nvidia1 [0]");
    assert_eq!(host.opened_by_process("")?, "[]");
    let in_image = |options| shell(&lab, &format!("run {options} {IMAGE}"), &list_gpus("/dev"));
    assert_eq!(in_image("--gpus 1")?, "nvidia1 [0]");
    assert_eq!(in_image("")?, "[]");
    Ok(())
}

#[test]
fn each_container_of_a_pod_has_its_own_gpus() -> Result<()> {
    let host = GpuSite::start()?;
    let container = |name: &str, gpus: u32, dir: &str| {
        let script = format!("echo {name} has $({}); sleep 600", list_gpus(dir));
        let resources = json!({"cpus": 0.1, "mem": 32, "gpus": gpus});
        json!({"name": name, "exec": {"command": {"shell": script}}, "resources": resources})
    };
    let on_host = host.root.path().join("dev");
    let on_host = on_host.to_string_lossy();
    let mut model = container("model", 2, "/dev");
    model["image"] = json!({"kind": "DOCKER", "id": IMAGE});
    let pod = json!({
        "id": "/lab/pod", "gpuModel": "A100",
        "containers": [model, container("proxy", 0, &on_host)],
    });
    expect(
        host.lab.send("POST", "/service/marathon/v2/pods", &pod)?,
        201,
        "",
    )?;
    wait_for_logs(&host.lab, "/lab/pod", "model has nvidia0 nvidia1 [0,1]")?;
    wait_for("the other container", DEFAULT_TIMEOUT, || {
        let opened = shell(
            &host.lab,
            "exec --container proxy /lab/pod",
            &list_gpus(&on_host),
        )?;
        assert_eq!(opened, "[]");
        Ok(Some(()))
    })
}

#[test]
fn a_task_chooses_its_model_and_shows_its_load() -> Result<()> {
    let host = GpuSite::start()?;
    let (lab, ops) = (&host.lab, &host.site.ops);
    let hosts = ops.run("explain --gpu-model a100 --gpu-memory 32G")?;
    ensure!(
        hosts.contains("A100") && hosts.contains("available"),
        "{hosts}"
    );
    lab.run("run --gpus 2 --gpu-model a100 --gpu-memory 32G -- true")?;
    lab.refused(
        "run --gpus 1 --gpu-model a10 --patience 2 -- true",
        "has no such GPU",
    )?;
    lab.refused(
        "run --gpus 1 --gpu-memory 80G --patience 2 -- true",
        "has no such GPU",
    )?;

    host.report(0, 50, 0)?;
    let release = host.root.path().join("release");
    let command = format!("until [ -e {} ]; do sleep 0.1; done", release.display());
    let train = json!({"command": command, "gpus": 1, "gpuModel": "H100|A100"});
    let define = format!("{JOBS}/iso8601");
    expect(
        lab.send("POST", &define, &job("lab.train", train))?,
        204,
        "",
    )?;
    lab.run("job run lab.train")?;
    wait_for("the task's load", DEFAULT_TIMEOUT, || {
        let task = &lab.get("/tepui/v1/list/tasks?where=over=false")?.json()?["rows"][0];
        ensure!(
            task["gpus_measured"] == 0.5 && task["gpu_mem_measured"] == 2048.0,
            "{task}"
        );
        Ok(Some(()))
    })?;
    let viewer = host.site.token("metrics --level viewer")?;
    let metrics = viewer
        .at(host.site.agent())
        .get("/metrics/snapshot")?
        .json()?;
    assert_eq!(metrics["tepui/gpus_busy"], 0.5);
    fs::write(release, "")?;
    lab.run("job wait lab.train")?;
    let runs = lab.json("job runs lab.train")?;
    let used = &runs[0]["usage"]["gpu"];
    ensure!(
        used["millis"].as_u64() > Some(0) && used["peakMemoryBytes"] == 2_u64 << 30,
        "{runs}"
    );
    Ok(())
}

#[test]
fn a_faulty_gpu_gets_no_work_and_raises_an_alert() -> Result<()> {
    let host = GpuSite::start()?;
    let ops = &host.site.ops;
    host.report(0, 0, 3)?;
    wait_for_text(ops, "status", "short of a GPU")?;
    assert_eq!(host.opened_by_process("--gpus 1")?, "nvidia1 [0]");
    host.lab
        .refused("run --gpus 2 --patience 2 -- true", "gpus")?;
    host.report(0, 0, 0)?;
    assert_eq!(host.opened_by_process("--gpus 2")?, "nvidia0 nvidia1 [0,1]");
    fs::remove_file(host.root.path().join("etc/fake-gpus/1"))?;
    wait_for_text(ops, "agents --where conditions=gpu_fault", "active")
}

#[test]
fn a_declared_gpu_that_is_missing_at_the_start_is_faulty() -> Result<()> {
    let mut host = GpuSite::start()?;
    host.site.agent_flags[1] = host.site.agent_flags[1].replace("cpus:8", "gpus:2;cpus:8");
    // A policy refuses changed attributes, but the detected ones are kept.
    host.site
        .agent_flags
        .push("--reconfiguration_policy=additive".to_owned());
    fs::remove_file(host.root.path().join("etc/fake-gpus/1"))?;
    host.site.respawn_agent()?;
    wait_for_text(&host.site.ops, "status", "short of a GPU")?;
    ensure!(
        host.opened_by_process("--gpus 1 --gpu-model A100")?
            .contains("nvidia0")
    );
    host.lab
        .refused("run --gpus 2 --patience 2 -- true", "gpus")
}

const PRINT_CPUS: &str = "sed -n 's/^Cpus_allowed_list:.//p' /proc/self/status";

/// Returns the numbers of a list such as `0,2-3`.
fn cpu_numbers(list: &str) -> Result<Vec<u32>> {
    let mut numbers = Vec::new();
    for range in list.split(',') {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        numbers.extend(first.parse::<u32>()?..=last.parse()?);
    }
    Ok(numbers)
}

fn deploy(client: &Client, id: &str, mut fields: Value) -> Result<()> {
    fields["cmd"] = "echo up; sleep 600".into();
    expect(client.send("POST", APPS, &app(id, fields))?, 201, "")?;
    wait_for_logs(client, id, "up")
}

#[test]
fn no_other_task_runs_on_a_reserved_core() -> Result<()> {
    prepare_docker()?;
    let flags = ["--containerizers=docker,process", "--pin_cores"];
    let mut site = Site::start_with_agent(&flags, &[])?;
    let ops = site.ops.clone();
    let cpus_of = |command: &str| cpu_numbers(&shell(&ops, command, PRINT_CPUS)?);
    let all = cpus_of("run")?;
    deploy(&ops, "/process", json!({}))?;
    deploy(
        &ops,
        "/docker",
        json!({"container": {"docker": {"image": IMAGE}}}),
    )?;
    deploy(&ops, "/solver", json!({"cores": 1, "cpus": 1}))?;
    let own = cpus_of("exec /solver")?;
    let mut rest = all.clone();
    rest.retain(|cpu| !own.contains(cpu));
    ensure!(rest.contains(&all[0]), "the daemons' core is reserved");
    assert_eq!(shell(&ops, "exec /solver", "nproc")?, own.len().to_string());

    site.respawn_agent()?;
    for other in [
        "run",
        &format!("run {IMAGE}"),
        "exec /process",
        "exec /docker",
    ] {
        assert_eq!(cpus_of(other)?, rest, "{other}");
    }
    assert_eq!(cpus_of("exec /solver")?, own);
    ops.run("service delete /solver --yes")?;
    assert_eq!(cpus_of(&format!("run --cores 1 {IMAGE}"))?, own);
    wait_for("the core's return", DEFAULT_TIMEOUT, || {
        Ok((cpus_of("exec /process")? == all && cpus_of("exec /docker")? == all).then_some(()))
    })
}

#[test]
fn services_and_jobs_share_an_agents_licenses() -> Result<()> {
    let mut site = Site::start()?;
    site.add_agent_with(&resources_with_free_ports(
        "cpus:2;mem:512;disk:500;licenses:3",
    )?)?;
    let (_, lab) = site.enable_teams()?;
    let two = json!({"customResources": {"licenses": 2}});
    deploy(&lab, "/lab/cad", two.clone())?;
    let define = format!("{JOBS}/iso8601");
    expect(lab.send("POST", &define, &job("lab.mesh", two))?, 204, "")?;
    lab.run("job run lab.mesh")?;
    wait_for_text(&lab, "job queue", "custom resource")?;
    lab.run("service delete /lab/cad --yes")?;
    lab.run("job wait lab.mesh").map(drop)
}
