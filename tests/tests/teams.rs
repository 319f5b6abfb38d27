//! Two teams on one cluster with real processes: what each can do, see and break.

mod chunks;
mod components;
mod disks;
mod grpc;
mod hardware;
mod images;
mod keycloak;
mod leaving;
mod names;
mod provider;
mod results;
mod routes;
mod scheduler_shares;
mod scripts;
mod shares;
pub(crate) mod site;
mod sso;
mod user_namespaces;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use site::{Client, Site, expect, private_file};
use std::{io::Read as _, process::Stdio};
use tepui_tests::{
    cluster::wait_for,
    http::DEFAULT_TIMEOUT,
    masters::MultiMasterCluster,
    scheduler::{TestScheduler, command_task},
};

const APPS: &str = "/service/marathon/v2/apps";
const JOBS: &str = "/service/chronos/v1/scheduler";

fn app(id: &str, more: Value) -> Value {
    let mut app = json!({"id": id, "cmd": "id -u; echo $KEY; sleep 600", "cpus": 0.5, "mem": 32});
    let fields = more.as_object().into_iter().flatten();
    fields.for_each(|(key, it)| app[key] = it.clone());
    app
}

fn using_secret(source: &str) -> Value {
    json!({"env": {"KEY": {"secret": "key"}}, "secrets": {"key": {"source": source}}})
}

fn job(name: &str, more: Value) -> Value {
    let mut job = json!({"name": name, "command": "id -u; echo $KEY", "schedule": "manual", "cpus": 0.1, "mem": 32, "disk": 1});
    let fields = more.as_object().into_iter().flatten();
    fields.for_each(|(key, it)| job[key] = it.clone());
    job
}

fn wait_for_logs(client: &Client, target: &str, text: &str) -> Result<()> {
    wait_for("the task's output", DEFAULT_TIMEOUT, || {
        let logs = client.run(&format!("logs {target}"))?;
        ensure!(logs.contains(text), "{logs}");
        Ok(Some(()))
    })
}

#[test]
fn a_team_deploys_as_its_own_user_within_its_quota() -> Result<()> {
    let site = Site::start()?;
    let (shop, lab) = site.enable_teams()?;
    let uid = site.ops.json("team show shop")?["uid"].to_string();

    shop.run("secret set shop/key shop-secret")?;
    let mut web = app("/shop/web", using_secret("shop/key"));
    web["routes"] = json!([{"host": "www.shop.example"}]);
    expect(shop.send("POST", APPS, &web)?, 201, r#""role":"shop""#)?;
    wait_for_logs(&shop, "/shop/web", &format!("{uid}\nshop-secret"))?;
    ensure!(shop.run("exec /shop/web -- id -u")?.trim() == uid);
    shop.refused(
        "exec --user root /shop/web -- id",
        "operator of the cluster",
    )?;
    ensure!(shop.run("run -- id -u")?.trim() == uid);
    shop.refused("run --user root -- id", "--allow_root")?;
    shop.refused("run --role lab -- id", "deployer in team 'lab'")?;

    let key = json!({"environmentVariables": [{"name": "KEY", "secret": "shop/key"}]});
    let define = format!("{JOBS}/iso8601");
    expect(
        shop.send("POST", &define, &job("shop.report", key.clone()))?,
        204,
        "",
    )?;
    let preview = "/service/chronos/tepui/v1/preview?apply=true";
    let preview = shop
        .send("POST", preview, &job("shop.report", key.clone()))?
        .json()?;
    ensure!(
        preview["current"].is_object() && preview["current"] == preview["updated"],
        "{preview}"
    );
    shop.run("job run shop.report --wait")?;
    let tasks = shop.json("ps --all")?;
    let mut tasks = tasks.as_array().context("tasks")?.iter();
    let report = tasks
        .find(|it| it["name"].to_string().contains("shop.report"))
        .context("the job's task")?;
    ensure!(report["role"] == "shop", "{report}");
    let id = report["id"].as_str().context("id")?;
    wait_for_logs(&shop, id, &format!("{uid}\nshop-secret"))?;

    // The service holds 0.5 of the team's 1 CPU, although the agent has room.
    shop.refused("run --cpus 1 --patience 2 -- true", "quota")?;
    lab.run("run --cpus 1 -- true")?;

    for (definition, text) in [
        (app("/shop/stolen", json!({})), "deployer in team 'shop'"),
        (app("/outside", json!({})), "operator of the cluster"),
        (
            app("/lab/a", using_secret("shop/key")),
            "only the secrets 'lab/…'",
        ),
        (app("/lab/a", json!({"user": "root"})), "--allow_root"),
        (
            app("/lab/a", json!({"routes": [{"host": "www.shop.example"}]})),
            "--hosts",
        ),
        (
            app(
                "/lab/a",
                json!({"labels": {"HAPROXY_0_VHOST": "shop.example"}}),
            ),
            "--hosts",
        ),
        (
            app("/lab/a", json!({"labels": {"consul": "lab-a,marathon"}})),
            "the Consul name",
        ),
        (
            app(
                "/lab/a",
                json!({"container": {"docker": {"image": "i", "privileged": true}}}),
            ),
            "privileged",
        ),
    ] {
        expect(lab.send("POST", APPS, &definition)?, 403, text)?;
    }
    expect(
        lab.send("POST", APPS, &app("/lab/a", json!({"role": "*"})))?,
        422,
        "expected 'lab'",
    )?;
    let pod = json!({"id": "/lab/pod", "containers": [{"name": "a", "user": "root", "resources": {"cpus": 0.1, "mem": 32}, "exec": {"command": {"shell": "id"}}}]});
    expect(
        lab.send("POST", "/service/marathon/v2/pods", &pod)?,
        403,
        "--allow_root",
    )?;
    for (definition, text) in [
        (job("shop.stolen", json!({})), "deployer in team 'shop'"),
        (job("outside", json!({})), "operator of the cluster"),
        (job("lab.a", key), "only the secrets 'lab/…'"),
        (
            job("lab.a", json!({"role": "shop"})),
            "role: expected 'lab'",
        ),
        (job("lab.a", json!({"runAsUser": "root"})), "--allow_root"),
    ] {
        expect(lab.send("POST", &define, &definition)?, 403, text)?;
    }
    let groups = "/service/marathon/v2/groups?force=true";
    expect(
        lab.send("DELETE", groups, &Value::Null)?,
        403,
        "deployer of the cluster",
    )?;
    // The reply must not tell whether a service exists, or whether a guess is right.
    for id in ["/shop/web", "/shop/absent"] {
        let guess = json!([{"id": id, "mem": 32}]);
        expect(lab.send("PATCH", APPS, &guess)?, 403, "in team 'shop'")?;
    }
    let port = shop.get(&format!("{APPS}/shop/web"))?.json()?;
    let port = &port["app"]["portDefinitions"][0]["port"];
    for (more, text) in [
        (
            json!({"portDefinitions": [{"port": port}]}),
            "outside the team",
        ),
        (
            json!({"ports": [22], "labels": {"HAPROXY_GROUP": "external"}}),
            "outside the range",
        ),
    ] {
        expect(lab.send("POST", APPS, &app("/lab/a", more))?, 403, text)?;
    }
    let kill = json!({"framework_id": report["framework_id"], "task_id": report["id"]});
    ensure!(lab.send("POST", "/tepui/v1/kill", &kill)?.status == 403);
    lab.refused("secret set shop/key mine", "deployer in team 'shop'")?;
    lab.refused("quota set lab --limit cpus=100", "operator of the cluster")?;
    lab.refused("exec /shop/web -- id", "")?;
    lab.refused("job run shop.report", "")?;

    let frameworks = lab.get("/tepui/v1/list/frameworks")?.text();
    ensure!(frameworks.contains("marathon") && !frameworks.contains("shop"));
    shop.run("probe marathon --name shop/probe")?;
    shop.run("probe chronos --name shop.probe")?;

    let log = site.marathon.output();
    ensure!(log.contains(r#"who="shop/ci""#), "{log}");
    Ok(())
}

#[test]
fn the_masters_confine_a_teams_own_framework() -> Result<()> {
    let site = Site::start()?;
    let (shop, lab) = site.enable_teams()?;
    shop.run("secret set shop/key shop-secret")?;
    let subscribe = |name: &str, role: &str| {
        let info = json!({"user": "root", "name": name, "role": role});
        TestScheduler::subscribe_as(lab.address, info, lab.authorization().as_deref())
    };
    ensure!(subscribe("own", "*").is_err() && subscribe("Marathon", "lab").is_err());
    let mut framework = subscribe("own", "lab")?;
    let secret = json!({"type": "REFERENCE", "reference": {"name": "shop/key"}});
    let variables = json!({"variables": [{"name": "KEY", "type": "SECRET", "secret": secret}]});
    for (id, field, value, state) in [
        ("root", "user", json!("root"), "TASK_ERROR"),
        ("neighbor", "user", json!("tepui-team-shop"), "TASK_ERROR"),
        ("thief", "environment", variables, "TASK_ERROR"),
        ("nameless", "user", json!(""), "TASK_FINISHED"),
        ("plain", "shell", json!(true), "TASK_FINISHED"),
    ] {
        let offer = framework.wait_for_offer(|_| true)?;
        let mut task = command_task(id, &offer, 0.1, 32.0, "test $(id -u) != 0");
        task["command"][field] = value;
        framework.launch(&offer, vec![task])?;
        framework.wait_for_state(id, state)?;
    }
    ensure!(lab.run("frameworks")?.contains("own") && !shop.run("frameworks")?.contains("own"));

    // A container of its own would count against no quota.
    let admin = site.token("ops/agents --level operator")?.at(site.agent());
    lab.run("run --detach --name parent -- sleep 600")?;
    let parent = wait_for("the task's container", DEFAULT_TIMEOUT, || {
        let containers = admin.get("/containers")?.json()?;
        let mut containers = containers.as_array().into_iter().flatten();
        let parent = containers.find(|it| it["executor_id"].to_string().contains("parent"));
        Ok(parent.map(|it| it["container_id"].clone()))
    })?;
    let launch = json!({"type": "LAUNCH_CONTAINER", "launch_container": {
        "container_id": {"value": "child", "parent": {"value": parent}},
        "command": {"value": "true"},
        "resources": [{"name": "cpus", "type": "SCALAR", "scalar": {"value": 64}}],
        "limits": {"cpus": {"value": 64}},
    }});
    let response = lab.at(site.agent()).send("POST", "/api/v1", &launch)?;
    expect(response, 403, "operator of the cluster")?;
    Ok(())
}

#[test]
fn enabling_shows_who_loses_access_and_protects_running_work() -> Result<()> {
    let site = Site::start()?;
    let bob = site.account("bob");
    bob.run("run --detach --name bobs -- sleep 600")?;
    let info = json!({"user": "root", "name": "legacy"});
    let legacy = TestScheduler::subscribe_as(bob.address, info, bob.authorization().as_deref())?;
    let plan = site.ops.run("auth enable --dry_run")?;
    for (account, access) in [
        ("bob", "loses all access"),
        ("marathon", "scheduler"),
        ("agent", "agent"),
        ("ops", "cluster: operator"),
    ] {
        let mut lines = plan.lines();
        ensure!(
            lines.any(|it| it.trim().starts_with(account) && it.ends_with(access)),
            "{plan}"
        );
    }
    bob.refused("auth enable", "--operators")?;
    site.ops.refused("auth enable", "loses its subscription")?;
    bob.run("ps")?;
    drop(legacy);

    site.ops.run("auth enable --force")?;
    // An older scheduler that was down must not lead later.
    for name in ["marathon", "chronos"] {
        wait_for("the raised format", DEFAULT_TIMEOUT, || {
            let format = site.account(name).run(&format!("state get {name}/format"));
            Ok((format?.trim() == "2").then_some(()))
        })?;
    }
    bob.refused("ps", "viewer in a team")?;
    site.ops.run("auth grant bob viewer --cluster")?;
    bob.run("ps")?;
    bob.refused("auth can-i deploy", "operator of the cluster")?;
    site.ops.run("team create shop")?;
    bob.refused("run --role shop -- true", "deployer in team 'shop'")?;
    site.ops.run("auth grant bob deployer --cluster")?;
    bob.refused("run -- true", "--role")?;
    site.ops.run("auth disable")?;
    bob.run("run -- true")?;
    Ok(())
}

#[test]
fn revoking_a_token_ends_its_streams_and_shells_on_every_port() -> Result<()> {
    let mut site = Site::start()?;
    let (shop, _) = site.enable_teams()?;
    expect(
        shop.send("POST", APPS, &app("/shop/web", json!({})))?,
        201,
        "",
    )?;
    wait_for_logs(&shop, "/shop/web", "\n")?;
    let (at_scheduler, at_agent) = (shop.at(site.marathon.address), shop.at(site.agent()));
    at_scheduler.wait_for_status("/v2/apps/shop/web", 200)?;
    at_agent.wait_for_status("/state", 200)?;
    let streams = [
        shop.stream("/service/marathon/v2/events")?,
        shop.stream("/tepui/v1/endpoints?watch=true")?,
        at_scheduler.stream("/v2/events")?,
    ];
    let mut shell = shop.command("exec -i /shop/web -- sh -c");
    shell.arg("echo started; sleep 600").stdin(Stdio::piped());
    let mut shell = shell.stdout(Stdio::piped()).spawn()?;
    shell
        .stdout
        .as_mut()
        .context("stdout")?
        .read_exact(&mut [0; 8])?;

    site.ops.run("token revoke shop/ci")?;
    for stream in streams {
        stream.expect_broken()?;
    }
    let status = wait_for("the shell's end", DEFAULT_TIMEOUT, || Ok(shell.try_wait()?))?;
    ensure!(!status.success());
    shop.wait_for_status("/state", 401)?;
    shop.refused("ps", "expired or revoked")?;
    at_scheduler.wait_for_status("/v2/apps", 401)?;
    at_agent.wait_for_status("/state", 401)?;

    let brief = site.token("shop/brief --expires 5s")?;
    brief
        .stream("/tepui/v1/endpoints?watch=true")?
        .expect_broken()?;
    expect(brief.get("/state")?, 401, "expired")?;

    // An agent that had no accounts stays closed, even if it restarts without a master.
    site.restart_agent_alone()?;
    site.anonymous()
        .at(site.agent())
        .wait_for_status("/state", 401)?;
    Ok(())
}

#[test]
fn users_sign_in_at_every_master_and_after_a_failover() -> Result<()> {
    let files = tempfile::tempdir()?;
    let accounts = private_file(files.path(), "credentials", "ops secret-of-ops\n")?;
    let mut masters = MultiMasterCluster::configure(3, &[&accounts, "--operators=ops"])?;
    (0..3).try_for_each(|it| masters.start_master(it))?;
    let ops = Client::account(masters.address(0), "ops");
    wait_for("a leader", DEFAULT_TIMEOUT, || {
        ops.run("auth enable").map(Some)
    })?;
    ops.run("team create shop --weight 2 --priority 5")?;
    let password = ops.run("user create dana")?;
    ops.run("auth grant dana deployer --team shop")?;
    let dana = Client::new(ops.address, "dana", password.trim());
    let laptop = dana.run("token create laptop --level viewer")?;
    let laptop = Client::new(ops.address, "", laptop.trim());
    ensure!(laptop.run("auth whoami")?.trim() == "dana/laptop (shop: viewer)");

    let login = dana.send("POST", "/tepui/v1/session", &Value::Null)?;
    let cookie = login
        .header("set-cookie")
        .and_then(|it| it.split(';').next());
    let cookie = [("Cookie", cookie.context("no cookie")?)];
    let status_with_cookie = |address| {
        anyhow::Ok(tepui_tests::http::send(address, "GET", "/tepui/v1/teams", &cookie, b"")?.status)
    };
    let members = ops.json("master list")?;
    let mut addresses = (0..3).map(|it| masters.address(it).to_string());
    let leader = ops.get("/redirect")?.header("location").map(str::to_owned);
    let leader = addresses.position(|it| leader.as_ref().is_some_and(|url| url.contains(&it)));
    let leader = leader.with_context(|| members.to_string())?;
    masters.kill(leader)?;
    let survivors = Vec::from_iter(
        (0..3)
            .filter(|it| *it != leader)
            .map(|it| masters.address(it)),
    );
    for address in &survivors {
        for client in [&dana, &laptop] {
            client.at(*address).wait_for_status("/mesos/roles", 200)?;
        }
        ensure!(status_with_cookie(*address)? == 200);
    }
    let ops = ops.at(survivors[0]);
    ensure!(ops.json("team show shop")?["weight"] == 2.0);
    ops.run("user password dana")?;
    for address in survivors {
        dana.at(address).wait_for_status("/mesos/roles", 401)?;
        ensure!(status_with_cookie(address)? == 401);
    }
    Ok(())
}
