//! Finds the results of jobs' tasks in their [packs](tepui_archive::pack), for clients and for the tasks
//! that name them as inputs.

use super::{
    Archive,
    agents::Refusal,
    may_read,
    reads::{Read, binary_response},
    unavailable, uploads,
};
use crate::api::{agent_call_acls::task_owner, context::AppContext};
use axum::{body::Body, response::Response};
use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use http::StatusCode;
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    io,
    ops::Range,
    path::{Path, PathBuf},
    sync::Arc,
};
use tepui_archive::{
    Kind,
    api::UPLOAD_FOLDER,
    layout,
    pack::{
        self, INDEX_EXTENSION, PART_BYTES, PackIndex, PackedFile, PackedTask, TRAILER, part_of,
    },
    segment::{SEGMENT_BYTES, STREAM_NAMES, Segment},
};
use tepui_archive_store::{Object, READ_BYTES, Store, StoreError};
use tepui_master_machine::model::AgentId;
use tepui_protocol::link::{InputPack, InputsOfTask};
use tepui_service::{
    auth::shares::Slot,
    http::{api_error::ApiError, body::HttpRejection, respond, task_output::parse_number},
    security::access::Authenticator as _,
};
use tepui_workload::{
    encoded,
    results::{INPUTS_DIR, INPUTS_LABEL, InputRun, MAX_INPUTS, UPLOAD_PREFIX},
};

pub(super) const MAX_INDEX_BYTES: u64 = 64 << 20;
/// The most of one run's indexes, and of all in the cache.
const MAX_RUN_BYTES: u64 = 128 << 20;
const CACHED_RUNS: usize = 32;
const PARALLEL_READS: usize = 16;
/// A gang that restarts has later timestamps in its tasks' IDs, so this many earlier runs are searched.
const SEARCHED_RUNS: usize = 3;
/// The most runs of one request: a run and those that it retries.
const MAX_RUNS: usize = 100;
/// Their addresses must fit into one message.
const MAX_INPUT_PARTS: usize = 5000;
const BLOCK_BYTES: u64 = 512;

/// The runs that were read last. An index never changes, so only new ones are read again.
#[derive(Debug, Default)]
pub(super) struct Cache(Mutex<VecDeque<Arc<Run>>>);

#[derive(Debug)]
struct Pack {
    key: String,
    index: PackIndex,
}

#[derive(Debug, Default)]
struct Run {
    folder: String,
    owner: String,
    index_bytes: u64,
    packs: HashMap<String, Arc<Pack>>,
    tasks: BTreeMap<String, FoundTask>,
}

/// A task by its place in a pack.
#[derive(Clone, Debug)]
struct FoundTask(Arc<Pack>, usize);

impl FoundTask {
    fn task(&self) -> &PackedTask {
        &self.0.index.tasks[self.1]
    }
}

impl Archive {
    async fn run(&self, owner: &str, job: &str, time: i64) -> Result<Arc<Run>, StoreError> {
        let folder = format!("{}/{time}", layout::job_results(owner, job));
        let known = self
            .runs
            .0
            .lock()
            .iter()
            .find(|run| run.folder == folder)
            .cloned()
            .unwrap_or_default();
        let indexes = self
            .store
            .list(&folder)
            .try_filter(|object| std::future::ready(object.key.ends_with(INDEX_EXTENSION)));
        let indexes: Vec<Object> = indexes.try_collect().await?;
        if indexes.len() == known.packs.len()
            && indexes
                .iter()
                .all(|object| known.packs.contains_key(&object.key))
        {
            return Ok(known);
        }
        let mut run = Run {
            index_bytes: indexes.iter().map(|object| object.bytes).sum(),
            owner: owner.to_owned(),
            folder,
            ..Run::default()
        };
        if run.index_bytes > MAX_RUN_BYTES {
            return Err(StoreError::damaged(
                &run.folder,
                "it lists too many files; unpack its packs with tar",
            ));
        }
        let packs = indexes.into_iter().map(|object| {
            load_pack(
                self.store.clone(),
                known.packs.get(&object.key).cloned(),
                object.key,
            )
        });
        let packs: Vec<_> = packs.collect();
        let packs: Vec<Option<Arc<Pack>>> = stream::iter(packs)
            .buffered(PARALLEL_READS)
            .try_collect()
            .await?;
        for pack in packs.into_iter().flatten() {
            let tasks = pack.index.tasks.iter().enumerate();
            run.tasks.extend(
                tasks.map(|(place, task)| (task.id.clone(), FoundTask(pack.clone(), place))),
            );
            run.packs.insert(pack.key.clone(), pack);
        }
        let (run, mut cache) = (Arc::new(run), self.runs.0.lock());
        cache.retain(|other| other.folder != run.folder);
        cache.push_back(run.clone());
        while cache.len() > CACHED_RUNS
            || cache.iter().map(|run| run.index_bytes).sum::<u64>() > MAX_RUN_BYTES
        {
            cache.pop_front();
        }
        Ok(run)
    }

    /// Returns a job's task that the client may read, and its owner.
    async fn find_task(
        &self,
        read: Read<'_>,
        id: &str,
    ) -> Result<Option<(String, FoundTask)>, StoreError> {
        let Some((stamp, job)) = layout::parse_job_task(id) else {
            return Ok(None);
        };
        let framework = read.param("framework");
        let find = |run: &Run| {
            let found = run
                .tasks
                .get(id)
                .filter(|_| may_read(read.app, read.client, &run.owner))?;
            let is_wanted = framework
                .as_ref()
                .is_none_or(|id| *id == found.0.index.framework);
            is_wanted.then(|| (run.owner.clone(), found.clone()))
        };
        let cached = self.runs.0.lock().iter().find_map(|run| find(run));
        if cached.is_some() {
            return Ok(cached);
        }
        for owner in self.owners(read.app, read.client, Kind::Results).await? {
            let folders = self
                .store
                .folders(&layout::job_results(&owner, job))
                .await?;
            let mut times: Vec<i64> = folders
                .iter()
                .filter_map(|name| name.parse().ok())
                .collect();
            times.retain(|time| *time <= stamp);
            times.sort_unstable();
            for time in times.into_iter().rev().take(SEARCHED_RUNS) {
                if let Some(found) = find(&*self.run(&owner, job, time).await?) {
                    return Ok(Some(found));
                }
            }
        }
        Ok(None)
    }
}

/// Returns `None` for a damaged index, which must not hide the others.
async fn load_pack(
    store: Store,
    known: Option<Arc<Pack>>,
    key: String,
) -> Result<Option<Arc<Pack>>, StoreError> {
    if known.is_some() {
        return Ok(known);
    }
    let index = serde_json::from_slice(&store.get(&key, MAX_INDEX_BYTES).await?);
    let index = index
        .inspect_err(|error| tracing::warn!(key, %error, "an index in the archive is damaged"));
    Ok(index.ok().map(|index| Arc::new(Pack { key, index })))
}

/// Responds with a line of JSON for each task, as an agent does.
pub(super) async fn list(
    archive: &Archive,
    read: Read<'_>,
) -> Result<Option<Response>, HttpRejection> {
    let mut tasks = Vec::new();
    if let Some(id) = read.param("executor") {
        match archive.find_task(read, &id).await.map_err(unavailable)? {
            Some((_, found)) => tasks.push(found),
            None => return Ok(None),
        }
    } else {
        let times = read
            .param("runs")
            .and_then(|runs| runs.split(',').map(|time| time.parse().ok()).collect());
        let times = times.filter(|times: &Vec<i64>| times.len() <= MAX_RUNS);
        let expected = format!(
            "expecting 'executor=ID', or 'job=NAME&runs=MILLISECONDS,...' with up to {MAX_RUNS} runs"
        );
        let (job, times) = read
            .param("job")
            .zip(times)
            .ok_or_else(|| ApiError::bad_request(expected))?;
        let (framework, index) = (
            read.param("framework"),
            parse_number::<u32>(read.query, "index")?,
        );
        let is_wanted = |found: &&FoundTask| {
            found.0.index.job == job
                && framework
                    .as_ref()
                    .is_none_or(|id| *id == found.0.index.framework)
                && index.is_none_or(|index| found.task().index == Some(index))
        };
        for owner in archive
            .owners(read.app, read.client, Kind::Results)
            .await
            .map_err(unavailable)?
        {
            for time in &times {
                let run = archive
                    .run(&owner, &job, *time)
                    .await
                    .map_err(unavailable)?;
                tasks.extend(run.tasks.values().filter(is_wanted).cloned());
            }
        }
    }
    let lines = tasks
        .into_iter()
        .map(|found| serde_json::to_string(&found.task().describe()).map(|line| line + "\n"));
    Ok(Some(binary_response(Body::from_stream(stream::iter(
        lines,
    )))))
}

/// Reads the tar archive of a pack from front to back, in few requests.
struct PackReader {
    store: Store,
    key: String,
    /// Nothing after this position is needed.
    end: u64,
    /// What was read last, and its position.
    buffer: (u64, Bytes),
}

impl PackReader {
    fn new(store: &Store, pack: &Pack, files: &[PackedFile]) -> PackReader {
        let ends = files.iter().map(|packed| content_of(packed).end);
        PackReader {
            store: store.clone(),
            key: pack.key.clone(),
            end: ends.max().unwrap_or(0),
            buffer: (0, Bytes::new()),
        }
    }

    /// Takes some bytes from the start of a range that is not empty.
    async fn take(&mut self, range: &mut Range<u64>) -> Result<Bytes, StoreError> {
        let buffered = self.buffer.0..self.buffer.0 + self.buffer.1.len() as u64;
        if !buffered.contains(&range.start) {
            let (part, offset) = (range.start / PART_BYTES, range.start % PART_BYTES);
            let length = (self.end - range.start)
                .min(PART_BYTES - offset)
                .min(READ_BYTES);
            let data = self
                .store
                .get_range(&part_of(&self.key, part), offset..offset + length)
                .await?;
            self.buffer = (range.start, data);
        }
        let mut data = self
            .buffer
            .1
            .slice((range.start - self.buffer.0) as usize..);
        data.truncate((range.end - range.start) as usize);
        range.start += data.len() as u64;
        Ok(data)
    }
}

fn content_of(packed: &PackedFile) -> Range<u64> {
    packed.offset..packed.offset.saturating_add(packed.file.size)
}

/// Returns the logs of a job's task that has no segments, and its owner.
pub(super) async fn short_logs(
    archive: &Archive,
    read: Read<'_>,
    id: &str,
) -> Result<Option<(String, Segment)>, StoreError> {
    let found = archive.find_task(read, id).await?;
    let Some((order, (owner, found))) =
        found.and_then(|found| Some((found.1.task().log_order.clone()?, found)))
    else {
        return Ok(None);
    };
    let files = &found.task().files;
    let files = &files[..files.len().min(STREAM_NAMES.len())];
    let mut reader = PackReader::new(&archive.store, &found.0, files);
    let mut segment = Segment {
        order,
        is_last: true,
        ..Segment::default()
    };
    for (name, data) in STREAM_NAMES.into_iter().zip(&mut segment.streams) {
        let log = files.iter().find(|packed| packed.file.path == name);
        let mut range = log.map_or(0..0, content_of);
        while !range.is_empty() && data.len() < 2 * SEGMENT_BYTES {
            data.extend(reader.take(&mut range).await?);
        }
    }
    Ok(Some((owner, segment)))
}

/// A stretch of the tar archive in a response.
enum Piece {
    Given(io::Result<Vec<u8>>),
    Stored(Range<u64>),
}

fn pieces_of(packed: &PackedFile, base: &Path, skipped_bytes: u64) -> [Piece; 3] {
    let mut content = content_of(packed);
    content.start = content.start.saturating_add(skipped_bytes).min(content.end);
    let (size, path) = (content.end - content.start, Path::new(&packed.file.path));
    let header = pack::file_header(size, packed.mode, packed.file.modified);
    let padding = size.wrapping_neg() % BLOCK_BYTES;
    [
        Piece::Given(pack::encode_header(
            path.strip_prefix(base).unwrap_or(path),
            header,
        )),
        Piece::Stored(content),
        Piece::Given(Ok(vec![0; padding as usize])),
    ]
}

/// Responds with the files of one task, as an agent does.
pub(super) async fn tar(
    archive: &Archive,
    read: Read<'_>,
    slot: Slot,
) -> Result<Option<Response>, HttpRejection> {
    let id = read.param("executor").unwrap_or_default();
    let Some((_, found)) = archive.find_task(read, &id).await.map_err(unavailable)? else {
        return Ok(None);
    };
    let skipped = parse_number(read.query, "skip")?.unwrap_or(0);
    let offset = parse_number(read.query, "offset")?.unwrap_or(0);
    let [base, name] = ["parent", "name"].map(|key| {
        let text = read.param(key).unwrap_or_default();
        PathBuf::from_iter(text.split('/').filter(|name| !matches!(*name, "" | ".")))
    });
    let (task, wanted) = (found.task(), base.join(name));
    let files = task
        .files
        .iter()
        .filter(|packed| Path::new(&packed.file.path).starts_with(&wanted));
    let files: Vec<PackedFile> = files.skip(skipped).cloned().collect();
    if files.is_empty() && !wanted.as_os_str().is_empty() || task.problem.is_some() {
        let missing = "the archive has only the task's logs and outputs, and that is none of them";
        let reason = task.problem.as_deref().unwrap_or(missing);
        return Ok(Some(respond::text(StatusCode::CONFLICT, reason)));
    }
    let reader = PackReader::new(&archive.store, &found.0, &files);
    let offsets = [offset].into_iter().chain(std::iter::repeat(0));
    let pieces = files
        .into_iter()
        .zip(offsets)
        .flat_map(move |(packed, offset)| pieces_of(&packed, &base, offset));
    let pieces = pieces.chain([Piece::Given(Ok(TRAILER.into()))]);
    let chunks = stream::try_unfold(
        (pieces, 0..0, reader, slot),
        |(mut pieces, mut range, mut reader, slot)| async move {
            let chunk = loop {
                if !range.is_empty() {
                    break reader.take(&mut range).await.map_err(io::Error::other)?;
                }
                match pieces.next() {
                    Some(Piece::Given(bytes)) => break bytes?.into(),
                    Some(Piece::Stored(next)) => range = next,
                    None => return io::Result::Ok(None),
                }
            };
            Ok(Some((chunk, (pieces, range, reader, slot))))
        },
    );
    let chunks = chunks.try_filter(|chunk: &Bytes| std::future::ready(!chunk.is_empty()));
    Ok(Some(binary_response(Body::from_stream(chunks))))
}

/// Returns where an agent finds the inputs of one of its tasks. They must have the task's own owner.
pub(super) async fn inputs_of(
    app: &AppContext,
    archive: &Archive,
    agent: &AgentId,
    wanted: &InputsOfTask,
) -> Result<Vec<InputPack>, Refusal> {
    let view = app.snapshot().await.map_err(|_| Refusal::UnknownTask)?;
    let task = view
        .state()
        .tasks_of_agent(agent)
        .find(|(framework, id, _)| {
            framework.as_str() == wanted.framework_id && id.as_str() == wanted.task_id
        });
    let task = task.ok_or(Refusal::UnknownTask)?.2.clone();
    let owner = task_owner(&app.rules(), view.state(), &task).ok_or(Refusal::UnknownTask)?;
    // Uploads belong to the team, also for a script that runs as a person.
    let uploader = (app.rules().teams())
        .filter(|directory| directory.is_personal_account(&owner))
        .and_then(|directory| directory.team_of_role(task.role()))
        .map_or_else(|| owner.to_string(), super::unix_user);
    let label = encoded::task_label(task.info_payload(), INPUTS_LABEL);
    let inputs = label.and_then(|json| serde_json::from_str::<Vec<InputRun>>(json).ok());
    let inputs = inputs
        .filter(|inputs| inputs.len() <= MAX_INPUTS)
        .ok_or(Refusal::NotAllowed)?;
    let mut packs: BTreeMap<String, (u64, InputPack)> = BTreeMap::new();
    for input in inputs {
        if let Some(name) = input.job.strip_prefix(UPLOAD_PREFIX) {
            let (key, parts) = uploads::find(archive, &uploader, name).await?;
            let mut pack = InputPack::default();
            pack.folders
                .insert(UPLOAD_FOLDER.to_owned(), INPUTS_DIR.to_owned());
            packs.insert(key, (parts, pack));
            continue;
        }
        for found in successes(archive, &owner, &input).await? {
            let (pack, task) = (&found.0, found.task());
            let index = task
                .index
                .map(|index| format!("/{index}"))
                .unwrap_or_default();
            let parts = pack.index.bytes.div_ceil(PART_BYTES);
            let (_, input_pack) = packs
                .entry(pack.key.clone())
                .or_insert((parts, InputPack::default()));
            input_pack.folders.insert(
                task.folder.clone(),
                format!("{INPUTS_DIR}/{}{index}", input.job),
            );
        }
    }
    let part_count = packs
        .values()
        .map(|(parts, _)| *parts)
        .fold(0, u64::saturating_add);
    if part_count > MAX_INPUT_PARTS as u64 {
        return Err(Refusal::TooMany(MAX_INPUT_PARTS));
    }
    for (key, (parts, pack)) in &mut packs {
        for number in 0..*parts {
            pack.parts.push(
                archive
                    .store
                    .download_address(&part_of(key, number))
                    .await?,
            );
        }
    }
    Ok(packs.into_values().map(|(_, pack)| pack).collect())
}

/// Returns the latest success of each index of a parent, once the archive has them all.
async fn successes(
    archive: &Archive,
    owner: &str,
    input: &InputRun,
) -> Result<Vec<FoundTask>, Refusal> {
    let job = input.job.clone();
    if input.run_times.is_empty() {
        return Err(Refusal::NoRun(job));
    }
    let mut by_index = BTreeMap::new();
    for time in input.run_times.iter().take(MAX_RUNS) {
        let run = archive.run(owner, &job, *time).await?;
        let succeeded = run
            .tasks
            .values()
            .filter(|found| found.task().succeeded && found.0.index.job == job);
        by_index.extend(succeeded.map(|found| (found.task().index, found.clone())));
    }
    if by_index.values().any(|found| !found.task().has_outputs) {
        return Err(Refusal::NoOutputs(job));
    }
    if let Some(problem) = by_index
        .values()
        .find_map(|found| found.task().problem.clone())
    {
        return Err(Refusal::NotArchived { job, problem });
    }
    let (found, expected) = (by_index.len(), input.successes);
    if found < expected as usize {
        return Err(Refusal::Incomplete {
            job,
            found,
            expected,
        });
    }
    Ok(by_index.into_values().collect())
}
