//! Serves `/health` and the Prometheus metrics.

use axum::{Router, http::header, routing::get};
use parking_lot::Mutex;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tepui_autoscaler_machine::{NodePhase, Status};
use tepui_service::observability::prometheus::encoder::{
    self,
    MetricType::{self, Counter, Gauge},
};
use tokio::net::TcpListener;

const PHASES: [(NodePhase, &str); 5] = [
    (NodePhase::Starting, "starting"),
    (NodePhase::Running, "running"),
    (NodePhase::Draining, "draining"),
    (NodePhase::Resuming, "resuming"),
    (NodePhase::Removing, "removing"),
];

/// The values that the leader updates and the server reads.
#[derive(Clone, Default)]
pub(crate) struct Metrics(Arc<Mutex<MetricValues>>);

#[derive(Default)]
pub(crate) struct MetricValues {
    /// `None` on a standby.
    pub(crate) status: Option<Status>,
    /// The numbers of calls and of failed calls, by pool and action.
    pub(crate) provider_calls: BTreeMap<(String, &'static str), (u64, u64)>,
    pub(crate) observation_failures: u64,
    pub(crate) decisions: u64,
    pub(crate) decision_time: Duration,
}

impl Metrics {
    pub(crate) fn update<T>(&self, change: impl FnOnce(&mut MetricValues) -> T) -> T {
        change(&mut self.0.lock())
    }

    pub(crate) async fn serve(self, listener: TcpListener) {
        let metrics = move || {
            let content_type = [(header::CONTENT_TYPE, encoder::CONTENT_TYPE)];
            std::future::ready((content_type, self.update(|it| it.render())))
        };
        let router = Router::new()
            .route("/health", get(async || ()))
            .route("/metrics", get(metrics));
        // It never returns: failures to accept are retried.
        let _ = axum::serve(listener, router).await;
    }
}

/// The labels and the value of a sample.
type Sample<'a> = (Vec<(&'a str, &'a str)>, f64);

impl MetricValues {
    fn render(&self) -> String {
        let mut text = String::new();
        let mut write = |name: &str, kind: MetricType, help: &str, samples: Vec<Sample>| {
            let name = format!("tepui_autoscaler_{name}");
            encoder::write_header(&mut text, &name, kind, Some(help));
            for (labels, value) in samples {
                encoder::write_sample(&mut text, &name, &labels, value);
            }
        };
        let single = |value: u64| vec![(Vec::new(), value as f64)];
        let is_leader = single(self.status.is_some().into());
        write("leader", Gauge, "1 on the leader, else 0.", is_leader);
        let help = "Decisions, one for each observation of the cluster.";
        write("decisions_total", Counter, help, single(self.decisions));
        let time = vec![(Vec::new(), self.decision_time.as_secs_f64())];
        let help = "Time spent on decisions.";
        write("decision_seconds_total", Counter, help, time);
        let failures = single(self.observation_failures);
        let help = "Failed attempts to read the masters.";
        write("observation_failures_total", Counter, help, failures);

        let (mut calls, mut failures) = (Vec::new(), Vec::new());
        for ((pool, action), (count, failed)) in &self.provider_calls {
            let labels = vec![("pool", pool.as_str()), ("action", *action)];
            calls.push((labels.clone(), *count as f64));
            failures.push((labels, *failed as f64));
        }
        let help = "Provider calls that have ended.";
        write("provider_calls_total", Counter, help, calls);
        let help = "Provider calls that have failed.";
        write("provider_failures_total", Counter, help, failures);

        if let Some(status) = &self.status {
            let (mut nodes, mut limits) = (Vec::new(), Vec::new());
            for pool in &status.pools {
                let label = ("pool", pool.name.as_str());
                limits.push((vec![label], pool.max.into()));
                for (phase, name) in PHASES {
                    let count = pool.nodes.iter().filter(|it| it.state == phase).count();
                    nodes.push((vec![label, ("state", name)], count as f64));
                }
            }
            write("nodes", Gauge, "Nodes by pool and state.", nodes);
            write("max_nodes", Gauge, "The maximum size of a pool.", limits);
            let help = "Pending instances that wait for a new node.";
            write("waiting_instances", Gauge, help, single(status.waiting));
            let help = "Pending instances that no node is requested for.";
            write("unmet_instances", Gauge, help, single(status.unmet));
            let warnings = single(status.warnings.len() as u64);
            write("warnings", Gauge, "Warnings in the status.", warnings);
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metric_reference_is_current() {
        let values = MetricValues {
            status: Some(Status {
                pools: vec![Default::default()],
                ..Status::default()
            }),
            provider_calls: [(("pool".to_owned(), "create"), (1, 0))].into(),
            ..MetricValues::default()
        };
        let table = tepui_format_test::metrics_table(&values.render(), &[]);
        tepui_format_test::assert_generated("docs/reference/metrics.md", "autoscaler", &table);
    }
}
