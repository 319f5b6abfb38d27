//! Scans the disk from time to time, and evicts the containers that the [`DiskLedger`] names: for
//! their team's limit, and when the [reclaimer](super::disk_reclaimer) has nothing left to delete.

use crate::{
    resources::{disk_space, file_system},
    shell::{
        agent_reserve::AgentReserve,
        conditions::DISK_INTERVAL,
        counters::AgentCounters,
        disk_reclaimer::{has_room, monitored_dirs},
        disk_scan::{EngineVolumes, ScanInput},
        gc::SandboxCollector,
        machine_thread::MachineInbox,
        master_links::MasterLinks,
    },
};
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};
use tepui_agent_machine::disk_ledger::{Cause, DiskLedger, Eviction, TeamLimit, VolumeRefills};
use tepui_containerizer::{Containerizer, sandbox};
use tepui_protocol::{
    link::{AgentMessage, TeamDiskReport, TeamDiskUsage, agent_message::Kind},
    volumes::MeasuredVolume,
};
use tepui_service::{auth::acls::Authorizer, reload::Reloadable};
use tokio::{
    sync::{mpsc, oneshot, watch},
    task::spawn_blocking,
    time::{Instant, sleep, sleep_until, timeout},
};

/// A scan competes with the tasks for the disk, so a regular one waits at least this many times as
/// long as the last one took,
const REGULAR_PAUSE_FACTOR: u32 = 100;
/// one after a loss of free space this many times,
const EARLY_PAUSE_FACTOR: u32 = 20;
/// and one under pressure this many times.
const URGENT_PAUSE_FACTOR: u32 = 4;
/// While teams are on, the loss of this much free space starts a scan early.
const EARLY_SCAN_BYTES: u64 = 16 << 20;
/// How long a scan waits for the leader to state the teams' limits.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// How long an evicted container may take to free its space, before others' files are deleted.
const EVICTION_TIME: Duration = Duration::from_secs(10);

/// Asks for a scan because of disk pressure.
pub(crate) struct ScanRequest {
    /// The directories on whose file systems nothing is left to delete.
    pub(super) exhausted_dirs: Vec<PathBuf>,
    /// Receives whether an evicted container is about to free space.
    pub(super) done: oneshot::Sender<bool>,
}

/// Watches the disk in the background.
pub(crate) struct DiskWatcher {
    /// The shortest interval between regular scans.
    pub(crate) interval: Duration,
    pub(crate) inbox: MachineInbox,
    pub(crate) links: Arc<MasterLinks>,
    pub(crate) containerizer: Containerizer,
    pub(crate) collector: Arc<SandboxCollector>,
    pub(crate) counters: Arc<AgentCounters>,
    pub(crate) rules: Reloadable<Authorizer>,
    pub(crate) work_dir: PathBuf,
    pub(crate) reserve: Arc<AgentReserve>,
    pub(crate) refills: Arc<Mutex<VolumeRefills>>,
    /// Receives the sizes of the persistent volumes.
    pub(crate) volume_sizes: watch::Sender<Vec<MeasuredVolume>>,
}

/// What the watcher knows from earlier scans.
struct History {
    ledger: DiskLedger,
    engine_volumes: EngineVolumes,
    /// The sandboxes of evicted containers that wait for deletion, with the time of the eviction.
    evicted: BTreeMap<PathBuf, Instant>,
    /// Whether a container that was being killed still ran.
    has_dying: bool,
    has_reported: bool,
    scanned_at: Instant,
    scan_time: Duration,
    /// The most free space since the last scan.
    free_bytes: u64,
}

impl DiskWatcher {
    /// Runs until the agent exits.
    pub(crate) async fn run(self, mut requests: mpsc::Receiver<ScanRequest>) -> Option<()> {
        let mut history = History {
            ledger: DiskLedger::default(),
            engine_volumes: EngineVolumes::new(),
            evicted: BTreeMap::new(),
            has_dying: false,
            has_reported: false,
            scanned_at: Instant::now(),
            scan_time: Duration::ZERO,
            free_bytes: 0,
        };
        let mut are_names_hidden = false;
        self.scan(&mut history).await?;
        loop {
            if !are_names_hidden && self.has_teams() {
                are_names_hidden = self.hide_names().await;
            }
            tokio::select! {
                request = requests.recv() => self.serve(request?, &mut history).await?,
                () = sleep(DISK_INTERVAL.min(self.interval)) => {}
            }
            if self.is_scan_due(&mut history).await? {
                self.scan(&mut history).await?;
            }
            let (collector, mut evicted) = (self.collector.clone(), history.evicted);
            let delete = move || {
                evicted.retain(|sandbox, _| !collector.delete_if_ended(sandbox));
                evicted
            };
            history.evicted = spawn_blocking(delete).await.ok()?;
        }
    }

    fn has_teams(&self) -> bool {
        self.rules.current().teams().is_some()
    }

    /// Returns whether it has succeeded. On a full disk, it may not.
    async fn hide_names(&self) -> bool {
        let work_dir = self.work_dir.clone();
        let hidden = spawn_blocking(move || sandbox::hide_names(&work_dir)).await;
        hidden.is_ok_and(|result| result.is_ok())
    }

    async fn is_scan_due(&self, history: &mut History) -> Option<bool> {
        let pause = history.scanned_at.elapsed();
        if pause >= self.interval.max(history.scan_time * REGULAR_PAUSE_FACTOR) {
            return Some(true);
        }
        if !self.has_teams() || pause < history.scan_time * EARLY_PAUSE_FACTOR {
            return Some(false);
        }
        let dirs = monitored_dirs(&self.containerizer, &self.work_dir);
        let free = spawn_blocking(move || free_bytes(&dirs)).await.ok()?;
        history.free_bytes = history.free_bytes.max(free);
        Some(history.free_bytes - free >= EARLY_SCAN_BYTES)
    }

    async fn serve(&self, request: ScanRequest, history: &mut History) -> Option<()> {
        if self.has_teams() || !request.exhausted_dirs.is_empty() {
            sleep_until(history.scanned_at + history.scan_time * URGENT_PAUSE_FACTOR).await;
            self.scan(history).await?;
        }
        for dir in request.exhausted_dirs {
            self.relieve(dir, history).await?;
        }
        let is_freeing = (history.evicted.values()).any(|since| since.elapsed() < EVICTION_TIME);
        // The reclaimer may have stopped waiting.
        let _ = request.done.send(is_freeing);
        Some(())
    }

    /// Measures everything, and enforces the teams' limits.
    async fn scan(&self, history: &mut History) -> Option<()> {
        let view = self.inbox.view().await?;
        let containers = self.containerizer.list_files().await;
        history.has_dying = (containers.iter()).any(|files| files.is_killed && !files.has_ended);
        let (rules, work_dir) = (self.rules.current(), self.work_dir.clone());
        let dirs = monitored_dirs(&self.containerizer, &work_dir);
        let mut engine_volumes = std::mem::take(&mut history.engine_volumes);
        let start = Instant::now();
        let measure = move || {
            let input = ScanInput {
                view: &view,
                containers: &containers,
                directory: rules.teams(),
                work_dir: &work_dir,
                monitored_dirs: &dirs,
            };
            (
                free_bytes(&dirs),
                input.measure(&mut engine_volumes),
                engine_volumes,
            )
        };
        let (free, (scan, volume_sizes), engine_volumes) = spawn_blocking(measure).await.ok()?;
        (history.free_bytes, history.engine_volumes) = (free, engine_volumes);
        (history.scanned_at, history.scan_time) = (Instant::now(), start.elapsed());
        self.volume_sizes.send_replace(volume_sizes);
        history.ledger.record(scan);
        let limits = self.exchange_team_usage(history).await;
        let overfull = history.ledger.overfull_volumes(&limits);
        self.refills.lock().retain(&overfull);
        for eviction in history.ledger.enforce_limits(&limits) {
            if let Some(volume) = &eviction.volume {
                self.refills.lock().record_eviction(volume);
            }
            self.evict(&eviction, history);
        }
        Some(())
    }

    /// Reports the teams' usage to the leader, and returns the limits that a leader stated last.
    async fn exchange_team_usage(&self, history: &mut History) -> BTreeMap<String, TeamLimit> {
        let usage = history.ledger.team_bytes().into_iter();
        let teams =
            Vec::from_iter(usage.map(|(team, used_bytes)| TeamDiskUsage { team, used_bytes }));
        let mut answers = self.links.team_disk_limits.subscribe();
        if std::mem::replace(&mut history.has_reported, !teams.is_empty()) || !teams.is_empty() {
            let kind = Some(Kind::TeamDiskReport(TeamDiskReport { teams }));
            if self.links.try_broadcast(&AgentMessage { kind }) {
                let _ = timeout(ANSWER_TIMEOUT, answers.changed()).await;
            }
        }
        let answer = answers.borrow();
        let limits = answer.teams.iter().map(|stated| {
            let limit = TeamLimit {
                limit_bytes: stated.limit_bytes,
                elsewhere_bytes: stated.elsewhere_bytes,
            };
            (stated.team.clone(), limit)
        });
        limits.collect()
    }

    /// Evicts from the file system of `dir`. With nobody to evict, it shares the reserve.
    async fn relieve(&self, dir: PathBuf, history: &mut History) -> Option<()> {
        let (collector, work_dir) = (self.collector.clone(), self.work_dir.clone());
        let measure = move || {
            // Containers may have been removed during the scan.
            collector.collect_until(|| has_room(&work_dir));
            file_system(&dir)
        };
        if let Some((device, space)) = spawn_blocking(measure).await.ok()? {
            for eviction in history.ledger.relieve(device, space) {
                self.evict(&eviction, history);
            }
        }
        if !history.has_dying {
            let reserve = self.reserve.clone();
            spawn_blocking(move || reserve.share_if_full()).await.ok()?;
        }
        Some(())
    }

    fn evict(&self, eviction: &Eviction, history: &mut History) {
        let (id, explanation) = (&eviction.container_id, explain(eviction));
        if !(self.containerizer).evict(id, eviction.used, eviction.allowed, explanation) {
            return;
        }
        self.counters.evictions.fetch_add(1, Relaxed);
        history.has_dying = true;
        // Otherwise, a service that fails in this way again and again would fill the disk.
        let sandbox = (self.collector.sandbox_of(id)).filter(|_| eviction.volume.is_none());
        history
            .evicted
            .extend(sandbox.map(|sandbox| (sandbox, Instant::now())));
    }
}

/// Returns the free space of the file systems of `dirs`. One that has several counts as often.
fn free_bytes(dirs: &[PathBuf]) -> u64 {
    let spaces = dirs.iter().filter_map(|dir| disk_space(dir));
    spaces.fold(0, |total, space| total.saturating_add(space.free.bytes))
}

/// Returns the message of an evicted task's last status.
fn explain(eviction: &Eviction) -> String {
    let megabytes = |bytes: u64| format!("{} MB", bytes.div_ceil(1 << 20));
    let reason = match &eviction.cause {
        Cause::Bytes => "Evicted under disk pressure: the agent's disk is nearly full".to_owned(),
        Cause::Inodes => {
            "Evicted under disk pressure: the agent's disk is nearly out of inodes".to_owned()
        }
        Cause::Team {
            name,
            used_bytes,
            limit_bytes,
        } => format!(
            "Evicted because team '{name}' uses {} of disk, but its limit is {}",
            megabytes(*used_bytes),
            megabytes(*limit_bytes)
        ),
    };
    let (subject, allowance) = match &eviction.volume {
        Some(path) => {
            let name = Path::new(path.trim_end_matches("/_data"))
                .file_name()
                .unwrap_or_default();
            (format!("the task's volume '{}'", name.display()), "size")
        }
        None => ("the task".to_owned(), "disk request"),
    };
    match eviction.cause {
        Cause::Inodes => format!("{reason}; {subject} has {} files", eviction.used),
        Cause::Bytes | Cause::Team { .. } => format!(
            "{reason}; {subject} holds {}, and its {allowance} is {}",
            megabytes(eviction.used),
            megabytes(eviction.allowed)
        ),
    }
}
