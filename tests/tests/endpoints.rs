//! Tests the endpoint aliases and route fallbacks that clients rely on, and the agent's container
//! calls.

mod nested_containers;

use anyhow::{Context, Result, ensure};
use serde_json::json;
use tepui_tests::{cluster::Cluster, http};

/// Old clients request `slaves` and new ones `agents`, with or without the `/master` prefix.
#[test]
fn agents_endpoint_is_alias_of_slaves() -> Result<()> {
    let mut cluster = Cluster::start(&[])?;
    for _ in 0..2 {
        cluster.add_agent(&["--containerizers=process"])?;
    }
    let master = cluster.master.address;
    let expected = http::get(master, "/slaves")?;
    let ids: Vec<&str> = expected["slaves"]
        .as_array()
        .context("slaves")?
        .iter()
        .filter_map(|it| it["id"].as_str())
        .collect();
    ensure!(ids.len() == 2, "{expected}");
    for path in ["/agents", "/master/agents", "/master/slaves"] {
        ensure!(http::get(master, path)? == expected, "{path}");
        let one = http::get(master, &format!("{path}?slave_id={}", ids[1]))?;
        ensure!(one["slaves"][0]["id"] == ids[1], "{path}: {one}");
        ensure!(
            one["slaves"].as_array().map(Vec::len) == Some(1),
            "{path}: {one}"
        );
        let jsonp = http::get(master, &format!("{path}?jsonp=call"));
        ensure!(
            jsonp.is_err(),
            "{path}: a JSONP response must not parse as JSON"
        );
    }
    Ok(())
}

/// Tools written for Mesos before 1.8 request paths that end in `.json`.
#[test]
fn read_endpoints_accept_json_suffix() -> Result<()> {
    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(&["--containerizers=process"])?;
    let (master, agent) = (cluster.master.address, cluster.agents[0].address);
    for (address, paths) in [
        (
            master,
            &[
                "/state",
                "/master/state",
                "/state-summary",
                "/slaves",
                "/master/slaves",
                "/agents",
                "/frameworks",
                "/roles",
                "/tasks",
                "/files/debug",
            ][..],
        ),
        (
            agent,
            &[
                "/state",
                "/slave(1)/state",
                "/monitor/statistics",
                "/slave(1)/monitor/statistics",
                "/containers",
                "/files/debug",
            ],
        ),
    ] {
        for path in paths {
            let (plain, with_suffix) = (
                http::get(address, path)?,
                http::get(address, &format!("{path}.json"))?,
            );
            ensure!(
                plain == with_suffix,
                "{path}: {plain} differs from {with_suffix}"
            );
        }
    }
    let read = http::send(agent, "GET", "/files/read.json", &[], &[])?;
    ensure!(
        read.status == 400,
        "the path parameter is required: {read:?}"
    );
    for path in ["/quota.json", "/api/v1.json", "/state.xml"] {
        let response = http::send(master, "GET", path, &[], &[])?;
        ensure!(response.status == 404, "{path}: {response:?}");
    }
    Ok(())
}

/// On masters and agents, a path without a route is served by its longest routed prefix. Python
/// clients and the `mae` exporter request paths under `/api/v1`.
#[test]
fn unknown_path_falls_back_to_longest_prefix() -> Result<()> {
    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(&["--containerizers=process"])?;
    let health = json!({ "type": "GET_HEALTH" });
    for (address, actor) in [
        (cluster.master.address, "master"),
        (cluster.agents[0].address, "slave(1)"),
    ] {
        for path in ["/api/v1/operator", "/api/v1/", "/api/v1/a/b"] {
            for path in [path.to_owned(), format!("/{actor}{path}")] {
                let response = http::post(address, &path, &[], &health)?;
                ensure!(response.status == 200, "{path}: {response:?}");
                ensure!(response.json()?["get_health"]["healthy"] == true, "{path}");
            }
        }
        for (path, status) in [("/state/x", 200), ("/flags/x/y", 200), ("/api", 404)] {
            let response = http::send(address, "GET", path, &[], &[])?;
            ensure!(response.status == status, "{path}: {}", response.status);
        }
    }
    Ok(())
}

/// An invalid streaming call is rejected with the error for the call itself, not with an error
/// about its `Accept` header.
#[test]
fn streaming_calls_return_call_specific_errors() -> Result<()> {
    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(&["--containerizers=process"])?;
    let agent = cluster.agents[0].address;
    let (id, nested) = (
        json!({ "value": "x" }),
        json!({ "value": "y", "parent": { "value": "x" } }),
    );
    let output = json!({ "type": "ATTACH_CONTAINER_OUTPUT", "attach_container_output": { "container_id": id } });
    let session = json!({
        "type": "LAUNCH_NESTED_CONTAINER_SESSION",
        "launch_nested_container_session": { "container_id": nested, "command": { "value": "true" } }
    });
    let input = json!({
        "type": "ATTACH_CONTAINER_INPUT",
        "attach_container_input": { "type": "CONTAINER_ID", "container_id": id }
    });
    let health = json!({ "type": "GET_HEALTH" });
    let send = |accept: &str, call: &serde_json::Value| {
        let headers = [("Content-Type", "application/json"), ("Accept", accept)];
        http::send(
            agent,
            "POST",
            "/api/v1",
            &headers,
            call.to_string().as_bytes(),
        )
    };
    for (accept, call, status) in [
        ("application/recordio", &output, 404),
        ("application/json", &output, 404),
        ("application/recordio", &session, 400),
        (
            "application/recordio",
            &json!({ "type": "ATTACH_CONTAINER_OUTPUT" }),
            400,
        ),
        ("text/html", &output, 406),
        ("application/recordio", &health, 406),
        // This call must be sent as a streaming request.
        ("application/recordio", &input, 415),
    ] {
        let response = send(accept, call)?;
        ensure!(response.status == status, "{accept} {call}: {response:?}");
    }
    let stream = |call: &serde_json::Value| {
        let call = call.to_string();
        let headers = [
            ("Content-Type", "application/recordio"),
            ("Message-Content-Type", "application/json"),
            ("Accept", "application/recordio"),
        ];
        let body = format!("{}\n{call}", call.len());
        http::send(agent, "POST", "/api/v1", &headers, body.as_bytes())
    };
    for (call, status) in [(&input, 404), (&health, 415)] {
        let response = stream(call)?;
        ensure!(
            response.status == status,
            "a stream of {call}: {response:?}"
        );
    }
    Ok(())
}
