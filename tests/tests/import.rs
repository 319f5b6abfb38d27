//! Tests `tepui-marathon import` and `tepui-chronos import`, from mock servers that replay recorded
//! Marathon and Chronos responses, and from another `tepui-marathon`.

use anyhow::{Context as _, Result, ensure};
use base64::Engine as _;
use serde_json::{Value, json};
use std::{
    collections::BTreeSet,
    io::{BufRead as _, BufReader, Write as _},
    net::{SocketAddr, TcpListener, TcpStream},
    process::{Command, Stdio},
    thread,
};
use tepui_tests::{
    chronos::ChronosProcess,
    cluster::{Cluster, binary, free_port, wait_for},
    http,
    marathon::MarathonProcess,
};

/// Recorded responses of Marathon 1.11, by path.
const MARATHON_RESPONSES: &str = include_str!("../golden/marathon-living.json");
const AGENT: &[&str] = &[
    "--containerizers=process",
    "--resources=cpus:8;mem:4096;disk:4096;ports:[31000-31099]",
];

/// Starts a server that replays `responses` until the test ends. It serves only GET requests
/// authenticated as `ann`. A null response is served as a server error.
fn start_mock_server(responses: Value) -> Result<SocketAddr> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?;
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            // A client that disconnects early is harmless.
            let _ = handle_request(client, &responses);
        }
    });
    Ok(address)
}

fn handle_request(client: TcpStream, responses: &Value) -> Result<()> {
    let mut lines = BufReader::new(&client).lines();
    let first = lines.next().context("a request")??;
    let head: Vec<String> = lines
        .map_while(|it| it.ok().filter(|it| !it.is_empty()))
        .collect();
    let credentials = base64::engine::general_purpose::STANDARD.encode("ann:s3cret");
    let is_ann = head.iter().any(|it| it.ends_with(&credentials));
    let path = first
        .strip_prefix("GET ")
        .and_then(|it| it.split(' ').next());
    let (status, body) = match path.and_then(|it| responses.get(it)) {
        _ if !is_ann => ("401 Unauthorized", Value::Null),
        Some(Value::Null) => ("500 Internal Server Error", Value::Null),
        Some(body) => ("200 OK", body.clone()),
        None => ("404 Not Found", Value::Null),
    };
    let body = body.to_string();
    let length = body.len();
    write!(
        &client,
        "HTTP/1.1 {status}\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{body}"
    )?;
    Ok(())
}

/// Runs `tepui-marathon import`. Returns whether everything could be imported, and the output.
fn import(from: &str, to: &MarathonProcess, args: &[&str]) -> Result<(bool, String)> {
    run_import("tepui-marathon", from, to.address, args)
}

fn run_import(program: &str, from: &str, to: SocketAddr, words: &[&str]) -> Result<(bool, String)> {
    let output = Command::new(binary(program))
        .args(["import", from, "--to", &to.to_string()])
        .args(words)
        .stdin(Stdio::null())
        .output()?;
    let printed = String::from_utf8([output.stdout, output.stderr].concat())?;
    // Collapse whitespace, because column widths depend on the content.
    let words = |it: &str| it.split_whitespace().collect::<Vec<_>>().join(" ");
    let lines: Vec<String> = printed.lines().map(words).collect();
    Ok((output.status.success(), lines.join("\n")))
}

fn assert_contains_all(printed: &str, parts: &[&str]) -> Result<()> {
    for part in parts {
        ensure!(printed.contains(part), "no {part:?} in:\n{printed}");
    }
    Ok(())
}

fn app_count(services: &MarathonProcess) -> Result<usize> {
    let apps = http::get(services.address, "/v2/apps")?;
    Ok(apps["apps"].as_array().context("apps")?.len())
}

/// Mesos-DNS resolves a framework's name to the hostname that it registered with.
fn assert_registered_with_hostname(cluster: &Cluster, name: &str) -> Result<()> {
    wait_for("the framework's hostname", http::DEFAULT_TIMEOUT, || {
        let state = http::get(cluster.master.address, "/state")?;
        let mut frameworks = state["frameworks"].as_array().into_iter().flatten();
        let is_listed = frameworks.any(|it| it["name"] == name && it["hostname"] == "127.0.0.1");
        Ok(is_listed.then_some(()))
    })
}

#[test]
fn apps_are_imported_from_running_marathon() -> Result<()> {
    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(AGENT)?;
    let master = cluster.master.address.to_string();
    let flags = ["--enable_features=secrets"];
    let services = MarathonProcess::spawn(cluster.dir(), &master, free_port()?, &flags)?;
    services.wait_for_leader()?;
    let mut responses: Value = serde_json::from_str(MARATHON_RESPONSES)?;
    let executor_resources = json!({"cpus": 0.2, "mem": 64.0, "disk": 20.0});
    let ticker = &mut responses["/v2/groups"]["apps"][0];
    ticker["executorResources"] = executor_resources.clone();
    ticker["storeUrls"] = json!(["http://files.example/a.tgz"]);
    let source = format!("http://ann:s3cret@{}", start_mock_server(responses)?);

    let (_, printed) = import(&source.replace("ann", "bob"), &services, &[])?;
    assert_contains_all(&printed, &["rejected the credentials"])?;
    let (is_complete, printed) = import(&source, &services, &[])?;
    assert_contains_all(
        &printed,
        &[
            "start /ticker 1 instance",
            "start /shop/web 1 instance",
            "define /lab-dev/database 0 instances: suspended on the source",
            "cannot /store/mounted /role: ",
            "start /pair 2 instances",
            "drop /ticker not kept by the target: /storeUrls(0)\n",
            "secret developer/my-secret is missing",
            "no changes were made; pass --yes to apply this plan",
        ],
    )?;
    ensure!(!is_complete && app_count(&services)? == 0, "{printed}");

    let (_, printed) = import(&source, &services, &["--yes"])?;
    assert_contains_all(&printed, &["6 imported;"])?;
    let ticker = services.wait_for_app("/ticker", 1)?;
    ensure!(
        ticker["executorResources"] == executor_resources,
        "{ticker}"
    );
    let (_, printed) = import(&source, &services, &["--only=ticker"])?;
    assert_contains_all(&printed, &["1 already imported"])?;
    wait_for("the imported pod", http::DEFAULT_TIMEOUT, || {
        let pod = http::get(services.address, "/v2/pods/pair::status")?;
        let count = pod["instances"].as_array().map(Vec::len);
        Ok((pod["status"] == "STABLE" && count == Some(2)).then_some(()))
    })?;
    let web = services.wait_for_app("/shop/web", 1)?;
    assert_registered_with_hostname(&cluster, "marathon")?;
    let info = http::get(services.address, "/v2/info")?;
    let master_url = info["marathon_config"]["mesos_leader_ui_url"].as_str();
    let port = format!(":{}/", cluster.master.address.port());
    ensure!(
        master_url.is_some_and(|it| it.starts_with("http://") && it.ends_with(&port)),
        "{info}"
    );
    ensure!(web["portDefinitions"][0]["port"] == 10000, "{web}");
    // The app waits for its secret without blocking other apps.
    let secret = http::send(
        services.address,
        "PUT",
        "/v2/secrets/developer/my-secret",
        &[],
        b"x",
    )?;
    ensure!(secret.status == 204, "{secret:?}");
    services.wait_for_app("/developer/service", 1)?;

    // Importing again preserves changes made on the target.
    services.request("PUT", "/v2/apps/shop/web", &json!({"instances": 2}))?;
    services.request("PUT", "/v2/apps/ticker", &json!({"labels": {"a": "b"}}))?;
    services.wait_for_app("/shop/web", 2)?;
    let dependencies = json!({"dependencies": ["/ticker"]});
    services.request("PUT", "/v2/groups/lab-dev?queue=true", &dependencies)?;
    let (_, printed) = import(&source, &services, &["--yes"])?;
    assert_contains_all(
        &printed,
        &[
            "leave /shop/web has 2 instances on the target and 1 on the source",
            "leave /ticker definition differs on the target",
            "leave /lab-dev the group's dependencies or enforceRole differ",
            "4 already imported",
            "nothing to import",
        ],
    )?;

    // Import a single group into a second `tepui-marathon` on the same cluster.
    let flags = ["--framework_name=other"];
    let other = MarathonProcess::spawn(cluster.dir(), &master, free_port()?, &flags)?;
    other.wait_for_leader()?;
    let source = format!("http://{}", services.address);
    let (is_complete, printed) = import(&source, &other, &["--only=shop", "--suspended", "--yes"])?;
    ensure!(is_complete && app_count(&other)? == 2, "{printed}");
    let (is_complete, printed) = import(&source, &other, &["--only=shop", "--yes"])?;
    ensure!(is_complete, "{printed}");
    let copy = other.wait_for_app("/shop/web", 2)?;
    ensure!(copy["portDefinitions"] == web["portDefinitions"], "{copy}");
    let (_, printed) = import(&source, &services, &[])?;
    assert_contains_all(&printed, &["are the same"])
}

#[test]
fn only_a_missing_pods_endpoint_means_no_pods() -> Result<()> {
    let cluster = Cluster::start(&[])?;
    let master = cluster.master.address.to_string();
    let services = MarathonProcess::spawn(cluster.dir(), &master, free_port()?, &[])?;
    services.wait_for_leader()?;
    let import_ticker = |responses: Value| -> Result<(bool, String)> {
        let source = format!("http://ann:s3cret@{}", start_mock_server(responses)?);
        import(&source, &services, &["--only=ticker"])
    };

    let mut responses: Value = serde_json::from_str(MARATHON_RESPONSES)?;
    responses["/v2/pods"] = Value::Null;
    let (is_complete, printed) = import_ticker(responses.clone())?;
    ensure!(!is_complete, "{printed}");
    assert_contains_all(&printed, &["cannot list the pods on the source"])?;

    let paths = responses.as_object_mut().context("responses by path")?;
    paths.remove("/v2/pods");
    let (is_complete, printed) = import_ticker(responses)?;
    ensure!(is_complete, "{printed}");
    assert_contains_all(&printed, &["start /ticker 1 instance"])
}

/// Returns every distinct job in the Chronos 3.0.2 recording, each with a unique name.
fn recorded_jobs() -> Result<Vec<Value>> {
    let recording = include_str!("../../frameworks/chronos/machine/tests/golden/definitions.jsonl");
    let (mut seen, mut jobs) = (BTreeSet::new(), Vec::new());
    for line in recording.lines() {
        let step: Value = serde_json::from_str(line)?;
        let recorded = match &step["json"] {
            Value::Array(list) => list.clone(),
            one => vec![one.clone()],
        };
        // Job lists give URIs in both the old and the new form; this job alone has only the old
        // form.
        let is_listed = |it: &Value| it["retries"].is_number() && it["uris"] != json!([""]);
        for mut job in recorded.into_iter().filter(is_listed) {
            job["name"] = Value::Null;
            if seen.insert(job.to_string()) {
                job["name"] = format!("job-{}", jobs.len()).into();
                jobs.push(job);
            }
        }
    }
    Ok(jobs)
}

#[test]
fn jobs_are_imported_from_recorded_chronos() -> Result<()> {
    let jobs = recorded_jobs()?;
    ensure!(jobs.len() > 40, "{}", jobs.len());
    let source = start_mock_server(json!({
        "/v1/scheduler/jobs": jobs,
        "/v1/scheduler/jobs/summary": { "jobs": [] },
        "/v1/scheduler/leader": { "leader": "old:4400" },
    }))?;
    let source = format!("http://ann:s3cret@{source}");
    let cluster = Cluster::start(&[])?;
    let new = ChronosProcess::start(&cluster, free_port()?, &[])?;
    let import = |args: &[&str]| run_import("tepui-chronos", &source, new.address, args);
    let (is_complete, printed) = import(&["--yes"])?;
    ensure!(is_complete, "{printed}");
    assert_contains_all(
        &printed,
        &["(Chronos 3)", &format!("{} imported;", jobs.len())],
    )?;
    assert_registered_with_hostname(&cluster, "chronos")?;
    // A second import finds every job identical on both sides, including the unusual ones.
    let (_, printed) = import(&[])?;
    assert_contains_all(
        &printed,
        &[
            &format!("{} already up to date", jobs.len()),
            "nothing to do",
        ],
    )
}
