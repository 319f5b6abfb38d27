//! Encryption at rest with real masters. The steps are those of `docs/operate/encryption.md`.

use anyhow::{Result, ensure};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use serde_json::{Value, json};
use std::{fs, path::Path, process::Command};
use tepui_tests::{
    cluster::{free_port, wait_for},
    http,
    marathon::MarathonProcess,
    masters::{MultiMasterCluster, run_master_command},
    storage_files::record_store_dirs,
};

/// Without repetitions, so that compression does not hide it.
const SECRET: &str = "q8Zk2mVx7LpR4tYw";
const JSON: &[(&str, &str)] = &[("Content-Type", "application/json")];
const FLAG: &str = "--encryption_key_file";

/// Writes a key file, and returns the flag that names it. A digit stands for a key.
fn key_flag(masters: &MultiMasterCluster, lines: &[&str]) -> Result<String> {
    let path = masters.dir().join(format!("{}.key", lines.join("-")));
    let expand = |it: &&str| it.repeat(if it.len() == 1 { 64 } else { 1 }) + "\n";
    fs::write(&path, String::from_iter(lines.iter().map(expand)))?;
    Ok(format!("{FLAG}={}", path.display()))
}

fn restart_with(masters: &mut MultiMasterCluster, index: usize, keys: &[&str]) -> Result<()> {
    let flag = key_flag(masters, keys)?;
    masters.update_flags(index, |flags| {
        flags.retain(|it| !it.starts_with(FLAG));
        flags.extend((!keys.is_empty()).then_some(flag));
    });
    masters.restart(index)
}

fn is_on_disk(path: &Path, text: &str) -> bool {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().any(|it| is_on_disk(&it.path(), text)),
        Err(_) => fs::read(path).is_ok_and(|it| String::from_utf8_lossy(&it).contains(text)),
    }
}

fn call_state_service(masters: &MultiMasterCluster, call: &str, body: &Value) -> Result<Value> {
    let leader = masters.address(masters.wait_for_leader()?);
    let path = format!("/tepui/v1/state/{call}");
    let response = http::send(leader, "POST", &path, JSON, body.to_string().as_bytes())?;
    ensure!(response.status == 200, "{response:?}");
    Ok(serde_json::from_slice(&response.body)?)
}

fn store_secret(masters: &MultiMasterCluster) -> Result<()> {
    let body = json!({"name": "password", "value": BASE64_STANDARD.encode(SECRET)});
    call_state_service(masters, "set", &body).map(drop)
}

fn has_secret(masters: &MultiMasterCluster) -> Result<bool> {
    let response = call_state_service(masters, "get", &json!({"name": "password"}))?;
    Ok(response["variable"]["value"] == BASE64_STANDARD.encode(SECRET))
}

/// Waits until all three masters follow with one key other than `old`, and returns its ID.
fn wait_for_common_key(masters: &MultiMasterCluster, old: &str) -> Result<String> {
    wait_for("a common key", http::DEFAULT_TIMEOUT, || {
        let list = masters.list_members()?;
        let ids = [0, 1, 2].map(|it| list["masters"][it]["encryption_key"].as_str());
        let common = ids[0].filter(|it| *it != old && ids == [Some(*it); 3]);
        Ok(common.map(str::to_owned))
    })
}

#[test]
fn running_cluster_is_encrypted_and_its_key_rotated() -> Result<()> {
    let mut masters = MultiMasterCluster::start(3, &[])?;
    masters.add_agent(&["--containerizers=process", "--resources=cpus:1;mem:256"])?;
    let flags = ["--enable_features=secrets"];
    let marathon =
        MarathonProcess::spawn(masters.dir(), &masters.addresses(), free_port()?, &flags)?;
    marathon.wait_for_leader()?;
    let put = |path: &str, body: &str| {
        wait_for(path, http::DEFAULT_TIMEOUT, || {
            let response = http::send(marathon.address, "PUT", path, JSON, body.as_bytes());
            Ok(response.is_ok_and(|it| it.status < 300).then_some(()))
        })
    };
    let dir = masters.dir().to_owned();
    let deploy = |name: &str| {
        let file = dir.join(name);
        let app = json!({
            "cmd": format!("printf $PASSWORD >{}; exec sleep 600", file.display()),
            "cpus": 0.1, "mem": 16, "portDefinitions": [],
            "secrets": {"db": {"source": "db"}}, "env": {"PASSWORD": {"secret": "db"}},
        });
        put(&format!("/v2/apps/{name}?force=true"), &app.to_string())?;
        wait_for("the task to get its secret", http::DEFAULT_TIMEOUT, || {
            Ok(is_on_disk(&file, SECRET).then_some(()))
        })
    };
    put("/v2/secrets/db", SECRET)?;
    deploy("before")?;
    let work_dirs = Vec::from_iter(masters.masters.iter().map(|it| it.work_dir.clone()));
    let is_exposed = || work_dirs.iter().any(|it| is_on_disk(it, SECRET));
    ensure!(is_exposed());

    let mut key_id = String::new();
    for (name, keys) in [("on", &["1"][..]), ("rotated", &["2", "1"])] {
        for index in 0..3 {
            restart_with(&mut masters, index, keys)?;
            masters.wait_for_follower(index)?;
        }
        key_id = wait_for_common_key(&masters, &key_id)?;
        deploy(name)?;
        ensure!(!is_exposed(), "{name}");
    }
    let list = run_master_command(&masters.addresses(), &["list"])?;
    ensure!(list.contains(&key_id), "{list}");

    // A snapshot repairs a store, and the old key is no longer needed.
    masters.kill(0)?;
    fs::remove_dir_all(&record_store_dirs(&work_dirs[0])?[0])?;
    restart_with(&mut masters, 0, &["2"])?;
    masters.wait_for_log(0, "replacing the local state with a snapshot")?;
    masters.wait_for_follower(0)?;
    ensure!(!is_exposed());
    Ok(())
}

#[test]
fn master_without_the_key_neither_starts_nor_joins() -> Result<()> {
    let mut masters = MultiMasterCluster::configure(1, &[])?;
    restart_with(&mut masters, 0, &["1"])?;
    store_secret(&masters)?;
    let joined = masters.join(&masters.masters[0].raft_address.clone())?;
    masters.wait_for_log(joined, "start the new master with --encryption_key_file")?;
    restart_with(&mut masters, joined, &["1"])?;
    masters.wait_for_voter(joined)?;
    let store = masters.masters[joined].work_dir.join("replica");
    ensure!(store.exists() && !is_on_disk(&store, SECRET));

    for (keys, remedy) in [
        (&[][..], "must name a file"),
        (&["2"], "add the missing key"),
    ] {
        restart_with(&mut masters, 0, keys)?;
        let log = masters.wait_for_exit(0)?;
        ensure!(log.contains(remedy) && !log.contains("corrupted"), "{log}");
    }

    masters.kill(joined)?;
    let work_dir = format!("--work-dir={}", masters.masters[0].work_dir.display());
    let key = key_flag(&masters, &["1"])?;
    run_master_command("", &["recover", "--others-are-gone", &work_dir, &key])?;
    for keys in [&["none", "1"][..], &[]] {
        restart_with(&mut masters, 0, keys)?;
        ensure!(has_secret(&masters)?);
    }
    Ok(())
}

#[test]
fn backup_is_encrypted_and_restored_under_a_new_key() -> Result<()> {
    let mut masters = MultiMasterCluster::configure(1, &[])?;
    restart_with(&mut masters, 0, &["1"])?;
    store_secret(&masters)?;
    let file = masters.dir().join("backup").display().to_string();
    let saved = run_master_command(&masters.addresses(), &["backup", "--output", &file])?;
    ensure!(saved.contains("is encrypted with key"), "{saved}");
    ensure!(!is_on_disk(file.as_ref(), SECRET));

    let mut restored = MultiMasterCluster::configure(1, &[])?;
    let work_dir = restored.masters[0].work_dir.clone();
    let restore = |keys| {
        let work_dir = format!("--work-dir={}", work_dir.display());
        let key = key_flag(&masters, keys)?;
        run_master_command("", &["restore", "--input", &file, &work_dir, &key])
    };
    let refused = format!("{:?}", restore(&["2"]));
    ensure!(refused.contains("add the missing key"), "{refused}");
    restore(&["2", "1"])?;
    ensure!(!is_on_disk(&work_dir, SECRET));
    restart_with(&mut restored, 0, &["2"])?;
    ensure!(has_secret(&restored)?);
    Ok(())
}

#[test]
fn encryption_waits_until_no_older_master_can_lead() -> Result<()> {
    let mut masters = MultiMasterCluster::configure(1, &[])?;
    let fixture =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("releases/fixtures/7a815cf6/data.tar.gz");
    let mut tar = Command::new("tar");
    tar.arg("-xf").arg(fixture).arg("backup");
    ensure!(tar.current_dir(masters.dir()).status()?.success());
    let input = format!("--input={}/backup", masters.dir().display());
    let work_dir = format!("--work-dir={}", masters.masters[0].work_dir.display());
    run_master_command("", &["restore", &input, &work_dir])?;
    let expect_refusal = |masters: &mut MultiMasterCluster, index| {
        let log = masters.wait_for_exit(index)?;
        ensure!(log.contains("needs cluster version 4"), "{log}");
        Ok(())
    };
    restart_with(&mut masters, 0, &["1"])?;
    expect_refusal(&mut masters, 0)?;

    let joining = masters.join(&masters.masters[0].raft_address.clone())?;
    restart_with(&mut masters, joining, &["1"])?;
    restart_with(&mut masters, 0, &[])?;
    expect_refusal(&mut masters, joining)?;

    store_secret(&masters)?;
    run_master_command(&masters.address(0).to_string(), &["upgrade", "--yes"])?;
    masters.process(0)?.signal(rustix::process::Signal::TERM)?;
    masters.wait_for_exit(0)?;
    restart_with(&mut masters, 0, &["1"])?;
    ensure!(has_secret(&masters)?);
    masters.start_master(joining)?;
    masters.wait_for_voter(joining).map(drop)
}
