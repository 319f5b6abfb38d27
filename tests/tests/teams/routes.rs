//! Tries every HTTP route of the masters, agents and schedulers, and every call of their operator
//! APIs, as each kind of caller. The routes are read from the route tables, so a new one is tried too.

use super::{
    APPS, JOBS, app, job, site::Client, site::Site, site::expect, using_secret, wait_for_logs,
};
use crate::dependency_rules::workspace_root;
use anyhow::{Context, Result, ensure};
use regex::Regex;
use serde_json::{Value, json};
use std::{collections::BTreeSet, fs};
use tepui_proto::mesos::v1::{agent, master};

/// Is in the name of everything that the team `shop` has.
const MARKER: &str = "zebra";

/// The routes that need no account. Any other must refuse anonymous callers.
const PUBLIC: [&str; 16] = [
    "",
    "api/v1/executor",
    "api/v1/resource_provider",
    "health",
    "manual",
    "redirect",
    "system/stats.json",
    "tepui/v1/hosts/ca",
    "tepui/v1/hosts/join",
    "tepui/v1/hosts/renew",
    "tepui/v1/session",
    "tepui/v1/sso/finish",
    "tepui/v1/sso/start",
    "tepui/v1/whoami",
    "ui",
    "version",
];

/// The routes, by their start, that no level in a team opens.
const CLUSTER_ONLY: [&str; 21] = [
    "config",
    "containerizer/debug",
    "containers",
    "files/debug",
    "flags",
    "logging",
    "metrics",
    "monitor/statistics",
    "tepui/v1/archive/check",
    "tepui/v1/archive/update",
    "tepui/v1/backup",
    "tepui/v1/hosts",
    "tepui/v1/masters/",
    "tepui/v1/networks/update",
    "tepui/v1/panic",
    "tepui/v1/preemption/update",
    "tepui/v1/reconfigure",
    "tepui/v1/state",
    "tepui/v1/teams/copy",
    "tepui/v1/teams/plan",
    "tepui/v1/teams/property",
];

/// Those of them that a scheduler's account needs.
const FOR_SCHEDULERS: [&str; 2] = ["tepui/v1/state", "tepui/v1/teams/copy"];

/// Returns the first group of each match of `pattern` in the files.
fn paths(files: &[&str], pattern: &str) -> Result<BTreeSet<String>> {
    let (pattern, mut paths) = (Regex::new(pattern)?, BTreeSet::new());
    for file in files {
        let source = fs::read_to_string(workspace_root().join(file))?;
        let found = Vec::from_iter(pattern.captures_iter(&source).map(|it| it[1].to_owned()));
        ensure!(!found.is_empty(), "no route in {file}");
        paths.extend(found.iter().map(|it| it.trim_start_matches('/').to_owned()));
    }
    Ok(paths)
}

pub struct Callers {
    pub anonymous: Client,
    /// An account without grants, and an agent's.
    pub outsiders: [Client; 2],
    pub viewer: Client,
    pub deployer: Client,
    pub scheduler: Client,
    /// The deployer of another team.
    pub neighbor: Client,
    /// A balancer, a DNS server and the autoscaler.
    pub components: [Client; 3],
}

/// Returns a response's status and body, or the first part of a stream.
fn fetch(client: &Client, method: &str, path: &str, body: &Value) -> Result<(u16, String)> {
    let is_stream = path.contains("/v2/events") || body["type"] == "SUBSCRIBE";
    if !is_stream {
        let response = client.send(method, path, body)?;
        return Ok((response.status, response.text()));
    }
    let mut stream = client.open(method, path, "*/*", body)?;
    let first = (stream.status == 200)
        .then(|| stream.next_chunk())
        .transpose()?;
    Ok((
        stream.status,
        String::from_utf8_lossy(&first.flatten().unwrap_or_default()).into(),
    ))
}

impl Callers {
    /// Tries one request at `port`. The path must name objects of `shop` only by their IDs.
    fn check(
        &self,
        port: &Client,
        route: &str,
        method: &str,
        path: &str,
        body: &Value,
    ) -> Result<()> {
        let send = |caller: &Client| fetch(&caller.at(port.address), method, path, body);
        let what = format!("{method} {} {body}", path.split('&').next().unwrap_or(path));
        let (status, text) = send(&self.anonymous)?;
        ensure!(!text.contains(MARKER), "{what} shows {text}");
        if PUBLIC.contains(&route) {
            return Ok(());
        }
        ensure!(status == 401, "{what} gives anonymous callers {status}");
        for outsider in &self.outsiders {
            let (status, text) = send(outsider)?;
            // An agent or a scheduler does not know the accounts of the masters' file.
            ensure!(
                matches!(status, 401 | 403),
                "{what} gives an outsider {status} {text}"
            );
        }
        let (status, text) = send(&self.neighbor)?;
        // An error may repeat the request.
        let is_echo = status >= 400 && path.contains(MARKER) && !text.contains("hidden");
        ensure!(
            is_echo || !text.contains(MARKER),
            "{what} shows another team {text}"
        );
        let is_among = |routes: &[&str]| routes.iter().any(|it| route.starts_with(it));
        if is_among(&CLUSTER_ONLY) {
            let scheduler = (!is_among(&FOR_SCHEDULERS)).then_some(&self.scheduler);
            for caller in [&self.neighbor, &self.deployer]
                .into_iter()
                .chain(scheduler)
            {
                let (status, text) = send(caller)?;
                // Only the masters know a scheduler's account.
                ensure!(
                    matches!(status, 401 | 403 | 405),
                    "{what} gives a deployer or a scheduler {status} {text}"
                );
            }
        } else if send(&self.viewer)?.0 == 200 {
            let (status, text) = send(&self.deployer)?;
            ensure!(status == 200, "{what} gives its deployer {status} {text}");
        }
        for caller in self.components.iter().chain([&self.viewer]) {
            let (_, text) = send(caller)?;
            ensure!(
                !text.contains("top-secret"),
                "{what} shows a secret: {text}"
            );
        }
        Ok(())
    }
}

#[test]
fn no_route_or_call_lets_others_see_or_change_a_teams_work() -> Result<()> {
    let site = Site::start()?;
    let (shop, neighbor) = site.enable_teams()?;
    for (account, component) in [
        ("lb", "balancer"),
        ("dns", "dns"),
        ("autoscaler", "autoscaler"),
    ] {
        site.ops.run(&format!("auth grant {account} {component}"))?;
    }
    let callers = Callers {
        anonymous: site.anonymous(),
        outsiders: ["bob", "agent"].map(|it| site.account(it)),
        viewer: site.token("shop/viewer --level viewer")?,
        deployer: shop.clone(),
        scheduler: site.account("chronos"),
        neighbor,
        components: ["lb", "dns", "autoscaler"].map(|it| site.account(it)),
    };
    shop.run("secret set shop/zebra top-secret")?;
    let mut web = app("/shop/zebra", using_secret("shop/zebra"));
    web["cmd"] = json!("echo hidden zebra; sleep 600");
    web["routes"] = json!([{"host": "zebra.shop.example"}]);
    expect(shop.send("POST", APPS, &web)?, 201, "")?;
    let report = job("shop.zebra", json!({"command": "echo hidden zebra"}));
    expect(
        shop.send("POST", &format!("{JOBS}/iso8601"), &report)?,
        204,
        "",
    )?;
    shop.run("job run shop.zebra --wait")?;
    wait_for_logs(&callers.viewer, "/shop/zebra", "hidden zebra")?;
    let state_of_shop = || -> Result<Value> {
        let app = shop.get(&format!("{APPS}/shop/zebra"))?.json()?["app"].take();
        let runs = shop.get(&format!("{JOBS}/job/shop.zebra/runs"))?.text();
        let secrets = shop.get("/service/marathon/v2/secrets")?.text();
        Ok(json!([
            app["version"],
            app["tasks"],
            runs,
            secrets,
            site.ops.json("team list")?
        ]))
    };
    let before = state_of_shop()?;
    let task = shop.json("ps")?[0].take();
    let text = |key: &str| {
        task[key]
            .as_str()
            .with_context(|| format!("no {key} in {task}"))
    };
    let (framework, id, agent_id) = (text("framework_id")?, text("id")?, text("slave_id")?);
    let query = format!(
        "?q=zeb&service=/shop/zebra&framework={framework}&executor={id}&task={id}&agent={agent_id}\
         &stream=stdout&offset=0&path=/frameworks/{framework}/executors/{id}/runs/latest/stdout"
    );
    let methods = ["GET", "POST", "PUT", "DELETE"];

    let mut faults = Vec::new();
    let mut check = |port: &Client, route: &str, method: &str, path: &str, body: &Value| {
        let fault = callers.check(port, route, method, path, body).err();
        faults.extend(fault.map(|it| format!("{}: {it:#}", port.address)));
    };
    let (master_port, agent_port) = (site.ops.clone(), site.ops.at(site.agent()));
    let declared = r#"Route::(?:call|read)\(\s*"([^"]*)""#;
    let common = "lib/server/src/http/common_endpoints.rs";
    let mut at_master = paths(
        &[
            "master/src/api/mod.rs",
            "lib/server/src/web_ui/mod.rs",
            common,
        ],
        declared,
    )?;
    let lists = ["agents", "events", "frameworks", "offers", "roles", "tasks"];
    at_master.extend(lists.map(|it| format!("tepui/v1/list/{it}")));
    let proxied = [
        "state",
        "containers",
        "files/read",
        "tepui/v1/output",
        "tepui/v1/runs",
    ];
    let results = ["tepui/v1/results", "tepui/v1/results/tar"];
    let proxied = proxied.iter().chain(&results);
    at_master.extend(proxied.map(|path| format!("tepui/v1/agents/{agent_id}/{path}")));
    let mut at_agent = paths(&["agent/src/api/mod.rs", common], declared)?;
    at_agent.extend(results.map(str::to_owned));
    for (port, routes) in [(&master_port, at_master), (&agent_port, at_agent)] {
        for route in &routes {
            for (method, query) in [("GET", ""), ("GET", &query), ("POST", &query)] {
                check(
                    port,
                    route,
                    method,
                    &format!("/{route}{query}"),
                    &Value::Null,
                );
            }
        }
    }
    let master_calls = (1..100).filter_map(|it| master::call::Type::try_from(it).ok());
    for kind in master_calls.map(|it| it.as_str_name()) {
        check(
            &master_port,
            "api/v1",
            "POST",
            "/api/v1",
            &json!({ "type": kind }),
        );
    }
    let agent_calls = (1..100).filter_map(|it| agent::call::Type::try_from(it).ok());
    for call in agent_calls.map(|it| json!({"type": it.as_str_name()})) {
        check(&agent_port, "api/v1", "POST", "/api/v1", &call);
        check(
            &master_port,
            "agent",
            "POST",
            &format!("/agent/{agent_id}/api/v1"),
            &call,
        );
    }

    let declared = r#"route\(\s*"([^"]*)""#;
    let services = paths(&["frameworks/marathon/machine/src/api/routes.rs"], declared)?;
    let jobs = paths(&["frameworks/chronos/machine/src/api/routes.rs"], declared)?;
    let prefixes = ["scheduler", "tepui/v1", "metronome/v1"];
    let jobs = jobs
        .iter()
        .flat_map(|it| prefixes.map(|prefix| format!("{prefix}/{it}")));
    let services = services.into_iter().map(|it| (site.marathon.address, it));
    let parameter = Regex::new(r"\{\w+\}")?;
    let mut changes = Vec::new();
    for (address, route) in services.chain(jobs.map(|it| (site.chronos.address, it))) {
        let path = route
            .replace("{id}", "shop/zebra")
            .replace("{name}", "shop.zebra");
        let path = format!(
            "/{}",
            parameter.replace_all(&path.replace("{task}", id), "1")
        );
        for method in methods {
            check(&site.ops.at(address), &route, method, &path, &Value::Null);
            // Calendars belong to the cluster.
            if method != "GET" && path.contains(MARKER) && !path.contains("/calendars/") {
                changes.push((address, method, path.clone()));
            }
        }
    }
    ensure!(faults.is_empty(), "{}", faults.join("\n"));
    super::grpc::check_all(&callers, MARKER)?;
    let after = state_of_shop()?;
    ensure!(before == after, "{before}\nbecame\n{after}");
    for (address, method, path) in changes {
        let (status, text) = fetch(&shop.at(address), method, &path, &Value::Null)?;
        ensure!(
            !matches!(status, 401 | 403),
            "{method} {path} gives its deployer {status} {text}"
        );
    }
    Ok(())
}
