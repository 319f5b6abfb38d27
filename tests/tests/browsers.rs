//! Tests browser access: the web UI, session cookies, CSRF protection, and requests to non-leading
//! masters.

use anyhow::{Context as _, Result, ensure};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use std::net::SocketAddr;
use tepui_tests::{
    cluster::{Cluster, wait_for},
    http::{self, DEFAULT_TIMEOUT, Response, StreamingResponse},
    masters::MultiMasterCluster,
};

const UI_HEADER: (&str, &str) = ("Tepui-UI", "1");
const WEIGHTS: &[u8] = br#"[{"role": "web", "weight": 3}]"#;

fn basic_auth(principal: &str, secret: &str) -> String {
    let pair = BASE64_STANDARD.encode(format!("{principal}:{secret}"));
    format!("Basic {pair}")
}

/// Logs in as `ops` and returns the session cookie as a browser would send it.
fn log_in(master: SocketAddr) -> Result<String> {
    let authorization = basic_auth("ops", "secret");
    let headers = [UI_HEADER, ("Authorization", &*authorization)];
    let response = wait_for("a session", DEFAULT_TIMEOUT, || {
        let response = http::send(master, "POST", "/tepui/v1/session", &headers, b"")?;
        // The master may still be joining the cluster.
        Ok((response.status != 503).then_some(response))
    })?;
    ensure!(response.status == 200, "{response:?}");
    ensure!(response.json()?["principal"] == "ops", "{response:?}");
    let cookie = response
        .header("set-cookie")
        .context("no Set-Cookie header")?;
    for part in ["Path=/;", "HttpOnly", "SameSite=Strict", "Max-Age=43200"] {
        ensure!(cookie.contains(part), "{cookie}");
    }
    let (pair, _) = cookie.split_once(';').context("attributes")?;
    Ok(pair.to_owned())
}

fn set_weight(master: SocketAddr, headers: &[(&str, &str)]) -> Result<Response> {
    http::send(master, "PUT", "/weights", headers, WEIGHTS)
}

fn credentials_flag(dir: &std::path::Path) -> Result<String> {
    let file = dir.join("credentials");
    std::fs::write(&file, "ops secret\n")?;
    Ok(format!("--credentials={}", file.display()))
}

#[test]
fn csrf_requests_and_foreign_cookies_are_rejected() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let credentials = credentials_flag(dir.path())?;
    let (cluster, other_cluster) = (
        Cluster::start(&[&credentials])?,
        Cluster::start(&[&credentials])?,
    );
    let master = cluster.master.address;
    let cookie = log_in(master)?;
    let status_with = |extra_headers: &[(&'static str, &'static str)]| -> Result<u16> {
        let mut headers = vec![("Cookie", &*cookie)];
        headers.extend_from_slice(extra_headers);
        Ok(set_weight(master, &headers)?.status)
    };
    // A cross-site form submission, from a browser that marks it as such and from one that does
    // not.
    let cross_site = [
        ("Origin", "http://evil.example"),
        ("Sec-Fetch-Site", "cross-site"),
    ];
    ensure!(status_with(&cross_site)? == 403);
    ensure!(status_with(&[])? == 403);
    ensure!(status_with(&[UI_HEADER, cross_site[1]])? == 403);
    ensure!(status_with(&[UI_HEADER])? == 200);
    // Behind a proxy the UI has a different origin. A cross-site page cannot send the UI header
    // without a CORS preflight.
    ensure!(status_with(&[UI_HEADER, cross_site[0]])? == 200);
    let preflight = http::send(master, "OPTIONS", "/weights", &[cross_site[0]], b"")?;
    ensure!(preflight.header("access-control-allow-origin").is_none());
    // Another cluster rejects the cookie under either cluster's cookie name, although principal and
    // password are the same.
    let (_, value) = cookie.split_once('=').context("cookie has no value")?;
    let other_cookie = log_in(other_cluster.master.address)?;
    let (name, _) = other_cookie.split_once('=').context("cookie has no name")?;
    for cookie in [cookie.clone(), format!("{name}={value}")] {
        let rejected = set_weight(
            other_cluster.master.address,
            &[UI_HEADER, ("Cookie", &cookie)],
        )?;
        ensure!(rejected.status == 401, "{rejected:?}");
        // `WWW-Authenticate` would make the browser open its own login dialog.
        ensure!(
            rejected.header("www-authenticate").is_none(),
            "{rejected:?}"
        );
    }
    let api_response = set_weight(master, &[])?;
    ensure!(
        api_response.header("www-authenticate").is_some(),
        "{api_response:?}"
    );

    let whoami = |headers: &[(&str, &str)]| -> Result<serde_json::Value> {
        http::send(master, "GET", "/tepui/v1/whoami", headers, b"")?.json()
    };
    let anonymous = whoami(&[])?;
    ensure!(anonymous["login"] == true, "{anonymous}");
    ensure!(
        anonymous["permitted"]["update_weights"] == false,
        "{anonymous}"
    );
    let authenticated = whoami(&[("Cookie", &cookie)])?;
    ensure!(
        authenticated["principal"] == "ops" && authenticated["login"] == false,
        "{authenticated}"
    );
    ensure!(
        authenticated["permitted"]["update_weights"] == true,
        "{authenticated}"
    );
    Ok(())
}

#[test]
fn browsers_get_the_web_ui_and_api_clients_are_unaffected() -> Result<()> {
    let cluster = Cluster::start(&["--webui_readonly"])?;
    let master = cluster.master.address;
    let get =
        |path: &str, accept: &str| http::send(master, "GET", path, &[("Accept", accept)], b"");
    let root_response = get("/", "text/html,*/*;q=0.8")?;
    ensure!(
        root_response.header("location") == Some("ui/"),
        "{root_response:?}"
    );
    ensure!(get("/", "*/*")?.status == 200);
    let page = get("/ui/tasks/F/web.1", "text/html")?;
    ensure!(page.text().contains(r#"<base href="../../">"#), "{page:?}");
    ensure!(page.header("cache-control") == Some("no-cache"), "{page:?}");
    for response in [page, get("/state", "*/*")?, get("/nothing", "*/*")?] {
        let policy = response
            .header("content-security-policy")
            .unwrap_or_default();
        ensure!(policy.contains("script-src 'self';"), "{response:?}");
        let content_type_options = response.header("x-content-type-options");
        ensure!(content_type_options == Some("nosniff"), "{response:?}");
    }
    ensure!(get("/ui/assets/older.js", "*/*")?.status == 404);
    let manual = get("/manual/", "text/html")?;
    ensure!(manual.text().contains("has no manual"), "{manual:?}");
    // `--webui_readonly` restricts the web UI only, not the `tepui` CLI.
    ensure!(set_weight(master, &[UI_HEADER])?.status == 403);
    ensure!(set_weight(master, &[])?.status == 200);
    let call = |kind: &str| {
        let call = serde_json::json!({ "type": kind, "update_weights": { "weight_infos": [] } });
        http::post(master, "/api/v1", &[UI_HEADER], &call)
    };
    ensure!(call("GET_AGENTS")?.status == 200);
    ensure!(call("UPDATE_WEIGHTS")?.status == 403);
    Ok(())
}

/// Checks every kind of reader against every master. Here, reads need no authentication but writes
/// do.
#[test]
fn list_rows_report_forbidden_actions() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let credentials = dir.path().join("credentials");
    std::fs::write(&credentials, "ops secret\nguest secret\n")?;
    let key = dir.path().join("key");
    std::fs::write(&key, "a key that nobody else has")?;
    let rules = r#"{"update_quotas": [
        {"principals": {"values": ["ops"]}, "roles": {"type": "ANY"}},
        {"principals": {"type": "NONE"}, "roles": {"type": "ANY"}}
    ]}"#;
    let mut masters = MultiMasterCluster::configure(
        2,
        &[
            &format!("--credentials={}", credentials.display()),
            "--authenticate_http_readwrite",
            &format!("--acls={rules}"),
            &format!("--cluster_key_file={}", key.display()),
        ],
    )?;
    masters.start_master(0)?;
    masters.start_master(1)?;
    let ops = basic_auth("ops", "secret");
    wait_for("a role", DEFAULT_TIMEOUT, || {
        let response = set_weight(masters.address(0), &[UI_HEADER, ("Authorization", &*ops)]);
        Ok(response.is_ok_and(|it| it.status == 200).then_some(()))
    })?;
    let guest = basic_auth("guest", "secret");
    for master in [masters.address(0), masters.address(1)] {
        for (credentials_header, expected) in [
            (Some(&*ops), serde_json::json!(null)),
            (Some(&*guest), serde_json::json!(["update_quotas"])),
            (None, serde_json::json!(["update_quotas", "update_weights"])),
        ] {
            let authorization = credentials_header.map(|it| ("Authorization", it));
            let headers: Vec<_> = authorization.into_iter().collect();
            let path = "/tepui/v1/list/roles?columns=name,forbidden";
            let response = http::send(master, "GET", path, &headers, b"")?.json()?;
            let rows = response["rows"].as_array().context("rows")?;
            let row = rows.iter().find(|it| it["name"] == "web");
            let row = row.with_context(|| response.to_string())?;
            ensure!(
                row["forbidden"] == expected,
                "{credentials_header:?}: {row}"
            );
        }
    }
    Ok(())
}

/// Runs once with masters that authenticate each other by a cluster key, and once without.
#[test]
fn every_master_serves_web_ui_requests() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let credentials = credentials_flag(dir.path())?;
    let key = dir.path().join("key");
    std::fs::write(&key, "a key that nobody else has")?;
    let key = format!("--cluster_key_file={}", key.display());
    for flags in [&[&*credentials, &*key][..], &[&*credentials]] {
        let mut masters = MultiMasterCluster::configure(3, flags)?;
        for index in 0..3 {
            masters.start_master(index)?;
        }
        // The member list is the first thing that a leader has available.
        let basic = basic_auth("ops", "secret");
        let basic = [("Authorization", &*basic)];
        let find_leader = |masters: &MultiMasterCluster, old: Option<usize>| {
            wait_for("a leader", DEFAULT_TIMEOUT, || {
                let find_leader = |index: &usize| {
                    let response =
                        http::send(masters.address(*index), "GET", "/weights", &basic, b"");
                    response.is_ok_and(|it| it.status == 200)
                };
                Ok((0..3).filter(|it| Some(*it) != old).find(find_leader))
            })
        };
        let leader = find_leader(&masters, None)?;
        let follower = masters.address((leader + 1) % 3);
        let cookie = log_in(follower)?;
        let ui_headers = [UI_HEADER, ("Cookie", &*cookie)];

        ensure!(set_weight(follower, &basic)?.status == 307);
        let written = set_weight(follower, &ui_headers)?;
        ensure!(written.status == 200, "{written:?}");
        let weights = http::send(follower, "GET", "/weights", &ui_headers, b"")?;
        ensure!(weights.json()?[0]["role"] == "web", "{weights:?}");
        let list = http::send(follower, "GET", "/tepui/v1/list/roles", &basic, b"")?;
        ensure!(
            list.status == 200 && list.header("tepui-stale").is_none(),
            "{list:?}"
        );
        let anonymous = http::send(follower, "GET", "/tepui/v1/list/roles", &[UI_HEADER], b"")?;
        ensure!(anonymous.status == 401, "{anonymous:?}");

        // A stream is forwarded to the leader and ends when the leader dies.
        let mut sse_headers = ui_headers.to_vec();
        sse_headers.push(("Accept", "text/event-stream"));
        let request = http::request_bytes("GET", "/tepui/v1/list/roles", &sse_headers, b"");
        let mut stream = StreamingResponse::open(follower, &request)?;
        ensure!(stream.status == 200, "{stream:?}");
        let first = stream
            .next_chunk()?
            .context("the stream ended before the first page")?;
        ensure!(first.starts_with(b"event: page"), "{first:?}");
        masters.kill(leader)?;
        while stream.next_chunk()?.is_some() {}
        find_leader(&masters, Some(leader))?;
        wait_for("a response from the new leader", DEFAULT_TIMEOUT, || {
            let list = http::send(follower, "GET", "/tepui/v1/list/roles", &ui_headers, b"")?;
            ensure!(list.status == 200, "{list:?}");
            Ok(list.header("tepui-stale").is_none().then_some(()))
        })?;
        // Without a quorum, the follower serves stale data.
        masters.kill((leader + 2) % 3)?;
        wait_for("a stale response", DEFAULT_TIMEOUT, || {
            let list = http::send(follower, "GET", "/tepui/v1/list/roles", &ui_headers, b"")?;
            ensure!(list.status == 200, "{list:?}");
            Ok(list.header("tepui-stale").map(drop))
        })?;
        let rejected = set_weight(follower, &ui_headers)?;
        ensure!(rejected.status == 503, "{rejected:?}");
    }
    Ok(())
}
