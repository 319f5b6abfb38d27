//! End-to-end authorization tests: what principals may view and do, with `--acls` and without.

use anyhow::{Context, Result, ensure};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use serde_json::{Value, json};
use std::{net::SocketAddr, path::Path};
use tepui_tests::{
    cluster::{Cluster, wait_for},
    http::{self, DEFAULT_TIMEOUT, Response, StreamingResponse},
    scheduler::{TestScheduler, command_task, scalar_amount},
};

/// Writes credentials for two framework principals and one operator. Each secret equals the
/// principal's name.
fn write_credentials(dir: &Path) -> Result<String> {
    let file = dir.join("credentials");
    std::fs::write(&file, "web web\nbatch batch\nops ops\n")?;
    Ok(file.display().to_string())
}

fn auth_headers(principal: &str) -> Vec<(&'static str, String)> {
    let pair = BASE64_STANDARD.encode(format!("{principal}:{principal}"));
    vec![
        ("Authorization", format!("Basic {pair}")),
        ("Content-Type", "application/json".to_owned()),
        ("Accept", "application/json".to_owned()),
    ]
}

fn send_as(
    address: SocketAddr,
    principal: &str,
    method: &str,
    path: &str,
    body: &str,
) -> Result<Response> {
    let headers = auth_headers(principal);
    let headers: Vec<_> = headers.iter().map(|(name, it)| (*name, &**it)).collect();
    http::send(address, method, path, &headers, body.as_bytes())
}

fn get_as(address: SocketAddr, principal: &str, path: &str) -> Result<Value> {
    let response = send_as(address, principal, "GET", path, "")?;
    ensure!(response.status == 200, "{principal}, {path}: {response:?}");
    response.json()
}

fn operator_call_as(address: SocketAddr, principal: &str, call: &Value) -> Result<Response> {
    send_as(address, principal, "POST", "/api/v1", &call.to_string())
}

fn subscribe_framework(cluster: &Cluster, principal: &str, user: &str) -> Result<TestScheduler> {
    let info = json!({
        "user": user,
        "name": principal,
        "principal": principal,
        "roles": [principal],
        "capabilities": [{ "type": "MULTI_ROLE" }],
    });
    TestScheduler::subscribe(cluster.master.address, info)
}

/// Launches a long-running task and waits for TASK_RUNNING.
fn launch_long_task(framework: &mut TestScheduler, id: &str) -> Result<()> {
    let fits = |it: &Value| scalar_amount(it, "cpus") >= 0.1 && scalar_amount(it, "mem") >= 32.0;
    let offer = framework.wait_for_offer(fits)?;
    framework.launch(
        &offer,
        vec![command_task(id, &offer, 0.1, 32.0, "sleep 1000")],
    )?;
    framework.wait_for_state(id, "TASK_RUNNING").map(drop)
}

/// Returns ACLs under which `ops` sees everything, and `web` only the objects of user `nobody` and
/// of its own role.
fn view_acls() -> Value {
    let principals = |names: &[&str]| json!({ "values": names });
    let all = json!({ "type": "ANY" });
    let none = json!({ "type": "NONE" });
    let mut rules = json!({});
    for (key, field, visible) in [
        ("view_frameworks", "users", json!({ "values": ["nobody"] })),
        ("view_tasks", "users", json!({ "values": ["nobody"] })),
        ("view_executors", "users", json!({ "values": ["nobody"] })),
        ("view_containers", "users", json!({ "values": ["nobody"] })),
        ("access_sandboxes", "users", json!({ "values": ["nobody"] })),
        ("register_agents", "agents", none.clone()),
        ("view_roles", "roles", json!({ "values": ["web"] })),
        ("get_quotas", "roles", json!({ "values": ["web"] })),
        ("view_flags", "flags", none.clone()),
        ("access_mesos_logs", "logs", none.clone()),
        (
            "get_endpoints",
            "paths",
            json!({ "values": ["/containers"] }),
        ),
    ] {
        rules[key] = json!([
            { "principals": principals(&["ops"]), field: all },
            { "principals": principals(&["web"]), field: visible },
            { "principals": none, field: all },
        ]);
    }
    rules
}

/// Returns the sorted strings at a dot-separated key path, descending into every element of arrays.
fn strings_at(value: &Value, path: &str) -> Vec<String> {
    let Some((key, rest)) = path.split_once('.') else {
        let text = value[path].as_str();
        return text.map(str::to_owned).into_iter().collect();
    };
    let mut strings: Vec<String> = match value[key].as_array() {
        Some(list) => list.iter().flat_map(|it| strings_at(it, rest)).collect(),
        None => strings_at(&value[key], rest),
    };
    strings.sort();
    strings
}

#[test]
fn acls_filter_endpoints_sandboxes_and_events() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let credentials = write_credentials(dir.path())?;
    let file = dir.path().join("acls.json");
    std::fs::write(&file, view_acls().to_string())?;
    let acls = format!("--acls=file://{}", file.display());
    let auth_flags = [
        "--authenticate_http_readonly",
        "--authenticate_http_readwrite",
    ];
    let flags = [
        &acls,
        &format!("--credentials={credentials}"),
        "--authenticate_agents",
        auth_flags[0],
        auth_flags[1],
    ];
    let mut cluster = Cluster::start(&flags)?;
    let account = dir.path().join("agent");
    std::fs::write(&account, "ops ops")?;
    let flags = [
        "--containerizers=process",
        "--resources=cpus:2;mem:512",
        &format!("--credential={}", account.display()),
        &acls,
        &format!("--http_credentials={credentials}"),
        auth_flags[0],
        auth_flags[1],
    ];
    cluster.start_agent(&flags)?;
    let (master, agent) = (cluster.master.address, cluster.agents[0].address);

    let quota = |role: &str| json!({ "role": role, "limits": { "cpus": { "value": 100.0 } } });
    let update = json!({
        "type": "UPDATE_QUOTA",
        "update_quota": { "quota_configs": [quota("web"), quota("batch")] },
    });
    ensure!(operator_call_as(master, "ops", &update)?.status == 200);
    let weights = r#"[{"role": "web", "weight": 2}, {"role": "batch", "weight": 3}]"#;
    ensure!(send_as(master, "ops", "PUT", "/weights", weights)?.status == 200);

    let mut web = subscribe_framework(&cluster, "web", "nobody")?;
    launch_long_task(&mut web, "web-1")?;
    let mut batch = subscribe_framework(&cluster, "batch", "root")?;
    launch_long_task(&mut batch, "batch-1")?;

    let both = ["batch", "web"];
    for (path, names) in [
        ("/state", "frameworks.name"),
        ("/state", "frameworks.tasks.role"),
        ("/state-summary", "frameworks.name"),
        ("/frameworks", "frameworks.name"),
        ("/tasks", "tasks.role"),
        ("/tepui/v1/accounting", "rows.role"),
        ("/roles", "roles.name"),
        ("/quota", "configs.role"),
        (
            "/tepui/v1/history?where=event=framework_subscribed",
            "rows.framework_name",
        ),
        ("/tepui/v1/history?where=event=quota_changed", "rows.role"),
    ] {
        ensure!(
            strings_at(&get_as(master, "ops", path)?, names) == both,
            "{path}"
        );
        ensure!(
            strings_at(&get_as(master, "web", path)?, names) == ["web"],
            "{path}"
        );
        let visible_to_batch = strings_at(&get_as(master, "batch", path)?, names);
        ensure!(visible_to_batch.is_empty(), "{path}: {visible_to_batch:?}");
    }
    let weights = json!({ "all": get_as(master, "web", "/weights")? });
    ensure!(strings_at(&weights, "all.role") == ["web"], "{weights}");
    for (kind, names) in [
        (
            "GET_STATE",
            "get_state.get_frameworks.frameworks.framework_info.name",
        ),
        ("GET_STATE", "get_state.get_tasks.tasks.name"),
        (
            "GET_FRAMEWORKS",
            "get_frameworks.frameworks.framework_info.name",
        ),
        ("GET_TASKS", "get_tasks.tasks.name"),
        ("GET_ROLES", "get_roles.roles.name"),
        ("GET_WEIGHTS", "get_weights.weight_infos.role"),
        ("GET_QUOTA", "get_quota.status.configs.role"),
    ] {
        let visible_count = |principal| -> Result<usize> {
            let response = operator_call_as(master, principal, &json!({ "type": kind }))?.json()?;
            Ok(strings_at(&response, names).len())
        };
        let visible_count = [
            visible_count("ops")?,
            visible_count("web")?,
            visible_count("batch")?,
        ];
        ensure!(visible_count == [2, 1, 0], "{kind}: {visible_count:?}");
    }
    for (kind, names) in [
        (
            "GET_STATE",
            "get_state.get_frameworks.frameworks.framework_info.name",
        ),
        (
            "GET_FRAMEWORKS",
            "get_frameworks.frameworks.framework_info.name",
        ),
        ("GET_TASKS", "get_tasks.launched_tasks.name"),
        (
            "GET_EXECUTORS",
            "get_executors.executors.executor_info.source",
        ),
        (
            "GET_CONTAINERS",
            "get_containers.containers.framework_id.value",
        ),
    ] {
        let visible_count = |principal| -> Result<usize> {
            let response = operator_call_as(agent, principal, &json!({ "type": kind }))?.json()?;
            Ok(strings_at(&response, names).len())
        };
        let visible_count = [
            visible_count("ops")?,
            visible_count("web")?,
            visible_count("batch")?,
        ];
        ensure!(
            visible_count == [2, 1, 0],
            "agent, {kind}: {visible_count:?}"
        );
    }
    let state = get_as(agent, "web", "/state")?;
    ensure!(strings_at(&state, "frameworks.name") == ["web"], "{state}");

    // These endpoints are allowed or denied as a whole, not filtered.
    for address in [master, agent] {
        ensure!(get_as(address, "ops", "/state")?.get("flags").is_some());
        ensure!(get_as(address, "web", "/state")?.get("flags").is_none());
        for path in ["/flags", "/metrics/snapshot", "/files/debug"] {
            ensure!(
                send_as(address, "ops", "GET", path, "")?.status == 200,
                "{path}"
            );
            let denied = send_as(address, "web", "GET", path, "")?;
            ensure!(denied.status == 403, "{path}: {denied:?}");
        }
        let denied = operator_call_as(address, "web", &json!({ "type": "GET_FLAGS" }))?;
        ensure!(denied.status == 403, "{denied:?}");
    }
    ensure!(send_as(agent, "web", "GET", "/containers", "")?.status == 200);

    // Sandbox access is authorized by the task's user, both directly and through the master's
    // proxy.
    let agents = get_as(master, "ops", "/slaves")?;
    let agent_id = agents["slaves"][0]["id"]
        .as_str()
        .context("no agent is registered")?;
    let sandbox = |framework: &TestScheduler, task: &str| {
        let id = &framework.framework_id;
        format!("/frameworks/{id}/executors/{task}/runs/latest")
    };
    for (principal, web_status, batch_status) in
        [("ops", 200, 200), ("web", 200, 403), ("batch", 403, 403)]
    {
        for (framework, task, status) in [
            (&web, "web-1", web_status),
            (&batch, "batch-1", batch_status),
        ] {
            let path = sandbox(framework, task);
            let output = format!(
                "/tepui/v1/output?framework={}&executor={task}",
                framework.framework_id
            );
            for path in [
                format!("/files/browse?path={path}"),
                format!("/files/read?path={path}/stdout&offset=0"),
                format!("/files/download?path={path}/stdout"),
                output,
            ] {
                let proxied = format!("/tepui/v1/agents/{agent_id}{path}");
                for (address, path) in [(agent, path), (master, proxied)] {
                    let response = send_as(address, principal, "GET", &path, "")?;
                    ensure!(
                        response.status == status,
                        "{principal}, {path}: {response:?}"
                    );
                }
            }
            let list = json!({ "type": "LIST_FILES", "list_files": { "path": path } });
            let response = operator_call_as(agent, principal, &list)?;
            ensure!(
                response.status == status,
                "{principal}, {path}: {response:?}"
            );
        }
    }

    // The event stream is filtered too: `web` receives no events about `batch`.
    let subscribe = json!({ "type": "SUBSCRIBE" }).to_string();
    let headers = self::auth_headers("web");
    let headers: Vec<_> = headers.iter().map(|(name, it)| (*name, &**it)).collect();
    let request = http::request_bytes("POST", "/api/v1", &headers, subscribe.as_bytes());
    let mut stream = StreamingResponse::open(master, &request)?;
    let first = String::from_utf8(stream.next_record()?.context("the event stream ended")?)?;
    ensure!(
        first.contains("web-1") && !first.contains("batch"),
        "{first}"
    );
    batch.call_expecting_accepted(json!({ "type": "TEARDOWN" }))?;
    web.call_expecting_accepted(json!({ "type": "TEARDOWN" }))?;
    loop {
        let event = String::from_utf8(stream.next_record()?.context("the event stream ended")?)?;
        ensure!(!event.contains("batch"), "{event}");
        if event.contains("FRAMEWORK_REMOVED") {
            break;
        }
    }

    // The ACL file is reloaded when it changes.
    std::fs::write(&file, "{}")?;
    wait_for("the ACLs to be reloaded", DEFAULT_TIMEOUT, || {
        let open = send_as(master, "web", "GET", "/flags", "")?.status == 200;
        Ok((open && send_as(agent, "web", "GET", "/flags", "")?.status == 200).then_some(()))
    })
}

#[test]
fn without_acls_only_operators_may_stop_workloads_of_other_principals() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let credentials = format!("--credentials={}", write_credentials(dir.path())?);
    let flags = [
        &credentials,
        "--authenticate_http_readwrite",
        "--operators=ops",
    ];
    let mut cluster = Cluster::start(&flags)?;
    // An agent can have its own ACLs.
    let deny_games = r#"[{"principals": {"type": "NONE"}, "users": {"values": ["games"]}}]"#;
    cluster.add_agent(&[
        "--containerizers=process",
        "--resources=cpus:2;mem:512",
        &format!(r#"--acls={{"run_tasks": {deny_games}}}"#),
    ])?;
    let master = cluster.master.address;
    let mut web = subscribe_framework(&cluster, "web", "root")?;
    let offer = web.wait_for_offer(|_| true)?;
    let mut forbidden = command_task("of-games", &offer, 0.1, 32.0, "true");
    forbidden["command"]["user"] = "games".into();
    web.launch(&offer, vec![forbidden])?;
    let error = web.wait_for_state("of-games", "TASK_ERROR")?;
    ensure!(error["reason"] == "REASON_TASK_UNAUTHORIZED", "{error}");
    ensure!(error["source"] == "SOURCE_AGENT", "{error}");
    launch_long_task(&mut web, "web-1")?;
    let teardown = format!("frameworkId={}", web.framework_id);
    let kill = json!({ "framework_id": web.framework_id, "task_id": "web-1" }).to_string();
    let agents = get_as(master, "ops", "/slaves")?;
    let agent = &agents["slaves"][0]["id"];
    let gone =
        json!({ "type": "MARK_AGENT_GONE", "mark_agent_gone": { "agent_id": { "value": agent } } });
    let gone = gone.to_string();
    let drain = json!({ "agent_id": agent }).to_string();
    for (method, path, body) in [
        ("POST", "/teardown", &*teardown),
        ("POST", "/tepui/v1/drain", &drain),
        ("POST", "/tepui/v1/kill", &kill),
        ("POST", "/api/v1", &gone),
        ("GET", "/tepui/v1/backup", ""),
        (
            "POST",
            "/tepui/v1/masters/add",
            r#"{"address": "127.0.0.1:1"}"#,
        ),
        ("POST", "/tepui/v1/masters/transfer", ""),
        ("POST", "/tepui/v1/networks/update", "{}"),
        ("POST", "/tepui/v1/preemption/update", "{}"),
    ] {
        let denied = send_as(master, "batch", method, path, body)?;
        ensure!(denied.status == 403, "{path}: {denied:?}");
        ensure!(denied.text().contains("--operators"), "{path}: {denied:?}");
    }
    ensure!(send_as(master, "ops", "GET", "/tepui/v1/backup", "")?.status == 200);
    ensure!(send_as(master, "web", "POST", "/tepui/v1/kill", &kill)?.status == 202);
    web.wait_for_state("web-1", "TASK_KILLED")?;
    ensure!(send_as(master, "web", "POST", "/teardown", &teardown)?.status == 200);

    let log = cluster.master.output();
    let lines: Vec<&str> = log.lines().filter(|it| it.contains("audit")).collect();
    let is_audited = |principal: &str, action: &str, outcome: &str| {
        lines.iter().any(|line| {
            [principal, action, outcome, "127.0.0.1:"]
                .iter()
                .all(|it| line.contains(it))
        })
    };
    ensure!(is_audited("batch", "TEARDOWN", "refused"), "{lines:#?}");
    ensure!(
        is_audited("batch", "/tepui/v1/backup", "refused"),
        "{lines:#?}"
    );
    ensure!(is_audited("ops", "BACKUP", "allowed"), "{lines:#?}");
    ensure!(is_audited("nobody", "SUBSCRIBE", "allowed"), "{lines:#?}");
    ensure!(is_audited("web", "TEARDOWN", "allowed"), "{lines:#?}");
    Ok(())
}
