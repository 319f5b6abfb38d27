//! End-to-end tests of databases and releases with the CLI: volumes, `preDeploy`, canaries, local
//! files and warnings.

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use std::{fs, process::Command, time::Duration};
use tepui_tests::{
    cluster::{Cluster, binary, free_port, wait_for},
    marathon::MarathonProcess,
};

const AGENT: &[&str] = &[
    "--containerizers=process",
    "--resources=cpus:4;mem:1024;disk:1024",
];
const TIMEOUT: Duration = Duration::from_secs(120);
const WAIT: &str = "--wait --timeout=120";
/// Counts its launches in the volume, and prints the count.
const DATABASE: &str = "echo >> data/rows; echo rows=$(wc -l < data/rows); exec sleep 1000";

/// A cluster with a service scheduler, which the CLI reaches through the master.
struct Cli {
    _services: MarathonProcess,
    cluster: Cluster,
}

#[derive(Debug)]
struct Printed {
    stdout: String,
    stderr: String,
}

impl Printed {
    fn out(self, part: &str) -> Result<Printed> {
        ensure!(self.stdout.contains(part), "no {part:?} in {self:?}");
        Ok(self)
    }

    fn err(self, part: &str) -> Result<Printed> {
        ensure!(self.stderr.contains(part), "no {part:?} in {self:?}");
        Ok(self)
    }
}

impl Cli {
    fn start(flags: &[&str]) -> Result<Cli> {
        let mut cluster = Cluster::start(&[])?;
        cluster.add_agent(AGENT)?;
        let master = cluster.master.address.to_string();
        let flags = [flags, &["--min_ready_seconds=1"]].concat();
        let _services = MarathonProcess::spawn(cluster.dir(), &master, free_port()?, &flags)?;
        _services.wait_for_leader()?;
        let cli = Cli { _services, cluster };
        wait_for("the gateway", TIMEOUT, || {
            cli.run("service list", 0).map(Some)
        })?;
        Ok(cli)
    }

    fn run(&self, line: &str, status: i32) -> Result<Printed> {
        let master = self.cluster.master.address;
        let output = Command::new(binary("tepui"))
            .args(line.split_whitespace())
            .env("TEPUI_MASTER", master.to_string())
            .env(
                "TEPUI_SERVICES",
                format!("http://{master}/service/marathon"),
            )
            .env("XDG_CONFIG_HOME", self.cluster.dir())
            .env_remove("COLUMNS")
            .output()?;
        let printed = Printed {
            stdout: String::from_utf8(output.stdout)?,
            stderr: String::from_utf8(output.stderr)?,
        };
        ensure!(output.status.code() == Some(status), "{line}: {printed:?}");
        Ok(printed)
    }

    fn json(&self, line: &str) -> Result<Value> {
        let printed = self.run(&format!("--json {line}"), 0)?;
        Ok(serde_json::from_str(&printed.stdout)?)
    }

    fn apply(&self, definition: &Value, flags: &str, status: i32) -> Result<Printed> {
        let path = self.cluster.dir().join("definition.json");
        fs::write(&path, definition.to_string())?;
        self.run(&format!("apply -f {} {flags}", path.display()), status)
    }

    /// Waits until a command prints `part`.
    fn await_output(&self, line: &str, part: &str) -> Result<()> {
        wait_for(part, TIMEOUT, || {
            self.run(line, 0)?.out(part).map(|_| Some(()))
        })
    }

    /// Waits until there are `count` volumes in `state`, and returns their short IDs.
    fn await_volumes(&self, state: &str, count: usize) -> Result<Vec<String>> {
        wait_for(state, TIMEOUT, || {
            let all = self.json("volume list")?;
            let rows = all.as_array().context("no list")?.iter();
            let ids = rows.filter(|it| it["state"] == state);
            let ids =
                Vec::from_iter(ids.filter_map(|it| Some(it["short_id"].as_str()?.to_owned())));
            ensure!(ids.len() == count, "{all}");
            Ok(Some(ids))
        })
    }
}

fn service(id: &str, cmd: &str, fields: Value) -> Value {
    let mut app = json!({"id": id, "cmd": cmd, "cpus": 0.01, "mem": 32, "portDefinitions": []});
    for (key, value) in fields.as_object().into_iter().flatten() {
        app[key] = value.clone();
    }
    app
}

fn database(mem: u32, size: u32) -> Value {
    let volume = json!({"containerPath": "data", "mode": "RW", "persistent": {"size": size}});
    let container = json!({"type": "MESOS", "volumes": [volume]});
    service(
        "/shop/db",
        DATABASE,
        json!({"mem": mem, "container": container}),
    )
}

#[test]
fn a_database_is_resized_released_restored_and_purged() -> Result<()> {
    let cli = Cli::start(&[])?;
    let rows = |count: u32| cli.await_output("service logs db", &format!("rows={count}\n"));
    cli.apply(&database(32, 10), WAIT, 0)?;
    rows(1)?;
    cli.apply(&database(64, 20), WAIT, 0)?;
    rows(2)?;
    let first = cli.await_volumes("in_use", 1)?.remove(0);
    cli.run("service show db", 0)?.out(&first)?.out("20 MB")?;
    cli.apply(&database(64, 10), "", 1)?
        .err("/shop/db: container.volumes: ")?;
    cli.apply(&database(4096, 20), "", 0)?;
    cli.await_output("service explain db", "the old instance keeps running")?;
    cli.run(&format!("service rollback db {WAIT}"), 0)?;
    cli.run(&format!("volume purge {first}"), 1)?
        .err("no released volume")?;

    let without = json!({"id": "/shop", "apps": []});
    cli.apply(&without, "--plan", 0)?
        .out("delete service /shop/db")?
        .err(&format!("would release volume {first} of /shop/db"))?;
    cli.apply(&without, WAIT, 0)?
        .err(&format!("releases volume {first}"))?
        .err("tepui volume restore /shop/db")?;
    cli.await_volumes("released", 1)?;
    cli.run("volume list shop", 0)?
        .out(&first)?
        .out("released")?;
    cli.run(&format!("volume show {first}"), 0)?
        .out("kept until")?;
    cli.run(&format!("volume restore db {WAIT}"), 0)?
        .out("creating /shop/db again")?;
    rows(3)?;

    // A new service of the same name starts empty, and a restore keeps its volume in turn.
    cli.run(&format!("service delete db {WAIT}"), 0)?
        .err(&first)?;
    cli.await_volumes("released", 1)?;
    cli.apply(&database(64, 20), WAIT, 0)?;
    rows(1)?;
    let second = cli.await_volumes("in_use", 1)?.remove(0);
    cli.run(&format!("volume restore {first} {WAIT}"), 0)?
        .err(&format!("replaces volume {second}"))?;
    rows(4)?;
    ensure!(cli.await_volumes("released", 1)? == [second.as_str()]);
    cli.run("volume purge db", 0)?.out(&second)?;
    cli.await_volumes("released", 0)?;
    cli.run("volume restore db", 3).map(drop)
}

#[test]
fn members_are_selected_and_restored_by_index() -> Result<()> {
    let cli = Cli::start(&[])?;
    let mut members = database(32, 10);
    (members["stateful"], members["instances"]) = (true.into(), 2.into());
    let remember =
        "echo $TEPUI_TASK_INDEX >> data/seen; echo seen=$(cat data/seen); exec sleep 1000";
    members["cmd"] = remember.into();
    cli.apply(&members, WAIT, 0)?;
    cli.run("service show db", 0)?.out("INDEX")?;
    for index in 0..2 {
        let logs = format!("service logs db --index={index}");
        cli.await_output(&logs, &format!("seen={index}\n"))?;
    }
    cli.run("exec shop/db --index=0 -- cat data/seen", 0)?
        .out("0")?;
    cli.run("service logs db --index=2", 3)?;
    cli.run(&format!("service delete db {WAIT}"), 0)?;
    cli.await_volumes("released", 2)?;
    cli.run(&format!("volume restore db {WAIT}"), 0)?;
    cli.await_output("service logs db --index=1", "seen=1 1\n")
}

#[test]
fn a_failed_pre_deploy_command_shows_its_output() -> Result<()> {
    let cli = Cli::start(&[])?;
    let release =
        |cmd: &str, migration: &str| service("/web", cmd, json!({"preDeploy": {"cmd": migration}}));
    let bad = release("exec sleep 999", "echo no such table >&2; exit 3");
    cli.apply(&bad, WAIT, 1)?.err("\n  no such table")?;
    cli.run("service show web", 3)?;
    cli.apply(&release("exec sleep 1000", "true"), WAIT, 0)?;
    let before = cli.json("service show web")?;
    cli.apply(&bad, WAIT, 1)?
        .err("was rolled back")?
        .err("\n  no such table")?;
    let after = cli.json("service show web")?;
    ensure!(
        after["tasks"][0]["id"] == before["tasks"][0]["id"],
        "{after}"
    );

    let mut huge = release("exec sleep 999", "true");
    huge["cpus"] = 100.into();
    cli.apply(&huge, "--force", 0)?;
    cli.await_output("service explain web", "waiting to launch the preDeploy")?;
    cli.await_output("service explain web", "1 waiting to launch")
}

#[test]
fn canaries_wait_for_a_promotion_or_a_rollback() -> Result<()> {
    let cli = Cli::start(&[])?;
    let release = |seconds: u32, canary: Value| {
        let cmd = format!("exec sleep {seconds}");
        let web = json!({"instances": 2, "upgradeStrategy": {"canary": canary}});
        // This one's turn comes only after the promotion.
        let front = service("front", &cmd, json!({"dependencies": ["web"]}));
        json!({"id": "/shop", "apps": [service("web", &cmd, web), front]})
    };
    let manual = |seconds| release(seconds, json!({"weight": 10}));
    cli.apply(&manual(1000), WAIT, 0)?.out("done")?;
    cli.run("service promote web", 3)?.err("no canaries")?;
    cli.apply(&manual(1001), WAIT, 0)?
        .out("the canaries are up")?
        .err("tepui service promote /shop/web")?;
    cli.run("service show web", 0)?
        .out("1 of 1 canaries are up")?;
    cli.apply(&manual(1002), &format!("--force {WAIT}"), 0)?;
    cli.run(&format!("service rollback web {WAIT}"), 0)?;
    ensure!(cli.json("service show web")?["cmd"] == "exec sleep 1000");

    cli.apply(&manual(1003), WAIT, 0)?;
    cli.run(&format!("service promote web {WAIT}"), 0)?
        .out("done")?;
    let web = cli.json("service show web")?;
    let mut tasks = web["tasks"].as_array().context("no tasks")?.iter();
    ensure!(tasks.all(|it| it["version"] == web["version"]), "{web}");
    Ok(())
}

#[test]
fn local_files_are_sent_and_compared_by_line() -> Result<()> {
    let cli = Cli::start(&[])?;
    let source = cli.cluster.dir().join("app.ini");
    let files = json!({"files": [{"path": "conf.ini", "source": "app.ini"}]});
    let app = service("/web", "cat conf.ini; exec sleep 1000", files);
    cli.apply(&app, "", 2)?.err("files.source: cannot read")?;
    fs::write(&source, "a=1\nb=2\n")?;
    cli.apply(&app, WAIT, 0)?;
    cli.await_output("service logs web", "a=1\nb=2\n")?;
    fs::write(&source, "a=1\nb=3\n")?;
    let printed = cli
        .apply(&app, WAIT, 0)?
        .out("2 - b=2\n")?
        .out("2 + b=3\n")?;
    ensure!(!printed.stdout.contains("a=1"), "{printed:?}");
    Ok(())
}

#[test]
fn mistakes_are_explained_in_the_words_of_the_file() -> Result<()> {
    let cli = Cli::start(&[])?;
    cli.run("secret set key value", 0)?
        .err("--enable_features secrets")?;
    let idle = |id, fields: Value| {
        let mut app = service(id, "true", fields);
        app["instances"] = 0.into();
        app
    };
    cli.apply(&idle("/c/base", json!({})), WAIT, 0)?;
    let user = idle(
        "/user",
        json!({"dependencies": ["/c", "/c/base", "/peer", "mig"]}),
    );
    let printed = cli.apply(&json!([user, idle("/peer", json!({}))]), WAIT, 0)?;
    let printed = printed.err("/user: dependencies: /mig is no service")?;
    ensure!(
        printed.stderr.matches("dependencies:").count() == 1,
        "{printed:?}"
    );

    let ports = json!({"portDefinitions": [{"name": "Not valid"}]});
    cli.apply(&idle("/bad", ports), "--plan", 1)?
        .err("/bad: portDefinitions[0].name: ")?;
    let job = json!({"name": "nothing", "command": ""});
    cli.apply(&job, "--dry-run", 0)?
        .err("no command and no image")?;

    cli.run("service delete /c", 3)?.err("is a group")?;
    cli.run(&format!("service delete /c/base {WAIT}"), 0)?;
    cli.run("service delete /c", 0)?.out("empty group")?;
    cli.run("service delete /c", 3)?.err("not found").map(drop)
}

#[test]
fn a_changed_secret_names_the_services_with_the_old_value() -> Result<()> {
    let cli = Cli::start(&["--enable_features=secrets"])?;
    let printed = cli.run("secret set db/password one", 0)?;
    ensure!(printed.stderr.is_empty(), "{printed:?}");
    let fields =
        json!({"env": {"PW": {"secret": "pw"}}, "secrets": {"pw": {"source": "db/password"}}});
    cli.apply(&service("/web", "exec sleep 1000", fields), WAIT, 0)?;
    cli.run("secret set db/password two", 0)?
        .err("tepui service restart /web")?;
    let printed = cli.run("secret set other two", 0)?;
    ensure!(printed.stderr.is_empty(), "{printed:?}");
    Ok(())
}
