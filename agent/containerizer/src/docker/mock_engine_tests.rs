//! Tests against a mock engine, for the behavior of engines other than the installed one.

use super::{engine::EngineClient, events::EventHub, pull::pull_image};
use axum::{
    Json, Router,
    body::Body,
    http::{HeaderMap, StatusCode},
    routing::{get, post},
};
use base64::{Engine as _, engine::general_purpose::URL_SAFE};
use bollard::auth::DockerCredentials;
use futures_util::stream;
use serde_json::{Value, json};
use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Serves `routes`, with and without a version prefix, until the test's runtime ends.
fn serve(routes: Router) -> (EngineClient, tempfile::TempDir) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let socket = dir.path().join("docker.sock");
    let listener = tokio::net::UnixListener::bind(&socket).expect("bind");
    let routes = routes.route(
        "/version",
        get(async || Json(json!({"ApiVersion": "1.41"}))),
    );
    let routes = routes.clone().nest("/v1.41", routes);
    tokio::spawn(async move { axum::serve(listener, routes).await });
    (EngineClient::new(socket, TIMEOUT), dir)
}

#[tokio::test]
async fn registry_credentials_are_sent_in_base64url() {
    let echo_password = async |headers: HeaderMap| {
        let auth = URL_SAFE.decode(&headers["x-registry-auth"]);
        let auth: Value = serde_json::from_slice(&auth.expect("base64url")).expect("JSON");
        Json(json!({"errorDetail": {"message": auth["password"]}}))
    };
    let (client, _dir) = serve(Router::new().route("/images/create", post(echo_password)));
    for password in ["???", "a>>>", "ab~~~", "p\u{e4}\u{df}\u{ff}"] {
        let credentials = DockerCredentials {
            password: Some(password.into()),
            ..DockerCredentials::default()
        };
        let result = pull_image(&client, "a", "", Some(credentials), TIMEOUT).await;
        assert_eq!(result, Err(password.to_owned()));
    }
}

#[tokio::test]
async fn pull_reports_errors_in_the_status_and_in_the_stream() {
    let progress = "{\"status\":\"Pulling\"}\r\n";
    for (status, chunks, expected) in [
        (200, vec![progress, "{\"sta", "tus\":\"Done\"}\n"], Ok(())),
        (200, vec![progress, "{\"err", "or\":\"full\"}"], Err("full")),
        (200, vec![progress, "{\"sta"], Err("incomplete")),
        (200, vec!["<html>"], Err("invalid")),
        (404, vec!["{\"message\":\"denied\"}"], Err("denied")),
    ] {
        let respond = move || {
            let chunks = stream::iter(chunks.clone().into_iter().map(io::Result::Ok));
            let status = StatusCode::from_u16(status).expect("a status");
            async move { (status, Body::from_stream(chunks)) }
        };
        let (client, _dir) = serve(Router::new().route("/images/create", post(respond)));
        match (pull_image(&client, "a", "", None, TIMEOUT).await, expected) {
            (Ok(()), Ok(())) => {}
            (Err(error), Err(part)) if error.contains(part) => {}
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test]
async fn exit_is_noticed_without_an_event() {
    let has_exited = Arc::new(AtomicBool::new(false));
    let list = {
        let has_exited = has_exited.clone();
        move || {
            let mut running = vec![json!({"Labels": null})];
            for id in ["stays", "ends"] {
                if id == "stays" || !has_exited.load(Ordering::SeqCst) {
                    running.push(json!({"Labels": {super::mapping::CONTAINER_LABEL: id}}));
                }
            }
            async move { Json(running) }
        }
    };
    let silence = async || Body::from_stream(stream::pending::<io::Result<&str>>());
    let routes = Router::new().route("/containers/json", get(list));
    let (client, _dir) = serve(routes.route("/events", get(silence)));
    let hub = EventHub::default();
    let (mut stays, mut ends) = (hub.register("stays"), hub.register("ends"));
    tokio::spawn(hub.run(client, Duration::from_millis(5)));
    let scenario = async {
        // Connecting to the event stream notifies every watcher.
        stays.changed().await.expect("registered");
        ends.changed().await.expect("registered");
        has_exited.store(true, Ordering::SeqCst);
        for _ in 0..2 {
            ends.changed().await.expect("registered");
        }
    };
    let noticed = tokio::time::timeout(TIMEOUT, scenario).await;
    noticed.expect("the exit is noticed");
    assert_eq!(stays.has_changed().ok(), Some(false));
}
