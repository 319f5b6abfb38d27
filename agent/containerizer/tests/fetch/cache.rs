//! Tests of the fetcher cache, against an HTTP server that counts requests.

use super::{Fixture, archive, cached, listen, uri};
use crate::common::{TestEnv, eventually, read};
use axum::{
    Router,
    body::{Body, Bytes},
    extract::{Path, State},
    http::{StatusCode, header::CONTENT_LENGTH},
    response::{IntoResponse, Response},
    routing::get,
};
use futures_util::{FutureExt, future::join, stream};
use std::{
    convert::Infallible,
    fs,
    os::unix::fs::{MetadataExt, PermissionsExt},
    sync::{Arc, Mutex},
};
use tepui_containerizer::{ContainerEvent, ContainerizerKind, Exit};
use tepui_model::wire::command_info::Uri;
use tokio::sync::watch;

/// The content of every file but the archive.
const CONTENT: &str = "0123456789";

#[derive(Default)]
struct ServerState {
    requests: Mutex<Vec<String>>,
    /// The body of `slow` is sent once this is set.
    released: watch::Sender<bool>,
}

struct Server {
    url: String,
    state: Arc<ServerState>,
}

impl Server {
    async fn start() -> Server {
        let state = Arc::new(ServerState::default());
        let routes = Router::new().route("/{name}", get(respond));
        let url = listen(routes.with_state(state.clone())).await;
        Server { url, state }
    }

    fn uri(&self, name: &str) -> Uri {
        cached(format!("{}/{name}", self.url))
    }

    /// Returns the names that were requested, in order.
    fn requests(&self) -> String {
        self.state.requests.lock().expect("lock").join(" ")
    }

    fn release(&self) {
        self.state.released.send_replace(true);
    }
}

async fn respond(State(state): State<Arc<ServerState>>, Path(name): Path<String>) -> Response {
    let is_first = {
        let mut requests = state.requests.lock().expect("lock");
        requests.push(name.clone());
        requests.iter().filter(|it| **it == name).count() == 1
    };
    let mut released = state.released.subscribe();
    let body = |content: &'static str, waits: bool| {
        Body::from_stream(stream::once(async move {
            let _ = released.wait_for(|it| *it || !waits).await;
            Ok::<_, Infallible>(Bytes::from(content))
        }))
    };
    let length = [(CONTENT_LENGTH, CONTENT.len())];
    match name.as_str() {
        "slow" => (length, body(CONTENT, true)).into_response(),
        "chunked" => body(CONTENT, false).into_response(),
        "unavailable" if is_first => StatusCode::SERVICE_UNAVAILABLE.into_response(),
        "truncated" if is_first => (length, body("01", false)).into_response(),
        "tools.tgz" => archive().into_response(),
        _ => CONTENT.into_response(),
    }
}

#[tokio::test]
async fn a_hundred_tasks_cause_one_download() {
    const TASKS: usize = 100;
    let server = Server::start().await;
    let mut env = TestEnv::with_config(|it| it.docker = None).await;
    for index in 0..TASKS {
        let command = format!("test $(cat slow) = {CONTENT} && echo changed >slow");
        let mut spec = env.spec(ContainerizerKind::Process, &format!("t{index}"), &command);
        spec.user = Some("nobody".into());
        spec.command.uris = vec![server.uri("slow")];
        env.containerizer.launch(spec).await.expect("launch");
    }
    server.release();
    for _ in 0..2 * TASKS {
        match env.next_event().await {
            ContainerEvent::StartedContainer { .. } => {}
            ContainerEvent::Exited { termination, .. } => {
                assert_eq!(termination.exit, Exit::Code(0));
            }
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(server.requests(), "slow");
    let expected = [
        ("containerizer/fetcher/cache_size_total_bytes", 2147483648.0),
        ("containerizer/fetcher/cache_size_used_bytes", 10.0),
        ("containerizer/fetcher/task_fetches_succeeded", 100.0),
        ("containerizer/fetcher/task_fetches_failed", 0.0),
    ];
    assert_eq!(env.containerizer.fetcher_metrics(), expected);
}

#[tokio::test]
async fn download_continues_while_any_task_waits_for_it() {
    let server = Server::start().await;
    let fixture = Fixture::new(|_| {});
    let start = || {
        let mut fetch = Box::pin(fixture.fetch(server.uri("slow"), "nobody"));
        assert!((&mut fetch).now_or_never().is_none());
        fetch
    };
    let has_reserved = || fixture.metric("cache_size_used_bytes") == 10.0;

    let abandoned = start();
    eventually("the download has started", has_reserved).await;
    drop(abandoned);
    assert_eq!(fixture.metric("cache_size_used_bytes"), 0.0);

    let (first, second) = (start(), start());
    eventually("the download has restarted", has_reserved).await;
    drop(first);
    server.release();
    assert_eq!(read(second.await.expect("fetch").join("slow")), CONTENT);
    assert_eq!(server.requests(), "slow slow");
}

#[tokio::test]
async fn failure_reaches_all_waiting_tasks_and_is_not_cached() {
    let server = Server::start().await;
    let fixture = Fixture::new(|_| {});
    for name in ["unavailable", "truncated"] {
        let fetch = || fixture.fetch(server.uri(name), "nobody");
        let (first, second) = join(fetch(), fetch()).await;
        assert!(first.is_err() && first == second, "{first:?} {second:?}");
        assert_eq!(read(fetch().await.expect(name).join(name)), CONTENT);
    }
    let requests = "unavailable unavailable truncated truncated";
    assert_eq!(server.requests(), requests);
    assert_eq!(fixture.metric("task_fetches_failed"), 4.0);
    assert_eq!(fixture.metric("cache_size_used_bytes"), 20.0);
}

#[tokio::test]
async fn least_recently_used_file_is_evicted() {
    let server = Server::start().await;
    let fixture = Fixture::new(|it| it.cache_size = 25);
    for name in ["a", "b", "a", "c", "a", "b"] {
        assert_eq!(fixture.read(server.uri(name)).await, CONTENT);
    }
    assert_eq!(server.requests(), "a b c b");
    assert_eq!(fixture.metric("cache_size_used_bytes"), 20.0);
}

#[tokio::test]
async fn cache_that_is_full_of_files_in_use_is_bypassed() {
    let server = Server::start().await;
    let fixture = Fixture::new(|it| it.cache_size = 15);
    let others = async {
        let has_reserved = || fixture.metric("cache_size_used_bytes") == 10.0;
        eventually("the download has started", has_reserved).await;
        for _ in 0..2 {
            assert_eq!(fixture.read(server.uri("a")).await, CONTENT);
        }
        server.release();
    };
    let (slow, ()) = join(fixture.read(server.uri("slow")), others).await;
    assert_eq!(slow, CONTENT);
    assert_eq!(fixture.read(server.uri("slow")).await, CONTENT);
    assert_eq!(server.requests(), "slow a a");
}

#[tokio::test]
async fn file_that_cannot_be_cached_takes_one_request_per_task() {
    for (name, cache, fixture) in [
        ("chunked", true, Fixture::new(|_| {})),
        ("uncached", false, Fixture::new(|_| {})),
        ("large", true, Fixture::new(|it| it.cache_size = 9)),
        ("disabled", true, Fixture::new(|it| it.cache_size = 0)),
        (
            "unwritable",
            true,
            Fixture::new(|it| it.cache_dir = "/dev/null/cache".into()),
        ),
    ] {
        let server = Server::start().await;
        let fetch = || {
            fixture.read(Uri {
                cache: Some(cache),
                ..server.uri(name)
            })
        };
        let (first, second) = join(fetch(), fetch()).await;
        assert_eq!([first, second], [CONTENT; 2], "{name}");
        assert_eq!(server.requests(), [name; 2].join(" "));
        assert_eq!(fixture.metric("cache_size_used_bytes"), 0.0, "{name}");
    }
}

#[tokio::test]
async fn cached_file_is_private_to_its_user_and_has_no_path() {
    let fixture = Fixture::new(|_| {});
    let secret = fixture.dir.path().join("secret");
    fs::write(&secret, "first").expect("write");
    fs::set_permissions(&secret, fs::Permissions::from_mode(0o700)).expect("chmod");
    let fetch = |user| fixture.fetch(cached(secret.display().to_string()), user);

    let copy = fetch("root").await.expect("fetch").join("secret");
    fs::write(copy, "changed by the task").expect("write");
    fs::write(&secret, "second").expect("write");
    let copy = fetch("root").await.expect("fetch").join("secret");
    assert_eq!(read(&copy), "first");
    assert_eq!(fs::metadata(copy).expect("stat").mode() & 0o777, 0o744);

    let error = fetch("nobody").await.expect_err("another user");
    assert!(error.contains("Permission denied"), "{error}");
    let names = fs::read_dir(fixture.dir.path().join("cache")).expect("list");
    assert_eq!(names.count(), 0);
}

#[tokio::test]
async fn options_apply_to_each_copy_of_a_cached_file() {
    let server = Server::start().await;
    let fixture = Fixture::new(|_| {});
    let plain = server.uri("tools.tgz");
    let renamed = Uri {
        output_file: Some("in/tools.tgz".into()),
        executable: Some(true),
        ..plain.clone()
    };
    let packed = Uri {
        extract: Some(false),
        ..plain.clone()
    };
    for (it, name, mode, is_extracted) in [
        (renamed, "in/tools.tgz", 0o755, false),
        (plain, "tools.tgz", 0o644, true),
        (packed, "tools.tgz", 0o644, false),
    ] {
        let sandbox = fixture.fetch(it, "nobody").await.expect("fetch");
        let copy = fs::metadata(sandbox.join(name)).expect(name);
        assert_eq!((copy.uid(), copy.mode() & 0o777), (65534, mode));
        assert_eq!(sandbox.join("bin/tool").exists(), is_extracted);
    }
    assert_eq!(server.requests(), "tools.tgz");
    // Without `cache`, the cached file is not used.
    let direct = uri(server.uri("tools.tgz").value);
    fixture.fetch(direct, "nobody").await.expect("fetch");
    assert_eq!(server.requests(), "tools.tgz tools.tgz");
}
