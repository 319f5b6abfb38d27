//! What happened: events that every master derives from the log, so that they outlive their leader.
//!
//! [`witness`] looks at each entry on the raft thread, before it is applied, and hands on what is worth
//! telling. A thread of its own puts that into words ([`tell`]), makes one of many that are the same
//! ([`repeats`]) and writes them down ([`segments`]), below `history` in the work folder: one folder for a
//! cluster and its incarnation, for a restored one counts its entries anew.
//!
//! Entries that are applied again after a restart are known by their place in the log. A master that joined
//! later, or was so far behind that it took another's rows, has what came since, and says so.

mod event;
mod format;
mod coalesce;
mod segments;
mod describe;
mod collector;

pub(crate) use event::{Event, Level, Place};
pub(crate) use segments::Limits;
pub(crate) use collector::Witness;

use coalesce::Repeats;
use segments::{Segment, Segments, read_back};
use std::{
    collections::VecDeque,
    fs, io,
    ops::ControlFlow,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    thread::JoinHandle,
    time::{Duration, SystemTime},
};
use tepui_beneath::private_folder;
use tepui_server::{log_throttle::Repeats as Complaints, system};
use tokio::sync::watch;
use collector::Batch;

/// Newest events that are kept in memory, some 5 MB: most pages end within them.
const RECENT: usize = 10_000;
/// Seconds by which the clocks of two masters may differ without an event being missed in its place.
const CLOCKS: f64 = 600.0;
/// Events that are written at once at most.
const TOGETHER: usize = 1000;
/// Between two looks at what is to be removed when nothing happens.
const IDLE: Duration = Duration::from_secs(600);
/// Between two looks at what repeats itself.
const BUSY: Duration = Duration::from_secs(1);

/// What readers look at.
#[derive(Debug, Default)]
struct Kept {
    /// Oldest first.
    recent: VecDeque<Arc<Event>>,
    /// Everything, these as well.
    segments: Vec<Segment>,
}

/// The events that this master has.
#[derive(Debug, Default)]
pub(crate) struct History {
    kept: Mutex<Kept>,
    newest: watch::Sender<Place>,
}

impl History {
    fn lock(&self) -> MutexGuard<'_, Kept> {
        // Changed by single steps.
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Opens the history of a cluster, named by its id and incarnation, in a work folder. Returns who is to be
    /// shown the entries behind `applied`; the thread ends once that is dropped. `is_known` is a cluster that had a
    /// life before: where there is no history of it, that is told.
    ///
    /// # Errors
    /// The disk cannot be used, or there are no more threads. Also if the history has an unsupported
    /// format version; then nothing is written or removed.
    pub(crate) fn begin(
        self: &Arc<Self>,
        work_dir: &Path,
        cluster: &str,
        limits: Limits,
        applied: u64,
        is_known: bool,
    ) -> io::Result<(Witness, JoinHandle<()>)> {
        let folder = work_dir.join("history");
        private_folder(&folder)?;
        let directory = folder.join(cluster);
        private_folder(&directory)?;
        // First: the steps below delete files, including segments that they cannot parse.
        format::mark(&directory)?;
        forget_others(&folder, cluster, limits.age)?;
        let segments = Segments::open(directory, limits)?;
        let (mut witness, batches) = Witness::new(applied);
        if is_known && segments.all().is_empty() {
            witness.restored();
        }
        let history = self.clone();
        let thread = std::thread::Builder::new().name("history".into());
        let thread = thread.spawn(move || Writer::new(history, segments).run(&batches))?;
        Ok((witness, thread))
    }

    /// Changes with every event.
    pub(crate) fn newest(&self) -> watch::Receiver<Place> {
        self.newest.subscribe()
    }

    /// Events since a time a few minutes ago, the newest first, as far as they are in memory.
    pub(crate) fn recent(&self, since: f64) -> Vec<Arc<Event>> {
        let kept = self.lock();
        let recent = kept.recent.iter().rev().take_while(|it| it.at >= since);
        recent.cloned().collect()
    }

    /// The newest events of a time, from the last one back, `most` of them at most. Reads the disk where those
    /// in memory are not enough.
    pub(crate) fn between(&self, from: f64, to: f64, most: usize) -> Vec<Arc<Event>> {
        let (recent, segments) = {
            let kept = self.lock();
            let recent: Vec<_> = kept.recent.iter().cloned().collect();
            (recent, kept.segments.clone())
        };
        let oldest = recent.first().cloned();
        let mut found: Vec<_> = recent.into_iter().rev().collect();
        found.retain(|it| (from..=to).contains(&it.at));
        found.truncate(most);
        // By the clocks of leaders: one may be a little behind the one before.
        let is_enough = |at: f64| at < from - CLOCKS;
        if found.len() == most || oldest.as_ref().is_some_and(|it| is_enough(it.at)) {
            return found;
        }
        // Whether all were seen is all the same here.
        let _ = read_back(&segments, oldest.map(|it| it.place), to, |it| {
            let is_over = is_enough(it.at);
            if it.at >= from {
                found.push(Arc::new(it));
            }
            match is_over || found.len() == most {
                true => ControlFlow::Break(()),
                false => ControlFlow::Continue(()),
            }
        });
        found
    }
}

/// Removes what was kept of other clusters, when that is old. Until then somebody may want to look.
/// A history in an unsupported format is never removed.
fn forget_others(folder: &Path, cluster: &str, age: Duration) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let changed = entry.metadata()?.modified()?;
        let is_old = SystemTime::now()
            .duration_since(changed)
            .is_ok_and(|it| it > age);
        if entry.file_name() != cluster && is_old && format::check(&entry.path()).is_ok() {
            let path: PathBuf = entry.path();
            tracing::info!(path = %path.display(), "the history of another cluster is removed");
            fs::remove_dir_all(path)?;
        }
    }
    Ok(())
}

/// What the thread has.
struct Writer {
    history: Arc<History>,
    segments: Segments,
    repeats: Repeats,
    /// Up to here it was all written by an earlier life.
    known: Place,
    last: Place,
    complaints: Complaints,
}

impl Writer {
    fn new(history: Arc<History>, segments: Segments) -> Writer {
        let mut recent = VecDeque::new();
        // Whether all were read is all the same.
        let _ = read_back(segments.all(), None, f64::INFINITY, |it| {
            recent.push_front(Arc::new(it));
            match recent.len() < RECENT {
                true => ControlFlow::Continue(()),
                false => ControlFlow::Break(()),
            }
        });
        let known = recent.back().map_or(Place::default(), |it| it.place);
        *history.lock() = Kept {
            recent,
            segments: segments.all().to_vec(),
        };
        history.newest.send_replace(known);
        Writer {
            history,
            segments,
            repeats: Repeats::default(),
            known,
            last: known,
            complaints: Complaints::default(),
        }
    }

    /// Until nobody witnesses anything any more.
    fn run(&mut self, batches: &flume::Receiver<Batch>) {
        loop {
            let patience = if self.repeats.is_empty() { IDLE } else { BUSY };
            let mut events = Vec::new();
            let next = batches.recv_timeout(patience);
            let is_over = matches!(next, Err(flume::RecvTimeoutError::Disconnected));
            let mut next = next.ok();
            while let Some(batch) = next.take() {
                self.take(batch, &mut events);
                if events.len() < TOGETHER {
                    next = batches.try_recv().ok();
                }
            }
            let now = if is_over {
                f64::INFINITY
            } else {
                system::now()
            };
            self.repeats.finish(now, &mut events);
            self.write(events);
            if is_over {
                return;
            }
        }
    }

    fn take(&mut self, batch: Batch, events: &mut Vec<Event>) {
        let Batch { happenings, missed } = batch;
        if let Some(first) = happenings.first().filter(|_| missed > 0) {
            events.push(Event {
                place: first.place,
                at: first.at,
                event: "history_missing".into(),
                level: Level::Warning,
                text: format!("{missed} events came too fast to be written down here").into(),
                ..Event::default()
            });
        }
        for happening in happenings {
            // Otherwise it was applied before a restart, and again behind it.
            if happening.place > self.known {
                self.repeats.take(describe::tell(happening), events);
            }
        }
    }

    fn write(&mut self, events: Vec<Event>) {
        let events = events.into_iter().map(|event| {
            // What was counted for a while comes behind what has happened since.
            let next = Place(self.last.0, self.last.1 + 1);
            self.last = event.place.max(next);
            event.placed(self.last)
        });
        let events: Vec<_> = events.collect();
        if let Err(error) = self.segments.append(&events)
            && let Some(times) = self.complaints.count("append")
        {
            tracing::warn!(%error, times, "events are not kept: they cannot be written to --work_dir");
        }
        self.segments.expire(system::now());
        let mut kept = self.history.lock();
        kept.segments = self.segments.all().to_vec();
        let is_news = !events.is_empty();
        kept.recent.extend(events.into_iter().map(Arc::new));
        let surplus = kept.recent.len().saturating_sub(RECENT);
        kept.recent.drain(..surplus);
        drop(kept);
        if is_news {
            self.history.newest.send_replace(self.last);
        }
    }
}

#[cfg(test)]
mod tests;

#[cfg(test)]
mod stored_format_tests;
