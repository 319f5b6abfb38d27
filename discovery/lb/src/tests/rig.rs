//! A balancer with a real HAProxy, small servers behind it, and a client.

use crate::{Options, report};
use axum::{Router, extract::Request};
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use tepui_endpoints::{EndpointState, Table};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    sync::{Semaphore, oneshot, watch},
    task::{JoinHandle, JoinSet},
};

const PATIENCE: Duration = Duration::from_secs(30);

pub fn free_port() -> u16 {
    tepui_test_support::ports::free_port().unwrap()
}

pub async fn until(what: &str, mut is_done: impl AsyncFnMut() -> bool) {
    let start = Instant::now();
    while !is_done().await {
        assert!(start.elapsed() < PATIENCE, "timed out waiting for {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Answers with its name and the request. `/slow` waits for a permit of `gate`.
pub struct Server {
    pub port: u16,
    pub gate: Arc<Semaphore>,
    pub slow_requests: Arc<Semaphore>,
    _task: JoinSet<()>,
}

impl Server {
    pub async fn start(name: &str, port: u16) -> Server {
        let (gate, slow_requests) = (Arc::new(Semaphore::new(0)), Arc::new(Semaphore::new(0)));
        let shared = (name.to_owned(), gate.clone(), slow_requests.clone());
        let router = Router::new().fallback(move |request: Request| async move {
            let (name, gate, slow_requests) = shared;
            let text = format!("from={name} uri={} {:?}", request.uri(), request.headers());
            if text.contains("uri=/slow") {
                slow_requests.add_permits(1);
                gate.acquire().await.unwrap().forget();
            }
            ([("location", "/landed")], text)
        });
        let (listener, mut task) = (
            TcpListener::bind(("127.0.0.1", port)).await.unwrap(),
            JoinSet::new(),
        );
        task.spawn(async move { axum::serve(listener, router).await.unwrap() });
        Server {
            port,
            gate,
            slow_requests,
            _task: task,
        }
    }
}

/// Sends a request on an open connection. Returns the whole response, or what came of it.
pub async fn exchange(stream: &mut TcpStream, path: &str, headers: &str) -> String {
    _ = stream
        .write_all(format!("GET {path} HTTP/1.1\r\n{headers}\r\n\r\n").as_bytes())
        .await;
    let mut bytes = Vec::new();
    loop {
        let count = stream.read_buf(&mut bytes).await.unwrap_or(0);
        let text = String::from_utf8_lossy(&bytes);
        let is_whole = text.split_once("\r\n\r\n").and_then(|(head, body)| {
            let length = head
                .lines()
                .find_map(|it| it.strip_prefix("content-length: "))?;
            Some(body.len() >= length.parse().ok()?)
        });
        if count == 0 || is_whole == Some(true) {
            return text.into_owned();
        }
    }
}

pub async fn get(port: u16, path: &str, headers: &str) -> String {
    match TcpStream::connect(("127.0.0.1", port)).await {
        Ok(mut stream) => {
            exchange(
                &mut stream,
                path,
                &format!("{headers}\r\nConnection: close"),
            )
            .await
        }
        Err(_) => "refused".to_owned(),
    }
}

#[track_caller]
pub fn has(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in {text:?}");
}

pub struct Rig {
    pub options: Options,
    pub table: Table,
    pub report: watch::Receiver<report::Report>,
    tables: watch::Sender<Option<Table>>,
    stop: oneshot::Sender<()>,
    task: JoinHandle<anyhow::Result<()>>,
    _dir: tempfile::TempDir,
}

impl Rig {
    pub async fn start(flags: &str) -> Rig {
        let dir = tempfile::tempdir().unwrap();
        let [http, https, appid, stats] = [(); 4].map(|()| free_port());
        let mut options = super::options(&format!(
            "--work_dir . --bind 127.0.0.1 --http_port {http} --https_port {https} \
             --appid_port {appid} --stats_port {stats} {flags}"
        ));
        options.work_dir = dir.path().join("longer than a socket's path ".repeat(5));
        let ((tables, receiver), (reporter, writer)) = (watch::channel(None), report::channel());
        let (stop, stopped) = oneshot::channel();
        let shutdown = async { _ = stopped.await };
        let mut task = tokio::spawn(crate::balance(
            crate::loader::Loader::new(options.clone()).await.unwrap(),
            receiver.into(),
            watch::channel(None).1,
            None,
            reporter,
            shutdown,
        ));
        let health = async || get(stats, "/_haproxy_health_check", "Host: lb").await;
        tokio::select! {
            result = &mut task => panic!("{result:?}"),
            () = until("HAProxy", async || health().await != "refused") => {}
        }
        has(&health().await, " 503 ");
        let (table, report) = (Table::default(), writer.report);
        Rig {
            options,
            table,
            report,
            tables,
            stop,
            task,
            _dir: dir,
        }
    }

    /// Adds an app with one task to the table, and returns its service port.
    pub fn add(&mut self, name: &str, server: &Server, labels: &[(&str, &str)]) -> u16 {
        let port = free_port();
        self.table.put_service(super::app(name, port, labels));
        self.table
            .put_task(super::task(name, name, server.port, EndpointState::Ready));
        port
    }

    /// Hands the table to the balancer, and waits until it is in effect.
    pub async fn send(&mut self) {
        self.table.version.index += 1;
        self.tables.send_replace(Some(self.table.clone()));
        until("the ack", async || {
            self.report.borrow().ack.version == self.table.version
        })
        .await;
    }

    pub fn is_pending(&self, task: &str) -> bool {
        self.report.borrow().ack.pending.contains(task)
    }

    pub fn errors(&self, service: &str) -> String {
        let report = self.report.borrow();
        report
            .routes
            .errors
            .get(service)
            .map(|it| it.join("; "))
            .unwrap_or_default()
    }

    pub async fn http(&self, host: &str, path: &str) -> String {
        get(self.options.http_port, path, &format!("Host: {host}")).await
    }

    /// Returns the whole response that curl gets with these flags.
    pub async fn https(&self, host: &str, path: &str, flags: &str) -> String {
        let mut curl = tokio::process::Command::new("curl");
        curl.args("-q --silent --include --insecure --noproxy * --connect-to".split(' '));
        curl.arg(format!("::127.0.0.1:{}", self.options.https_port));
        curl.args(flags.split(' '))
            .arg(format!("https://{host}{path}"));
        let output = curl.output().await.expect("curl is missing; install it");
        String::from_utf8(output.stdout).unwrap()
    }

    pub async fn status(&self, path: &str) -> String {
        get(self.options.stats_port, path, "Host: lb").await
    }

    /// The current worker's PID.
    pub async fn worker(&self) -> String {
        self.workers().await.remove(0)
    }

    /// The PIDs of all workers. HAProxy's master does not answer while it reloads.
    pub async fn workers(&self) -> Vec<String> {
        let mut response = String::new();
        until("HAProxy's master", async || {
            response = self.status("/_haproxy_getpids").await;
            response.contains(" 200 ")
        })
        .await;
        let pids = response.split_once("\r\n\r\n").unwrap().1;
        pids.split_whitespace().map(str::to_owned).collect()
    }

    pub async fn stop(self) {
        drop(self.stop);
        self.task.await.unwrap().unwrap();
        assert_eq!(
            get(self.options.stats_port, "/", "Host: lb").await,
            "refused"
        );
    }
}
