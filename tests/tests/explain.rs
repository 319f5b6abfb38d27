//! Tests that the allocator's offer explanation is the same over the GET endpoint, the v1 operator
//! API and gRPC.

use anyhow::{Context, Result, ensure};
use prost::Message;
use serde_json::{Value, json};
use std::{net::SocketAddr, time::Duration};
use tepui_proto::{json as proto_json, tepui::operator::v1::operator_client::OperatorClient};
use tepui_scheduler_api::v1::master::{Call, Response};
use tepui_tests::{
    cluster::{Cluster, wait_for},
    http,
    scheduler::TestScheduler,
};
use tonic::{Code, Status, transport::Endpoint};

const TIMEOUT: Duration = Duration::from_secs(30);

/// Sends an operator call over gRPC.
fn call_grpc(master: SocketAddr, call: Call) -> Result<Result<Response, Status>> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    runtime.block_on(async {
        let endpoint = Endpoint::from_shared(format!("http://{master}"))?;
        let mut client = OperatorClient::new(endpoint.connect().await?);
        Ok(client.call(call).await.map(tonic::Response::into_inner))
    })
}

/// Removes the remaining-time fields, which change between requests.
fn without_durations(mut explanation: Value) -> Value {
    for client in explanation["clients"].as_array_mut().into_iter().flatten() {
        for reason in client["reasons"].as_array_mut().into_iter().flatten() {
            for end in ["first_ends_in_seconds", "last_ends_in_seconds"] {
                reason.as_object_mut().and_then(|it| it.remove(end));
            }
        }
    }
    explanation
}

#[test]
fn explanation_is_identical_across_apis() -> Result<()> {
    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(&["--containerizers=process", "--resources=cpus:1;mem:64"])?;
    let master = cluster.master.address;
    let mut scheduler = TestScheduler::subscribe_default(master, "asks")?;
    let offer = scheduler.wait_for_offer(|_| true)?;
    scheduler.decline(&offer, 3600.0)?;
    let id = &scheduler.framework_id;
    let path = format!("/allocator/explain?framework={id}&role=*");
    let from_get = wait_for("the filter to appear in the explanation", TIMEOUT, || {
        let response = http::get(master, &path)?;
        let reason = &response["clients"][0]["reasons"][0];
        Ok((reason["reason"] == "FILTERED").then_some(response))
    })?;
    let remaining_secs = &from_get["clients"][0]["reasons"][0]["last_ends_in_seconds"];
    ensure!(
        remaining_secs.as_f64().is_some_and(|it| it > 3000.0),
        "{from_get}"
    );
    let agent = http::get(master, "/slaves")?["slaves"][0]["id"].clone();
    let example = &from_get["clients"][0]["reasons"][0]["example"]["value"];
    ensure!(*example == agent, "{from_get}");
    let from_get = without_durations(from_get);

    let call = json!({
        "type": "EXPLAIN",
        "explain": { "framework_id": { "value": id }, "role": "*" }
    });
    let response = http::post(master, "/api/v1", &[], &call)?.json()?;
    ensure!(response["type"] == "EXPLAIN", "{response}");
    ensure!(
        without_durations(response["explain"].clone()) == from_get,
        "{response}"
    );

    let call: Call = proto_json::from_value(&call)?;
    let protobuf = "application/x-protobuf";
    let headers = [("Content-Type", protobuf), ("Accept", protobuf)];
    let response = http::send(master, "POST", "/api/v1", &headers, &call.encode_to_vec())?;
    ensure!(response.status == 200, "{}", response.status);
    let response = Response::decode(&*response.body)?;
    let explanation = response.explain.as_ref().context("explain")?;
    ensure!(without_durations(proto_json::to_value(explanation)) == from_get);

    let response = call_grpc(master, call)??;
    let explanation = response.explain.as_ref().context("explain")?;
    ensure!(without_durations(proto_json::to_value(explanation)) == from_get);

    // A minimum offer that exceeds the agent's total can never be met.
    let minimum = json!({ "quantities": [{ "quantities": { "cpus": { "value": 64 } } }] });
    let filters = json!({ "*": { "min_allocatable_resources": minimum } });
    let info = json!({ "user": "root", "name": "large", "offer_filters": filters });
    let large = TestScheduler::subscribe(master, info)?;
    let path = format!("/allocator/explain?framework={}", large.framework_id);
    let response = http::get(master, &path)?;
    let message = response["clients"][0]["reasons"][0]["message"].as_str();
    ensure!(
        message.is_some_and(|it| it.starts_with("fits on no agent: ")),
        "{response}"
    );
    Ok(())
}

#[test]
fn invalid_request_error_names_the_field() -> Result<()> {
    let cluster = Cluster::start(&[])?;
    let master = cluster.master.address;
    for (explain, status, code, expected_text) in [
        (Value::Null, 400, Code::InvalidArgument, "'explain'"),
        (
            json!({}),
            400,
            Code::InvalidArgument,
            "'explain.framework_id', 'explain.role'",
        ),
        (
            json!({ "role": "a//b" }),
            400,
            Code::InvalidArgument,
            "explain.role: ",
        ),
        (
            json!({ "framework_id": { "value": "" } }),
            400,
            Code::InvalidArgument,
            "explain.framework_id",
        ),
        (
            json!({ "framework_id": { "value": "nobody" } }),
            404,
            Code::NotFound,
            "explain.framework_id: no framework 'nobody'",
        ),
    ] {
        let mut call = json!({ "type": "EXPLAIN" });
        if !explain.is_null() {
            call["explain"] = explain;
        }
        let response = http::post(master, "/api/v1", &[], &call)?;
        ensure!(
            response.status == status && response.text().contains(expected_text),
            "{call}: {} {}",
            response.status,
            response.text()
        );
        let rejection = call_grpc(master, proto_json::from_value(&call)?)?;
        let rejection = rejection.err().context("the call should be rejected")?;
        ensure!(
            rejection.code() == code && rejection.message().contains(expected_text),
            "{call}: {rejection}"
        );
    }
    for (query, status, expected_text) in [
        ("", 400, "'framework', 'role'"),
        ("?role=a//b", 400, "role: "),
        ("?framework=nobody", 404, "framework: no framework 'nobody'"),
    ] {
        let path = format!("/allocator/explain{query}");
        let response = http::send(master, "GET", &path, &[], b"")?;
        ensure!(
            response.status == status && response.text().contains(expected_text),
            "{path}: {} {}",
            response.status,
            response.text()
        );
    }
    // A role without frameworks yields an empty explanation, not an error.
    let empty_role = http::get(master, "/allocator/explain?role=quiet")?;
    ensure!(
        empty_role["complete"] == true && empty_role["clients"].is_null(),
        "{empty_role}"
    );
    Ok(())
}
