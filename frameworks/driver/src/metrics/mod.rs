//! Metrics of a process in the forms that Marathon and Chronos have them in: Dropwizard's JSON, and the text that
//! Prometheus reads.

mod meter;

pub use meter::{Meter, TICK_INTERVAL};

use http::StatusCode;
use serde_json::{Map, Value, json};
use std::{
    collections::BTreeMap,
    fmt::Write as _,
    sync::atomic::{AtomicU64, Ordering},
    time::Instant,
};

/// The type of the text for Prometheus.
pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Everything there is, by names that a prefix is put before.
#[derive(Debug)]
pub struct MetricsSnapshot<'a> {
    /// What is as it is now.
    pub gauges: Vec<(&'static str, f64)>,
    /// What only rises.
    pub counters: BTreeMap<String, u64>,
    /// How values are distributed, as Dropwizard writes it. Only as JSON.
    pub histograms: Map<String, Value>,
    /// How often things happen.
    pub meters: Vec<(&'static str, &'a Meter)>,
    /// Seconds since the process was started.
    pub uptime: f64,
}

/// What passes at a port.
#[derive(Debug)]
pub struct HttpMetrics {
    started: Instant,
    /// Answers by the first digit of their status.
    responses: [Meter; 5],
    /// Requests that have no answer yet.
    active: AtomicU64,
    /// Bytes that came in bodies.
    received_bytes: AtomicU64,
    /// Bytes that left in bodies.
    sent_bytes: AtomicU64,
}

const RESPONSE_METER_NAMES: [&str; 5] = [
    "http.responses.1xx.rate.meter",
    "http.responses.2xx.rate.meter",
    "http.responses.3xx.rate.meter",
    "http.responses.4xx.rate.meter",
    "http.responses.5xx.rate.meter",
];

/// A request that has no answer yet, or never will: clients go away.
#[derive(Debug)]
pub struct ActiveRequest<'a>(&'a HttpMetrics);

impl ActiveRequest<'_> {
    /// It has one, of so many bytes.
    pub fn record_response(self, status: StatusCode, bytes: u64) {
        let class = usize::from(status.as_u16() / 100).clamp(1, 5) - 1;
        self.0.responses[class].mark();
        self.0.sent_bytes.fetch_add(bytes, Ordering::Relaxed);
    }
}

impl Drop for ActiveRequest<'_> {
    fn drop(&mut self) {
        self.0.active.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Default for HttpMetrics {
    fn default() -> HttpMetrics {
        HttpMetrics {
            started: Instant::now(),
            responses: Default::default(),
            active: AtomicU64::new(0),
            received_bytes: AtomicU64::new(0),
            sent_bytes: AtomicU64::new(0),
        }
    }
}

impl HttpMetrics {
    /// A request came, with so many bytes.
    pub fn start_request(&self, bytes: u64) -> ActiveRequest<'_> {
        self.active.fetch_add(1, Ordering::Relaxed);
        self.received_bytes.fetch_add(bytes, Ordering::Relaxed);
        ActiveRequest(self)
    }

    /// Keeps rates up to date; never ends.
    pub async fn run_ticker(&self) {
        let mut ticks = tokio::time::interval(TICK_INTERVAL);
        loop {
            ticks.tick().await;
            self.responses.iter().for_each(Meter::tick);
        }
    }

    /// What was seen so far.
    pub fn snapshot(&self) -> MetricsSnapshot<'_> {
        let load = |it: &AtomicU64| it.load(Ordering::Relaxed);
        let uptime = self.started.elapsed().as_secs_f64();
        let sizes = [
            ("http.requests.size.counter.bytes", &self.received_bytes),
            ("http.responses.size.counter.bytes", &self.sent_bytes),
        ];
        MetricsSnapshot {
            gauges: vec![
                ("http.requests.active.gauge", load(&self.active) as f64),
                ("uptime.gauge.seconds", uptime),
            ],
            counters: sizes.map(|(it, size)| (it.to_owned(), load(size))).into(),
            histograms: Map::new(),
            meters: RESPONSE_METER_NAMES
                .into_iter()
                .zip(&self.responses)
                .collect(),
            uptime,
        }
    }
}

impl MetricsSnapshot<'_> {
    /// Per second since the start.
    fn mean_rate(&self, meter: &Meter) -> f64 {
        meter.count() as f64 / self.uptime.max(1.0)
    }

    /// In the layout of Dropwizard's metrics, with this before each name.
    pub fn to_json(&self, prefix: &str) -> Value {
        let prefixed = |name: &str| format!("{prefix}{name}");
        let gauges = self.gauges.iter();
        let gauges = gauges.map(|(name, value)| (prefixed(name), json!({ "value": value })));
        let counters = self.counters.iter();
        let counters = counters.map(|(name, count)| (prefixed(name), json!({ "count": count })));
        let histograms = self.histograms.iter();
        let histograms = histograms.map(|(name, it)| (prefixed(name), it.clone()));
        let meters = self.meters.iter().map(|(name, meter)| {
            let [one, five, fifteen] = meter.rates();
            let value = json!({
                "count": meter.count(),
                "m1_rate": one,
                "m5_rate": five,
                "m15_rate": fifteen,
                "mean_rate": self.mean_rate(meter),
                "units": "events/second",
            });
            (prefixed(name), value)
        });
        json!({
            "version": "4.0.0",
            "counters": counters.collect::<Map<_, _>>(),
            "gauges": gauges.collect::<Map<_, _>>(),
            "histograms": histograms.collect::<Map<_, _>>(),
            "meters": meters.collect::<Map<_, _>>(),
            "timers": {},
        })
    }

    /// For Prometheus, in whose names dots and dashes are `_`.
    pub fn to_prometheus(&self, prefix: &str) -> String {
        let mut text = String::new();
        let mut line = |name: &str, kind: &str, value: f64| {
            let name = format!("{prefix}{name}").replace(['.', '-'], "_");
            // Nothing fails that writes into a text.
            let _ = writeln!(text, "# TYPE {name} {kind}\n{name} {value}");
        };
        for (name, value) in &self.gauges {
            line(name, "gauge", *value);
        }
        for (name, count) in &self.counters {
            line(name, "counter", *count as f64);
        }
        for (name, meter) in &self.meters {
            let [one, five, fifteen] = meter.rates();
            for (part, value) in [
                ("count", meter.count() as f64),
                ("m1_rate", one),
                ("m5_rate", five),
                ("m15_rate", fifteen),
                ("mean_rate", self.mean_rate(meter)),
            ] {
                line(&format!("{name}.{part}"), "gauge", value);
            }
        }
        text
    }
}
