//! Lookups in a task's retained output: by text (`/tepui/v1/output/search`), by time
//! (`/tepui/v1/output/at`) and by run (`/tepui/v1/runs`). The task is selected as in
//! [`output`](super::output). With `streams`, `at` returns the offsets of both streams, and also
//! accepts `stdout=N` or `stderr=N` in place of a time.
//!
//! | parameter of `search` | meaning |
//! |---|---|
//! | `text` | substring to find, case-insensitive |
//! | `offset` | start offset; the oldest retained byte by default |
//! | `limit` | lines per response: 100 by default, at most 1000 |
//!
//! Each search has a time limit. If `more` is true, there may be further matches from the offset
//! `next`.

use super::{
    authorization,
    context::ApiContext,
    output::{self, ExecutorRun, bad_request},
    output_interleaved,
};
use axum::response::Response;
use serde_json::{Value, json};
use std::{path::Path, sync::Arc, time::UNIX_EPOCH};
use tepui_containerizer::output::StreamFiles;
use tepui_service::http::{
    body::HttpRejection,
    common_endpoints::run_blocking,
    respond::ResponseOptions,
    routing::RoutedRequest,
    task_output::{Search, SearchPage, parse_number},
};

/// Maximum number of runs listed. Unless runs are very short, sandboxes are garbage-collected long
/// before there are this many.
const MAX_RUNS: usize = 100;

/// Responds with the lines that contain a substring.
pub(super) async fn handle_search(
    app: Arc<ApiContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let query = request.parts.uri.query();
    let run = output::find_run(&app, &request.client, query).await?;
    let stream = output::parse_stream(query)?;
    let search = Search::parse(query)?;
    let run_search = move || {
        let mut page = SearchPage::default();
        if let Some(files) = StreamFiles::open(&run.sandbox, stream.name()) {
            let from = search.offset.max(files.begin());
            search.extend(&mut page, from, |position, length| {
                files.read(position, length)
            })?;
        }
        Ok(page)
    };
    let page = run_blocking(run_search).await.map_err(output::read_error)?;
    let body = page.to_json();
    Ok(ResponseOptions::from_request(&request.parts).json(body.to_string()))
}

/// Responds with the output offset at a given time.
pub(super) async fn handle_position_at(
    app: Arc<ApiContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let query = request.parts.uri.query();
    let run = output::find_run(&app, &request.client, query).await?;
    if let Some(streams) = output_interleaved::parse_streams(query)? {
        return output_interleaved::handle_position_at(run, &request.parts, streams).await;
    }
    let stream = output::parse_stream(query)?;
    let time: Option<f64> = parse_number(query, "time")?;
    let time =
        time.ok_or_else(|| bad_request("expecting 'time=seconds since the epoch' in the query"))?;
    let find_offset = move || {
        let name = stream.name();
        let files = StreamFiles::open(&run.sandbox, name);
        // Round down: starting too early is better than missing output.
        files.map_or(0, |it| it.position_at(&run.sandbox, name, time as i64))
    };
    let body = json!({"offset": run_blocking(find_offset).await});
    Ok(ResponseOptions::from_request(&request.parts).json(body.to_string()))
}

/// Responds with the runs whose sandboxes still exist.
pub(super) async fn handle_runs(
    app: Arc<ApiContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let query = request.parts.uri.query();
    let latest = output::find_run(&app, &request.client, query).await?;
    let all_runs = run_blocking(move || list_runs(latest)).await;
    let mut runs = Vec::new();
    for (run, description) in all_runs {
        // Authorize each run: an executor ID may have been reused by another user.
        let path = run.sandbox.to_string_lossy();
        if authorization::authorize_file(&app, &request.client, &path)
            .await
            .is_ok()
        {
            runs.push(description);
        }
    }
    let body = json!({ "runs": runs });
    Ok(ResponseOptions::from_request(&request.parts).json(body.to_string()))
}

/// Lists the runs of the executor whose `latest` run is given with their JSON descriptions, newest first.
fn list_runs(latest: ExecutorRun) -> Vec<(ExecutorRun, Value)> {
    let runs = match latest.sandbox.parent() {
        Some(dir) if latest.index_record.is_none() => runs_in(dir, &latest.executor),
        _ => vec![latest],
    };
    let mut runs: Vec<_> = runs
        .into_iter()
        .filter_map(|run| {
            // The task controls the path of an index's folder, which is two levels below its sandbox.
            let depth = if run.index_record.is_some() { 2 } else { 0 };
            let metadata = std::fs::metadata(run.sandbox.ancestors().nth(depth)?).ok()?;
            // Not every file system records creation times.
            let start_time = metadata.created().or_else(|_| metadata.modified()).ok()?;
            let start_time = start_time.duration_since(UNIX_EPOCH).ok()?.as_secs_f64();
            Some((start_time, run))
        })
        .collect();
    runs.sort_by(|(a, _), (b, _)| b.total_cmp(a));
    let described = runs.into_iter().take(MAX_RUNS).map(|(start_time, run)| {
        let bytes_written = |name| StreamFiles::open(&run.sandbox, name).map_or(0, |it| it.end());
        let description = json!({
            "container": run.container_id,
            "began": start_time,
            "stdout": bytes_written("stdout"),
            "stderr": bytes_written("stderr"),
        });
        (run, description)
    });
    described.collect()
}

fn runs_in(dir: &Path, executor: &str) -> Vec<ExecutorRun> {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    let sandboxes = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    let runs = sandboxes.filter_map(|sandbox| {
        Some(ExecutorRun {
            executor: executor.to_owned(),
            container_id: sandbox.file_name().into_string().ok()?,
            sandbox: sandbox.path(),
            index_record: None,
        })
    });
    runs.collect()
}
