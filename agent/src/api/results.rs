//! `/tepui/v1/results` lists the logs and outputs of jobs' tasks, and `/tepui/v1/results/tar` sends
//! those of one task. Used by `tepui job fetch` and `tepui cp`.
//!
//! | parameter | meaning |
//! |---|---|
//! | `framework`, `executor` | one task, as for [output](super::output) |
//! | `job`, `runs`, `index` | instead of `executor`, in a list: the ended tasks of these runs, or of one index |
//! | `skip`, `offset` | leave this many files out of an archive, and this many bytes of the next one |
//! | `parent`, `name` | pack this entry of the sandbox instead of the results |

use super::{
    authorization::owner_of,
    context::ApiContext,
    output::{ExecutorRun, bad_request, find_run},
};
use axum::{body::Body, response::Response};
use futures_util::stream;
use http::{HeaderMap, HeaderValue, StatusCode, header};
use std::{
    collections::BTreeSet,
    io,
    path::{Component, Path, PathBuf},
    sync::Arc,
};
use tepui_containerizer::{
    chunk::index_folder,
    results::{ResultRecord, SandboxFiles, TarChunks},
};
use tepui_service::{
    auth::acls::Action,
    http::{
        body::HttpRejection,
        common_endpoints::run_blocking,
        respond,
        routing::{RoutedRequest, query_param},
        task_output::parse_number,
    },
    security::access::{Authenticator as _, ClientIdentity},
    tunnel::percent_encode,
};
use tepui_workload::{
    chunk::index_id,
    results::{OWNERS_HEADER, OutputPatterns, TaskResults},
};

/// A task's ID has at least this much of its job's name, however it was shortened.
const JOB_NAME_CHARS_IN_ID: usize = 50;

/// A sandbox, and what is known of its task.
struct FoundTask {
    executor: String,
    sandbox: PathBuf,
    record: Option<ResultRecord>,
    ended: bool,
}

impl FoundTask {
    fn of_run(app: &ApiContext, run: &ExecutorRun) -> FoundTask {
        let ended = run.has_ended(app);
        let pending = || app.containerizer.pending_result(&run.container_id);
        FoundTask {
            executor: run.executor.clone(),
            record: run.record().or_else(pending),
            sandbox: run.sandbox.clone(),
            ended,
        }
    }

    fn files(&self, patterns: &mut PatternCache) -> io::Result<SandboxFiles> {
        let outputs = self.record.as_ref().map(|record| &record.task.outputs[..]);
        SandboxFiles::results(&self.sandbox, patterns.get(outputs.unwrap_or_default())?)
    }

    fn describe(&self, patterns: &mut PatternCache) -> TaskResults {
        let files = self.files(patterns).map(|files| files.describe());
        TaskResults {
            executor: self.executor.clone(),
            index: self.record.as_ref().and_then(|record| record.task.index),
            ended: self.ended,
            succeeded: self.record.as_ref().is_some_and(|record| record.succeeded),
            has_only_logs: false,
            problem: files.as_ref().err().map(io::Error::to_string),
            files: files.unwrap_or_default(),
        }
    }
}

/// The patterns that were compiled last. The tasks of a run nearly always have the same.
#[derive(Default)]
struct PatternCache(Option<(Vec<String>, OutputPatterns)>);

impl PatternCache {
    fn get(&mut self, outputs: &[String]) -> io::Result<&OutputPatterns> {
        let entry = match self.0.take().filter(|(cached, _)| cached == outputs) {
            Some(entry) => entry,
            None => {
                let patterns = OutputPatterns::new(outputs).map_err(io::Error::other)?;
                (outputs.to_vec(), patterns)
            }
        };
        Ok(&self.0.insert(entry).1)
    }
}

/// Returns the framework ID and the executor ID in the path of a sandbox.
fn ids_of(sandbox: &Path) -> Option<(&str, &str)> {
    let name = |level| sandbox.ancestors().nth(level)?.file_name()?.to_str();
    name(4).zip(name(2))
}

/// The tasks that a list asks for.
struct RunSelection {
    framework: String,
    job: String,
    run_times: BTreeSet<i64>,
    index: Option<u32>,
}

impl RunSelection {
    fn parse(query: Option<&str>) -> Result<RunSelection, HttpRejection> {
        let parse = || {
            let runs = query_param(query, "runs")?;
            let run_times = runs.split(',').map(|time| time.parse().ok());
            let run_times = run_times.collect::<Option<_>>()?;
            let names = query_param(query, "framework").zip(query_param(query, "job"));
            names.map(|names| (names, run_times))
        };
        let ((framework, job), run_times) = parse().ok_or_else(|| {
            bad_request(
                "expecting 'framework=ID' in the query, and 'executor=ID' or \
                 'job=NAME&runs=MILLISECONDS,...'",
            )
        })?;
        Ok(RunSelection {
            framework,
            job,
            run_times,
            index: parse_number(query, "index")?,
        })
    }

    /// Returns the selected tasks that the client may read. Blocks on disk I/O.
    fn find(&self, app: &ApiContext, client: &ClientIdentity) -> Vec<FoundTask> {
        let (rules, principal) = (app.rules(), client.principal.as_ref());
        let job_in_id: String = self.job.chars().take(JOB_NAME_CHARS_IN_ID).collect();
        let select = |sandbox: PathBuf| {
            let (framework, executor) = ids_of(&sandbox)?;
            if framework != self.framework || !executor.contains(&job_in_id) {
                return None;
            }
            let record = ResultRecord::read(&sandbox)?;
            let (task, owner) = (&record.task, owner_of(&rules, &record));
            let is_selected = task.job == self.job
                && self.run_times.contains(&task.run_time)
                && rules.is_authorized(principal, Action::AccessSandboxes, Some(&owner));
            is_selected.then(|| self.ended_indexes(executor, &sandbox, record))
        };
        let sandboxes = app.collector.sandboxes().into_iter();
        sandboxes.filter_map(select).flatten().collect()
    }

    /// Returns the selected indexes that have ended in a task. Only a chunk has more than one.
    fn ended_indexes(
        &self,
        executor: &str,
        sandbox: &Path,
        record: ResultRecord,
    ) -> Vec<FoundTask> {
        let is_wanted = |index: Option<u32>| self.index.is_none() || self.index == index;
        let earlier = record
            .earlier_indexes()
            .filter(|index| is_wanted(Some(*index)));
        let earlier = earlier.map(|index| FoundTask {
            executor: index_id(executor, index),
            sandbox: index_folder(sandbox, index),
            record: Some(record.of_earlier_index(index)),
            ended: true,
        });
        let mut tasks: Vec<FoundTask> = earlier.collect();
        if !record.is_running && is_wanted(record.task.index) {
            tasks.push(FoundTask {
                executor: executor.to_owned(),
                sandbox: sandbox.to_owned(),
                record: Some(record),
                ended: true,
            });
        }
        tasks
    }
}

/// Responds with a line of JSON for each task.
pub(super) async fn handle_list(
    app: Arc<ApiContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let (query, mut headers) = (request.parts.uri.query(), HeaderMap::new());
    let tasks = if query_param(query, "executor").is_some() {
        let run = find_run(&app, &request.client, query).await?;
        name_owner(&app, &run, &mut headers);
        vec![FoundTask::of_run(&app, &run)]
    } else {
        let (selection, rules) = (RunSelection::parse(query)?, app.rules());
        let tasks = run_blocking(move || selection.find(&app, &request.client)).await;
        let records = tasks.iter().flat_map(|task| &task.record);
        name_owners(records.map(|record| owner_of(&rules, record)), &mut headers);
        tasks
    };
    let mut patterns = PatternCache::default();
    let lines = tasks.into_iter().map(move |task| {
        let mut line = serde_json::to_vec(&task.describe(&mut patterns))?;
        line.push(b'\n');
        Ok(line)
    });
    Ok(stream_response(headers, "text/plain; charset=utf-8", lines))
}

/// Responds with a tar archive. If a file cannot be read, the response breaks off.
pub(super) async fn handle_tar(
    app: Arc<ApiContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let (query, mut headers) = (request.parts.uri.query(), HeaderMap::new());
    let run = find_run(&app, &request.client, query).await?;
    name_owner(&app, &run, &mut headers);
    let skipped = parse_number(query, "skip")?.unwrap_or(0);
    let offset = parse_number(query, "offset")?.unwrap_or(0);
    let (parent, name) = (parse_path(query, "parent")?, parse_path(query, "name")?);
    let task = FoundTask::of_run(&app, &run);
    let find = move || match name {
        Some(name) => SandboxFiles::entry(&task.sandbox, &parent.unwrap_or_default(), &name),
        None => task.files(&mut PatternCache::default()),
    };
    let files = run_blocking(find).await.map_err(|error| {
        let status = match error.kind() {
            io::ErrorKind::NotFound => StatusCode::NOT_FOUND,
            _ => StatusCode::CONFLICT,
        };
        let mut response = respond::text(status, format!("{error}\n"));
        response.headers_mut().extend(headers.clone());
        Box::new(response)
    })?;
    let attachment = HeaderValue::from_static("attachment");
    headers.insert(header::CONTENT_DISPOSITION, attachment);
    let chunks = TarChunks::new(files, skipped, offset);
    Ok(stream_response(headers, "application/octet-stream", chunks))
}

fn parse_path(query: Option<&str>, parameter: &str) -> Result<Option<PathBuf>, HttpRejection> {
    let Some(text) = query_param(query, parameter) else {
        return Ok(None);
    };
    let parts = Path::new(&text).components();
    let path: PathBuf = parts.filter(|part| *part != Component::CurDir).collect();
    let is_name = |part| matches!(part, Component::Normal(_));
    if !path.components().all(is_name) {
        return Err(bad_request(format!(
            "{parameter} is {text:?}: expected a relative path without '..'"
        )));
    }
    Ok(Some(path))
}

/// Takes each chunk on a blocking thread, when the client is ready for it.
fn stream_response(
    mut headers: HeaderMap,
    content_type: &'static str,
    chunks: impl Iterator<Item = io::Result<Vec<u8>>> + Send + 'static,
) -> Response {
    let chunks = stream::unfold(chunks, |mut chunks| {
        run_blocking(move || chunks.next().map(|chunk| (chunk, chunks)))
    });
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    let mut response = Response::new(Body::from_stream(chunks));
    *response.headers_mut() = headers;
    response
}

/// Adds [`OWNERS_HEADER`] if the run is a job's task that has ended.
pub(super) fn name_owner(app: &ApiContext, run: &ExecutorRun, headers: &mut HeaderMap) {
    if let Some(record) = run.record() {
        name_owners([owner_of(&app.rules(), &record)], headers);
    }
}

fn name_owners(owners: impl IntoIterator<Item = String>, headers: &mut HeaderMap) {
    let owners: BTreeSet<String> = owners.into_iter().collect();
    let encoded: Vec<String> = owners.iter().map(|owner| percent_encode(owner)).collect();
    if let Ok(value) = HeaderValue::try_from(encoded.join(",")) {
        headers.insert(OWNERS_HEADER, value);
    }
}
