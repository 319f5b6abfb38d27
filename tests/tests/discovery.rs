//! End-to-end tests of the endpoint table, `tepui dns` and `tepui lb`, with `dig` and a real HAProxy.

mod last_good_table;
mod pods;
mod preemption;
mod private_status;

use anyhow::{Context as _, Result, ensure};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use serde_json::{Value, json};
use std::{net::SocketAddr, time::Duration};
use tepui_tests::{
    cluster::{Cluster, free_port, wait_for},
    dig::dig,
    discovery::{BalancerProcess, DnsProcess, echo_server_command, host_address, log_tail, tepui},
    http::{self, DEFAULT_TIMEOUT, StreamingResponse},
    load::{request, under_load},
    marathon::MarathonProcess,
    masters::MultiMasterCluster,
    scheduler::{TestScheduler, command_task, scalar_amount},
};

const INSTANCES: usize = 20;
const VHOST: &str = "web.example.test";
/// An upgrade takes seconds, and many times longer when many tests run concurrently.
const UPGRADE_TIMEOUT: Duration = Duration::from_secs(90);
/// Longer than any test waits, so that only an acknowledgement can end a drain.
const DRAIN_TIMEOUT_FLAG: &str = "--lb_drain_timeout=3600";
/// Each agent has its own address, so all offer the same ports. No other test uses them.
const AGENT_FLAGS: [&str; 2] = [
    "--containerizers=process",
    "--resources=cpus:8;mem:2048;ports:[32400-32499]",
];

fn app(id: &str, instances: usize) -> Value {
    json!({
        "id": id,
        "cmd": echo_server_command(),
        "cpus": 0.1,
        "mem": 32,
        "instances": instances,
        "portDefinitions": [{ "port": 0, "name": "http" }],
    })
}

fn health_checks(path: &str) -> Value {
    json!([{
        "protocol": "MESOS_HTTP",
        "path": path,
        "portIndex": 0,
        "intervalSeconds": 2,
        "timeoutSeconds": 20,
        "delaySeconds": 0,
        "maxConsecutiveFailures": 0,
    }])
}

fn list<'a>(value: &'a Value, key: &str) -> &'a [Value] {
    value[key].as_array().map_or(&[], Vec::as_slice)
}

/// Returns the sorted values of one string field of the rows.
fn column<'a>(rows: &'a [Value], field: &str) -> Vec<&'a str> {
    let mut values: Vec<&str> = rows.iter().filter_map(|it| it[field].as_str()).collect();
    values.sort_unstable();
    values
}

/// Waits until the leader's table of one service satisfies `condition`, and returns it.
fn wait_for_table(
    cluster: &MultiMasterCluster,
    service: &str,
    condition: impl Fn(&Value) -> bool,
) -> Result<Value> {
    let path = format!("/tepui/v1/endpoints?service={service}");
    wait_for(service, UPGRADE_TIMEOUT, || {
        let leader = cluster.current_leader().context("no leader")?;
        let table = http::get(cluster.address(leader), &path)?;
        ensure!(condition(&table), "{table}");
        Ok(Some(table))
    })
}

/// Waits until the tasks of a service have exactly these states, in alphabetical order.
fn wait_for_states(cluster: &MultiMasterCluster, service: &str, states: &[&str]) -> Result<Value> {
    let has_states = |it: &Value| column(list(it, "tasks"), "state") == states;
    wait_for_table(cluster, service, has_states).with_context(|| format!("expected {states:?}"))
}

/// Three masters, two agents and two instances of `tepui-marathon`, which run the app `/web`.
struct WebCluster {
    marathons: Vec<MarathonProcess>,
    cluster: MultiMasterCluster,
    service_port: u16,
}

impl WebCluster {
    fn start() -> Result<WebCluster> {
        let mut cluster = MultiMasterCluster::start(3, &[])?;
        for host in [1, 2] {
            cluster.add_host((host_address(host), free_port()?).into(), &AGENT_FLAGS)?;
        }
        let (dir, masters) = (cluster.dir(), cluster.addresses());
        let start = || MarathonProcess::spawn(dir, &masters, free_port()?, &[DRAIN_TIMEOUT_FLAG]);
        let marathons = vec![start()?, start()?];
        marathons[0].wait_for_leader()?;
        Ok(WebCluster {
            marathons,
            cluster,
            service_port: free_port()?,
        })
    }

    /// Starts to deploy a release, with Marathon's default upgrade strategy.
    fn deploy(&self, release: &str, instances: usize, checks: Value) -> Result<()> {
        let mut app = app("/web", instances);
        // A task is running before it listens.
        app["env"] = json!({ "RELEASE": release, "STARTUP_MILLIS": "200" });
        app["labels"] = json!({ "HAPROXY_GROUP": "external", "HAPROXY_0_VHOST": VHOST });
        app["portDefinitions"][0]["port"] = self.service_port.into();
        app["healthChecks"] = checks;
        let marathon = &self.marathons[0];
        marathon.request("PUT", "/v2/apps/web", &app).map(drop)
    }

    fn wait_for_deployment(&self, instances: usize) -> Result<()> {
        wait_for_states(&self.cluster, "/web", &vec!["ready"; instances])?;
        let marathon = &self.marathons[0];
        marathon.wait_for_app("/web", instances as u64).map(drop)
    }

    /// Runs a deployment, calls `fault` when it has begun to drain tasks, and waits for its end.
    /// One request is in flight throughout. Its task must be the last to stop.
    fn deploy_with_fault(
        &mut self,
        balancer: SocketAddr,
        (release, checks): (&str, Value),
        fault: impl FnOnce(&mut WebCluster) -> Result<()>,
    ) -> Result<()> {
        let mut held = StreamingResponse::open(balancer, &request("GET", VHOST, "/hold"))?;
        ensure!(held.status == 200, "{held:?}");
        let held_task = held.header("x-task").context("X-Task")?.to_owned();
        let held_address = held.header("x-address").context("X-Address")?.parse()?;

        self.deploy(release, INSTANCES, checks)?;
        let is_draining = |it: &Value| column(list(it, "tasks"), "state").contains(&"draining");
        wait_for_table(&self.cluster, "/web", is_draining)?;
        fault(self)?;
        let states = [&["draining"][..], &["ready"; INSTANCES]].concat();
        let table = wait_for_states(&self.cluster, "/web", &states)?;
        let is_held = |it: &Value| it["id"] == held_task && it["state"] == "draining";
        ensure!(list(&table, "tasks").iter().any(is_held), "{table}");

        // The task may be stopped as soon as it has released the request, before it answers this.
        let _ = http::get(held_address, "/release");
        let mut body = Vec::new();
        while let Some(chunk) = held.next_chunk()? {
            body.extend(chunk);
        }
        ensure!(body == b"heldreleased", "the held request was cut off");
        self.wait_for_deployment(INSTANCES)?;
        let answer = get_vhost(balancer, VHOST)?;
        ensure!(answer["release"] == release, "{answer}");
        Ok(())
    }

    fn kill_leading_marathon(&mut self) -> Result<()> {
        let leader = http::get(self.marathons[0].address, "/v2/leader")?;
        let port = leader["leader"].as_str().and_then(|it| it.rsplit_once(':'));
        let port: u16 = port.context("no Marathon is the leader")?.1.parse()?;
        self.marathons.retain(|it| it.address.port() != port);
        ensure!(self.marathons.len() == 1, "{leader}");
        Ok(())
    }
}

fn get_vhost(balancer: SocketAddr, host: &str) -> Result<Value> {
    let response = http::exchange(balancer, &request("GET", host, "/"))?;
    response.context("no response")?.json()
}

#[test]
fn deployments_behind_the_balancer_lose_no_request() -> Result<()> {
    let mut web = WebCluster::start()?;
    let dir = web.cluster.dir().to_owned();
    let logs = || log_tail(&dir.join("lb.log")) + &log_tail(&dir.join("tepui-marathon.log"));
    let balancer = BalancerProcess::spawn(&web.cluster, host_address(3), &["--name=edge"])?;
    let address = balancer.http;
    web.deploy("first", INSTANCES, json!([]))?;
    web.wait_for_deployment(INSTANCES)?;
    let is_balanced = |it: &Value| it["services"][0]["balancers"] == json!(["edge"]);
    wait_for_table(&web.cluster, "/web", is_balanced).with_context(logs)?;
    let first_answer = || get_vhost(address, VHOST).map(Some);
    wait_for("the first answer", DEFAULT_TIMEOUT, first_answer).with_context(logs)?;

    let mut upgrade = |release, checks, fault: fn(&mut WebCluster) -> Result<()>| {
        let action = || web.deploy_with_fault(address, (release, checks), fault);
        let result = under_load(address, VHOST, action).with_context(logs);
        result.with_context(|| format!("upgrade {release}"))
    };
    upgrade("without a health check", json!([]), |_| Ok(()))?;
    upgrade("with a master failover", health_checks("/"), |web| {
        web.cluster.kill(web.cluster.wait_for_leader()?)
    })?;
    upgrade("with a Marathon failover", health_checks("/"), |web| {
        web.kill_leading_marathon()?;
        web.cluster.restart_agent(0, &AGENT_FLAGS)
    })?;
    let scale_down = || {
        web.marathons[0].request("PUT", "/v2/apps/web", &json!({ "instances": 2 }))?;
        web.wait_for_deployment(2)
    };
    let result = under_load(address, VHOST, scale_down).with_context(logs);
    result.context("scale-down")?;

    bad_label_disables_only_its_route(&web, address).with_context(logs)?;

    // A killed balancer acknowledges nothing, and must not block the deployment.
    drop(balancer);
    web.deploy("without a balancer", 2, json!([]))?;
    web.wait_for_deployment(2).with_context(logs)?;
    let has_no_balancer = |it: &Value| list(&it["services"][0], "balancers").is_empty();
    wait_for_table(&web.cluster, "/web", has_no_balancer).map(drop)
}

fn bad_label_disables_only_its_route(web: &WebCluster, balancer: SocketAddr) -> Result<()> {
    let mut bad = app("/bad", 1);
    bad["portDefinitions"] = json!([{ "port": free_port()? }, { "port": free_port()? }]);
    bad["labels"] = json!({
        "HAPROXY_GROUP": "external",
        "HAPROXY_0_VHOST": "bad.example.test",
        "HAPROXY_0_BALANCE": "fastest",
        "HAPROXY_1_VHOST": "good.example.test",
    });
    web.marathons[0].request("POST", "/v2/apps", &bad)?;
    let names_label = |it: &Value| {
        let errors = it["services"][0]["route_errors"].to_string();
        errors.contains("HAPROXY_0_BALANCE")
    };
    wait_for_table(&web.cluster, "/bad", names_label)?;
    let for_ui = http::get(web.marathons[0].address, "/tepui/v1/endpoints?service=/bad")?;
    ensure!(names_label(&for_ui), "{for_ui}");
    let output = tepui(&web.cluster, &["service", "endpoints", "/bad"]).output()?;
    let text = String::from_utf8([output.stdout, output.stderr].concat())?;
    ensure!(text.contains("HAPROXY_0_BALANCE"), "{text}");

    let good = || get_vhost(balancer, "good.example.test").map(Some);
    ensure!(wait_for("the valid route", DEFAULT_TIMEOUT, good)?["port_index"] == 1);
    ensure!(get_vhost(balancer, VHOST)?["app"] == "/web");
    let response = http::exchange(balancer, &request("GET", "bad.example.test", "/"))?;
    ensure!(response.context("no response")?.status == 503);
    Ok(())
}

/// A watch of the endpoint table.
struct Watch {
    stream: StreamingResponse,
    buffer: Vec<u8>,
}

impl Watch {
    fn open(master: SocketAddr, headers: &[(&str, &str)]) -> Result<Watch> {
        let request = http::request_bytes("GET", "/tepui/v1/endpoints?watch=true", headers, b"");
        let stream = StreamingResponse::open(master, &request)?;
        ensure!(stream.status == 200, "{stream:?}");
        let buffer = Vec::new();
        Ok(Watch { stream, buffer })
    }

    /// Returns the data of the next event with this name. Skips beats and fails on other events.
    fn next(&mut self, name: &str) -> Result<Value> {
        wait_for(name, DEFAULT_TIMEOUT, || self.read_event()).and_then(|(event, data)| {
            ensure!(event == name, "expected {name}, got {event}: {data}");
            Ok(serde_json::from_str(&data)?)
        })
    }

    /// Returns the name and data of the next event, or `None` for a beat.
    fn read_event(&mut self) -> Result<Option<(String, String)>> {
        let end = loop {
            if let Some(end) = self.buffer.windows(2).position(|it| it == b"\n\n") {
                break end + 2;
            }
            let chunk = self.stream.next_chunk()?.context("the watch ended")?;
            self.buffer.extend(chunk);
        };
        let text = String::from_utf8(self.buffer.drain(..end).collect())?;
        let field = |name| text.lines().find_map(|it| it.strip_prefix(name));
        let field = |name| field(name).unwrap_or_default().trim().to_owned();
        Ok(Some((field("event:"), field("data:"))).filter(|it| it.0 != "beat"))
    }
}

/// Waits until a name has exactly the addresses of these hosts.
fn wait_for_addresses(dns: &DnsProcess, name: &str, hosts: &[u8]) -> Result<()> {
    let mut expected: Vec<_> = hosts
        .iter()
        .map(|it| host_address(*it).to_string())
        .collect();
    expected.sort();
    let rcode = if hosts.is_empty() {
        "NXDOMAIN"
    } else {
        "NOERROR"
    };
    let result = wait_for(name, DEFAULT_TIMEOUT, || {
        let reply = dig(dns.address, name, "A", &[])?;
        ensure!(
            reply.rcode == rcode && reply.data() == expected,
            "{reply:?}"
        );
        Ok(Some(()))
    });
    result.with_context(|| dns.process.log_tail())
}

#[test]
fn dns_has_the_ready_tasks_of_live_hosts() -> Result<()> {
    const WEB: &str = "web.shop.marathon.mesos";
    const LIVE: u8 = 11;
    const STOPPED: u8 = 12;
    const DEAD: u8 = 13;
    let mut cluster = MultiMasterCluster::configure(1, &[])?;
    let dns = DnsProcess::spawn(&cluster, host_address(10))?;
    let first_reply = || dig(dns.address, WEB, "A", &[]).map(Some);
    let reply = wait_for("the DNS server", DEFAULT_TIMEOUT, first_reply);
    let reply = reply.with_context(|| dns.process.log_tail())?;
    ensure!(reply.rcode == "SERVFAIL", "before a table: {reply:?}");

    cluster.start_master(0)?;
    let mut add_host = |host| {
        let address = (host_address(host), free_port()?).into();
        cluster.add_host(address, &AGENT_FLAGS)
    };
    let (_, stopped, dead) = (add_host(LIVE)?, add_host(STOPPED)?, add_host(DEAD)?);
    let marathon = MarathonProcess::spawn(cluster.dir(), &cluster.addresses(), free_port()?, &[])?;
    marathon.wait_for_leader()?;
    let mut web = app("/shop/web", 3);
    web["constraints"] = json!([["hostname", "UNIQUE"]]);
    web["healthChecks"] = health_checks("/");
    let mut sick = app("/sick", 1);
    sick["constraints"] = json!([["hostname", "CLUSTER", host_address(LIVE)]]);
    sick["healthChecks"] = health_checks("/sick");
    let mut single = app("/single", 1);
    single["constraints"] = json!([["hostname", "CLUSTER", host_address(DEAD)]]);
    for app in [web, sick, single] {
        marathon.request("POST", "/v2/apps", &app)?;
    }
    wait_for_states(&cluster, "/sick", &["starting"])?;
    wait_for_addresses(&dns, "single.marathon.mesos", &[DEAD])?;
    wait_for_addresses(&dns, WEB, &[LIVE, STOPPED, DEAD])?;
    wait_for_addresses(&dns, "sick.marathon.all.mesos", &[LIVE])?;
    wait_for_addresses(&dns, "sick.marathon.mesos", &[])?;
    for transport in ["+notcp", "+tcp"] {
        srv_records_lead_to_the_tasks(dns.address, transport)?;
    }

    // The agent process stops first, so its tasks would be withdrawn first if silence were enough.
    let mut watch = Watch::open(cluster.address(0), &[])?;
    let snapshot = watch.next("snapshot")?;
    cluster.agents[stopped].kill()?;
    cluster.kill_host(dead)?;
    let change = loop {
        let change = watch.next("change")?;
        let index = |it: &Value| it["version"]["index"].as_u64();
        ensure!(index(&change) > index(&snapshot), "{change}");
        ensure!(list(&change, "removed_tasks").is_empty(), "{change}");
        if !list(&change, "tasks").is_empty() {
            break change;
        }
    };
    let [withdrawn] = list(&change, "tasks") else {
        anyhow::bail!("expected one changed task: {change}");
    };
    ensure!(withdrawn["name"] == "web.shop" && withdrawn["state"] == "unreachable");
    ensure!(withdrawn["host_address"] == json!(host_address(DEAD)));
    wait_for_addresses(&dns, WEB, &[LIVE, STOPPED])?;
    // A service keeps its last endpoints.
    wait_for_addresses(&dns, "single.marathon.mesos", &[DEAD])?;
    let tasks = http::get(cluster.address(0), "/tasks")?;
    ensure!(column(list(&tasks, "tasks"), "state") == ["TASK_RUNNING"; 5]);

    cluster.restart_agent(stopped, &AGENT_FLAGS)?;
    cluster.kill(0)?;
    let reply = dig(dns.address, WEB, "A", &[])?;
    ensure!(reply.answer.len() == 2, "without a leader: {reply:?}");

    // The first table of the next leader has the tasks whose agents have yet to reregister.
    cluster.agents[stopped].kill()?;
    cluster.start_master(0)?;
    let table = wait_for_table(&cluster, "/shop/web", |_| true)?;
    ensure!(table["version"]["epoch"] != snapshot["version"]["epoch"]);
    for host in [LIVE, STOPPED] {
        let host = json!(host_address(host));
        let is_ready = |it: &Value| it["host_address"] == host && it["state"] == "ready";
        ensure!(list(&table, "tasks").iter().any(is_ready), "{table}");
    }
    wait_for("the DNS server's second table", DEFAULT_TIMEOUT, || {
        let log = dns.process.log_tail();
        let mut tables = log.lines().filter(|line| line.contains(" tasks=5 "));
        let has_kept_rows = tables.any(|line| !line.contains("sent=5"));
        ensure!(has_kept_rows, "{log}");
        Ok(Some(()))
    })
}

fn srv_records_lead_to_the_tasks(dns: SocketAddr, transport: &str) -> Result<()> {
    let name = "_http._web.shop._tcp.marathon.mesos";
    let reply = dig(dns, name, "SRV", &[transport])?;
    ensure!(reply.answer.len() == 3, "{reply:?}");
    for record in &reply.answer {
        let fields: Vec<&str> = record.data.split(' ').collect();
        let target = reply.additional.iter().find(|it| it.name == fields[3]);
        let target = target.with_context(|| format!("no address: {reply:?}"))?;
        let address = SocketAddr::new(target.data.parse()?, fields[2].parse()?);
        ensure!(http::get(address, "/")?["app"] == "/shop/web");
    }
    Ok(())
}

/// Subscribes a framework as `user`, and runs a task with the port `metrics`.
fn run_framework(master: SocketAddr, name: &str, user: &str, port: u16) -> Result<TestScheduler> {
    let mut framework = TestScheduler::subscribe(master, json!({ "name": name, "user": user }))?;
    let offer = framework.wait_for_offer(|it| scalar_amount(it, "cpus") >= 0.1)?;
    let id = format!("{name}-task");
    let mut task = command_task(&id, &offer, 0.1, 32.0, "sleep 1000");
    let ranges = json!({ "range": [{ "begin": port, "end": port }] });
    let resources = task["resources"].as_array_mut().context("resources")?;
    resources.push(json!({ "name": "ports", "type": "RANGES", "ranges": ranges }));
    task["discovery"] = json!({
        "visibility": "CLUSTER",
        "ports": { "ports": [{ "number": port, "name": "metrics", "protocol": "tcp" }] },
    });
    framework.launch(&offer, vec![task])?;
    framework.wait_for_state(&id, "TASK_RUNNING")?;
    framework.call_expecting_accepted(json!({ "type": "SUPPRESS" }))?;
    Ok(framework)
}

#[test]
fn table_covers_every_framework_and_is_filtered_by_acls() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let credentials = dir.path().join("credentials");
    std::fs::write(&credentials, "ops ops\nguest guest\n")?;
    let rules = json!([
        { "principals": { "values": ["ops"] }, "users": { "type": "ANY" } },
        { "principals": { "values": ["guest"] }, "users": { "values": ["nobody"] } },
        { "principals": { "type": "NONE" }, "users": { "type": "ANY" } },
    ]);
    let acls = json!({ "view_frameworks": rules, "view_tasks": rules });
    let mut cluster = Cluster::start(&[
        &format!("--acls={acls}"),
        &format!("--credentials={}", credentials.display()),
        "--authenticate_http_readonly",
    ])?;
    cluster.start_agent(&[AGENT_FLAGS[0], AGENT_FLAGS[1], "--switch_user=false"])?;
    let master = cluster.master.address;
    let basic = |name| format!("Basic {}", BASE64_STANDARD.encode(format!("{name}:{name}")));
    let get_as = |name, path: &str| {
        let path = format!("/tepui/v1/endpoints{path}");
        http::send(
            master,
            "GET",
            &path,
            &[("Authorization", &basic(name))],
            b"",
        )?
        .json()
    };
    let mut watch = Watch::open(master, &[("Authorization", &basic("guest"))])?;
    watch.next("snapshot")?;
    // Dropping a scheduler would end its tasks.
    let _private = run_framework(master, "private", "root", 32400)?;
    let _public = run_framework(master, "public", "nobody", 32401)?;

    let table = wait_for("both tasks", DEFAULT_TIMEOUT, || {
        let table = get_as("ops", "")?;
        Ok((column(list(&table, "tasks"), "state") == ["ready"; 2]).then_some(table))
    })?;
    ensure!(column(list(&table, "services"), "framework") == ["private", "public"]);
    let table = get_as("guest", "")?;
    ensure!(!table.to_string().contains("private"), "{table}");
    let endpoints = json!([
        { "index": 0, "name": "metrics", "protocol": "tcp", "address": "127.0.0.1", "port": 32401 }
    ]);
    ensure!(table["tasks"][0]["endpoints"] == endpoints, "{table}");
    loop {
        let change = watch.next("change")?;
        ensure!(!change.to_string().contains("private"), "{change}");
        if column(list(&change, "tasks"), "id") == ["public-task"] {
            break;
        }
    }

    let (private, public) = ("127.0.0.1:32400", "127.0.0.1:32401");
    for (principal, query, expected) in [
        ("ops", "", &[private, public][..]),
        ("ops", "?framework=private&port=metrics", &[private]),
        ("ops", "?port=http", &[]),
        ("guest", "", &[public]),
    ] {
        let groups = get_as(principal, &format!("/prometheus{query}"))?;
        let groups = groups.as_array().context("http_sd is an array")?;
        let targets = groups.iter().flat_map(|it| list(it, "targets"));
        let mut targets: Vec<_> = targets.filter_map(Value::as_str).collect();
        targets.sort_unstable();
        ensure!(targets == expected, "{principal}, {query}: {groups:?}");
    }
    for path in ["", "?watch=true", "/prometheus"] {
        let path = format!("/tepui/v1/endpoints{path}");
        let request = http::request_bytes("GET", &path, &[], b"");
        ensure!(
            StreamingResponse::open(master, &request)?.status == 401,
            "{path}"
        );
    }
    Ok(())
}
