//! Compares `tepui lb` with marathon-lb, by the responses to requests.

use super::{Placeholders, Results, compare, items, sorted, text};
use anyhow::{Context as _, Result, ensure};
use serde_json::{Map, Value, json};
use std::{collections::BTreeSet, process::Command};
use tepui_tests::discovery::BalancerProcess;

/// The number of equal requests in a probe, which reach all instances of an app in turn.
const REQUESTS: usize = 4;
const COOKIE: &str = "mesosphere_server_id";
/// The exit status of `curl` when it cannot connect.
const CURL_REFUSED: i32 = 7;

/// Sends one request. Returns the result in the recording's form, with the answering `task` and the
/// `cookie` that was set.
fn send(balancer: &BalancerProcess, ask: &Value, cookie: &str) -> Result<Map<String, Value>> {
    let (scheme, port) = match text(&ask["door"]) {
        "http" => ("http", balancer.http.port()),
        "https" => ("https", balancer.https.port()),
        "appid" => ("http", balancer.app_id.port()),
        _ => ("http", ask["door"].to_string().parse()?),
    };
    let host = ask["host"].as_str().unwrap_or("any.example.test");
    let server_name = host.split(':').next().unwrap_or_default();
    let mut curl = Command::new("curl");
    curl.args(["-q", "--silent", "--show-error", "--include", "--http1.1"]);
    // The balancer's certificate is self-signed.
    curl.args(["--insecure", "--noproxy", "*", "--max-time", "10"]);
    curl.args(["--connect-to", &format!("::{}:{port}", balancer.http.ip())]);
    curl.args(["-H", "Accept:", "-H", "User-Agent:"]);
    curl.args(["-H", &format!("Host: {host}")]);
    for (name, value) in ask["headers"].as_object().into_iter().flatten() {
        let value = text(value).replace("{server}", cookie);
        curl.args(["-H", &format!("{name}: {value}")]);
    }
    curl.arg(format!("{scheme}://{server_name}{}", text(&ask["path"])));
    let output = curl.output()?;
    let mut got = Map::new();
    if !output.status.success() {
        let error = match output.status.code() {
            Some(CURL_REFUSED) => "refused".into(),
            _ => String::from_utf8_lossy(&output.stderr),
        };
        got.insert("error".into(), error.into());
        return Ok(got);
    }

    let response = String::from_utf8(output.stdout)?;
    let (head, body) = response.split_once("\r\n\r\n").context("no response")?;
    let status: u16 = head.split(' ').nth(1).context("no status")?.parse()?;
    got.insert("status".into(), status.into());
    for (name, value) in head.lines().filter_map(|it| it.split_once(": ")) {
        if name.eq_ignore_ascii_case("location") {
            got.insert("location".into(), value.into());
        } else if name.eq_ignore_ascii_case("set-cookie") {
            let server = value.split(['=', ';']).nth(1).context("no cookie value")?;
            got.insert(
                "set-cookie".into(),
                value.replace(server, "{server}").into(),
            );
            got.insert("cookie".into(), server.into());
        }
    }
    let Ok(mut echo) = serde_json::from_str::<Value>(body) else {
        return Ok(got);
    };
    for key in ["app", "task", "port_index"] {
        got.insert(key.into(), echo[key].take());
    }
    // The Docker apps serve a fixed page, without the request.
    if let Value::Object(mut saw) = echo["headers"].take() {
        if let Some(client) = saw.get_mut("x-forwarded-for") {
            ensure!(text(client).starts_with("127."), "client {client}");
            *client = "{client}".into();
        }
        saw.insert("path".into(), echo["path"].take());
        got.insert("app_saw".into(), saw.into());
    }
    Ok(got)
}

/// Returns the common result of several equal requests, with the tasks that answered.
fn probe(balancer: &BalancerProcess, ask: &Value) -> Result<Value> {
    let mut first = Map::new();
    if text(&ask["headers"]["Cookie"]).starts_with(COOKIE) {
        let mut without_cookie = ask.clone();
        without_cookie["headers"].take();
        first = send(balancer, &without_cookie, "")?;
    }
    let (mut results, mut tasks) = (Vec::new(), BTreeSet::new());
    for _ in 0..REQUESTS {
        let mut got = send(balancer, ask, first.get("cookie").map_or("", text))?;
        got.remove("cookie");
        tasks.extend(got.remove("task").map(|task| {
            if first.get("task") == Some(&task) {
                "{the one that set the cookie}".to_owned()
            } else {
                text(&task).to_owned()
            }
        }));
        results.push(Value::from(got));
    }
    results.dedup();
    let [result] = &mut results[..] else {
        return Ok(results.into());
    };
    if !tasks.is_empty() {
        result["instances"] = sorted(&json!(tasks));
    }
    Ok(result.take())
}

pub fn compare_probes(balancer: &BalancerProcess, placeholders: &Placeholders) -> Result<()> {
    let probes = placeholders.load("marathon-lb")?;
    let mut expected = Results::new();
    for entry in &probes {
        let mut got = entry["got"].clone();
        if let Some(instances) = got.get_mut("instances") {
            let task = |it: &Value| {
                if text(it).starts_with('/') {
                    placeholders.expand(&format!("{{task:{}}}", text(it)))
                } else {
                    text(it).to_owned()
                }
            };
            *instances = sorted(&items(instances).iter().map(task).collect());
        }
        if let Some(Value::Object(saw)) = got.get_mut("app_saw")
            && let Some(port) = saw.get_mut("x-forwarded-port").filter(|it| it.is_number())
        {
            *port = port.to_string().into();
        }
        match entry["ask"]["door"].as_u64() {
            // Fault: marathon-lb opens a TCP port for a UDP port.
            Some(15005) => got = json!({ "error": "refused" }),
            // Without `--health-check`, marathon-lb too keeps the port of an unhealthy app open.
            Some(15010) => got = json!({ "status": 503 }),
            _ => {}
        }
        expected.insert(entry["ask"].to_string(), got);
    }
    let result = compare("HAProxy", &expected, || {
        let asks = probes.iter().map(|it| &it["ask"]);
        asks.map(|ask| Ok((ask.to_string(), probe(balancer, ask)?)))
            .collect()
    });
    result.with_context(|| balancer.process.log_tail())
}
