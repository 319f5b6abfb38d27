//! Forwards the lines of tasks' output to an OpenTelemetry collector, as OTLP over HTTP in JSON.

use super::{
    TICK, Uploads,
    client::http_client,
    ledger::{Entry, OutputSource},
    logs::{LogReader, gap_before},
};
use reqwest::StatusCode;
use serde_json::{Value, json};
use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};
use tepui_archive::segment::{Cursor, STREAM_NAMES, Segment};
use tepui_service::{
    auth::teams::team_of_unix_user,
    flags::{FlagValue, FlagValueError, ValueKind},
    http::common_endpoints::run_blocking,
    observability::system,
};
use tepui_workload::services::id::{TaskId, instance_index, service_id, service_prefix};
use tokio::time::sleep;

const LOGS_PATH: &str = "/v1/logs";
/// The most of one task in one request.
const MAX_TASK_BYTES: usize = 128 << 10;
const MAX_TASK_LINES: usize = 2000;
/// A request with this much takes no further task.
const FULL_REQUEST_BYTES: usize = 1 << 20;
/// A line is sent without its end once it is this long.
const MAX_LINE_BYTES: usize = 64 << 10;
const MAX_RETRY_DELAY: Duration = Duration::from_secs(30);

/// The value of `--otlp_endpoint`, with the path for logs.
#[derive(Clone, Debug)]
pub(crate) struct CollectorUrl(reqwest::Url);

impl FlagValue for CollectorUrl {
    const KIND: ValueKind = <String as FlagValue>::KIND;

    fn parse(text: &str) -> Result<CollectorUrl, FlagValueError> {
        let base = text.trim_end_matches('/').trim_end_matches(LOGS_PATH);
        let url = reqwest::Url::parse(&format!("{base}{LOGS_PATH}"))
            .ok()
            .filter(|url| {
                matches!(url.scheme(), "http" | "https")
                    && url.password().is_none()
                    && url.path().ends_with(LOGS_PATH)
            });
        let expected = "expected the URL of an OTLP/HTTP receiver without a password, such as http://127.0.0.1:4318";
        url.map(CollectorUrl)
            .ok_or_else(|| expected.to_owned().into())
    }
}

#[derive(Debug, Default)]
pub(super) struct Counters {
    pub lines: AtomicU64,
    pub failures: AtomicU64,
    /// What was rotated away unsent, or refused.
    pub dropped_bytes: AtomicU64,
}

/// What one request has of one container.
#[derive(Debug)]
struct Excerpt {
    container: String,
    end: Cursor,
    lines: u64,
    bytes: u64,
    lost_bytes: u64,
    is_last: bool,
}

fn attribute(key: &str, value: impl ToString) -> Value {
    json!({"key": key, "value": {"stringValue": value.to_string()}})
}

fn resource_attributes(source: &OutputSource, host: &str) -> Vec<Value> {
    let service = service_prefix(&source.task).map(service_id);
    let job = source.job.as_ref().map(|job| job.job.clone());
    let member = || TaskId::split(&source.task).and_then(|id| instance_index(id.instance));
    let index = source
        .job
        .as_ref()
        .map_or_else(|| member().map(u32::from), |job| job.index);
    let name = service.as_ref().or(job.as_ref()).unwrap_or(&source.task);
    let values = [
        ("service.name", Some(name.clone())),
        ("service.instance.id", Some(source.task.clone())),
        ("host.name", Some(host.to_owned())),
        ("tepui.service", service),
        ("tepui.job", job),
        (
            "tepui.team",
            team_of_unix_user(&source.owner).map(str::to_owned),
        ),
        ("tepui.index", index.map(|index| index.to_string())),
    ];
    let values = values.into_iter();
    values
        .filter_map(|(key, value)| Some(attribute(key, value?)))
        .collect()
}

/// Returns the first lines of a segment with their streams, and the cursor after them. A stream's last
/// line waits for its end, unless the segment is the last.
fn split_lines(segment: &Segment) -> (Vec<(usize, &[u8])>, Cursor) {
    let (mut lines, mut cursor) = (Vec::new(), segment.start);
    let all = segment.writes().flat_map(|(stream, data)| {
        data.split_inclusive(|byte| *byte == b'\n')
            .map(move |line| (stream, line))
    });
    for (stream, line) in all.take(MAX_TASK_LINES) {
        let end = cursor[stream] + line.len() as u64;
        let may_grow =
            end == segment.end()[stream] && !segment.is_last && line.len() < MAX_LINE_BYTES;
        if line.ends_with(b"\n") || !may_grow {
            lines.push((stream, line));
            cursor[stream] = end;
        }
    }
    (lines, cursor)
}

/// Reads a container's next lines. Returns them as `ResourceLogs` in JSON, if there are any.
fn read_excerpt(entry: &Entry, host: &str) -> (Excerpt, Option<String>) {
    let (logs, from) = (
        LogReader::open(&entry.source.sandbox),
        entry.progress.forwarded,
    );
    let mut segment = logs
        .read(from, MAX_TASK_BYTES)
        .unwrap_or_else(|_| Segment::starting_at(from));
    segment.is_last = entry.has_ended && (segment.bytes() == 0 || !logs.has_more(segment.end()));
    let (lines, end) = split_lines(&segment);
    let now = ((system::now() * 1e9) as u64).to_string();
    let records = lines.iter().map(|(stream, line)| {
        json!({
            "observedTimeUnixNano": now,
            "body": {"stringValue": String::from_utf8_lossy(line).trim_end_matches(['\n', '\r'])},
            "attributes": [attribute("log.iostream", STREAM_NAMES[*stream])],
        })
    });
    let json = (!lines.is_empty()).then(|| {
        let resource = json!({"attributes": resource_attributes(&entry.source, host)});
        json!({"resource": resource, "scopeLogs": [{"logRecords": Value::from_iter(records)}]})
            .to_string()
    });
    let excerpt = Excerpt {
        container: entry.source.container.clone(),
        end,
        lines: lines.len() as u64,
        bytes: lines.iter().map(|(_, line)| line.len() as u64).sum(),
        lost_bytes: gap_before(&segment, from),
        is_last: segment.is_last && end == segment.end(),
    };
    (excerpt, json)
}

/// Takes entries until a request is full. Returns no body if they have no lines. Blocks on disk I/O.
fn build_request(entries: &mut Vec<Entry>, host: &str) -> (Vec<Excerpt>, Option<String>) {
    let (mut excerpts, mut resources, mut bytes) = (Vec::new(), Vec::new(), 0);
    while let Some(entry) = entries.pop_if(|_| bytes < FULL_REQUEST_BYTES) {
        let (excerpt, json) = read_excerpt(&entry, host);
        bytes += json.as_ref().map_or(0, String::len);
        excerpts.push(excerpt);
        resources.extend(json);
    }
    let body = (bytes > 0).then(|| format!(r#"{{"resourceLogs":[{}]}}"#, resources.join(",")));
    (excerpts, body)
}

impl Uploads {
    pub(super) async fn forward_output(&self, host: &str) {
        let Some(CollectorUrl(url)) = &self.collector else {
            return;
        };
        let client = match http_client((url.scheme() == "http").then_some("")) {
            Ok(client) => client,
            Err(error) => {
                return tracing::error!(
                    error = tepui_errors::chain(&error),
                    "--otlp_endpoint cannot be used"
                );
            }
        };
        loop {
            let mut entries = self.select(|entry| !entry.progress.is_forwarded);
            let mut has_backlog = false;
            while !entries.is_empty() {
                let host = host.to_owned();
                let build = move || (build_request(&mut entries, &host), entries);
                let ((excerpts, body), rest) = run_blocking(build).await;
                entries = rest;
                let is_accepted = match body {
                    Some(body) => self.post_patiently(&client, url, body.into()).await,
                    None => true,
                };
                for excerpt in excerpts {
                    has_backlog |= excerpt.lines >= MAX_TASK_LINES as u64
                        || excerpt.bytes >= MAX_LINE_BYTES as u64;
                    self.record_forwarded(&excerpt, is_accepted);
                }
            }
            if !has_backlog {
                sleep(TICK).await;
            }
        }
    }

    fn record_forwarded(&self, excerpt: &Excerpt, is_accepted: bool) {
        let (lines, refused) = if is_accepted {
            (excerpt.lines, 0)
        } else {
            (0, excerpt.bytes)
        };
        self.forwarding.lines.fetch_add(lines, Relaxed);
        self.forwarding
            .dropped_bytes
            .fetch_add(excerpt.lost_bytes + refused, Relaxed);
        self.update(&excerpt.container, |entry| {
            entry.progress.forwarded = excerpt.end;
            entry.progress.is_forwarded = excerpt.is_last;
        });
    }

    /// Returns false if the collector refuses the content itself.
    async fn post_patiently(
        &self,
        client: &reqwest::Client,
        url: &reqwest::Url,
        body: bytes::Bytes,
    ) -> bool {
        let mut delay = TICK;
        loop {
            let request = client
                .post(url.clone())
                .header("content-type", "application/json");
            let response = request.body(body.clone()).send().await;
            let error = match response.and_then(reqwest::Response::error_for_status) {
                Ok(response) => return response.status().is_success(),
                Err(error) => error,
            };
            self.forwarding.failures.fetch_add(1, Relaxed);
            if delay == TICK {
                tracing::warn!(
                    error = tepui_errors::chain(&error),
                    "cannot send logs to --otlp_endpoint"
                );
            }
            if matches!(
                error.status(),
                Some(StatusCode::BAD_REQUEST | StatusCode::PAYLOAD_TOO_LARGE)
            ) {
                return false;
            }
            sleep(delay).await;
            delay = MAX_RETRY_DELAY.min(delay * 2);
            self.forget_deleted_sandboxes();
        }
    }

    /// Keeps a long outage from growing the ledger.
    fn forget_deleted_sandboxes(&self) {
        for Entry { source, .. } in self.select(|entry| entry.has_ended) {
            if !source.sandbox.exists() {
                self.update(&source.container, |entry| {
                    entry.progress.is_forwarded = true
                });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_waits_for_its_end_until_the_task_has_ended() {
        let mut segment = Segment::starting_at([10, 0]);
        segment.push(0, b"one\ntw");
        segment.push(1, b"error\n");
        assert_eq!(
            split_lines(&segment),
            (vec![(0, &b"one\n"[..]), (1, b"error\n")], [14, 6])
        );
        segment.is_last = true;
        assert_eq!(split_lines(&segment).1, [16, 6]);
    }

    #[test]
    fn the_endpoint_gets_the_path_for_logs() {
        for text in ["http://h:4318", "http://h:4318/", "http://h:4318/v1/logs"] {
            assert_eq!(
                CollectorUrl::parse(text).unwrap().0.as_str(),
                "http://h:4318/v1/logs"
            );
        }
        for text in [
            "h:4317",
            "grpc://h",
            "https://user:password@h",
            "http://h?x",
        ] {
            assert!(CollectorUrl::parse(text).is_err(), "{text}");
        }
    }
}
