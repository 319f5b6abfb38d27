//! Uploads what jobs' tasks have left, in one [pack](tepui_archive::pack) for all tasks of a run that have
//! ended meanwhile. A sweep of short tasks therefore costs few requests.

use super::{
    TICK, Uploads,
    ledger::{Entry, Losses},
    logs::LogReader,
};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use std::{collections::BTreeSet, io, time::Duration};
use tepui_archive::{
    layout,
    pack::{INDEX_EXTENSION, PART_BYTES, PackIndex, PackedFile, PackedTask, TRAILER, part_of},
    segment::SEGMENT_BYTES,
};
use tepui_containerizer::results::{MAX_FILES, ResultRecord, SandboxFiles, TarChunks};
use tepui_protocol::link::ArchiveMode;
use tepui_service::http::common_endpoints::run_blocking;
use tepui_workload::results::{JobTask, OutputPatterns, ResultFile};
use tokio::time::sleep;

const MAX_PACK_TASKS: usize = 1000;
/// A pack of this size takes no further task.
const FULL_PACK_BYTES: u64 = 256 << 20;
/// Limits the JSON list of one task's files. A pack whose lists add up to this takes no further task, which
/// keeps its index below the 64 MiB that the masters accept.
const MAX_LISTING_BYTES: usize = 16 << 20;
const PARALLEL_OWNERS: usize = 4;
/// A buffer that outgrows this is expected to fill a part.
const SMALL_PACK_BYTES: usize = 1 << 20;
const MAX_RETRY_DELAY: Duration = Duration::from_secs(10);

/// The tasks of one pack have this in common.
fn run_of(entry: &Entry) -> Option<(&str, &str, &str, i64, &[String])> {
    let (source, job) = (&entry.source, entry.source.job.as_ref()?);
    Some((
        &source.owner,
        &source.framework,
        &job.job,
        job.run_time,
        &job.outputs,
    ))
}

/// Produces the parts of a pack. Its methods block on disk I/O.
struct Packer {
    waiting: std::vec::IntoIter<Entry>,
    patterns: OutputPatterns,
    max_task_bytes: u64,
    /// The task that is being packed, with its files and the position of its first byte.
    current: Option<(TarChunks, Vec<ResultFile>, u64)>,
    /// The bytes of the next part.
    buffer: Vec<u8>,
    is_complete: bool,
    files: usize,
    listing_bytes: usize,
    folders: BTreeSet<String>,
    /// The container of each task in `index`.
    containers: Vec<String>,
    index: PackIndex,
    /// The containers whose files have changed while they were packed, and how.
    unreadable: Vec<(String, String)>,
}

impl Packer {
    /// Returns `None` after the last part.
    fn next_part(&mut self) -> io::Result<Option<Bytes>> {
        while !self.is_complete && (self.buffer.len() as u64) < PART_BYTES {
            match self.current.as_mut().map(|(chunks, ..)| chunks.next()) {
                Some(Some(chunk)) => self.append(&chunk?),
                Some(None) => self.finish_task(),
                None => self.start_task(),
            }
        }
        let rest = self
            .buffer
            .split_off(self.buffer.len().min(PART_BYTES as usize));
        let part = std::mem::replace(&mut self.buffer, rest);
        Ok((!part.is_empty()).then(|| part.into()))
    }

    fn append(&mut self, data: &[u8]) {
        // Reserve a whole part at once: growing by doubling would allocate two.
        if self.buffer.len() + data.len() > self.buffer.capacity().max(SMALL_PACK_BYTES) {
            let missing =
                (PART_BYTES as usize + SMALL_PACK_BYTES).saturating_sub(self.buffer.len());
            self.buffer.reserve_exact(missing);
        }
        self.buffer.extend(data);
        self.index.bytes += data.len() as u64;
    }

    fn finish_task(&mut self) {
        let task = self.index.tasks.last_mut();
        if let Some(((chunks, files, start), task)) = self.current.take().zip(task) {
            let files = files.into_iter().zip(chunks.places());
            task.files.extend(files.map(|(file, place)| PackedFile {
                file,
                mode: place.mode,
                offset: start + place.offset,
            }));
        }
    }

    fn start_task(&mut self) {
        let has_room = self.index.bytes < FULL_PACK_BYTES
            && self.files < MAX_FILES
            && self.listing_bytes < MAX_LISTING_BYTES;
        let next = self.waiting.next().filter(|_| has_room);
        let Some((job, entry)) = next.and_then(|entry| Some((entry.source.job.clone()?, entry)))
        else {
            self.is_complete = true;
            return self.append(&TRAILER);
        };
        let source = &entry.source;
        let succeeded = source.is_earlier_index
            || ResultRecord::read(&source.sandbox).is_some_and(|record| record.succeeded);
        let mut task = PackedTask {
            id: source.task.clone(),
            index: job.index,
            succeeded,
            has_outputs: !job.outputs.is_empty(),
            folder: self.choose_folder(&job, succeeded, &source.container),
            ..PackedTask::default()
        };
        match self.find_files(&entry) {
            Ok((files, described)) => {
                task.log_order = short_logs_order(&entry);
                self.files += described.len();
                self.listing_bytes += json_bytes(&described) + json_bytes(&task.log_order);
                let chunks = TarChunks::in_folder(files, &task.folder);
                self.current = Some((chunks, described, self.index.bytes));
            }
            Err(error) => task.problem = Some(format!("its files could not be archived: {error}")),
        }
        self.index.tasks.push(task);
        self.containers.push(source.container.clone());
    }

    /// Only a success gets the folder of its index, so that unpacking a whole run gives its results.
    fn choose_folder(&mut self, job: &JobTask, succeeded: bool, container: &str) -> String {
        let index = job.index.unwrap_or(0).to_string();
        if succeeded && self.folders.insert(index.clone()) {
            return index;
        }
        format!("{index}-attempt-{}", layout::escape(container))
    }

    fn find_files(
        &self,
        Entry { source, .. }: &Entry,
    ) -> io::Result<(SandboxFiles, Vec<ResultFile>)> {
        let mut unreadable = self.unreadable.iter();
        if let Some((_, reason)) = unreadable.find(|(container, _)| *container == source.container)
        {
            return Err(io::Error::other(reason.clone()));
        }
        let files = if source.job.iter().any(|job| job.outputs.is_empty()) {
            SandboxFiles::logs(&source.sandbox)?
        } else {
            SandboxFiles::results(&source.sandbox, &self.patterns)?
        };
        let described = files.describe();
        let bytes = described
            .iter()
            .map(|file| file.size)
            .fold(0, u64::saturating_add);
        if bytes > self.max_task_bytes {
            return Err(io::Error::other(
                "they would take more than half of the archive's size",
            ));
        }
        if json_bytes(&described) > MAX_LISTING_BYTES {
            return Err(io::Error::other(
                "their names take more than 16 MiB; pack them with tar",
            ));
        }
        Ok((files, described))
    }
}

fn json_bytes(value: &impl serde::Serialize) -> usize {
    serde_json::to_vec(value).map_or(0, |json| json.len())
}

/// Returns the order of a task's logs if they are whole, short and in no segment.
fn short_logs_order(entry: &Entry) -> Option<Vec<u32>> {
    if entry.progress.has_segments {
        return None;
    }
    let logs = LogReader::open(&entry.source.sandbox);
    let segment = logs.read([0, 0], SEGMENT_BYTES).ok()?;
    (segment.start == [0, 0] && !logs.has_more(segment.end())).then_some(segment.order)
}

impl Uploads {
    /// Each owner's packs are sent in turn, so one's large outputs hold up no other's.
    pub(super) async fn archive_results(&self, mode: &ArchiveMode) {
        let (mut rounds, mut busy_owners) = (FuturesUnordered::new(), BTreeSet::new());
        let mut ticks = tokio::time::interval(TICK);
        loop {
            tokio::select! {
                Some(owner) = rounds.next() => { busy_owners.remove(&owner); }
                _ = ticks.tick() => {
                    for Entry { source, .. } in self.select(Entry::needs_pack) {
                        if busy_owners.len() < PARALLEL_OWNERS && busy_owners.insert(source.owner.clone()) {
                            rounds.push(self.archive_round(source.owner, mode));
                        }
                    }
                }
            }
        }
    }

    /// Sends what an owner has waiting, and returns that owner.
    async fn archive_round(&self, owner: String, mode: &ArchiveMode) -> String {
        let mut waiting = self.select(|entry| entry.needs_pack() && entry.source.owner == owner);
        while let Some(first) = waiting.first().cloned() {
            let same_run = waiting.extract_if(.., |entry| run_of(entry) == run_of(&first));
            let (tasks, mut unreadable): (Vec<Entry>, _) =
                (same_run.take(MAX_PACK_TASKS).collect(), Vec::new());
            while let Some(failed) = self
                .archive_pack(&first, tasks.clone(), mode, unreadable.clone())
                .await
            {
                unreadable.push(failed);
            }
        }
        owner
    }

    /// Returns the container whose files have spoiled the pack, and why. The next one leaves them out.
    async fn archive_pack(
        &self,
        first: &Entry,
        tasks: Vec<Entry>,
        mode: &ArchiveMode,
        unreadable: Vec<(String, String)>,
    ) -> Option<(String, String)> {
        let (owner, framework, job, run_time, outputs) = run_of(first)?;
        let folder = format!("{}/{run_time}", layout::job_results(owner, job));
        let name = format!("{}{INDEX_EXTENSION}", uuid::Uuid::new_v4().simple());
        let Ok(patterns) = OutputPatterns::new(outputs) else {
            // Only another framework can have sent such patterns.
            tasks
                .iter()
                .for_each(|entry| self.finish_results(&entry.source.container, false));
            return None;
        };
        let mut packer = Packer {
            waiting: tasks.into_iter(),
            patterns,
            max_task_bytes: mode.max_result_bytes,
            current: None,
            buffer: Vec::new(),
            is_complete: false,
            files: 0,
            listing_bytes: 0,
            folders: BTreeSet::new(),
            containers: Vec::new(),
            index: PackIndex {
                job: job.to_owned(),
                framework: framework.to_owned(),
                ..PackIndex::default()
            },
            unreadable,
        };
        for number in 0.. {
            let part;
            (part, packer) = run_blocking(move || (packer.next_part(), packer)).await;
            match part {
                Ok(Some(part)) => {
                    self.upload_patiently(&folder, &part_of(&name, number), part)
                        .await
                }
                Ok(None) => break,
                Err(error) => return Some((packer.containers.pop()?, error.to_string())),
            }
        }
        let index = serde_json::to_vec(&packer.index).ok()?;
        self.upload_patiently(&folder, &name, index.into()).await;
        for (container, task) in packer.containers.iter().zip(&packer.index.tasks) {
            if let Some(problem) = &task.problem {
                tracing::warn!(
                    container,
                    problem,
                    "the task's results are not in the archive"
                );
                self.record_loss(Losses { bytes: 0, tasks: 1 });
            }
            self.finish_results(container, task.log_order.is_some());
        }
        None
    }

    fn finish_results(&self, container: &str, has_logs: bool) {
        self.update(container, |entry| {
            entry.progress.are_results_archived = true;
            entry.progress.are_logs_archived |= has_logs;
        });
    }

    /// Tries until it succeeds, so that an outage does not cost the earlier parts.
    async fn upload_patiently(&self, folder: &str, name: &str, content: Bytes) {
        let mut delay = TICK;
        while self.upload(folder, name, content.clone()).await.is_err() {
            sleep(delay).await;
            delay = MAX_RETRY_DELAY.min(delay * 2);
        }
    }
}
