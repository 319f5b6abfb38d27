//! Replays the recorded framework session against a live cluster: the same calls in the same order,
//! with live IDs substituted for the recorded ones.
//!
//! A recorded call refers to IDs from a recorded event, such as the offer it accepts or the update
//! it acknowledges. The replay waits for the corresponding live event and substitutes its IDs.

use crate::{
    cluster::{Cluster, wait_for},
    golden::{self, KnownDifferences, RecordedExchange},
    http,
    scheduler::{TestScheduler, scalar_amount},
};
use anyhow::{Context, Result, bail};
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

/// How long a read may differ from the recording before that counts as a finding.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(10);

/// `--work_dir` of the recorded agent.
const RECORDED_WORK_DIR: &str = "/var/lib/mesos/a";

/// CPUs needed by the largest recorded launch.
const MIN_OFFER_CPUS: f64 = 4.0;

/// Prefix of nonexistent task IDs. The replay reconciles them to mark a position in the event
/// stream.
const MARKER_TASK_PREFIX: &str = "story-mark-";

/// How long to wait for the event that triggers a recorded call. Tasks sleep for two seconds.
const EVENT_TIMEOUT: Duration = Duration::from_secs(15);

/// A replay in progress: the live framework and the differences found so far.
#[derive(Debug)]
pub struct GoldenReplay<'a> {
    cluster: &'a Cluster,
    /// An operator event stream, opened before the framework subscribes.
    operator_stream: http::StreamingResponse,
    /// The subscription used for the recorded calls.
    pub scheduler: TestScheduler,
    differences: KnownDifferences,
    replacements: BTreeMap<String, String>,
    /// The recorded status updates that have a UUID, keyed by it.
    recorded_statuses: BTreeMap<String, Value>,
    /// Unexpected differences from the recording.
    pub findings: Vec<String>,
}

impl<'a> GoldenReplay<'a> {
    /// Subscribes as the recorded framework did. The cluster must have one agent.
    ///
    /// # Errors
    /// If the subscription is rejected or the recording cannot be read.
    pub fn start(cluster: &'a Cluster) -> Result<GoldenReplay<'a>> {
        GoldenReplay::start_from(cluster, "streams-scheduler-json")
    }

    /// Like [`GoldenReplay::start`], for the framework whose events are recorded in `file`.
    ///
    /// # Errors
    /// If the subscription is rejected or the recording cannot be read.
    pub fn start_from(cluster: &'a Cluster, file: &str) -> Result<GoldenReplay<'a>> {
        let recorded = load_stream(file)?;
        // The ID of a master prefixes all IDs that it assigns.
        let master_id = recorded_events(&recorded)
            .find_map(|it| {
                it["subscribed"]["framework_id"]["value"]
                    .as_str()?
                    .strip_suffix("-0000")
            })
            .context("the recording has no SUBSCRIBED event")?;
        let info = &recorded.request["json"]["subscribe"]["framework_info"];
        let operator_stream = open_stream(cluster, &load_stream("streams-operator-json")?.request)?;
        let scheduler = TestScheduler::subscribe(cluster.master.address, info.clone())?;
        let slaves = http::get(cluster.master.address, "/slaves")?;
        let agent = slaves["slaves"][0]["id"]
            .as_str()
            .context("no agent is registered")?;
        let work_dir = &cluster
            .agents
            .first()
            .context("the cluster has no agent")?
            .work_dir;
        let replacements = BTreeMap::from([
            (format!("{master_id}-S0"), agent.to_owned()),
            (format!("{master_id}-0000"), scheduler.framework_id.clone()),
            (stream_id(&recorded), scheduler.stream_id.clone()),
            (RECORDED_WORK_DIR.to_owned(), work_dir.display().to_string()),
        ]);
        let recorded_statuses = recorded_events(&recorded)
            .filter_map(|event| {
                let status = &event["update"]["status"];
                Some((status["uuid"].as_str()?.to_owned(), status.clone()))
            })
            .collect();
        Ok(GoldenReplay {
            cluster,
            operator_stream,
            scheduler,
            differences: KnownDifferences::load()?,
            replacements,
            recorded_statuses,
            findings: Vec::new(),
        })
    }

    /// Replays recorded exchanges and adds their differences to the findings. A missing trigger
    /// event is a finding too.
    ///
    /// # Errors
    /// If a request cannot be built or sent.
    pub fn replay(&mut self, exchanges: &[RecordedExchange]) -> Result<()> {
        for exchange in exchanges {
            if self.differences.should_skip(&exchange.title()) {
                continue;
            }
            if let Err(error) = self.wait_for_trigger(&exchange.request) {
                let findings = vec![format!("trigger event missing: {error}")];
                let findings = self.differences.unexpected(&exchange.title(), findings);
                self.findings.extend(findings);
                continue;
            }
            let live = exchange.with_replacements(&self.replacements)?;
            let address = match exchange.server.as_str() {
                "agent" => self.cluster.agents[0].address,
                _ => self.cluster.master.address,
            };
            // An earlier call may be accepted before it takes effect, so a read is repeated.
            let call_type = live.request["json"]["type"].as_str();
            let is_read = live.request["method"] == "GET"
                || call_type.is_some_and(|it| it.starts_with("GET_"));
            let deadline = Instant::now() + SETTLE_TIMEOUT;
            let findings = loop {
                let response = golden::replay(&live, address)?;
                let findings = golden::check(&live, response.as_ref(), &self.differences);
                if findings.is_empty() || !is_read || Instant::now() > deadline {
                    break findings;
                }
                std::thread::park_timeout(Duration::from_millis(10));
            };
            self.findings.extend(findings);
        }
        Ok(())
    }

    /// Waits for the event that caused the recorded framework to send this call, and maps its IDs.
    fn wait_for_trigger(&mut self, request: &Value) -> Result<()> {
        let call = &request["json"];
        if let Some(uuid) = call["acknowledge"]["uuid"].as_str() {
            let recorded = self
                .recorded_statuses
                .get(uuid)
                .context("no recorded update has this UUID")?;
            let live = self.wait_for_matching_update(&recorded.clone())?;
            let mut ids = vec![(uuid.to_owned(), live["uuid"].clone())];
            let container =
                |status: &Value| status["container_status"]["container_id"]["value"].clone();
            if let Some(id) = container(&self.recorded_statuses[uuid]).as_str() {
                ids.push((id.to_owned(), container(&live)));
            }
            for (recorded, live) in ids {
                let live = live
                    .as_str()
                    .context("the live update lacks an ID")?
                    .to_owned();
                self.replacements.insert(recorded, live);
            }
        }
        if let Some(offer) = call["accept"]["offer_ids"][0]["value"].as_str()
            && !self.replacements.contains_key(offer)
        {
            let live = self.wait_for_usable_offer()?;
            self.replacements.insert(offer.to_owned(), live);
        }
        Ok(())
    }

    /// Waits for the live update with the same task and state as a recorded one.
    fn wait_for_matching_update(&mut self, recorded: &Value) -> Result<Value> {
        let description = format!("{} of {}", recorded["state"], recorded["task_id"]);
        let event = self
            .scheduler
            .wait_for_event(&description, EVENT_TIMEOUT, |event| {
                let status = &event["update"]["status"];
                status["uuid"].is_string()
                    && ["task_id", "state"]
                        .iter()
                        .all(|field| status[field] == recorded[field])
            })?;
        Ok(event["update"]["status"].clone())
    }

    /// Reads all events that the master has sent so far, by reconciling a marker task and waiting
    /// for the reply.
    fn drain_events(&mut self) -> Result<()> {
        let task = format!("{MARKER_TASK_PREFIX}{}", self.scheduler.received.len());
        let tasks = json!([{ "task_id": { "value": task } }]);
        let reconcile = json!({ "type": "RECONCILE", "reconcile": { "tasks": tasks } });
        self.scheduler.call_expecting_accepted(reconcile)?;
        self.scheduler
            .wait_for_event(&task, EVENT_TIMEOUT, |event| {
                event["update"]["status"]["task_id"]["value"] == task.as_str()
            })?;
        Ok(())
    }

    /// Returns the ID of an offer that is large enough and has not been rescinded.
    fn wait_for_usable_offer(&mut self) -> Result<String> {
        self.drain_events()?;
        loop {
            let event = self
                .scheduler
                .wait_for_event("offers", EVENT_TIMEOUT, |it| it["type"] == "OFFERS")?;
            for offer in event["offers"]["offers"].as_array().into_iter().flatten() {
                let rescinded = self
                    .scheduler
                    .received
                    .iter()
                    .any(|event| event["rescind"]["offer_id"] == offer["id"]);
                if rescinded {
                    continue;
                }
                if scalar_amount(offer, "cpus") >= MIN_OFFER_CPUS {
                    let id = offer["id"]["value"]
                        .as_str()
                        .context("the offer has no ID")?;
                    return Ok(id.to_owned());
                }
                self.scheduler.decline(offer, 0.0)?;
            }
        }
    }

    /// Sends a scheduler call that is not in the recording, although its effect is.
    ///
    /// # Errors
    /// If the master does not return 202.
    pub fn call(&self, call: &Value) -> Result<()> {
        let call = self.with_live_ids(&call.to_string());
        self.scheduler
            .call_expecting_accepted(serde_json::from_str(&call)?)
    }

    /// Returns `text` with recorded IDs replaced by live ones.
    fn with_live_ids(&self, text: &str) -> String {
        let mut text = text.to_owned();
        for (recorded, live) in &self.replacements {
            text = text.replace(recorded, live);
        }
        text
    }

    /// Subscribes another framework, disconnects it, and waits until the master has removed it.
    ///
    /// # Errors
    /// If the subscription is rejected or the framework is not removed in time.
    pub fn run_transient_framework(&self, info: &Value) -> Result<()> {
        let transient = TestScheduler::subscribe(self.cluster.master.address, info.clone())?;
        let id = transient.framework_id.clone();
        drop(transient);
        wait_for("the framework's removal", http::DEFAULT_TIMEOUT, || {
            let frameworks = http::get(self.cluster.master.address, "/frameworks")?;
            let completed = frameworks["completed_frameworks"].as_array();
            let is_removed = completed
                .into_iter()
                .flatten()
                .any(|it| it["id"] == id.as_str());
            Ok(is_removed.then_some(()))
        })
    }

    /// Sends an operator write that is not in the recording, although its effect is.
    ///
    /// # Errors
    /// If the request is rejected.
    pub fn operator_write(&self, method: &str, path: &str, body: &str) -> Result<()> {
        let body = self.with_live_ids(body);
        let content_type = if body.starts_with(['{', '[']) {
            "application/json"
        } else {
            "application/x-www-form-urlencoded"
        };
        let headers = [("Content-Type", content_type)];
        let address = self.cluster.master.address;
        let response = http::send(address, method, path, &headers, body.as_bytes())?;
        if !(200..300).contains(&response.status) {
            bail!(
                "{method} {path} returned {}: {}",
                response.status,
                response.text()
            );
        }
        Ok(())
    }

    /// Resubscribes with the same framework ID, as the recorded framework did, and returns the old
    /// subscription with all of its events.
    ///
    /// # Errors
    /// If the new subscription is rejected or the old one is not closed.
    pub fn fail_over(&mut self) -> Result<TestScheduler> {
        let recorded = load_stream("streams-scheduler-json-failed-over")?
            .with_replacements(&self.replacements)?;
        let info = &recorded.request["json"]["subscribe"]["framework_info"];
        let second = TestScheduler::subscribe(self.cluster.master.address, info.clone())?;
        let live = second.stream_id.clone();
        self.replacements.insert(stream_id(&recorded), live);
        let mut first = std::mem::replace(&mut self.scheduler, second);
        first.read_to_end()?;
        Ok(first)
    }

    /// Waits for an offer and leaves it outstanding.
    ///
    /// # Errors
    /// On timeout.
    pub fn wait_for_offer(&mut self) -> Result<()> {
        let offers = |event: &Value| event["type"] == "OFFERS";
        self.scheduler
            .wait_for_event("offers", EVENT_TIMEOUT, offers)
            .map(drop)
    }

    /// Replays the subscription recorded in `file` and returns all events until the server closes
    /// the stream.
    ///
    /// # Errors
    /// If the status is not 200 or the stream is not closed.
    pub fn replay_stream(&self, file: &str) -> Result<Vec<Value>> {
        let recorded = load_stream(file)?.with_replacements(&self.replacements)?;
        let mut stream = open_stream(self.cluster, &recorded.request)?;
        let mut events = Vec::new();
        while let Some(record) = stream.next_record()? {
            events.push(serde_json::from_slice(&record)?);
        }
        Ok(events)
    }

    /// Opens the agent's stream that is recorded in `file`, and adds the differences of its head to
    /// the findings.
    ///
    /// # Errors
    /// If the recording cannot be read or the request cannot be sent.
    pub fn open_agent_stream(&mut self, file: &str) -> Result<http::StreamingResponse> {
        let recorded = load_stream(file)?.with_replacements(&self.replacements)?;
        let headers = golden::request_headers(&recorded.request);
        let body = recorded.request["json"].to_string();
        let request = http::request_bytes("POST", "/api/v1", &headers, body.as_bytes());
        let stream = http::StreamingResponse::open(self.cluster.agents[0].address, &request)?;
        let head = http::Response {
            status: stream.status,
            headers: stream.headers.clone(),
            body: Vec::new(),
        };
        let recorded_head = RecordedExchange {
            response: json!({ "status": 200, "headers": recorded.response["headers"] }),
            ..recorded
        };
        let findings = golden::check(&recorded_head, Some(&head), &self.differences);
        self.findings.extend(findings);
        Ok(stream)
    }

    /// Returns the operator events up to the removal of the named framework.
    ///
    /// # Errors
    /// If the stream ends earlier.
    pub fn operator_events(&mut self, framework: &str) -> Result<Vec<Value>> {
        let mut events = Vec::new();
        loop {
            let record = self
                .operator_stream
                .next_record()?
                .context("the operator's stream ended")?;
            let event: Value = serde_json::from_slice(&record)?;
            let is_removed = event["framework_removed"]["framework_info"]["name"] == framework;
            events.push(event);
            if is_removed {
                return Ok(events);
            }
        }
    }

    /// Maps the container IDs in a recorded agent state to live ones. This is needed for tasks that
    /// never ran, whose container IDs appear in no status update.
    ///
    /// # Errors
    /// If the agent does not respond.
    pub fn map_container_ids(&mut self, recorded: &[RecordedExchange]) -> Result<()> {
        let containers = |state: &Value| -> BTreeMap<String, String> {
            let frameworks = state["frameworks"].as_array().into_iter().flatten();
            let lists = frameworks.flat_map(|it| [&it["executors"], &it["completed_executors"]]);
            lists
                .flat_map(|it| it.as_array().into_iter().flatten())
                .filter_map(|executor| {
                    let text = |name: &str| executor[name].as_str().map(str::to_owned);
                    Some((text("id")?, text("container")?))
                })
                .collect()
        };
        let live = containers(&http::get(self.cluster.agents[0].address, "/state")?);
        let state = recorded.iter().find(|it| it.name == "GET /state");
        let state = state.context("the recording has no GET /state")?;
        for (executor, container) in containers(&state.response["json"]) {
            if let Some(live) = live.get(&executor) {
                self.replacements.insert(container, live.clone());
            }
        }
        Ok(())
    }

    /// Compares live events with a recorded stream and adds the differences to the findings.
    ///
    /// # Errors
    /// If the recording cannot be read.
    pub fn compare_stream(&mut self, file: &str, live: &[Value]) -> Result<()> {
        let recorded: Vec<Value> = recorded_events(&load_stream(file)?).cloned().collect();
        let boundary_events = |events: &[Value]| {
            let mut boundary_events: Vec<String> =
                events.iter().take(2).map(event_summary).collect();
            boundary_events.extend(
                events
                    .last()
                    .filter(|it| it["type"] == "ERROR")
                    .map(event_summary),
            );
            boundary_events.join(", ")
        };
        if boundary_events(&recorded) != boundary_events(live) {
            let findings = format!(
                "ends {} / {}",
                boundary_events(&recorded),
                boundary_events(live)
            );
            let findings = self.differences.unexpected(file, vec![findings]);
            self.findings.extend(findings);
        }
        let (recorded, live) = (group_by_subject(&recorded), group_by_subject(live));
        for (subject, recorded) in &recorded {
            let title = format!("{file}: {subject}");
            if self.differences.should_skip(&title) {
                continue;
            }
            let Some(live) = live.get(subject) else {
                let findings = vec!["no such event".to_owned()];
                self.findings
                    .extend(self.differences.unexpected(&title, findings));
                continue;
            };
            // Only task and framework events are compared one by one. The number of other events
            // depends on timing.
            let ordered = subject.contains(' ');
            let findings = compare_events(recorded, live, ordered);
            self.findings
                .extend(self.differences.unexpected(&title, findings));
        }
        for subject in live.keys().filter(|it| !recorded.contains_key(*it)) {
            let findings = vec!["not in the recording".to_owned()];
            let title = format!("{file}: {subject}");
            self.findings
                .extend(self.differences.unexpected(&title, findings));
        }
        Ok(())
    }
}

/// Compares the events of one subject. If `ordered`, their order and individual shapes must match;
/// otherwise only their combined shape.
fn compare_events(recorded: &[&Value], live: &[&Value], ordered: bool) -> Vec<String> {
    let summary =
        |events: &[&Value]| -> Vec<String> { events.iter().map(|it| event_summary(it)).collect() };
    let (expected, actual) = (summary(recorded), summary(live));
    if !ordered {
        return golden::compare(&json!(recorded), &json!(live));
    }
    if expected != actual {
        return vec![format!(
            "order {} / {}",
            expected.join(", "),
            actual.join(", ")
        )];
    }
    let pairs = recorded.iter().zip(live);
    pairs
        .flat_map(|(recorded, live)| golden::compare(recorded, live))
        .collect()
}

/// Returns an event's type, followed for task updates by state, source and reason.
fn event_summary(event: &Value) -> String {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let mut kind = text(&event["type"]);
    for part in ["update", "task_updated"] {
        let status = &event[part]["status"];
        for field in ["state", "source", "reason"] {
            if status[field].is_string() {
                kind = format!("{kind} {}", text(&status[field]));
            }
        }
    }
    kind
}

/// Groups events by the task or framework they concern, or otherwise by type.
fn group_by_subject(events: &[Value]) -> BTreeMap<String, Vec<&Value>> {
    let mut subjects: BTreeMap<String, Vec<&Value>> = BTreeMap::new();
    for event in events {
        let task_id = event["update"]["status"]["task_id"]["value"].as_str();
        if task_id.is_some_and(|it| it.starts_with(MARKER_TASK_PREFIX)) {
            continue;
        }
        let task = [
            &event["update"]["status"]["task_id"]["value"],
            &event["task_updated"]["status"]["task_id"]["value"],
            &event["task_added"]["task"]["task_id"]["value"],
        ]
        .into_iter()
        .find_map(Value::as_str);
        let framework = [
            &event["framework_added"]["framework"]["framework_info"]["name"],
            &event["framework_updated"]["framework"]["framework_info"]["name"],
            &event["framework_removed"]["framework_info"]["name"],
        ]
        .into_iter()
        .find_map(Value::as_str);
        let subject = match (task, framework) {
            (Some(task), _) => format!("task {task}"),
            (None, Some(framework)) => format!("framework {framework}"),
            (None, None) => event["type"].as_str().unwrap_or_default().to_owned(),
        };
        subjects.entry(subject).or_default().push(event);
    }
    subjects
}

/// Loads the single exchange of a stream recording.
///
/// # Errors
/// If the file cannot be read or is empty.
pub fn load_stream(file: &str) -> Result<RecordedExchange> {
    let exchanges = golden::load(file, &BTreeMap::new())?;
    exchanges
        .into_iter()
        .next()
        .context("the recording is empty")
}

/// Sends a recorded subscription request and reads the response headers.
fn open_stream(cluster: &Cluster, request: &Value) -> Result<http::StreamingResponse> {
    let headers = [
        ("Content-Type", "application/json"),
        ("Accept", "application/json"),
    ];
    let path = request["path"].as_str().unwrap_or_default();
    let body = request["json"].to_string();
    let request = http::request_bytes("POST", path, &headers, body.as_bytes());
    let stream = http::StreamingResponse::open(cluster.master.address, &request)?;
    if stream.status != 200 {
        bail!("{path} returned {}", stream.status);
    }
    Ok(stream)
}

fn stream_id(exchange: &RecordedExchange) -> String {
    let id = exchange.response["headers"]["Mesos-Stream-Id"].as_str();
    id.unwrap_or_default().to_owned()
}

/// Returns the events of a recorded stream.
fn recorded_events(exchange: &RecordedExchange) -> impl Iterator<Item = &Value> {
    let records = exchange.response["records"].as_array();
    records.into_iter().flatten().map(|record| &record["body"])
}
