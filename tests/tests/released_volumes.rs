//! Released volumes with real processes: their data is kept, listed, restored and purged.

use crate::members::SmallDisk;
use anyhow::{Context as _, Result, ensure};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use serde_json::{Value, json};
use std::{
    fs,
    os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown},
    path::{Path, PathBuf},
};
use tepui_tests::{
    cluster::{Cluster, wait_for},
    http::{self, DEFAULT_TIMEOUT, Response},
    scheduler::{TestScheduler, command_task, scalar_amount},
};

const AGENT: &[&str] = &[
    "--containerizers=process",
    "--resources=cpus:2;mem:512;disk:100",
    "--usage_interval=200ms",
];
/// The instance with index 2.
const INSTANCE: &str = "shop_db.instance-7b1c0e52-1111-8222-8333-444455550002";
const SERVICE_LABELS: [(&str, &str); 2] = [("framework_id", "F"), ("instance_id", INSTANCE)];
const NOBODY: u32 = 65_534;

/// A volume of 2 MB in the role `shop`.
#[derive(Clone)]
struct Volume {
    id: &'static str,
    labels: Vec<(&'static str, &'static str)>,
    source: Option<Value>,
    principal: Option<&'static str>,
}

impl Volume {
    fn of_service(id: &'static str) -> Volume {
        Volume {
            id,
            labels: SERVICE_LABELS.into(),
            source: None,
            principal: None,
        }
    }

    fn restored(&self) -> Volume {
        let mut volume = self.clone();
        volume.labels.push(("restored", "true"));
        volume
    }

    /// Returns the reserved disk space, without the volume.
    fn space(&self) -> Value {
        let labels = self.labels.iter();
        let labels: Vec<_> = labels
            .map(|it| json!({"key": it.0, "value": it.1}))
            .collect();
        let mut disk = json!({
            "name": "disk", "type": "SCALAR", "scalar": {"value": 2},
            "reservations": [{
                "type": "DYNAMIC", "role": "shop", "principal": self.principal,
                "labels": {"labels": labels},
            }],
        });
        if let Some(source) = &self.source {
            disk["disk"]["source"] = source.clone();
        }
        disk
    }

    fn resource(&self) -> Value {
        let mut disk = self.space();
        disk["disk"]["persistence"] = json!({"id": self.id, "principal": self.principal});
        disk["disk"]["volume"] = json!({"mode": "RW", "container_path": "data"});
        disk
    }

    fn call(&self, cluster: &Cluster, kind: &str, field: &str, resource: Value) -> Result<()> {
        let body = json!({"agent_id": {"value": agent_id(cluster)?}, field: [resource]});
        let call = json!({"type": kind.to_uppercase(), kind: body}).to_string();
        let response = send_as(cluster, self.principal, "POST", "/api/v1", &call)?;
        ensure!(response.status / 100 == 2, "{kind}: {}", response.text());
        Ok(())
    }

    fn create(&self, cluster: &Cluster) -> Result<()> {
        self.call(cluster, "reserve_resources", "resources", self.space())?;
        self.call(cluster, "create_volumes", "volumes", self.resource())
    }

    fn destroy(&self, cluster: &Cluster) -> Result<()> {
        self.call(cluster, "destroy_volumes", "volumes", self.resource())?;
        self.call(cluster, "unreserve_resources", "resources", self.space())
    }

    /// Creates the volume under `root`, writes `bytes` to its file `rows`, and releases it.
    fn fill_and_release(&self, cluster: &Cluster, root: &Path, bytes: usize) -> Result<()> {
        self.create(cluster)?;
        let file = root.join("volumes/roles/shop").join(self.id).join("rows");
        wait_until(
            "the volume",
            || Ok(fs::write(&file, vec![1; bytes]).is_ok()),
        )?;
        self.destroy(cluster)?;
        wait_for_row(cluster, self.id, |it| it["state"] == "released").map(drop)
    }

    /// Runs a command on the volume until it reaches `state`, and returns that status.
    fn run(&self, cluster: &Cluster, command: &str, state: &str) -> Result<Value> {
        let mut scheduler = subscribe(cluster)?;
        let offer = scheduler.wait_for_offer(|it| is_offered(it, self.id))?;
        let mut task = command_task("t", &offer, 0.1, 32.0, command);
        let resources = task["resources"].as_array_mut().context("resources")?;
        resources.push(self.resource());
        scheduler.launch(&offer, vec![task])?;
        scheduler.wait_for_state("t", state)
    }
}

fn subscribe(cluster: &Cluster) -> Result<TestScheduler> {
    let info = json!({
        "user": "root", "name": "f", "roles": ["shop"],
        "capabilities": [{"type": "MULTI_ROLE"}, {"type": "RESERVATION_REFINEMENT"}],
    });
    TestScheduler::subscribe(cluster.master.address, info)
}

fn is_offered(offer: &Value, id: &str) -> bool {
    let mut resources = offer["resources"].as_array().into_iter().flatten();
    resources.any(|it| it["disk"]["persistence"]["id"] == id) && scalar_amount(offer, "cpus") > 1.0
}

/// Sends a request. A principal's password is its name.
fn send_as(
    cluster: &Cluster,
    principal: Option<&str>,
    method: &str,
    path: &str,
    body: &str,
) -> Result<Response> {
    let basic = principal.map(|it| BASE64_STANDARD.encode(format!("{it}:{it}")));
    let authorization = basic.map(|it| format!("Basic {it}"));
    let mut headers = vec![("Content-Type", "application/json")];
    headers.extend(authorization.as_deref().map(|it| ("Authorization", it)));
    let master = cluster.master.address;
    http::send(master, method, path, &headers, body.as_bytes())
}

fn agent_id(cluster: &Cluster) -> Result<String> {
    let agents = http::get(cluster.master.address, "/slaves")?;
    let mut agents = agents["slaves"].as_array().into_iter().flatten();
    let agent = agents.find(|it| it["active"] == true).context("no agent")?;
    Ok(agent["id"].as_str().context("id")?.to_owned())
}

fn wait_until(what: &str, mut condition: impl FnMut() -> Result<bool>) -> Result<()> {
    wait_for(what, DEFAULT_TIMEOUT, || Ok(condition()?.then_some(())))
}

fn list(cluster: &Cluster, query: &str) -> Result<Vec<Value>> {
    let list = http::get(cluster.master.address, &format!("/tepui/v1/volumes{query}"))?;
    list["volumes"].as_array().cloned().context("volumes")
}

fn wait_for_row(cluster: &Cluster, id: &str, matches: impl Fn(&Value) -> bool) -> Result<Value> {
    wait_for(id, DEFAULT_TIMEOUT, || {
        let rows = list(cluster, "")?;
        let row = rows.iter().find(|it| it["id"] == id && matches(it));
        ensure!(row.is_some(), "{rows:?}");
        Ok(row.cloned())
    })
}

/// Waits for an event of the service about the volume `id`, whose text contains `text`.
fn wait_for_event(cluster: &Cluster, event: &str, id: &str, text: &str) -> Result<Value> {
    wait_for(text, DEFAULT_TIMEOUT, || {
        let path = format!("/tepui/v1/history?where=event={event}");
        let history = http::get(cluster.master.address, &path)?;
        let found = history["rows"].as_array().into_iter().flatten().find(|it| {
            let all = it["text"].as_str().unwrap_or_default();
            it["service"] == "/shop/db" && all.contains(&format!(" {id} ")) && all.contains(text)
        });
        ensure!(found.is_some(), "{history}");
        Ok(found.cloned())
    })
}

fn purge(cluster: &Cluster, principal: Option<&str>, id: &str) -> Result<u16> {
    let path = format!("/tepui/v1/volumes?agent={}&id={id}", agent_id(cluster)?);
    Ok(send_as(cluster, principal, "DELETE", &path, "")?.status)
}

fn start() -> Result<(Cluster, PathBuf)> {
    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(AGENT)?;
    let work_dir = cluster.agents[0].work_dir.clone();
    Ok((cluster, work_dir))
}

fn is_empty(dir: &Path) -> Result<bool> {
    Ok(fs::read_dir(dir)?.next().is_none())
}

fn owner_and_mode(dir: &Path) -> Result<(u32, u32)> {
    let metadata = dir.metadata()?;
    Ok((metadata.uid(), metadata.mode() & 0o7777))
}

/// Returns the flag for an agent whose only disk has this source.
fn resources_with_disk(source: &Value, megabytes: u32) -> String {
    let scalar = |name, value| json!({"name": name, "type": "SCALAR", "scalar": {"value": value}});
    let mut disk = scalar("disk", megabytes);
    disk["disk"]["source"] = source.clone();
    let resources = json!([scalar("cpus", 2), scalar("mem", 512), disk]);
    format!("--resources={resources}")
}

#[test]
fn data_survives_a_new_agent_id_and_a_new_leader_and_is_restored() -> Result<()> {
    let (mut cluster, work_dir) = start()?;
    let (volume, dir) = (
        Volume::of_service("v"),
        work_dir.join("volumes/roles/shop/v"),
    );
    volume.create(&cluster)?;
    volume.run(
        &cluster,
        "yes | head -c 1048576 > data/rows",
        "TASK_FINISHED",
    )?;
    let is_measured = |it: &Value| it["used_mb"].as_f64() >= Some(1.0);
    let row = wait_for_row(&cluster, "v", is_measured)?;
    let expected = json!({
        "id": "v", "service": "/shop/db", "instance": INSTANCE, "index": 2, "framework_id": "F",
        "role": "shop", "agent_id": agent_id(&cluster)?, "host": row["host"],
        "container_path": "data", "size_mb": 2.0, "used_mb": row["used_mb"], "state": "idle",
    });
    ensure!(row == expected, "{row}");
    ensure!(purge(&cluster, None, "v")? == 409 && purge(&cluster, None, "w")? == 404);
    chown(&dir, Some(NOBODY), None)?;
    fs::set_permissions(&dir, fs::Permissions::from_mode(0o750))?;

    volume.destroy(&cluster)?;
    let is_released = |it: &Value| it["state"] == "released" && is_measured(it);
    let row = wait_for_row(&cluster, "v", is_released)?;
    let times = row["purge_at"].as_f64().zip(row["released_at"].as_f64());
    ensure!(times.is_some_and(|it| (it.0 - it.1).round() == 86_400.0));
    ensure!(!dir.exists() && owner_and_mode(&work_dir.join("volumes/.released"))? == (0, 0o700));
    wait_for_event(&cluster, "volume_released", "v", "kept for 24 hours")?;
    let metrics = http::get(cluster.agents[0].address, "/metrics/snapshot")?;
    ensure!(metrics["tepui/released_volumes"] == 1.0, "{metrics}");
    ensure!(metrics["tepui/released_volume_bytes"].as_f64() >= Some(1_048_576.0));
    ensure!(list(&cluster, "?service=/shop/db&framework=F")?.len() == 1);
    ensure!(list(&cluster, "?service=/shop")?.is_empty());
    ensure!(list(&cluster, "?framework=G")?.is_empty());

    cluster.restart_master()?;
    wait_for_row(&cluster, "v", is_released)?;
    cluster.agents[0].kill()?;
    fs::remove_dir_all(work_dir.join("meta"))?;
    cluster.restart_agent(0, AGENT)?;
    let moved = wait_for_row(&cluster, "v", is_released)?;
    ensure!(moved["agent_id"] != row["agent_id"] && moved["purge_at"] == row["purge_at"]);

    volume.restored().create(&cluster)?;
    wait_until("the data", || Ok(dir.join("rows").exists()))?;
    ensure!(owner_and_mode(&dir)? == (NOBODY, 0o750));
    let check = "test $(wc -c < data/rows) = 1048576";
    volume.restored().run(&cluster, check, "TASK_FINISHED")?;
    let rows = list(&cluster, "")?;
    ensure!(rows.len() == 1 && rows[0]["state"] == "idle", "{rows:?}");
    Ok(())
}

#[test]
fn purged_data_is_not_replaced_by_an_empty_volume() -> Result<()> {
    let (cluster, work_dir) = start()?;
    let volume = Volume::of_service("v");
    volume.fill_and_release(&cluster, &work_dir, 1)?;
    ensure!(purge(&cluster, None, "v")? == 204);
    wait_for_event(&cluster, "volume_purged", "v", "by an operator")?;
    wait_until("deletion", || is_empty(&work_dir.join("volumes/.released")))?;
    ensure!(list(&cluster, "")?.is_empty());

    volume.restored().create(&cluster)?;
    let status = volume.restored().run(&cluster, "true", "TASK_FAILED")?;
    let message = status["message"].as_str().unwrap_or_default();
    ensure!(message.contains("its data is gone"), "{status}");
    volume.restored().destroy(&cluster)?;
    volume.create(&cluster)?;
    volume.run(&cluster, "test -z \"$(ls data/)\"", "TASK_FINISHED")?;
    Ok(())
}

#[test]
fn only_volumes_of_services_are_kept_and_only_for_the_retention() -> Result<()> {
    let (mut cluster, work_dir) = start()?;
    let foreign = Volume {
        labels: vec![("framework_id", "F"), ("instance_id", "7")],
        ..Volume::of_service("foreign")
    };
    foreign.create(&cluster)?;
    foreign.destroy(&cluster)?;
    Volume::of_service("v").fill_and_release(&cluster, &work_dir, 1)?;
    ensure!(list(&cluster, "")?.len() == 1 && is_empty(&work_dir.join("volumes/roles/shop"))?);

    // A record in the stored format, of a volume that was released long ago.
    let released = work_dir.join("volumes/.released");
    let record = json!({
        "key": "k", "path": work_dir.join("volumes/roles/shop/old"), "released_at": 1.5,
        "mount": null,
        "volume": {
            "id": "old", "role": "shop", "principal": null, "framework_id": "F",
            "instance": INSTANCE, "container_path": "data", "root": null, "size_mb": 2.0,
        },
    });
    fs::write(released.join("k.json"), record.to_string())?;
    fs::create_dir_all(released.join("k/rows"))?;
    cluster.restart_agent(0, AGENT)?;
    wait_for_row(&cluster, "v", |it| it["state"] == "released")?;

    cluster.restart_agent(0, &[AGENT, &["--volume_retention=0secs"]].concat())?;
    wait_for_event(&cluster, "volume_purged", "old", "its retention ended")?;
    wait_for_event(&cluster, "volume_purged", "v", "its retention ended")?;
    Volume::of_service("w").create(&cluster)?;
    Volume::of_service("w").destroy(&cluster)?;
    wait_for_event(&cluster, "volume_purged", "w", "--volume_retention is 0")?;
    wait_until("deletion", || is_empty(&released))
}

#[test]
fn mount_disk_keeps_its_data_until_it_is_reused() -> Result<()> {
    let mut cluster = Cluster::start(&[])?;
    let disk = cluster.dir().join("disk");
    fs::create_dir(&disk)?;
    let source = json!({"type": "MOUNT", "mount": {"root": disk}});
    let flags = [AGENT[0], &resources_with_disk(&source, 2)];
    cluster.add_agent(&flags)?;
    let on_disk = |id| Volume {
        source: Some(source.clone()),
        ..Volume::of_service(id)
    };
    let release = |cluster: &Cluster, volume: &Volume| {
        volume.destroy(cluster)?;
        wait_until("the disk's lock", || {
            Ok(owner_and_mode(&disk)? == (0, 0o700))
        })?;
        wait_for_row(cluster, volume.id, |it| it["state"] == "released")
    };
    let (first, second) = (on_disk("first"), on_disk("second"));
    first.create(&cluster)?;
    first.run(&cluster, "touch data/rows", "TASK_FINISHED")?;
    chown(&disk, Some(NOBODY), None)?;
    fs::set_permissions(&disk, fs::Permissions::from_mode(0o775))?;
    ensure!(release(&cluster, &first)?["root"] == json!(disk));
    cluster.restart_agent(0, &flags)?;

    // A failed restore of another volume neither sees the data nor costs it.
    second.restored().create(&cluster)?;
    second.restored().run(&cluster, "true", "TASK_FAILED")?;
    second.restored().destroy(&cluster)?;
    first.restored().create(&cluster)?;
    wait_until(
        "the owner",
        || Ok(owner_and_mode(&disk)? == (NOBODY, 0o775)),
    )?;
    let check = "test -f data/rows";
    first.restored().run(&cluster, check, "TASK_FINISHED")?;

    release(&cluster, &first.restored())?;
    second.create(&cluster)?;
    let check = "test ! -e data/rows && touch data/rows";
    second.run(&cluster, check, "TASK_FINISHED")?;
    wait_for_event(&cluster, "volume_purged", "first", "mount disk was reused")?;

    // An agent of an earlier release reads no records, as if there were none.
    release(&cluster, &second)?;
    cluster.agents[0].kill()?;
    fs::remove_dir_all(cluster.agents[0].work_dir.join("volumes/.released"))?;
    cluster.restart_agent(0, &flags)?;
    wait_until("the wipe", || is_empty(&disk))
}

#[test]
fn pressure_purges_the_oldest_volumes_of_the_full_disk() -> Result<()> {
    let mut cluster = Cluster::start(&[])?;
    let (work_dir, path_disk) = (cluster.dir().join("agent-0"), cluster.dir().join("disk"));
    let _disks = [SmallDisk::mount(&work_dir)?, SmallDisk::mount(&path_disk)?];
    let source = json!({"type": "PATH", "path": {"root": path_disk}});
    let root_disk = r#"[{"name":"disk","type":"SCALAR","scalar":{"value":8}},"#;
    let resources = resources_with_disk(&source, 8).replacen('[', root_disk, 1);
    cluster.add_agent(&[AGENT[0], &resources])?;
    let on_path = Volume {
        source: Some(source),
        ..Volume::of_service("path")
    };
    on_path.fill_and_release(&cluster, &path_disk, 2 << 20)?;
    Volume::of_service("older").fill_and_release(&cluster, &work_dir, 2 << 20)?;
    Volume::of_service("newer").fill_and_release(&cluster, &work_dir, 1)?;
    // Leaves 512 KB, in one step: a growing file would also take what a purge frees.
    let fill = |dir: &Path| -> Result<()> {
        let space = rustix::fs::statvfs(dir)?;
        let bytes = space.f_bavail * space.f_frsize - (512 << 10);
        Ok(fs::write(dir.join("filler"), vec![1; bytes.try_into()?])?)
    };
    let wait_for_list = |ids: &[&str]| {
        wait_until("the remaining volumes", || {
            Ok(list(&cluster, "")?.iter().map(|it| &it["id"]).eq(ids))
        })
    };

    fill(&work_dir)?;
    let event = wait_for_event(&cluster, "volume_purged", "older", "disk pressure")?;
    ensure!(event["level"] == "warning", "{event}");
    wait_until("the pressure to end", || {
        let metrics = http::get(cluster.agents[0].address, "/metrics/snapshot")?;
        Ok(metrics["tepui/disk_pressure"] == 0.0)
    })?;
    wait_for_list(&["newer", "path"])?;
    fill(&path_disk)?;
    wait_for_event(&cluster, "volume_purged", "path", "disk pressure")?;
    wait_for_list(&["newer"])
}

#[test]
fn listing_and_purging_follow_the_acls() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let credentials = dir.path().join("credentials");
    fs::write(&credentials, "shop shop\nreader reader\nother other\n")?;
    let deny = |name: &str, objects: &str| json!([{"principals": {"values": [name]}, objects: {"type": "NONE"}}]);
    let acls = json!({
        "view_roles": deny("other", "roles"),
        "destroy_volumes": deny("reader", "creator_principals"),
    });
    let mut cluster = Cluster::start(&[
        &format!("--credentials={}", credentials.display()),
        "--authenticate_http_readwrite",
        &format!("--acls={acls}"),
    ])?;
    cluster.add_agent(AGENT)?;
    let volume = Volume {
        principal: Some("shop"),
        ..Volume::of_service("v")
    };
    volume.fill_and_release(&cluster, &cluster.agents[0].work_dir, 1)?;

    for (principal, status) in [(None, 401), (Some("other"), 404), (Some("reader"), 403)] {
        ensure!(purge(&cluster, principal, "v")? == status, "{principal:?}");
    }
    let (agent, path) = (cluster.agents[0].address, "/tepui/v1/volumes/purge?key=k");
    ensure!(http::post(agent, path, &[], &json!({}))?.status == 403);
    ensure!(list(&cluster, "")?.len() == 1);
    ensure!(purge(&cluster, Some("shop"), "v")? == 204);
    let event = wait_for_event(&cluster, "volume_purged", "v", "by an operator")?;
    ensure!(event["principal"] == "shop", "{event}");
    wait_until("the audit log", || {
        Ok(cluster.master.output().matches("PURGE volume v").count() == 3)
    })
}

#[test]
fn framework_grows_a_volume_and_keeps_its_data() -> Result<()> {
    let (cluster, _) = start()?;
    let (volume, mut scheduler) = (Volume::of_service("v"), subscribe(&cluster)?);
    let accept = |scheduler: &TestScheduler, offer: &Value, operations: Value| {
        scheduler.call_expecting_accepted(json!({"type": "ACCEPT", "accept": {
            "offer_ids": [offer["id"]], "operations": operations, "filters": {"refuse_seconds": 0},
        }}))
    };
    let reserve = json!({"type": "RESERVE", "reserve": {"resources": [volume.space()]}});
    let create = json!({"type": "CREATE", "create": {"volumes": [volume.resource()]}});
    let offer = scheduler.wait_for_offer(|_| true)?;
    accept(&scheduler, &offer, json!([reserve, create]))?;
    let offer = scheduler.wait_for_offer(|it| is_offered(it, "v"))?;
    let rows = cluster.agents[0].work_dir.join("volumes/roles/shop/v/rows");
    wait_until("the volume", || Ok(fs::write(&rows, "1").is_ok()))?;

    let grow = json!({"volume": volume.resource(), "addition": volume.space()});
    let grow = json!({"type": "GROW_VOLUME", "grow_volume": grow});
    accept(&scheduler, &offer, json!([reserve, grow]))?;
    let offer = scheduler.wait_for_offer(|it| is_offered(it, "v"))?;
    let mut grown = volume.resource();
    grown["scalar"]["value"] = json!(4);
    let mut task = command_task("t", &offer, 0.1, 32.0, "cp data/rows data/copy; sleep 600");
    let resources = task["resources"].as_array_mut().context("resources")?;
    resources.push(grown);
    scheduler.launch(&offer, vec![task])?;
    scheduler.wait_for_state("t", "TASK_RUNNING")?;
    wait_until("the copy", || Ok(rows.with_file_name("copy").exists()))?;
    wait_for_row(&cluster, "v", |it| {
        it["state"] == "in_use" && it["size_mb"] == 4.0
    })
    .map(drop)
}
