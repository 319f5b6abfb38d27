//! Reports the persistent volumes and their events to the leading master.

use crate::shell::{
    counters::AgentCounters, machine_thread::MachineInbox, master_links::MasterLinks,
    volumes::VolumeManager,
};
use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};
use tepui_protocol::link::{AgentMessage, agent_message::Kind};
use tepui_protocol::volumes::{MeasuredVolume, VolumeEvent, VolumeReport};
use tokio::{sync::watch, task::spawn_blocking, time::sleep};

/// Interval between looks for newly released volumes to measure, and between attempts to send.
const TICK: Duration = Duration::from_secs(1);
/// Maximum number of released volumes in a report. The newest are reported.
const MAX_RELEASED: usize = 2000;
/// Maximum number of events sent at once, so that they never fill the link's queue.
const MAX_EVENT_BURST: usize = 16;

/// Keeps the leading master informed of this agent's volumes.
pub(crate) struct VolumeReporter {
    /// `--usage_interval`.
    pub(crate) interval: Duration,
    pub(crate) inbox: MachineInbox,
    pub(crate) links: Arc<MasterLinks>,
    pub(crate) volumes: Arc<VolumeManager>,
    pub(crate) counters: Arc<AgentCounters>,
}

impl VolumeReporter {
    /// Runs until the agent exits. `measured` has the sizes of the existing volumes. A long scan
    /// does not delay a report.
    pub(crate) async fn run(self, measured: watch::Receiver<Vec<MeasuredVolume>>) {
        tokio::join!(self.measure_released(), self.report(measured));
    }

    async fn measure_released(&self) -> Option<()> {
        loop {
            sleep(TICK.min(self.interval)).await;
            let volumes = self.volumes.clone();
            spawn_blocking(move || volumes.released.measure())
                .await
                .ok()?;
        }
    }

    /// Returns whether a leader's link has taken the message.
    fn send(&self, kind: Kind) -> bool {
        self.links.try_broadcast(&AgentMessage { kind: Some(kind) })
    }

    async fn report(&self, mut measured: watch::Receiver<Vec<MeasuredVolume>>) -> Option<()> {
        let mut registered = self.links.watch_registered_master();
        // An agent that never has a volume sends nothing.
        let (mut sent, mut is_due) = (None, false);
        loop {
            let sizes = measured.borrow_and_update().clone();
            let report = self.build_report(sizes).await?;
            is_due |= report != *sent.as_ref().unwrap_or(&VolumeReport::default());
            if is_due && self.send(Kind::VolumeReport(report.clone())) {
                (sent, is_due) = (Some(report), false);
            }
            let released = &self.volumes.released;
            // A master drops the events of an agent that has not registered.
            if released.has_events() && self.inbox.view().await?.registered {
                let send =
                    |event: &VolumeEvent| self.send(Kind::VolumeEvent(event.to_message().into()));
                let _ = (0..MAX_EVENT_BURST).all(|_| released.send_event(send));
            }
            tokio::select! {
                () = released.changed.notified() => {}
                changed = measured.changed() => changed.ok()?,
                changed = registered.changed() => {
                    changed.ok()?;
                    is_due |= sent.is_some();
                }
                () = sleep(TICK), if is_due || released.has_events() => {}
            }
        }
    }

    /// Builds the report, and updates the metrics from it.
    async fn build_report(&self, measured: Vec<MeasuredVolume>) -> Option<VolumeReport> {
        let volumes = self.volumes.clone();
        let mut released = spawn_blocking(move || volumes.released.list()).await.ok()?;
        let bytes = released.iter().filter_map(|it| it.used_bytes);
        let bytes = bytes.fold(0, u64::saturating_add);
        let counters = &self.counters;
        counters.released_volume_bytes.store(bytes, Relaxed);
        (counters.released_volumes).store(released.len() as u64, Relaxed);
        released.truncate(MAX_RELEASED);
        Some(VolumeReport { measured, released })
    }
}
