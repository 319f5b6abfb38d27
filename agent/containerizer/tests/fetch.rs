//! Tests of fetching URIs into the sandbox of a real task.

mod cache;
mod clients;

use crate::common::{TestEnv, read};
use axum::{
    Router,
    body::Body,
    http::{HeaderMap, StatusCode},
    response::Redirect,
    routing::get,
};
use std::{cell::Cell, io::Write, path::PathBuf, time::Duration};
use tepui_containerizer::{
    ContainerEvent, ContainerizerKind, FailureClass,
    fetcher::{Fetcher, FetcherConfig},
    sandbox, users,
};
use tepui_model::wire::command_info::Uri;

/// A fetcher without a containerizer.
struct Fixture {
    dir: tempfile::TempDir,
    fetcher: Fetcher,
    sandbox_count: Cell<u32>,
}

impl Fixture {
    fn new(configure: impl FnOnce(&mut FetcherConfig)) -> Fixture {
        let dir = tempfile::tempdir().expect("create temp dir");
        let mode = std::os::unix::fs::PermissionsExt::from_mode(0o755);
        std::fs::set_permissions(dir.path(), mode).expect("chmod");
        let mut config = FetcherConfig {
            cache_dir: dir.path().join("cache"),
            ..FetcherConfig::default()
        };
        configure(&mut config);
        Fixture {
            dir,
            fetcher: Fetcher::new(config),
            sandbox_count: Cell::new(0),
        }
    }

    /// Fetches a URI into a new sandbox, and returns the sandbox.
    async fn fetch(&self, uri: Uri, user: &str) -> Result<PathBuf, String> {
        let id = self.sandbox_count.replace(self.sandbox_count.get() + 1);
        let path = sandbox::path(self.dir.path(), "S0", "F0", "t", &id.to_string());
        let user = users::find(user).expect("users").expect(user);
        sandbox::create(&path, Some(&user)).expect("create");
        self.fetcher.fetch(&[uri], &path, Some(&user)).await?;
        Ok(path)
    }

    /// Fetches a URI as `nobody`, and returns its content.
    async fn read(&self, mut uri: Uri) -> String {
        uri.output_file = Some("file".into());
        read(self.fetch(uri, "nobody").await.expect("fetch").join("file"))
    }

    fn metric(&self, name: &str) -> f64 {
        let mut metrics = self.fetcher.metrics().into_iter();
        metrics.find(|it| it.0.ends_with(name)).expect(name).1
    }
}

fn archive() -> Vec<u8> {
    let mut tar = tar::Builder::new(Vec::new());
    let mut header = tar::Header::new_gnu();
    let content = b"#!/bin/sh\necho tool $1\n";
    header.set_size(content.len() as u64);
    header.set_mode(0o755);
    tar.append_data(&mut header, "bin/tool", content.as_slice())
        .expect("append");
    let tar = tar.into_inner().expect("tar");
    let mut gz = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gz.write_all(&tar).expect("gzip");
    gz.finish().expect("gzip")
}

async fn serve() -> String {
    let routes = Router::new()
        .route("/a/tools.tgz", get(|| async { Redirect::temporary("/b") }))
        .route("/get", get(|| async { archive() }))
        .route("/b", get(|| async { Redirect::permanent("/c") }))
        .route("/c", get(|| async { archive() }))
        .route("/loop", get(|| async { Redirect::temporary("/loop") }))
        .route("/signed", get(|| async { Redirect::temporary("/referer") }))
        .route(
            "/referer",
            get(|headers: HeaderMap| async move { format!("{:?}", headers.get("referer")) }),
        )
        .route(
            "/onward",
            get(|| async { Redirect::temporary("/loop-signed?key=hunter2") }),
        )
        .route(
            "/loop-signed",
            get(|| async { Redirect::temporary("/loop-signed?key=hunter2") }),
        )
        .route("/broken.tgz", get(|| async { "not an archive" }))
        .route("/teapot", get(|| async { StatusCode::IM_A_TEAPOT }))
        .route("/script", get(|| async { "echo script" }))
        .route(
            "/stall",
            get(|| async {
                Body::from_stream(futures_util::stream::pending::<Result<&str, std::io::Error>>())
            }),
        );
    listen(routes).await
}

async fn listen(routes: Router) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0")
        .await
        .expect("bind");
    let address = listener.local_addr().expect("address");
    tokio::spawn(async move { axum::serve(listener, routes).await });
    format!("http://{address}")
}

fn uri(value: String) -> Uri {
    Uri {
        value,
        ..Uri::default()
    }
}

fn cached(value: String) -> Uri {
    Uri {
        cache: Some(true),
        ..uri(value)
    }
}

#[tokio::test]
async fn follows_redirects_and_gives_files_to_the_task_user() {
    let server = serve().await;
    let mut env = TestEnv::new().await;
    let mut spec = env.spec(
        ContainerizerKind::Process,
        "fetch",
        "bin/tool a; ./script; ls tools.tgz",
    );
    spec.user = Some("nobody".into());
    spec.command.uris = vec![
        uri(format!("{server}/a/tools.tgz").replace("http", "HTTP")),
        Uri {
            executable: Some(true),
            ..uri(format!("{server}/script"))
        },
    ];
    let termination = env.run(&spec).await;
    let output = read(spec.sandbox.join("stdout"));
    assert_eq!(output, "tool a\nscript\ntools.tgz\n", "{termination:?}");
    use std::os::unix::fs::MetadataExt;
    for name in ["bin", "bin/tool", "script", "tools.tgz"] {
        let owner = std::fs::metadata(spec.sandbox.join(name)).map(|it| it.uid());
        assert_eq!(owner.ok(), Some(65534), "{name}");
    }
}

/// The file name includes the query string, as in Mesos. The file is extracted if either that name
/// or the URL's path has an archive extension.
#[tokio::test]
async fn file_name_includes_the_query_string() {
    let server = serve().await;
    let mut env = TestEnv::new().await;
    let named = |value: &str, name: Option<&str>| Uri {
        output_file: name.map(str::to_owned),
        ..uri(format!("{server}{value}"))
    };
    for (id, uri, expected) in [
        (
            "end",
            named("/get?file=app.tgz", None),
            "bin get?file=app.tgz stderr stdout",
        ),
        (
            "middle",
            named("/a/tools.tgz?x=1", None),
            "bin stderr stdout tools.tgz?x=1",
        ),
        (
            "webhdfs",
            named("/a/tools.tgz?op=OPEN&user=a/b.c", None),
            "b.c bin stderr stdout",
        ),
        (
            "slash",
            named("/get?from=/x/app.tgz", None),
            "app.tgz bin stderr stdout",
        ),
        (
            "given",
            named("/get?x=1", Some("in/app.tgz")),
            "bin in stderr stdout",
        ),
    ] {
        let mut spec = env.spec(ContainerizerKind::Process, id, "echo $(ls)");
        spec.command.uris = vec![uri];
        let termination = env.run(&spec).await;
        let output = read(spec.sandbox.join("stdout"));
        assert_eq!(output, format!("{expected}\n"), "{id}: {termination:?}");
    }
}

#[tokio::test]
async fn fetch_failure_fails_the_launch_and_names_the_uri() {
    let server = serve().await;
    let mut env = TestEnv::new().await;
    let secret = env.work_dir.path().join("secret");
    std::fs::write(&secret, "for root only").expect("write");
    let mode = std::os::unix::fs::PermissionsExt::from_mode(0o600);
    std::fs::set_permissions(&secret, mode).expect("chmod");
    for (index, (value, cause)) in [
        (format!("{server}/none"), "404 Not Found"),
        (format!("{server}/teapot"), "418"),
        (format!("{server}/loop"), "redirect"),
        (secret.to_string_lossy().into_owned(), "Permission denied"),
        (format!("{server}/stall"), "download stalled"),
    ]
    .into_iter()
    .enumerate()
    {
        if cause == "download stalled" {
            env.config.fetcher.limits.stall_timeout = Duration::from_millis(200);
            env.restart().await;
        }
        let mut spec = env.spec(ContainerizerKind::Process, &format!("fail{index}"), "true");
        spec.user = Some("nobody".into());
        spec.command.uris = vec![uri(value.clone())];
        env.containerizer.launch(spec).await.expect("launch");
        match env.next_event().await {
            ContainerEvent::LaunchFailed { class, message, .. } => {
                assert_eq!(class, FailureClass::Fetch);
                assert!(
                    message.contains(&value) && message.contains(cause),
                    "{message}"
                );
            }
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test]
async fn local_executable_keeps_its_mode() {
    let mut env = TestEnv::new().await;
    let program = env.work_dir.path().join("hello");
    std::fs::write(&program, "#!/bin/sh\necho hello\n").expect("write");
    let mode = std::os::unix::fs::PermissionsExt::from_mode(0o755);
    std::fs::set_permissions(&program, mode).expect("chmod");
    let mut spec = env.spec(ContainerizerKind::Process, "copy", "./hello");
    spec.command.uris = vec![uri(program.to_string_lossy().into_owned())];
    let termination = env.run(&spec).await;
    assert_eq!(
        read(spec.sandbox.join("stdout")),
        "hello\n",
        "{termination:?}"
    );
}

#[tokio::test]
async fn credentials_reach_neither_redirect_targets_nor_messages() {
    let server = serve().await;
    let mut env = TestEnv::new().await;
    let mut spec = env.spec(ContainerizerKind::Process, "referer", "cat signed*");
    spec.command.uris = vec![uri(format!("{server}/signed?token=hunter2"))];
    env.run(&spec).await;
    assert_eq!(read(spec.sandbox.join("stdout")), "None");

    let with_password = server.replace("://", "://ann:hunter2@");
    for (index, (value, cause)) in [
        (format!("{with_password}/none?token=hunter2"), "404"),
        (format!("{with_password}/onward"), "redirect"),
        (format!("{server}/broken.tgz?token=hunter2"), "extract"),
        (format!("{with_password}/a").replace("http", "-"), "scheme"),
    ]
    .into_iter()
    .enumerate()
    {
        let mut spec = env.spec(ContainerizerKind::Process, &format!("leak{index}"), "true");
        spec.command.uris = vec![uri(value)];
        let stderr = spec.sandbox.join("stderr");
        env.containerizer.launch(spec).await.expect("launch");
        let ContainerEvent::LaunchFailed { message, .. } = env.next_event().await else {
            panic!("the launch must fail: {cause}");
        };
        assert!(message.contains(cause), "{message}");
        let shown = message + &read(stderr);
        assert!(!shown.contains("hunter2"), "{shown}");
    }
}

#[tokio::test]
async fn password_follows_redirects_only_within_its_origin() {
    let routes = || {
        let echo = async |headers: HeaderMap| format!("{:?}", headers.get("authorization"));
        Router::new()
            .route("/moved", get(async || Redirect::temporary("/echo")))
            .route("/echo", get(echo))
    };
    let other = Redirect::temporary(&format!("{}/moved", listen(routes()).await));
    let own = listen(routes().route("/away", get(async move || other))).await;
    let own = own.replace("://", "://a:b%3F@");
    let fixture = Fixture::new(|_| {});
    let within = fixture.read(uri(format!("{own}/moved"))).await;
    assert_eq!(within, r#"Some("Basic YTpiPw==")"#);
    assert_eq!(fixture.read(uri(format!("{own}/away"))).await, "None");
}

#[tokio::test]
async fn a_team_downloads_nothing_from_a_network_that_it_may_not_join() {
    // The test's server stands for a task on that network.
    let network = tepui_network::Network {
        id: 1,
        subnet: "127.0.0.0/8".parse().expect("subnet"),
        host_prefix: 24,
        mtu: None,
        port: None,
        is_automatic: false,
    };
    let mut table = tepui_network::Table::default();
    table.networks.insert("shop.back".to_owned(), network);
    let nobody = users::find("nobody").expect("users").expect("nobody").uid;
    let mut team = tepui_network::teams::ConfinedTeam {
        user_ids: vec![nobody..=nobody],
        networks: [].into(),
    };
    let closed = tepui_containerizer::ClosedSubnets::default();
    closed.set(std::slice::from_ref(&team), &table);
    let fixture = Fixture::new(|config| config.closed_subnets = closed.clone());
    let script = Uri {
        value: format!("{}/script", serve().await),
        ..Uri::default()
    };
    let refusal = fixture.fetch(script.clone(), "nobody").await.unwrap_err();
    assert!(refusal.contains("may not join"), "{refusal}");
    fixture.fetch(script.clone(), "root").await.expect("fetch");
    team.networks.insert(network.id);
    closed.set(&[team], &table);
    assert_eq!(fixture.read(script).await, "echo script");
}
