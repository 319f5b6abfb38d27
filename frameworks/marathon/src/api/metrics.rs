//! Metrics, under the names that Marathon uses since 1.7.
//!
//! Marathon's JVM metrics and the timers of its internal components have no equivalent.

use parking_lot::{Mutex, MutexGuard};
use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicU64, Ordering},
    time::Instant,
};
use tepui_framework_runtime::{
    LeaderLocation, SchedulerHandle,
    metrics::{HttpMetrics, MetricsSnapshot},
};
use tepui_marathon_machine::{
    MarathonScheduler, event::MarathonEvent, instance::Condition, release::ReleasePhase,
    state::SchedulerView,
};

/// The counters of this process.
#[derive(Default)]
pub(super) struct MarathonMetrics {
    pub(super) http: HttpMetrics,
    /// Bytes sent on event streams.
    pub(super) event_stream_bytes: AtomicU64,
    term: Mutex<TermCounters>,
}

/// Counters of the current leader term.
#[derive(Default)]
struct TermCounters {
    leader_since: Option<Instant>,
    counts: BTreeMap<String, u64>,
}

impl MarathonMetrics {
    fn lock_term(&self) -> MutexGuard<'_, TermCounters> {
        self.term.lock()
    }

    /// Counts scheduler events. Never returns.
    pub(super) async fn collect(&self, handle: &SchedulerHandle<MarathonScheduler>) {
        let count_events = async {
            loop {
                // Read the leader before subscribing, so that any later change ends the wait below.
                let location = handle.leader_location();
                let Some(mut events) = handle.subscribe_events(None) else {
                    *self.lock_term() = TermCounters::default();
                    handle.wait_for_leader_change(&location).await;
                    continue;
                };
                self.lock_term()
                    .leader_since
                    .get_or_insert_with(Instant::now);
                while let Some((_, note)) = events.next().await {
                    self.record_event(&note.event);
                }
                if handle.leader_location() != LeaderLocation::Local {
                    *self.lock_term() = TermCounters::default();
                }
            }
        };
        tokio::join!(self.http.run_ticker(), count_events);
    }

    fn record_event(&self, event: &MarathonEvent) {
        let name = match event {
            MarathonEvent::GroupChanged(..) => "deployments.counter".to_owned(),
            MarathonEvent::InstanceChanged(_, Condition::Provisioned) => {
                "tasks.launched.counter".to_owned()
            }
            MarathonEvent::StatusUpdate(_, state, _)
            | MarathonEvent::ContainerStatusUpdate(_, state, ..) => {
                let state = state.to_ascii_lowercase().replace('_', "-");
                format!("mesos.task-updates.{state}.counter")
            }
            _ => return,
        };
        *self.lock_term().counts.entry(name).or_default() += 1;
    }

    /// Returns the current values of all metrics.
    pub(super) fn snapshot(&self, view: &SchedulerView, streams: usize) -> MetricsSnapshot<'_> {
        let state = &view.state;
        let (mut running, mut staged, mut killing, mut unreachable) = (0.0, 0.0, 0.0, 0.0);
        let instances = state.instances.values().flat_map(|it| it.values());
        for instance in instances {
            match instance.condition {
                Condition::Running => running += 1.0,
                Condition::Provisioned | Condition::Staging | Condition::Starting => staged += 1.0,
                _ => {}
            }
            killing += f64::from(instance.is_restarting);
            unreachable += f64::from(instance.condition.is_unreachable());
        }
        let pods = state.apps.values().filter(|it| it.is_pod()).count();
        let releases = |is_in: fn(&ReleasePhase) -> bool| {
            state
                .releases
                .values()
                .filter(|it| is_in(&it.phase))
                .count() as f64
        };
        let missing = view
            .queue
            .values()
            .flat_map(|queued| &queued.missing_volume);
        let without_volume: usize = missing.map(|volume| volume.waiting_instances).sum();
        let term = self.lock_term();
        let leader_seconds = term
            .leader_since
            .map_or(0.0, |it| it.elapsed().as_secs_f64());
        let mut metrics = self.http.snapshot();
        metrics.gauges.extend([
            ("apps.active.gauge", (state.apps.len() - pods) as f64),
            ("deployments.active.gauge", state.deployments.len() as f64),
            ("groups.active.gauge", state.groups.len() as f64),
            ("http.event-streams.active.gauge", streams as f64),
            ("instances.inflight-kills.gauge", killing),
            ("instances.orphaned.gauge", view.orphans.len() as f64),
            ("instances.running.gauge", running),
            ("instances.staged.gauge", staged),
            ("instances.unreachable.gauge", unreachable),
            ("instances.waiting-for-volume.gauge", without_volume as f64),
            ("leadership.duration.gauge.seconds", leader_seconds),
            ("moves.active.gauge", view.moves.len() as f64),
            ("pods.active.gauge", pods as f64),
            (
                "releases.canary.gauge",
                releases(|it| matches!(it, ReleasePhase::Canary(_))),
            ),
            (
                "releases.pre-deploy.gauge",
                releases(|it| matches!(it, ReleasePhase::PreDeploy(_))),
            ),
            (
                "releases.resize.gauge",
                releases(|it| matches!(it, ReleasePhase::Resize(_))),
            ),
        ]);
        let counters = &mut metrics.counters;
        counters.extend(term.counts.clone());
        counters.entry("deployments.counter".into()).or_default();
        counters.entry("tasks.launched.counter".into()).or_default();
        let decisions = view.autoscale_decisions;
        counters.insert("autoscale.decisions.counter".to_owned(), decisions);
        counters.insert("moves.finished.counter".into(), view.ended_moves.finished);
        counters.insert("moves.failed.counter".into(), view.ended_moves.failed);
        let event_stream_bytes = self.event_stream_bytes.load(Ordering::Relaxed);
        let name = "http.responses.event-stream.size.counter.bytes";
        counters.insert(name.to_owned(), event_stream_bytes);
        metrics
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::StatusCode;

    /// Existing Marathon dashboards depend on these names.
    #[test]
    fn metric_names_match_marathon() {
        let metrics = MarathonMetrics::default();
        metrics
            .http
            .start_request(3)
            .record_response(StatusCode::NOT_FOUND, 5);
        let view = SchedulerView::default();
        let json = metrics.snapshot(&view, 2).to_json("marathon.");
        let streams = &json["gauges"]["marathon.http.event-streams.active.gauge"];
        assert_eq!(streams["value"], 2.0);
        let client_errors = &json["meters"]["marathon.http.responses.4xx.rate.meter"];
        assert_eq!(client_errors["count"], 1);
        let text = metrics.snapshot(&view, 0).to_prometheus("marathon.");
        for line in [
            "# TYPE marathon_apps_active_gauge gauge\nmarathon_apps_active_gauge 0\n",
            "# TYPE marathon_deployments_counter counter\nmarathon_deployments_counter 0\n",
            "\nmarathon_http_responses_4xx_rate_meter_count 1\n",
        ] {
            assert!(text.contains(line), "{line}: {text}");
        }
    }

    #[test]
    fn metric_reference_is_current() {
        let descriptions = [
            ("apps_active", "Apps."),
            ("pods_active", "Pods."),
            ("groups_active", "Groups."),
            ("deployments_active", "Deployments in progress."),
            (
                "deployments_counter",
                "Deployments started under this leader.",
            ),
            ("event_streams_active", "Open event streams."),
            ("event_stream_size", "Bytes sent on event streams."),
            (
                "inflight_kills",
                "Instances that are being killed for a restart.",
            ),
            (
                "instances_orphaned",
                "Instances without a record whose tasks or volumes are kept.",
            ),
            (
                "instances_waiting_for_volume",
                "Instances that cannot start because the agent of their volume is away.",
            ),
            (
                "moves_active",
                "Instances that are being moved by `tepui volume move` or a rebalance.",
            ),
            ("moves_finished", "Moves finished under this leader."),
            (
                "moves_failed",
                "Moves that were canceled, or whose client was lost, under this leader.",
            ),
            ("instances_running", "Running instances."),
            (
                "releases_canary",
                "Services whose canaries wait for a decision.",
            ),
            (
                "releases_pre_deploy",
                "Services that wait for their `preDeploy` command.",
            ),
            (
                "releases_resize",
                "Services that wait for room on the agent of a volume.",
            ),
            (
                "instances_unreachable",
                "Instances whose agent is unreachable.",
            ),
            (
                "instances_staged",
                "Instances that are launched but not yet running.",
            ),
            (
                "leadership_duration",
                "Time since this process became the leader.",
            ),
            ("tasks_launched", "Instances launched under this leader."),
            (
                "autoscale_decisions",
                "Scaling decisions of service autoscaling.",
            ),
        ];
        let metrics = MarathonMetrics::default();
        let output = metrics
            .snapshot(&SchedulerView::default(), 0)
            .to_prometheus("marathon.");
        let descriptions = [&descriptions[..], HttpMetrics::DESCRIPTIONS].concat();
        let table = tepui_format_test::metrics_table(&output, &descriptions);
        tepui_format_test::assert_generated("docs/reference/metrics.md", "marathon", &table);
    }
}
