//! Retries, long connections, HTTP/2 and the PROXY protocol, with a real HAProxy.

use super::{
    app,
    rig::{Rig, Server, exchange, free_port, get, has, until},
    task,
};
use axum::{
    body::Bytes,
    http::{HeaderMap, Request, Response},
};
use h2::{RecvStream, SendStream};
use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::SeqCst},
};
use tepui_endpoints::EndpointState::{Draining, Ready};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::{TcpListener, TcpStream},
};

/// Starts a server that gives each connection to `serve`, and returns its port.
async fn listen<F: Future<Output = ()> + Send + 'static>(
    serve: impl Fn(TcpStream) -> F + Send + 'static,
) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            tokio::spawn(serve(stream));
        }
    });
    port
}

async fn connect(port: u16) -> TcpStream {
    TcpStream::connect(("127.0.0.1", port)).await.unwrap()
}

/// Reads the head of a request or response, and returns its first line.
async fn read_head(stream: &mut TcpStream) -> String {
    let (mut lines, mut first) = (BufReader::new(stream).lines(), None);
    while let Some(line) = lines.next_line().await.unwrap().filter(|it| !it.is_empty()) {
        first.get_or_insert(line);
    }
    first.unwrap_or_default()
}

/// Counts a request. `/drop` never gets a response, and `/once` not if it is the first.
async fn unreliable(mut stream: TcpStream, count: Arc<AtomicUsize>) {
    let line = read_head(&mut stream).await;
    let is_first = count.fetch_add(1, SeqCst) == 0;
    if line.contains("/drop") || line.contains("/once") && is_first {
        return;
    }
    let status = if line.contains("/502") { 502 } else { 200 };
    let response = format!("HTTP/1.1 {status} -\r\ncontent-length: 0\r\n\r\n");
    stream.write_all(response.as_bytes()).await.unwrap();
}

#[tokio::test]
async fn a_delivered_request_is_repeated_once_and_connections_more_often() {
    // Settings for HTTP routes must not reach the balancer's own sections.
    let extra = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&extra, "  log-format %r\n  retries 4\n").unwrap();
    let with_extra = format!("--extra_config {}", extra.path().display());
    // A second pass could wait forever for a connection slot.
    let limit = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&limit, "global\n  maxconn 50\n").unwrap();
    let with_limit = format!("--extra_config {}", limit.path().display());
    for (flags, deliveries) in [
        ("", 2),
        (&with_extra, 2),
        (&with_limit, 1),
        ("--dont_repeat_requests", 1),
    ] {
        let (mut rig, count) = (Rig::start(flags).await, Arc::new(AtomicUsize::new(0)));
        let service_port = free_port();
        rig.table
            .put_service(app("/a", service_port, &[("0_VHOST", "a.test")]));
        for id in ["1", "2", "3", "4"] {
            let count = count.clone();
            let port = listen(move |it| unreliable(it, count.clone())).await;
            rig.table.put_task(task("/a", id, port, Ready));
        }
        for refusing in [&[][..], &["2", "3", "4"]] {
            for id in refusing {
                rig.table.put_task(task("/a", id, free_port(), Ready));
            }
            rig.send().await;
            for port in [rig.options.http_port, service_port, rig.options.appid_port] {
                for (request, status, expected) in [
                    ("GET /", 200, 1),
                    ("POST /", 200, 1),
                    ("GET /502", 502, 1),
                    ("GET /drop", 502, deliveries),
                    ("HEAD /drop", 502, deliveries),
                    ("POST /drop", 502, 1),
                    (
                        "GET /once",
                        if deliveries == 2 { 200 } else { 502 },
                        deliveries,
                    ),
                ] {
                    let mut stream = connect(port).await;
                    let head = format!(
                        "{request} HTTP/1.1\r\nHost: a.test\r\nX-Marathon-App-Id: /a\r\n\r\n"
                    );
                    stream.write_all(head.as_bytes()).await.unwrap();
                    let line = read_head(&mut stream).await;
                    let seen = (line.contains(&format!(" {status} ")), count.swap(0, SeqCst));
                    assert_eq!(
                        seen,
                        (true, expected),
                        "{flags} {refusing:?} {request}: {line}"
                    );
                }
            }
        }
        rig.stop().await;
    }
}

async fn echo_after_upgrade(mut stream: TcpStream) {
    read_head(&mut stream).await;
    let response = "HTTP/1.1 101 -\r\nConnection: Upgrade\r\nUpgrade: echo\r\n\r\n";
    stream.write_all(response.as_bytes()).await.unwrap();
    let (mut reader, mut writer) = stream.split();
    _ = tokio::io::copy(&mut reader, &mut writer).await;
}

async fn upgrade(port: u16) -> TcpStream {
    let mut stream = connect(port).await;
    let head = "GET / HTTP/1.1\r\nHost: a.test\r\nConnection: Upgrade\r\nUpgrade: echo\r\n\r\n";
    stream.write_all(head.as_bytes()).await.unwrap();
    has(&read_head(&mut stream).await, " 101 ");
    stream
}

async fn echoes(stream: &mut TcpStream) -> bool {
    stream.write_u8(7).await.is_ok() && stream.read_u8().await.is_ok_and(|it| it == 7)
}

/// Causes a reload, and waits until at most `old_workers` are left.
async fn reload(rig: &mut Rig, old_workers: usize) {
    let port = free_port();
    rig.table
        .put_service(app(&format!("/other{port}"), port, &[]));
    rig.send().await;
    until("the end of workers", async || {
        rig.workers().await.len() <= 1 + old_workers
    })
    .await;
}

#[tokio::test]
async fn services_that_wait_for_a_shared_reload_are_routed_when_it_is_acknowledged() {
    let mut rig = Rig::start("").await;
    rig.send().await;
    let server = Server::start("shared", free_port()).await;
    for index in 0..20 {
        let (id, host) = (format!("/s{index}"), format!("s{index}.test"));
        rig.table
            .put_service(app(&id, free_port(), &[("0_VHOST", &host)]));
        rig.table.put_task(task(&id, &id[1..], server.port, Ready));
        if index % 10 == 0 {
            rig.send().await;
            has(&rig.http(&host, "/").await, "from=shared");
        }
    }
    rig.send().await;
    has(&rig.http("s19.test", "/").await, "from=shared");
}

#[tokio::test]
async fn only_the_number_of_old_workers_ends_a_tunnel() {
    let mut rig = Rig::start("--max_old_workers 2 --http2").await;
    rig.table
        .put_service(app("/a", free_port(), &[("0_VHOST", "a.test")]));
    rig.table
        .put_task(task("/a", "a", listen(echo_after_upgrade).await, Ready));
    rig.send().await;
    let config = rig.status("/_haproxy_getconfig").await;
    assert!(
        config.contains("backend a_") && !config.contains("hard-stop-after"),
        "{config}"
    );
    let mut oldest = upgrade(rig.options.http_port).await;
    for _ in 0..4 {
        reload(&mut rig, 1).await;
        assert!(echoes(&mut oldest).await);
    }
    let mut newer = Vec::new();
    for _ in 0..2 {
        newer.push(upgrade(rig.options.http_port).await);
        reload(&mut rig, 2).await;
    }
    assert!(!echoes(&mut oldest).await);
    for mut stream in newer {
        assert!(echoes(&mut stream).await);
    }
    rig.stop().await;
}

/// Serves gRPC calls that return their messages, and `name` in the trailers.
async fn echo_calls(stream: TcpStream, name: &'static str) {
    let mut connection = h2::server::handshake(stream).await.unwrap();
    while let Some(Ok((request, mut respond))) = connection.accept().await {
        tokio::spawn(async move {
            assert_eq!(request.headers()["te"], "trailers");
            let mut body = request.into_body();
            let mut sender = respond.send_response(Response::new(()), false).unwrap();
            while let Some(data) = body.data().await {
                sender.send_data(data.unwrap(), false).unwrap();
            }
            let mut trailers = HeaderMap::new();
            trailers.insert("grpc-message", name.parse().unwrap());
            sender.send_trailers(trailers).unwrap();
        });
    }
}

/// A call that streams in both directions.
struct Call(SendStream<Bytes>, RecvStream);

impl Call {
    async fn start(port: u16, method: &str) -> Call {
        let (channel, connection) = h2::client::handshake(connect(port).await).await.unwrap();
        tokio::spawn(connection);
        let request = Request::builder()
            .method(method)
            .uri("http://a.test/Echo/Chat");
        let request = request
            .header("te", "trailers")
            .header("content-type", "application/grpc");
        let mut channel = channel.ready().await.unwrap();
        let (response, sender) = channel
            .send_request(request.body(()).unwrap(), false)
            .unwrap();
        let response = response.await.unwrap();
        assert_eq!(response.status(), 200);
        Call(sender, response.into_body())
    }

    /// Exchanges two messages, and returns the server's name.
    async fn finish(self) -> String {
        let Call(mut sender, mut body) = self;
        for (message, is_last) in [("one", false), ("two", true)] {
            sender.send_data(message.into(), is_last).unwrap();
            assert_eq!(body.data().await.unwrap().unwrap(), message);
        }
        while body.data().await.transpose().unwrap().is_some() {}
        let trailers = body.trailers().await.unwrap().unwrap();
        trailers["grpc-message"].to_str().unwrap().to_owned()
    }
}

#[tokio::test]
async fn grpc_calls_follow_replacements_and_reloads() {
    let (mut rig, service_port) = (Rig::start("--http2").await, free_port());
    let labels = [("0_VHOST", "a.test"), ("0_BACKEND_HTTP2", "true")];
    rig.table.put_service(app("/a", service_port, &labels));
    let old = listen(|it| echo_calls(it, "old")).await;
    rig.table.put_task(task("/a", "old", old, Ready));
    rig.send().await;
    let http_port = rig.options.http_port;
    let long = Call::start(http_port, "POST").await;
    reload(&mut rig, 1).await;
    let new = listen(|it| echo_calls(it, "new")).await;
    rig.table.put_task(task("/a", "new", new, Ready));
    rig.table.put_task(task("/a", "old", old, Draining));
    rig.send().await;
    // A GET takes the handover, as a call does that reaches a worker while it is replaced.
    for (port, method) in [
        (http_port, "POST"),
        (service_port, "POST"),
        (http_port, "GET"),
    ] {
        assert_eq!(Call::start(port, method).await.finish().await, "new");
    }
    assert!(rig.is_pending("old"));
    assert_eq!(long.finish().await, "old");
    until("the release", async || !rig.is_pending("old")).await;
    let server = format!("127_0_0_1_{new}");
    rig.table.tasks.remove(&("/a".into(), "new".into()));
    rig.send().await;
    let is_deleted = async || !rig.status("/haproxy?stats;csv").await.contains(&server);
    until("the deletion of a server that has had calls", is_deleted).await;
    rig.stop().await;
}

#[tokio::test]
async fn the_shared_ports_take_http2_and_the_proxy_protocol() {
    let mut rig = Rig::start("--http2 --accept_proxy --allow_templates").await;
    let server = Server::start("one", free_port()).await;
    let service_port = rig.add("/a", &server, &[("0_VHOST", "a.test")]);
    rig.add(
        "/b",
        &server,
        &[("0_VHOST", "b.test"), ("0_REDIRECT_TO_HTTPS", "true")],
    );
    let template = (
        "0_BACKEND_HTTP_OPTIONS",
        "  http-request set-header X-Tls %[ssl_fc]",
    );
    rig.add("/c", &server, &[("0_VHOST", "c.test"), template]);
    rig.send().await;
    let response = rig
        .https("a.test", "/x", "--http2 --haproxy-protocol")
        .await;
    for part in ["HTTP/2 200", "uri=/x ", r#""x-forwarded-proto": "https""#] {
        has(&response, part);
    }
    let response = rig.https("c.test", "/", "--http2 --haproxy-protocol").await;
    has(&response, r#""x-tls": "1""#);

    let mut stream = connect(rig.options.http_port).await;
    let line = b"PROXY TCP4 192.0.2.7 192.0.2.1 4000 80\r\n";
    stream.write_all(line).await.unwrap();
    let response = exchange(&mut stream, "/", "Host: a.test").await;
    has(&response, r#""x-forwarded-for": "192.0.2.7""#);
    has(&response, r#""x-forwarded-port": "80""#);
    has(
        &exchange(&mut stream, "/", "Host: b.test").await,
        "location: https://b.test/",
    );
    assert_eq!(rig.http("a.test", "/").await, "");
    has(&get(service_port, "/", "Host: any").await, "from=one");
    let is_healthy = async || rig.status("/_haproxy_health_check").await.contains(" 200 ");
    until("the health check", is_healthy).await;
    rig.stop().await;
}
