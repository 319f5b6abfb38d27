//! End-to-end tests of releasing services with the CLI: `apply`, `--wait`, rollbacks and secrets.

use anyhow::{Context as _, Result, anyhow, ensure};
use serde_json::{Value, json};
use std::{
    io::{BufRead as _, BufReader, Write as _},
    process::{Child, Command, Stdio},
};
use tepui_tests::{
    cluster::{Cluster, binary, free_port, wait_for},
    discovery::ProcessTree,
    http::{self, DEFAULT_TIMEOUT},
    marathon::MarathonProcess,
};

const AGENT: &[&str] = &[
    "--containerizers=process",
    "--resources=cpus:4;mem:2048;disk:4096;ports:[31000-31099]",
];
const SERVE: &str = "echo serving; exec sleep 1000";
const CRASH: &str = "echo cannot start >&2; exit 7";
const APPLY: &str = "service apply -f -";
const APPLY_AND_WAIT: &str = "service apply -f - --wait --timeout=60";

/// Runs `tepui` against the shared cluster.
struct Cli<'a> {
    cluster: &'a Cluster,
    services: &'a MarathonProcess,
}

impl Cli<'_> {
    fn spawn(&self, line: &str, stdin: &str) -> Result<Child> {
        let mut child = Command::new(binary("tepui"))
            .args(line.split(' '))
            .env("TEPUI_MASTER", self.cluster.master.address.to_string())
            .env("TEPUI_SERVICES", self.services.address.to_string())
            .env("XDG_CONFIG_HOME", self.cluster.dir())
            .env_remove("COLUMNS")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()?;
        child
            .stdin
            .take()
            .context("no stdin")?
            .write_all(stdin.as_bytes())?;
        Ok(child)
    }

    /// Runs a command, and checks its exit status and parts of its output. Returns its stdout.
    fn expect(&self, line: &str, stdin: &str, status: i32, parts: &[&str]) -> Result<String> {
        expect_exit(self.spawn(line, stdin)?, status, parts).context(line.to_owned())
    }

    fn app(&self, id: &str) -> Result<Value> {
        Ok(http::get(self.services.address, &format!("/v2/apps{id}"))?["app"].take())
    }

    fn running_tasks(&self, id: &str) -> Result<Vec<Value>> {
        let app = self.app(id)?;
        let tasks = app["tasks"].as_array().into_iter().flatten();
        let running = tasks.filter(|it| it["state"] == "TASK_RUNNING");
        Ok(running.map(|it| it["id"].clone()).collect())
    }
}

fn expect_exit(child: Child, status: i32, parts: &[&str]) -> Result<String> {
    let output = child.wait_with_output()?;
    let stdout = String::from_utf8(output.stdout)?;
    let all = format!("{stdout}{}", String::from_utf8(output.stderr)?);
    ensure!(
        output.status.code() == Some(status),
        "{}: {all}",
        output.status
    );
    for part in parts {
        ensure!(all.contains(part), "{part:?} is missing from: {all}");
    }
    Ok(stdout)
}

/// Returns a small service with `fields` added.
fn service(id: &str, cmd: &str, fields: Value) -> String {
    // A crash must be reported before the instance counts as ready.
    let min_ready = if cmd == CRASH { 30 } else { 2 };
    let mut app = json!({"id": id, "cmd": cmd, "cpus": 0.01, "mem": 16, "backoffSeconds": 1,
        "upgradeStrategy": {"minimumHealthCapacity": 1, "maximumOverCapacity": 1, "minReadySeconds": min_ready}});
    for (key, value) in fields.as_object().into_iter().flatten() {
        app[key] = value.clone();
    }
    app.to_string()
}

/// The cases use different services, so they run at the same time on one cluster.
#[test]
fn services_are_released_from_the_command_line() -> Result<()> {
    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(AGENT)?;
    let master = cluster.master.address.to_string();
    let flags = ["--enable_features=secrets"];
    let services = MarathonProcess::spawn(cluster.dir(), &master, free_port()?, &flags)?;
    services.wait_for_leader()?;
    let cli = &Cli {
        cluster: &cluster,
        services: &services,
    };
    let cases: [fn(&Cli<'_>) -> Result<()>; 10] = [
        apply_changes_only_what_differs,
        apply_takes_groups_and_services_together,
        crashing_release_is_reported_and_rolled_back,
        automatic_rollback_is_a_failure,
        crashing_first_start_is_a_failure,
        stuck_deployment_times_out_and_can_be_canceled,
        secrets_reach_instances,
        endpoints_and_routes_are_shown,
        pods_are_managed_like_apps,
        failing_container_of_a_pod_is_reported,
    ];
    std::thread::scope(|scope| {
        let threads = cases.map(|case| scope.spawn(move || case(cli)));
        let mut threads = threads.into_iter();
        threads.try_for_each(|it| it.join().map_err(|_| anyhow!("a case panicked"))?)
    })
}

fn apply_changes_only_what_differs(cli: &Cli<'_>) -> Result<()> {
    let mut fields = json!({"instances": 0, "healthChecks": [{"protocol": "TCP"}]});
    let without_env = service("plain", SERVE, fields.clone());
    fields["env"] = json!({"MODE": "fast"});
    let file = service("plain", SERVE, fields);
    let dry_run = "service apply -f - --dry-run";
    cli.expect(
        dry_run,
        &file,
        0,
        &["create service /plain", "1. create /plain"],
    )?;
    cli.expect("service show plain", "", 3, &[])?;
    cli.expect(APPLY_AND_WAIT, &file, 0, &["done"])?;
    cli.expect(
        "service create -f -",
        &file,
        1,
        &["already exists", "service apply"],
    )?;
    let list = format!("[{file}, {}]", service("other", SERVE, json!({})));
    cli.expect("service create -f -", &list, 1, &["already exists"])?;
    // An update makes the health check's port explicit, which is no difference from the file.
    cli.expect("service scale plain 0 --wait", "", 0, &[])?;
    let version = cli.app("/plain")?["version"].take();
    cli.expect(APPLY_AND_WAIT, &file, 0, &["no changes"])?;
    cli.expect(dry_run, &without_env, 0, &["- env: ", "1. restart /plain"])?;
    ensure!(
        cli.app("/plain")?["version"] == version,
        "a version was added"
    );
    cli.expect(APPLY_AND_WAIT, &without_env, 0, &["done"])?;
    ensure!(cli.app("/plain")?["env"].is_null(), "env was kept");
    Ok(())
}

fn apply_takes_groups_and_services_together(cli: &Cli<'_>) -> Result<()> {
    let member = |id| service(id, SERVE, json!({"instances": 0}));
    let file = |members: &str| {
        format!(
            "---\n{}\n---\nid: team\napps: [{members}]\n",
            member("/team/c")
        )
    };
    let both = file(&format!("{}, {}", member("a"), member("b")));
    cli.expect(APPLY_AND_WAIT, &both, 0, &["done"])?;
    cli.expect(
        "service list team",
        "",
        0,
        &["/team/a", "/team/b", "/team/c"],
    )?;
    let result: Value =
        serde_json::from_str(&cli.expect("--json service apply -f -", &both, 0, &[])?)?;
    ensure!(result["changed"] == false, "{result}");
    cli.expect(
        APPLY_AND_WAIT,
        &file(&member("a")),
        0,
        &["delete service /team/b"],
    )?;
    cli.expect("service show team/b", "", 3, &[])?;
    cli.expect("status team/c", "", 0, &["suspended"])?;
    let twice = format!("[{0}, {0}]", member("/team/c"));
    cli.expect(APPLY, &twice, 1, &["more than once"]).map(drop)
}

fn crashing_release_is_reported_and_rolled_back(cli: &Cli<'_>) -> Result<()> {
    let release = |cmd| service("/shop/web", cmd, json!({"instances": 2}));
    cli.expect(
        APPLY_AND_WAIT,
        &release(SERVE),
        0,
        &["2 of 2 instances up", "done"],
    )?;
    let version = cli.app("/shop/web")?["version"].take();
    let version = version.as_str().context("no version")?;
    let logs = cli.expect("service logs shop/web --all", "", 0, &[])?;
    ensure!(logs.matches(" | serving\n").count() == 2, "{logs}");
    cli.expect(
        "service logs shop/web --failed",
        "",
        3,
        &["no failed instance"],
    )?;

    let report = ["status 7", "\n  cannot start", "service rollback /shop/web"];
    cli.expect(APPLY_AND_WAIT, &release(CRASH), 1, &report)?;
    cli.expect("service deployments", "", 0, &["restart /shop/web"])?;
    cli.expect("logs shop/web", "", 0, &["cannot start"])?;
    cli.expect("status shop/web", "", 0, &["HEALTH", "VERSION", version])?;

    // After a second bad release, the last version that worked is two steps back.
    cli.expect("service apply -f - --force", &release("exit 8"), 0, &[])?;
    cli.expect(
        "service rollback shop/web --wait",
        "",
        0,
        &[version, "done"],
    )?;
    ensure!(cli.app("/shop/web")?["cmd"] == SERVE, "not rolled back");
    cli.expect("logs /shop/web", "", 0, &["serving"])?;

    // Once a fix has replaced every instance, only the event history knows the failed version.
    cli.expect(APPLY, &release(CRASH), 0, &[])?;
    let force = format!("{APPLY_AND_WAIT} --force");
    cli.expect(&force, &release("exec sleep 999"), 0, &[])?;
    cli.expect("service rollback shop/web", "", 0, &[])?;
    ensure!(
        cli.app("/shop/web")?["cmd"] == SERVE,
        "a failed version is back"
    );
    Ok(())
}

fn automatic_rollback_is_a_failure(cli: &Cli<'_>) -> Result<()> {
    cli.expect(APPLY_AND_WAIT, &service("/auto", SERVE, json!({})), 0, &[])?;
    let old_tasks = cli.running_tasks("/auto")?;
    let strategy = json!({"minimumHealthCapacity": 1, "maximumOverCapacity": 1, "maxFailures": 1});
    let bad = service("/auto", CRASH, json!({ "upgradeStrategy": strategy }));
    let result = cli.expect(
        &format!("--json {APPLY_AND_WAIT}"),
        &bad,
        1,
        &["rolled back"],
    )?;
    let result: Value = serde_json::from_str(&result)?;
    ensure!(result["outcome"] == "rolled_back", "{result}");
    ensure!(result["failure"]["stderr"] == "cannot start\n", "{result}");
    cli.expect("service logs auto --failed", "", 0, &["cannot start"])?;
    cli.expect(
        "service rollback auto",
        "",
        3,
        &["no earlier working version"],
    )?;

    // A rollback during a deployment keeps the old instances.
    cli.services.wait_for_app("/auto", 1)?;
    cli.expect(APPLY, &service("/auto", CRASH, json!({})), 0, &[])?;
    cli.expect("service rollback auto --wait", "", 0, &["done"])?;
    ensure!(
        cli.running_tasks("/auto")? == old_tasks,
        "instances were replaced"
    );
    Ok(())
}

fn crashing_first_start_is_a_failure(cli: &Cli<'_>) -> Result<()> {
    let crash = service("/first", CRASH, json!({}));
    cli.expect(APPLY_AND_WAIT, &crash, 1, &["status 7", "cannot start"])?;
    cli.expect(APPLY_AND_WAIT, &crash, 1, &["no changes", "status 7"])?;
    cli.expect("service delete first --wait", "", 0, &["done"])?;
    let exit = service("/first", "echo daemonized", json!({}));
    cli.expect(APPLY_AND_WAIT, &exit, 1, &["status 0", "daemonized"])
        .map(drop)
}

fn stuck_deployment_times_out_and_can_be_canceled(cli: &Cli<'_>) -> Result<()> {
    let huge = |cpus: u32| service("/huge", SERVE, json!({ "cpus": cpus }));
    cli.expect(
        "service apply -f - --wait --timeout=1",
        &huge(100),
        124,
        &["0 of 1"],
    )?;
    let waiting = cli.spawn("service apply -f - --force --wait", &huge(200))?;
    wait_for("the second deployment", DEFAULT_TIMEOUT, || {
        Ok((cli.app("/huge")?["cpus"] == 200.0).then_some(()))
    })?;
    cli.expect(
        "service deployments cancel huge --force",
        "",
        0,
        &["stopped"],
    )?;
    expect_exit(waiting, 1, &["canceled"])?;
    cli.expect("service deployments cancel huge", "", 3, &["not found"])
        .map(drop)
}

fn secrets_reach_instances(cli: &Cli<'_>) -> Result<()> {
    cli.expect("secret set db/password", "p\"w 1", 0, &["5 bytes"])?;
    cli.expect("secret create odd?name value", "", 0, &[])?;
    cli.expect("secret set empty", "", 2, &["empty"])?;
    cli.expect("secret list", "", 0, &["db/password", "odd?name"])?;
    let fields =
        json!({"env": {"PW": {"secret": "pw"}}, "secrets": {"pw": {"source": "db/password"}}});
    let file = service("/private", "echo \"<$PW>\"; exec sleep 1000", fields);
    cli.expect(APPLY_AND_WAIT, &file, 0, &[])?;
    cli.expect("logs private", "", 0, &["<p\"w 1>"])?;
    cli.expect("secret delete odd?name", "", 0, &[])?;
    cli.expect("secret delete odd?name", "", 3, &[]).map(drop)
}

fn endpoints_and_routes_are_shown(cli: &Cli<'_>) -> Result<()> {
    let mut lb = Command::new(binary("tepui"));
    lb.args([
        "lb",
        "--name=edge",
        "--bind=127.0.0.1",
        "--dont_bind_http_https",
    ])
    .arg(format!("--master={}", cli.cluster.master.address))
    .arg(format!("--stats_port={}", free_port()?))
    .arg(format!("--work_dir={}/lb", cli.cluster.dir().display()));
    let _lb = ProcessTree::spawn(&mut lb, cli.cluster.dir().join("lb.log"))?;
    let ports = json!([{"name": "http", "port": free_port()?}, {"port": free_port()?}]);
    let labels = json!({"HAPROXY_GROUP": "external", "HAPROXY_1_MODE": "pigeon"});
    let fields = json!({"portDefinitions": ports, "labels": labels});
    let file = service("/edge/front", SERVE, fields);
    cli.expect(APPLY_AND_WAIT, &file, 0, &["done"])?;
    wait_for("the route error", DEFAULT_TIMEOUT, || {
        let list = cli.expect("service list edge", "", 0, &[])?;
        Ok(list.contains("running,route-error").then_some(()))
    })?;
    let parts = ["warning: route disabled: ", "HAPROXY_1_MODE"];
    cli.expect(APPLY_AND_WAIT, &file, 0, &parts)?;
    let parts = ["balancers      edge", "route error ", "HAPROXY_1_MODE"];
    cli.expect("service show front", "", 0, &parts)?;

    let task = cli.app("/edge/front")?["tasks"][0].take();
    let port = format!(":{}", task["ports"][0]);
    cli.expect("service endpoints", "", 0, &["/edge/front", "ready", &port])?;
    cli.expect("service endpoints back", "", 3, &["not found"])?;
    let rows = cli.expect("service endpoints front --json", "", 0, &[])?;
    let rows: Vec<Value> = serde_json::from_str(&rows)?;
    ensure!(
        rows.len() == 2 && rows[0]["port_name"] == "http",
        "{rows:?}"
    );
    ensure!(rows[0]["task"] == task["id"], "{rows:?}");

    let mut watch = cli.spawn("service endpoints front --watch", "")?;
    let lines = BufReader::new(watch.stdout.take().context("no stdout")?).lines();
    let mut lines = lines.map_while(Result::ok);
    let first = lines.next();
    let scaled = cli.expect("service scale front 0", "", 0, &[]);
    let deleted = scaled.map(|_| lines.find(|it| it.starts_with(r#"{"deleted""#)));
    watch.kill()?;
    watch.wait()?;
    let first: Value = serde_json::from_str(&first.context("the watch printed nothing")?)?;
    ensure!(first["set"] == rows[0], "{first}");
    deleted?.map(drop).context("the watch ended")
}

/// Returns a pod whose first container serves and whose second runs `sidecar`.
fn pod(id: &str, sidecar: &str) -> String {
    format!(
        "id: {id}
scheduling: {{upgrade: {{minReadySeconds: 1}}}}
containers:
  - name: web
    resources: {{cpus: 0.01, mem: 16Mi}}
    exec: {{command: {{shell: {SERVE}}}}}
    endpoints: [{{name: http, hostPort: 0}}]
  - name: sidecar
    resources: {{cpus: 0.01, mem: 16}}
    exec: {{command: {{shell: {sidecar}}}}}
"
    )
}

fn pods_are_managed_like_apps(cli: &Cli<'_>) -> Result<()> {
    let [first, second] = ["one", "two"].map(|it| pod("/duo", &format!("echo {it}; sleep 1000")));
    let typo = first.replace("endpoints", "ports");
    cli.expect(APPLY, &typo, 2, &["line 7", "did you mean \"endpoints\""])?;
    cli.expect(APPLY_AND_WAIT, &first, 0, &["1 of 1 instances up"])?;
    cli.expect("pod list", "", 0, &["pod: web, sidecar"])?;
    cli.expect("service show duo", "", 0, &[".web.1", ".sidecar.1"])?;
    let exported = cli.expect("service show duo --json", "", 0, &[])?;
    cli.expect(APPLY, &exported, 0, &["no changes"])?;
    cli.expect("service logs duo", "", 0, &["serving"])?;
    cli.expect("service logs duo --all", "", 0, &["serving", "| one"])?;
    cli.expect("service logs duo --container=x", "", 3, &["web, sidecar"])?;
    let diff = ["~ containers[1].exec.command.shell", "done"];
    cli.expect(APPLY_AND_WAIT, &second, 0, &diff)?;
    let logs = "service logs duo --container=sidecar";
    ensure!(cli.expect(logs, "", 0, &[])? == "two\n");
    cli.expect("service rollback duo --wait", "", 0, &["done"])?;
    cli.expect(APPLY, &first, 0, &["no changes"])?;
    cli.expect("service scale duo 2 --wait", "", 0, &["2 of 2"])?;
    cli.expect("service restart duo --wait", "", 0, &["2 of 2"])?;
    cli.expect("service delete duo --yes --wait", "", 0, &["done"])?;
    cli.expect("service show duo", "", 3, &[]).map(drop)
}

fn failing_container_of_a_pod_is_reported(cli: &Cli<'_>) -> Result<()> {
    let file = pod("/broken-duo", CRASH).replace("minReadySeconds: 1", "minReadySeconds: 30");
    cli.expect(APPLY_AND_WAIT, &file, 1, &[".sidecar.", "cannot start"])?;
    cli.expect("service delete broken-duo --yes", "", 0, &[])
        .map(drop)
}
