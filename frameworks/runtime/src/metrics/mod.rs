//! Process metrics in the formats that Marathon and Chronos use: Dropwizard JSON and Prometheus
//! text.

mod meter;

pub use meter::{Meter, TICK_INTERVAL};
pub use tepui_service::observability::prometheus::CONTENT_TYPE;

use http::StatusCode;
use serde_json::{Map, Value, json};
use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicU64, Ordering},
    time::Instant,
};
use tepui_service::observability::prometheus::encoder::{self, MetricType};

/// The current values of all metrics. A prefix is added to the names when they are rendered.
#[derive(Debug)]
pub struct MetricsSnapshot<'a> {
    /// Instantaneous values.
    pub gauges: Vec<(&'static str, f64)>,
    /// Monotonically increasing counts.
    pub counters: BTreeMap<String, u64>,
    /// Histograms in Dropwizard's format. They appear only in the JSON output.
    pub histograms: Map<String, Value>,
    /// Event rates.
    pub meters: Vec<(&'static str, &'a Meter)>,
    /// Seconds since the process started.
    pub uptime: f64,
}

/// Request and response metrics of an HTTP port.
#[derive(Debug)]
pub struct HttpMetrics {
    started: Instant,
    /// Response meters by status class, 1xx to 5xx.
    responses: [Meter; 5],
    /// The number of requests in progress.
    active: AtomicU64,
    /// Total bytes of request bodies.
    received_bytes: AtomicU64,
    /// Total bytes of response bodies.
    sent_bytes: AtomicU64,
}

const RESPONSE_METER_NAMES: [&str; 5] = [
    "http.responses.1xx.rate.meter",
    "http.responses.2xx.rate.meter",
    "http.responses.3xx.rate.meter",
    "http.responses.4xx.rate.meter",
    "http.responses.5xx.rate.meter",
];

/// A guard that counts a request as active until it is dropped, even if the client disconnects
/// before the response.
#[derive(Debug)]
pub struct ActiveRequest<'a>(&'a HttpMetrics);

impl ActiveRequest<'_> {
    /// Records the response's status and body size.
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
    /// The manual's description of each metric, by a part of its Prometheus name.
    pub const DESCRIPTIONS: &[(&str, &str)] = &[
        ("http_requests_active", "Requests in progress."),
        ("http_requests_size", "Bytes of request bodies."),
        ("http_responses_size", "Bytes of response bodies."),
        ("rate_meter_count", "Responses by status class."),
        ("m1_rate", "Responses per second, averaged over a minute."),
        ("m5_rate", "Responses per second, averaged over 5 minutes."),
        (
            "m15_rate",
            "Responses per second, averaged over 15 minutes.",
        ),
        (
            "mean_rate",
            "Responses per second since the process started.",
        ),
        ("uptime", "Time since the process started."),
    ];

    /// Records a request with a body of `bytes` bytes, and returns its guard.
    pub fn start_request(&self, bytes: u64) -> ActiveRequest<'_> {
        self.active.fetch_add(1, Ordering::Relaxed);
        self.received_bytes.fetch_add(bytes, Ordering::Relaxed);
        ActiveRequest(self)
    }

    /// Updates the meters' rates every [`TICK_INTERVAL`]. Never returns.
    pub async fn run_ticker(&self) {
        let mut ticks = tokio::time::interval(TICK_INTERVAL);
        loop {
            ticks.tick().await;
            self.responses.iter().for_each(Meter::tick);
        }
    }

    /// Returns the current values.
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
    /// Returns a meter's mean rate per second since the process started.
    fn mean_rate(&self, meter: &Meter) -> f64 {
        meter.count() as f64 / self.uptime.max(1.0)
    }

    /// Renders the metrics as Dropwizard JSON, with `prefix` before each name.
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

    /// Renders the metrics as Prometheus text, replacing dots and dashes in names with `_`.
    pub fn to_prometheus(&self, prefix: &str) -> String {
        let mut text = String::new();
        let mut line = |name: &str, kind: MetricType, value: f64| {
            let name = format!("{prefix}{name}").replace(['.', '-'], "_");
            encoder::write_header(&mut text, &name, kind, None);
            encoder::write_sample(&mut text, &name, &[], value);
        };
        for (name, value) in &self.gauges {
            line(name, MetricType::Gauge, *value);
        }
        for (name, count) in &self.counters {
            line(name, MetricType::Counter, *count as f64);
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
                line(&format!("{name}.{part}"), MetricType::Gauge, value);
            }
        }
        text
    }
}
