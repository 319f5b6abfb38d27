//! Metrics under the names that Marathon has had since 1.7.
//!
//! What a Java machine has, and how long Marathon's own parts take, has no counterpart here.

use std::{
    collections::BTreeMap,
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Instant,
};
use tepui_driver::{
    Handle, Place,
    metrics::{Metrics, Traffic},
};
use tepui_marathon_machine::{Services, instance::Condition, event::Event, state::View};

/// What the process has counted.
#[derive(Default)]
pub(super) struct Tally {
    pub(super) traffic: Traffic,
    /// Bytes of events.
    pub(super) streamed: AtomicU64,
    reign: Mutex<Reign>,
}

/// What has happened since this process leads.
#[derive(Default)]
struct Reign {
    since: Option<Instant>,
    counts: BTreeMap<String, u64>,
}

impl Tally {
    fn reign(&self) -> MutexGuard<'_, Reign> {
        self.reign.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts what happens; never ends.
    pub(super) async fn follow(&self, handle: &Handle<Services>) {
        let reigns = async {
            loop {
                // Looked at first: what changes after it ends the wait below.
                let place = handle.place();
                let Some(mut notes) = handle.notes(None) else {
                    *self.reign() = Reign::default();
                    handle.changed(&place).await;
                    continue;
                };
                self.reign().since.get_or_insert_with(Instant::now);
                while let Some((_, note)) = notes.next().await {
                    self.happened(&note.event);
                }
                if handle.place() != Place::Here {
                    *self.reign() = Reign::default();
                }
            }
        };
        tokio::join!(self.traffic.follow(), reigns);
    }

    fn happened(&self, event: &Event) {
        let name = match event {
            Event::GroupChanged(..) => "deployments.counter".to_owned(),
            Event::InstanceChanged(_, Condition::Provisioned) => {
                "tasks.launched.counter".to_owned()
            }
            Event::Status(_, state, _) => {
                let state = state.to_ascii_lowercase().replace('_', "-");
                format!("mesos.task-updates.{state}.counter")
            }
            _ => return,
        };
        *self.reign().counts.entry(name).or_default() += 1;
    }

    /// Everything that is known now.
    pub(super) fn metrics(&self, view: &View, streams: usize) -> Metrics<'_> {
        let state = &view.state;
        let (mut running, mut staged, mut ending) = (0.0, 0.0, 0.0);
        let instances = state.instances.values().flat_map(|it| it.values());
        for instance in instances {
            match instance.condition {
                Condition::Running => running += 1.0,
                Condition::Provisioned | Condition::Staging | Condition::Starting => staged += 1.0,
                _ => {}
            }
            ending += f64::from(instance.is_ending);
        }
        let reign = self.reign();
        let leads = reign.since.map_or(0.0, |it| it.elapsed().as_secs_f64());
        let mut metrics = self.traffic.metrics();
        metrics.gauges.extend([
            ("apps.active.gauge", state.apps.len() as f64),
            ("deployments.active.gauge", state.deployments.len() as f64),
            ("groups.active.gauge", state.groups.len() as f64),
            ("http.event-streams.active.gauge", streams as f64),
            ("instances.inflight-kills.gauge", ending),
            ("instances.running.gauge", running),
            ("instances.staged.gauge", staged),
            ("leadership.duration.gauge.seconds", leads),
            ("pods.active.gauge", 0.0),
        ]);
        let counters = &mut metrics.counters;
        counters.extend(reign.counts.clone());
        counters.entry("deployments.counter".into()).or_default();
        counters.entry("tasks.launched.counter".into()).or_default();
        let streamed = self.streamed.load(Ordering::Relaxed);
        let name = "http.responses.event-stream.size.counter.bytes";
        counters.insert(name.to_owned(), streamed);
        metrics
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::StatusCode;

    /// Dashboards of Marathon look for these.
    #[test]
    fn metrics_have_marathons_names() {
        let tally = Tally::default();
        tally.traffic.asked(3).answered(StatusCode::NOT_FOUND, 5);
        let view = View::default();
        let json = tally.metrics(&view, 2).json("marathon.");
        let streams = &json["gauges"]["marathon.http.event-streams.active.gauge"];
        assert_eq!(streams["value"], 2.0);
        let refused = &json["meters"]["marathon.http.responses.4xx.rate.meter"];
        assert_eq!(refused["count"], 1);
        let text = tally.metrics(&view, 0).text("marathon.");
        for line in [
            "# TYPE marathon_apps_active_gauge gauge\nmarathon_apps_active_gauge 0\n",
            "# TYPE marathon_deployments_counter counter\nmarathon_deployments_counter 0\n",
            "\nmarathon_http_responses_4xx_rate_meter_count 1\n",
        ] {
            assert!(text.contains(line), "{line}: {text}");
        }
    }
}
