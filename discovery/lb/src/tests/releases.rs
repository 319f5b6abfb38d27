//! Canaries and the traffic report, mostly with a real HAProxy.

use super::{
    app,
    rig::{Rig, Server, free_port, get, has, until},
    routed, task,
};
use crate::{traffic::TrafficMeter, weights};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
    },
    time::Duration,
};
use tepui_endpoints::{
    CanaryRecord,
    EndpointState::{self, Draining, Ready, Starting},
    Service, Table, Task,
    balancer::MAX_TRAFFIC_ENTRIES,
};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    net::TcpListener,
    task::JoinHandle,
};

const OLD: i64 = 1000;
const NEW: i64 = 2000;

fn canary(weight: u8) -> Option<CanaryRecord> {
    let version = NEW;
    Some(CanaryRecord { version, weight })
}

impl Rig {
    fn put_web(&mut self, canary: Option<CanaryRecord>) {
        let mut web = routed("/web", 1, &["web.test"]);
        web.labels = [("HAPROXY_0_BALANCE".into(), "leastconn".into())].into();
        self.table.put_service(Service { canary, ..web });
    }

    fn put_instance(&mut self, id: &str, port: u16, version: i64, state: EndpointState) {
        self.table.put_task(Task {
            version: Some(version),
            ..task("/web", id, port, state)
        });
    }

    /// Adds a backend, which needs a reload.
    async fn reload(&mut self) {
        let (name, worker) = (
            format!("/{}", self.table.version.index),
            self.worker().await,
        );
        self.table.put_service(app(&name, free_port(), &[]));
        self.send().await;
        assert_ne!(self.worker().await, worker);
    }

    /// Asserts the percentage of requests that the new version answers.
    async fn expect_share(&self, percent: usize) {
        let mut count = 0_usize;
        for _ in 0..300 {
            let response = self.http("web.test", "/").await;
            has(&response, " 200 ");
            count += usize::from(response.contains("from=new"));
        }
        // A new round of HAProxy's weights is not quite even.
        let tolerance = if percent.is_multiple_of(100) { 0 } else { 9 };
        assert!(
            count.abs_diff(percent * 3) <= tolerance,
            "{count} for {percent}%"
        );
    }

    fn totals(&self, version: i64) -> (u64, u64) {
        let traffic = self.report.borrow().traffic.clone();
        let totals = traffic.iter().find(|it| it.version == version);
        totals.map_or((0, 0), |it| (it.requests, it.errors))
    }

    async fn expect_totals(&self, version: i64, expected: (u64, u64)) {
        until("the report", async || self.totals(version).0 >= expected.0).await;
        assert_eq!(self.totals(version), expected);
    }
}

#[test]
fn weights_give_the_exact_share_whatever_the_counts() {
    for percent in 1..=100 {
        for (canaries, others) in [(1, 1), (1, 1000), (1000, 1), (3, 7)] {
            let sides = weights::split(percent, canaries, others);
            assert_eq!(sides.each_ref().map(Vec::len), [canaries, others]);
            assert!(sides.iter().flatten().all(|it| *it <= 256));
            let [new, old] = sides.map(|it| it.into_iter().map(u32::from).sum::<u32>());
            assert!(new > 0);
            assert_eq!(new * 100, (new + old) * u32::from(percent));
        }
    }
    assert_eq!(weights::configured(" weight 3 maxconn 9 weight 5"), 5);
}

#[tokio::test]
async fn canaries_get_their_share_or_all_or_nothing() {
    let (mut rig, mut servers) = (Rig::start("").await, Vec::new());
    rig.put_web(canary(10));
    for (name, version) in [("old1", OLD), ("old2", OLD), ("old3", OLD), ("new", NEW)] {
        let server = Server::start(name, free_port()).await;
        rig.put_instance(name, server.port, version, Ready);
        rig.send().await;
        servers.push(server);
    }
    rig.expect_share(10).await;
    let worker = rig.worker().await;
    for weight in [60, 100] {
        rig.put_web(canary(weight));
        rig.send().await;
        rig.expect_share(weight.into()).await;
    }
    rig.put_instance("new", servers[3].port, NEW, Starting);
    rig.send().await;
    rig.expect_share(0).await;
    assert_eq!(rig.worker().await, worker);

    rig.put_web(canary(40));
    rig.put_instance("new", servers[3].port, NEW, Ready);
    rig.reload().await;
    rig.expect_share(40).await;
    for state in [Starting, Ready] {
        for (name, server) in ["old1", "old2", "old3"].iter().zip(&servers) {
            rig.put_instance(name, server.port, OLD, state);
        }
        rig.send().await;
        rig.expect_share(if state == Ready { 40 } else { 100 })
            .await;
    }
    rig.put_web(None);
    rig.send().await;
    rig.expect_share(25).await;
    rig.stop().await;
}

/// Sends requests that must succeed until `stop` is set, and counts them.
fn load(port: u16, count: &Arc<AtomicU64>, stop: &Arc<AtomicBool>) -> JoinHandle<()> {
    let (count, stop) = (count.clone(), stop.clone());
    tokio::spawn(async move {
        while !stop.load(SeqCst) {
            has(&get(port, "/", "Host: web.test").await, " 200 ");
            count.fetch_add(1, SeqCst);
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    })
}

#[tokio::test]
async fn promotion_fails_no_request_and_reloads_lose_only_those_in_flight() {
    let mut rig = Rig::start("").await;
    let old = Server::start("old", free_port()).await;
    let new = Server::start("new", free_port()).await;
    rig.put_web(canary(0));
    rig.put_instance("old", old.port, OLD, Ready);
    rig.put_instance("new", new.port, NEW, Starting);
    rig.send().await;
    let (count, stop) = (Arc::default(), Arc::default());
    let client = load(rig.options.http_port, &count, &stop);
    let progress = async || {
        let goal = count.load(SeqCst) + 20;
        until("requests", async || {
            count.load(SeqCst) >= goal || client.is_finished()
        })
        .await;
    };
    for _ in 0..3 {
        progress().await;
        rig.reload().await;
    }
    rig.put_web(None);
    rig.put_instance("old", old.port, OLD, Draining);
    rig.put_instance("new", new.port, NEW, Ready);
    rig.send().await;
    until("the release", async || !rig.is_pending("old")).await;
    drop(old);
    progress().await;
    stop.store(true, SeqCst);
    client.await.unwrap();
    let (sent, counted) = (count.load(SeqCst), || rig.totals(OLD).0 + rig.totals(NEW).0);
    // The one client has at most one request in flight at each of the reloads.
    until("the report", async || counted() + 3 >= sent).await;
    assert!(counted() <= sent);
    assert_eq!((rig.totals(OLD).1, rig.totals(NEW).1), (0, 0));
    rig.stop().await;
}

/// Starts a server that fails in the way that the path names, and returns its port.
async fn faulty_server() -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let (mut lines, mut head) = (BufReader::new(&mut stream).lines(), String::new());
            while let Some(line) = lines.next_line().await.unwrap().filter(|it| !it.is_empty()) {
                head += &line;
            }
            let response = match head.split(' ').nth(1) {
                Some("/500") => "HTTP/1.1 500 -\r\ncontent-length: 0\r\n\r\n",
                Some("/drop") => "",
                _ => {
                    tokio::time::sleep(Duration::from_millis(20)).await;
                    "HTTP/1.1 404 -\r\ncontent-length: 0\r\n\r\n"
                }
            };
            _ = stream.write_all(response.as_bytes()).await;
        }
    });
    port
}

#[tokio::test]
async fn traffic_is_counted_by_version_across_reloads_and_reused_servers() {
    let (mut rig, port) = (Rig::start("").await, faulty_server().await);
    rig.put_web(None);
    rig.put_instance("old", port, OLD, Ready);
    rig.send().await;
    // The request for `/drop` is repeated, and so fails twice.
    for path in ["/", "/", "/500", "/drop"] {
        rig.http("web.test", path).await;
    }
    rig.reload().await;
    rig.http("web.test", "/500").await;
    rig.expect_totals(OLD, (6, 4)).await;
    assert!(rig.report.borrow().traffic[0].total_ms > 0);

    // The next task at this address gets the same server.
    rig.http("web.test", "/").await;
    rig.table.tasks.clear();
    rig.send().await;
    until("the server's deletion", async || {
        !rig.status("/haproxy?stats;csv")
            .await
            .contains(&format!("127_0_0_1_{port},"))
    })
    .await;
    rig.put_instance("new", port, NEW, Ready);
    rig.send().await;
    rig.http("web.test", "/500").await;
    rig.expect_totals(NEW, (1, 1)).await;
    assert_eq!(rig.totals(OLD), (7, 4));

    // A connection that is refused counts against its task, although another one answers.
    rig.put_instance("deaf", free_port(), 3000, Ready);
    rig.send().await;
    for _ in 0..4 {
        has(&rig.http("web.test", "/").await, " 404 ");
    }
    rig.expect_totals(NEW, (5, 1)).await;
    let (requests, errors) = rig.totals(3000);
    assert!(requests > 0 && errors == requests, "{requests} {errors}");
    let metric = r#"service="web",version="1970-01-01T00:00:01.000Z"} 7"#;
    has(&rig.status("/tepui/metrics").await, metric);
    rig.stop().await;
}

#[test]
fn a_full_report_has_room_for_canaries_and_an_idle_one_is_not_written() {
    let (mut meter, mut table) = (TrafficMeter::new(), Table::default());
    let start = tokio::time::Instant::now();
    table.put_service(Service {
        canary: canary(10),
        ..app("/web", 1, &[])
    });
    for version in 0..2 * MAX_TRAFFIC_ENTRIES {
        let entry = meter.entry(&"/other".into(), version as i64, &table, start);
        assert_eq!(entry.is_some(), version < MAX_TRAFFIC_ENTRIES);
    }
    let series = meter
        .entry(&"/web".into(), NEW, &table, start)
        .unwrap()
        .series;
    assert_eq!(
        meter.take_report(start).unwrap().len(),
        MAX_TRAFFIC_ENTRIES + 1
    );
    let later = start + Duration::from_secs(3600);
    assert_eq!(meter.take_report(later), None);
    meter.entry(&"/other".into(), -1, &table, later).unwrap();
    assert_eq!(meter.take_report(later).unwrap().len(), 1);
    let again = meter.entry(&"/web".into(), NEW, &table, later).unwrap();
    assert_ne!(again.series, series);
}
