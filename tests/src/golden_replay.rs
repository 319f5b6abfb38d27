//! The life of the framework in the recordings, told again to our own cluster: its
//! calls in their order, with live ids in place of the recorded ones.
//!
//! A recorded call names ids that came in a recorded event: the offer that it accepts,
//! the update that it acknowledges. The story waits for the live event of the same kind
//! and puts its ids in their place.

use crate::{
    cluster::{Cluster, wait_for},
    golden::{self, KnownDifferences, RecordedExchange},
    http,
    scheduler::{TestScheduler, scalar_amount},
};
use anyhow::{Context, Result, bail};
use serde_json::{Value, json};
use std::{collections::BTreeMap, time::Duration};

/// The id of the recorded master: the beginning of the ids that it gave out.
const RECORDED_MASTER_ID: &str = "2ac423c5-14ad-4a7f-ac56-8fdfb83fb39a";

/// `--work_dir` of the recorded agent.
const RECORDED_WORK_DIR: &str = "/var/lib/mesos/a";

/// What an offer must have for the largest of the recorded launches.
const MIN_OFFER_CPUS: f64 = 4.0;

/// Tasks of this name never were: the story asks for them to know how far it has read.
const MARKER_TASK_PREFIX: &str = "story-mark-";

/// How long the event may take that a recorded call answers; tasks sleep two seconds.
const EVENT_TIMEOUT: Duration = Duration::from_secs(5);

/// The framework, and what was found so far.
#[derive(Debug)]
pub struct GoldenReplay<'a> {
    cluster: &'a Cluster,
    /// What an operator who subscribed before the framework is told.
    operator_stream: http::StreamingResponse,
    /// The subscription that the recorded calls go through.
    pub scheduler: TestScheduler,
    differences: KnownDifferences,
    replacements: BTreeMap<String, String>,
    /// The statuses of the recorded stream that have a uuid, by it.
    recorded_statuses: BTreeMap<String, Value>,
    /// Differences that nobody meant.
    pub findings: Vec<String>,
}

impl<'a> GoldenReplay<'a> {
    /// Subscribes as the recorded framework did. The cluster has one agent.
    ///
    /// # Errors
    /// When the subscription is refused or the recording cannot be read.
    pub fn start(cluster: &'a Cluster) -> Result<GoldenReplay<'a>> {
        let recorded = load_stream("streams-scheduler-json")?;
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
            (format!("{RECORDED_MASTER_ID}-S0"), agent.to_owned()),
            (
                format!("{RECORDED_MASTER_ID}-0000"),
                scheduler.framework_id.clone(),
            ),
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

    /// Repeats recorded exchanges and notes what differs.
    ///
    /// # Errors
    /// When an event does not come that a recorded call answers, or there is no answer.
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
            let response = golden::replay(&live, address)?;
            let findings = golden::check(&live, response.as_ref(), &self.differences);
            self.findings.extend(findings);
        }
        Ok(())
    }

    /// Waits for the event that made the recorded framework send this call.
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

    /// The live update of the same task to the same state.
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

    /// Reads every event that the master has sent so far: up to the answer to a question.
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

    /// The id of an offer that is large enough and still stands.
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

    /// Sends a scheduler call that the recording shows only by its effect.
    ///
    /// # Errors
    /// When the master does not answer 202.
    pub fn call(&self, call: &Value) -> Result<()> {
        let call = self.with_live_ids(&call.to_string());
        self.scheduler
            .call_expecting_accepted(serde_json::from_str(&call)?)
    }

    /// The text with live ids in place of the recorded ones.
    fn with_live_ids(&self, text: &str) -> String {
        let mut text = text.to_owned();
        for (recorded, live) in &self.replacements {
            text = text.replace(recorded, live);
        }
        text
    }

    /// Another framework subscribes, and goes for good.
    ///
    /// # Errors
    /// When it is refused or stays.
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

    /// Sends an operator's write that the recording shows only by its effect.
    ///
    /// # Errors
    /// When it is refused.
    pub fn operator_write(&self, method: &str, path: &str, body: &str) -> Result<()> {
        let body = self.with_live_ids(body);
        let content_type = match body.starts_with(['{', '[']) {
            true => "application/json",
            false => "application/x-www-form-urlencoded",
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

    /// Subscribes again with the same id, as the recorded framework did, and returns the
    /// first subscription with all of its events.
    ///
    /// # Errors
    /// When the new subscription is refused or the old one does not end.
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

    /// Waits for an offer and leaves it where it is.
    ///
    /// # Errors
    /// When none comes.
    pub fn wait_for_offer(&mut self) -> Result<()> {
        let offers = |event: &Value| event["type"] == "OFFERS";
        self.scheduler
            .wait_for_event("offers", EVENT_TIMEOUT, offers)
            .map(drop)
    }

    /// Repeats the recorded subscription of `file` and returns its events, which the
    /// server ends.
    ///
    /// # Errors
    /// When it is refused with a status or does not end.
    pub fn replay_stream(&self, file: &str) -> Result<Vec<Value>> {
        let recorded = load_stream(file)?.with_replacements(&self.replacements)?;
        let mut stream = open_stream(self.cluster, &recorded.request)?;
        let mut events = Vec::new();
        while let Some(record) = stream.next_record()? {
            events.push(serde_json::from_slice(&record)?);
        }
        Ok(events)
    }

    /// What the operator was told until this framework was gone.
    ///
    /// # Errors
    /// When the stream ends before.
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

    /// Learns the live containers of the executors that a recorded agent shows: those of
    /// tasks that never ran are in no update.
    ///
    /// # Errors
    /// When the agent does not answer.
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

    /// Notes where a stream's events differ from those of a recorded one.
    ///
    /// # Errors
    /// When the recording cannot be read.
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
            // Of the others, how many come depends on the moment.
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

/// What the events of one subject must have in common: when they are `counted` the order
/// and the shape of each, otherwise the shape of all together.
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

/// The type of an event, and for what tells of a task its state, source and reason.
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

/// The events by the task or framework that they tell of, or else by their type.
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

/// The one exchange of a file of streams.
///
/// # Errors
/// When the file cannot be read or is empty.
pub fn load_stream(file: &str) -> Result<RecordedExchange> {
    let exchanges = golden::load(file, &BTreeMap::new())?;
    exchanges
        .into_iter()
        .next()
        .context("the recording is empty")
}

/// Sends a recorded subscription and reads the head of its answer.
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

/// The events of a recorded stream.
fn recorded_events(exchange: &RecordedExchange) -> impl Iterator<Item = &Value> {
    let records = exchange.response["records"].as_array();
    records.into_iter().flatten().map(|record| &record["body"])
}
