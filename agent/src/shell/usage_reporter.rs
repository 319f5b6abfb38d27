//! Measures what is used here, by the machine and by each container, and tells the master that leads: for people
//! who look at lists. Nothing is decided by it, so what does not arrive is not sent again; a new leader is told
//! at once.

use crate::{
    api::context::statistics,
    render::containers::running,
    shell::{machine_thread::Inbox, master_links::Links},
};
use futures_util::{StreamExt, stream};
use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};
use tepui_agent_machine::model::wire::ResourceStatistics;
use tepui_containerizer::Containerizer;
use tepui_server::{
    proto::tepui::agent::v1::{AgentMessage, ContainerUsage, Measured, Usage, agent_message::Kind},
    system::{self, Work},
};
use tokio::time::sleep_until;

/// Containers asked at the same time.
const ASKED_AT_ONCE: usize = 4;
/// What processors do is known from the second time on, which comes early.
const FIRST: Duration = Duration::from_secs(3);

/// What is measured, and how often.
pub(crate) struct Meter {
    pub(crate) interval: Duration,
    pub(crate) inbox: Inbox,
    pub(crate) containerizer: Containerizer,
    pub(crate) links: Arc<Links>,
    /// Of whose disk it is told.
    pub(crate) work_dir: PathBuf,
}

impl Meter {
    /// For as long as the agent lives.
    pub(crate) async fn run(self) {
        let mut rates = Rates::default();
        let mut registered = self.links.registered_on();
        let mut due = Instant::now();
        let mut interval = FIRST.min(self.interval);
        let mut newest = None;
        loop {
            tokio::select! {
                () = sleep_until(due.into()) => {
                    let Some(usage) = self.measure(&mut rates).await else {
                        return;
                    };
                    newest = Some(usage);
                    due = Instant::now() + interval;
                    interval = self.interval;
                }
                // Whoever leads now knows nothing yet.
                changed = registered.changed() => if changed.is_err() {
                    return;
                },
            }
            if let Some(usage) = &newest {
                let kind = Some(Kind::Usage(usage.clone()));
                self.links.tell(&AgentMessage { kind });
            }
        }
    }

    /// Nothing once the agent has ended.
    async fn measure(&self, rates: &mut Rates) -> Option<Usage> {
        let view = self.inbox.view().await?;
        let running: Vec<_> = running(&view)
            .map(|it| it.task.container_id.clone())
            .collect();
        let asked = running.into_iter().map(|id| async {
            let found = statistics(&self.containerizer, &id).await?;
            Some((id, found))
        });
        let answers = stream::iter(asked).buffered(ASKED_AT_ONCE);
        let found = answers.filter_map(std::future::ready).collect().await;
        let work_dir = self.work_dir.clone();
        // A disk that does not answer must hold up nothing else.
        let disk = tokio::task::spawn_blocking(move || {
            let found = rustix::fs::statvfs(&work_dir).ok()?;
            let used = found.f_blocks.checked_sub(found.f_bfree)?;
            Some(used.saturating_mul(found.f_frsize))
        });
        Some(Usage {
            at: system::now(),
            machine: Some(Measured {
                cpus: rates.of_machine(Work::now()),
                mem: system::memory_used(),
                disk: disk.await.ok().flatten(),
            }),
            containers: rates.of_containers(found),
        })
    }
}

/// What was seen the last time.
#[derive(Debug, Default)]
struct Rates {
    machine: Option<Work>,
    /// When, and seconds of processor time until then.
    containers: BTreeMap<String, (f64, f64)>,
}

impl Rates {
    fn of_machine(&mut self, now: Option<Work>) -> Option<f32> {
        let before = std::mem::replace(&mut self.machine, now);
        Some(now?.since(before?)? as f32)
    }

    fn of_containers(&mut self, found: Vec<(String, ResourceStatistics)>) -> Vec<ContainerUsage> {
        let before = std::mem::take(&mut self.containers);
        let usages = found.into_iter().map(|(container_id, it)| {
            let used = it.cpus_user_time_secs.zip(it.cpus_system_time_secs);
            let now = used.map(|(user, system)| (it.timestamp, user + system));
            let rate = now
                .zip(before.get(&container_id))
                .map(|(now, before)| (now.1 - before.1) / (now.0 - before.0));
            if let Some(now) = now {
                self.containers.insert(container_id.clone(), now);
            }
            ContainerUsage {
                container_id,
                measured: Some(Measured {
                    // Clocks that stand or go back say nothing.
                    cpus: rate
                        .filter(|it| it.is_finite() && *it >= 0.0)
                        .map(|it| it as f32),
                    mem: it.mem_rss_bytes.or(it.mem_total_bytes),
                    disk: None,
                }),
            }
        });
        usages.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn processors_are_known_from_the_second_time_on() {
        let mut rates = Rates::default();
        let mut look = |at: f64, used: f64| {
            let statistics = ResourceStatistics {
                timestamp: at,
                cpus_user_time_secs: Some(used),
                cpus_system_time_secs: Some(1.0),
                mem_rss_bytes: Some(5),
                ..Default::default()
            };
            let found = rates.of_containers(vec![("c".to_owned(), statistics)]);
            let measured = found[0].measured.unwrap_or_default();
            assert_eq!(measured.mem, Some(5));
            measured.cpus
        };
        assert_eq!(look(10.0, 7.0), None);
        assert_eq!(look(20.0, 12.0), Some(0.5));
        // The same moment again, and a counter that began anew.
        assert_eq!(look(20.0, 12.0), None);
        assert_eq!(look(30.0, 1.0), None);
        assert_eq!(look(40.0, 31.0), Some(3.0));
    }
}
