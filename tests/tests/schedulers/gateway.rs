//! Tests the masters' gateway with the built-in schedulers, and with frameworks that abuse it.

use anyhow::{Context, Result, ensure};
use base64::{Engine, prelude::BASE64_STANDARD};
use serde_json::{Value, json};
use std::{
    fs,
    io::{BufRead, BufReader, ErrorKind, Write},
    net::{SocketAddr, TcpListener},
    os::unix::fs::PermissionsExt,
    path::Path,
};
use tepui_tests::{
    cluster::{Cluster, free_port, wait_for},
    http::{self, DEFAULT_TIMEOUT, Response, StreamingResponse},
    masters::MultiMasterCluster,
    scheduler_process::SchedulerProcess,
};

const ACCOUNTS: [&str; 7] = [
    "marathon", "chronos", "ops", "alice", "mallory", "guest", "blind",
];
const JSON: (&str, &str) = ("Content-Type", "application/json");
const APPS: &str = "/service/marathon/v2/apps";

/// Writes a private file, and returns the flag that names it.
fn file_flag(dir: &Path, flag: &str, content: &str) -> Result<String> {
    let (mut file, path) = tempfile::NamedTempFile::new_in(dir)?.keep()?;
    file.write_all(content.as_bytes())?;
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600))?;
    Ok(format!("--{flag}={}", path.display()))
}

fn master_accounts(dir: &Path) -> Result<String> {
    let lines = ACCOUNTS.map(|it| format!("{it} secret-of-{it}\n"));
    file_flag(dir, "credentials", &lines.concat())
}

/// A client of one master. An empty principal is anonymous.
#[derive(Clone, Copy)]
struct Client(SocketAddr, &'static str);

impl Client {
    fn request(&self, method: &str, path: &str, headers: &[(&str, &str)], body: &str) -> Vec<u8> {
        let password = BASE64_STANDARD.encode(format!("{0}:secret-of-{0}", self.1));
        let password = format!("Basic {password}");
        let mut headers = headers.to_vec();
        headers.extend((!self.1.is_empty()).then_some(("Authorization", &*password)));
        http::request_bytes(method, path, &headers, body.as_bytes())
    }

    fn send(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &str,
    ) -> Result<Response> {
        let request = self.request(method, path, headers, body);
        http::exchange(self.0, &request)?.context("no response")
    }

    fn get(&self, path: &str) -> Result<Response> {
        self.send("GET", path, &[], "")
    }

    fn create_app(&self, id: &str) -> Result<Response> {
        let app = json!({ "id": id, "cmd": "true", "instances": 0 });
        self.send("POST", APPS, &[JSON], &app.to_string())
    }

    fn open(
        &self,
        method: &str,
        path: &str,
        accept: &str,
        body: &str,
    ) -> Result<StreamingResponse> {
        let request = self.request(method, path, &[JSON, ("Accept", accept)], body);
        let stream = StreamingResponse::open(self.0, &request)?;
        ensure!(stream.status == 200, "{path}: {}", stream.status);
        Ok(stream)
    }

    /// Registers a framework, which lasts as long as the returned stream.
    fn subscribe(&self, name: &str, webui_url: &str) -> Result<StreamingResponse> {
        let info = json!({ "user": "root", "name": name, "webui_url": webui_url });
        let call = json!({ "type": "SUBSCRIBE", "subscribe": { "framework_info": info } });
        let path = "/mesos/api/v1/scheduler";
        let mut stream = self.open("POST", path, JSON.1, &call.to_string())?;
        read_until(&mut stream, "SUBSCRIBED")?;
        Ok(stream)
    }

    fn wait_for_services(&self, count: usize) -> Result<Vec<Value>> {
        wait_for("the schedulers' tunnels", DEFAULT_TIMEOUT, || {
            let list = self.get("/tepui/v1/gateway")?.json()?;
            let services = list["services"].as_array().context("services")?;
            let available = services.iter().filter(|it| it["available"] == true);
            ensure!(available.count() == count, "expected {count}: {list}");
            Ok(Some(services.clone()))
        })
    }
}

fn read_until(stream: &mut StreamingResponse, text: &str) -> Result<()> {
    let mut received = String::new();
    while !received.contains(text) {
        let chunk = stream.next_chunk()?;
        let chunk = chunk.with_context(|| format!("no {text:?} in {received:?}"))?;
        received.push_str(&String::from_utf8_lossy(&chunk));
    }
    Ok(())
}

/// Checks a response's status, its `tepui-gateway` header and a part of its body.
fn expect(response: Response, status: u16, outcome: &str, text: &str) -> Result<Response> {
    let actual = response.header("tepui-gateway").unwrap_or_default();
    ensure!(
        (response.status, actual) == (status, outcome) && response.text().contains(text),
        "expected {status} {outcome:?} {text:?}, got {} {actual:?} {}",
        response.status,
        response.text()
    );
    Ok(response)
}

fn start_scheduler(
    dir: &Path,
    masters: &str,
    name: &str,
    more: &[&str],
) -> Result<SchedulerProcess> {
    let principal = format!("--mesos_authentication_principal={name}");
    let secret = format!("secret-of-{name}");
    let secret = file_flag(dir, "mesos_authentication_secret_file", &secret)?;
    let flags = [&["--http_address=127.0.0.1", &principal, &secret], more].concat();
    SchedulerProcess::spawn(&format!("tepui-{name}"), dir, masters, free_port()?, &flags)
}

/// A web server that a framework names as its `webui_url`.
struct MockServer(TcpListener);

impl MockServer {
    fn start() -> Result<MockServer> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        listener.set_nonblocking(true)?;
        Ok(MockServer(listener))
    }

    fn url(&self) -> Result<String> {
        Ok(format!("http://{}/app/", self.0.local_addr()?))
    }

    fn has_no_connection(&self) -> bool {
        let accepted = self.0.accept();
        accepted.is_err_and(|it| it.kind() == ErrorKind::WouldBlock)
    }

    /// Responds with `head` to the request that `send` causes. Returns the head of that request, in
    /// lowercase, and what the client got.
    fn respond(
        &self,
        head: &str,
        send: impl FnOnce() -> Result<Response> + Send,
    ) -> Result<(String, Response)> {
        std::thread::scope(|scope| {
            let client = scope.spawn(send);
            let accept = || Ok(self.0.accept().ok());
            let (mut socket, _) = wait_for("the master's request", DEFAULT_TIMEOUT, accept)?;
            let lines = BufReader::new(&socket).lines().map_while(Result::ok);
            let request: Vec<_> = lines.take_while(|it| !it.is_empty()).collect();
            write!(socket, "HTTP/1.1 {head}\r\nContent-Length: 4\r\n\r\nbody")?;
            let response = client.join().expect("the client does not panic")?;
            Ok((request.join("\n").to_lowercase(), response))
        })
    }
}

#[test]
fn followers_forward_with_the_callers_identity_across_failovers() -> Result<()> {
    let files = tempfile::tempdir()?;
    let acls = json!({ "register_frameworks": [
        { "principals": { "values": ["guest"] }, "roles": { "type": "NONE" } },
    ]});
    let mut masters = MultiMasterCluster::start(
        3,
        &[
            &master_accounts(files.path())?,
            &file_flag(files.path(), "cluster_key_file", &"k".repeat(64))?,
            &format!("--acls={acls}"),
            "--authenticate_http_frameworks",
            "--operators=ops",
        ],
    )?;
    // Marathon has accounts, with other passwords than the masters. Chronos has none.
    let accounts = file_flag(files.path(), "credentials", "alice another-secret\n")?;
    let (dir, addresses) = (masters.dir().to_owned(), masters.addresses());
    let marathon = start_scheduler(&dir, &addresses, "marathon", &[&accounts])?;
    let _chronos = start_scheduler(&dir, &addresses, "chronos", &[])?;
    masters.add_agent(&["--containerizers=process"])?;
    let leader = masters.wait_for_leader()?;
    let follower = masters.address((leader + 1) % 3);
    let alice = Client(follower, "alice");
    let logs = || {
        let read = |name| fs::read_to_string(dir.join(format!("tepui-{name}.log")));
        ["marathon", "chronos"]
            .map(|it| read(it).unwrap_or_default())
            .concat()
    };
    let services = alice.wait_for_services(2).with_context(logs)?;
    ensure!(services[0]["name"] == "marathon" && services[0]["kind"] == "services");
    ensure!(services[1]["name"] == "chronos" && services[1]["kind"] == "jobs");
    let standby = start_scheduler(&dir, &addresses, "marathon", &[&accounts])?;

    check_identity(follower, marathon.address)?;
    check_paths(follower)?;
    check_hostile_framework(masters.address(leader), &services[0]["framework"])?;

    let path = "/service/marathon/v2/events";
    let mut events = alice.open("GET", path, "text/event-stream", "")?;
    let created = expect(alice.create_app("/first")?, 201, "forwarded", "/first")?;
    ensure!(created.header("location") == Some("/service/marathon/first"));
    ensure!(created.header("marathon-deployment-id").is_some());
    read_until(&mut events, "/first")?;
    let audit = r#"what="POST /service/marathon/v2/apps" outcome="allowed""#;
    masters.wait_for_log(leader, audit)?;
    let log = fs::read_to_string(dir.join("tepui-marathon.log"))?;
    ensure!(log.contains(r#"who="alice" from="127.0.0.1:"#), "{log}");

    // A single request outlasts each failover.
    wait_for("the standby", DEFAULT_TIMEOUT, || {
        Ok(http::send(standby.address, "GET", "/ping", &[], b"").ok())
    })?;
    drop(marathon);
    expect(alice.get(APPS)?, 200, "forwarded", "/first")?;
    while let Ok(Some(_)) = events.next_chunk() {}
    masters.kill(leader)?;
    expect(alice.get(APPS)?, 200, "forwarded", "/first")?;
    expect(alice.create_app("/second")?, 201, "forwarded", "/second")?;

    drop(standby);
    let services = alice.wait_for_services(1).with_context(logs)?;
    ensure!(services[0]["kind"] == "services" && services[0]["available"] == false);
    expect(alice.create_app("/third")?, 503, "unavailable", "start it")?;
    Ok(())
}

fn check_identity(master: SocketAddr, marathon: SocketAddr) -> Result<()> {
    for (principal, name, status, outcome, text) in [
        ("alice", "marathon", 200, "forwarded", r#":"alice""#),
        ("ops", "marathon", 200, "forwarded", r#":"ops""#),
        ("mallory", "marathon", 403, "denied", "--operators"),
        ("", "marathon", 401, "denied", "authenticate"),
        ("mallory", "chronos", 200, "forwarded", r#":"mallory""#),
        ("guest", "chronos", 403, "denied", "register_frameworks"),
        ("", "chronos", 401, "denied", "authenticate"),
        ("alice", "absent", 404, "unknown", "start it"),
    ] {
        let path = format!("/service/{name}/tepui/v1/whoami");
        let response = Client(master, principal).get(&path)?;
        expect(response, status, outcome, text).context(format!("{principal} at {name}"))?;
    }
    let forged = [
        ("tepui-certified", "alice"),
        ("tepui-caller", r#"{"principal":"alice","operator":true}"#),
    ];
    let anonymous = Client(master, "");
    expect(anonymous.send("GET", APPS, &forged, "")?, 401, "denied", "")?;
    ensure!(http::send(marathon, "GET", "/v2/apps", &forged, b"")?.status == 401);

    let login = Client(master, "alice").send("POST", "/tepui/v1/session", &[], "")?;
    let cookie = login.header("set-cookie").context("no cookie")?;
    let cookie = ("Cookie", cookie.split(';').next().unwrap_or_default());
    let read = anonymous.send("GET", APPS, &[cookie], "")?;
    expect(read, 200, "forwarded", "apps")?;
    let write = anonymous.send("POST", APPS, &[cookie, JSON], "{}")?;
    expect(write, 403, "", "Tepui-UI")?;
    Ok(())
}

fn check_paths(master: SocketAddr) -> Result<()> {
    let alice = Client(master, "alice");
    let agents = alice.get("/service/marathon//tepui/v1/list/agents")?;
    expect(agents, 404, "forwarded", "not served through the gateway")?;
    let escape = alice.get("/service/marathon/v2/%2e%2e/tepui/v1/list/agents")?;
    expect(escape, 404, "unknown", "normalized")?;
    let html = [("Accept", "text/html")];
    let page = alice.send("GET", "/service/chronos/ui/runs?a=b", &html, "")?;
    ensure!(page.header("location") == Some("../../../ui/jobs/runs?a=b"));

    ensure!(alice.get("/state")?.status == 307);
    let state = alice.get("/mesos/master/state.json")?.json()?;
    let agent = state["slaves"][0]["id"].as_str().context("no agent")?;
    for (path, text) in [
        (format!("/slave/{agent}/state.json"), agent),
        (format!("/agent/{agent}/slave(1)/state"), agent),
        (format!("/slave/{agent}/version"), "version"),
        (format!("/slave/{agent}/health"), ""),
    ] {
        expect(alice.get(&path)?, 200, "", text).context(path)?;
    }
    let mut events = alice.open("POST", "/mesos/api/v1", JSON.1, r#"{"type":"SUBSCRIBE"}"#)?;
    read_until(&mut events, "SUBSCRIBED")
}

fn check_hostile_framework(leader: SocketAddr, marathon_id: &Value) -> Result<()> {
    let (alice, mallory) = (Client(leader, "alice"), Client(leader, "mallory"));
    let server = MockServer::start()?;
    let _same_name = mallory.subscribe("marathon", &server.url()?)?;
    let _other_name = mallory.subscribe("spark/1", &server.url()?)?;
    let id = marathon_id.as_str().context("no framework ID")?;
    let upgrade = [("Connection", "upgrade"), ("Upgrade", "tepui-tunnel")];
    let path = format!("/tepui/v1/tunnel?framework={id}");
    let tunnel = mallory.send("GET", &path, &upgrade, "")?;
    expect(tunnel, 403, "", "another principal")?;
    expect(alice.get(APPS)?, 200, "forwarded", "apps")?;
    let other = alice.get("/service/spark%2F1/")?;
    expect(other, 403, "denied", "--gateway_networks")?;
    ensure!(server.has_no_connection());
    Ok(())
}

#[test]
fn other_frameworks_get_no_credentials_and_serve_no_active_content() -> Result<()> {
    let files = tempfile::tempdir()?;
    let acls = json!({ "view_frameworks": [
        { "principals": { "values": ["blind"] }, "users": { "type": "NONE" } },
    ]});
    let cluster = Cluster::start(&[
        &master_accounts(files.path())?,
        &format!("--acls={acls}"),
        "--gateway_networks=127.0.0.1/32",
        "--gateway_services=marathon=marathon",
        "--webui_readonly",
    ])?;
    let master = cluster.master.address;
    let (alice, mallory) = (Client(master, "alice"), Client(master, "mallory"));
    let server = MockServer::start()?;
    let outside = MockServer(TcpListener::bind("127.0.0.2:0")?);
    outside.0.set_nonblocking(true)?;
    let _frameworks = [
        mallory.subscribe("spark", &server.url()?)?,
        mallory.subscribe("marathon", &server.url()?)?,
        mallory.subscribe("outside", &outside.url()?)?,
        mallory.subscribe("loop", &format!("http://{master}"))?,
    ];
    for (principal, name, status, outcome, text) in [
        ("", "spark", 401, "denied", ""),
        ("blind", "spark", 404, "unknown", "view_frameworks"),
        ("alice", "marathon", 404, "unknown", "--gateway_services"),
        ("alice", "outside", 403, "denied", "--gateway_networks"),
        ("alice", "loop", 403, "denied", "port of a master"),
    ] {
        let response = Client(master, principal).get(&format!("/service/{name}/"))?;
        expect(response, status, outcome, text).context(format!("{principal} at {name}"))?;
    }
    let write = alice.send("POST", "/service/spark/", &[("Tepui-UI", "1")], "")?;
    expect(write, 403, "denied", "--webui_readonly")?;
    let list = Client(master, "blind").get("/tepui/v1/gateway")?.json()?;
    ensure!(list == json!({ "services": [] }), "{list}");
    ensure!(server.has_no_connection() && outside.has_no_connection());

    let fetch = || alice.send("GET", "/service/spark/x?y=z", &[("Cookie", "a=b")], "");
    let script = "200 OK\r\nContent-Type: text/javascript\r\nSet-Cookie: c=d\r\n\
                  Content-Security-Policy: script-src *";
    let (request, response) = server.respond(script, fetch)?;
    let host = server.0.local_addr()?;
    ensure!(
        request == format!("get /app/x?y=z http/1.1\nhost: {host}"),
        "{request}"
    );
    let response = expect(response, 200, "forwarded", "body")?;
    ensure!(response.header("content-type") == Some("text/plain; charset=utf-8"));
    ensure!(response.header("x-content-type-options") == Some("nosniff"));
    ensure!(response.header("set-cookie").is_none());
    let policy = response.header("content-security-policy");
    ensure!(
        policy.is_some_and(|it| it.starts_with("sandbox;")),
        "{policy:?}"
    );

    for (location, expected) in [
        (
            format!("{}next", server.url()?),
            Some("/service/spark/next"),
        ),
        (outside.url()?, None),
    ] {
        let (_, response) = server.respond(&format!("302 Found\r\nLocation: {location}"), fetch)?;
        ensure!((response.status, response.header("location")) == (302, expected));
    }
    let challenge = "401 Unauthorized\r\nWWW-Authenticate: Basic realm=\"x\"";
    let (_, response) = server.respond(challenge, fetch)?;
    ensure!(response.status == 403 && response.header("www-authenticate").is_none());
    ensure!(server.has_no_connection() && outside.has_no_connection());
    Ok(())
}
