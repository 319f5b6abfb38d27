//! A scheduler for tests, written against the public v1 HTTP API (JSON). It shares no code with the
//! product, so it sees what a third-party client sees.

use crate::http::{self, Response, StreamingResponse};
use anyhow::{Context, Result, bail};
use serde_json::{Value, json};
use std::{
    collections::VecDeque,
    net::SocketAddr,
    time::{Duration, Instant},
};

/// A subscribed framework.
#[derive(Debug)]
pub struct TestScheduler {
    /// The master's address.
    pub master: SocketAddr,
    /// The ID that the master assigned to the framework.
    pub framework_id: String,
    /// `Mesos-Stream-Id` of the subscription.
    pub stream_id: String,
    stream: StreamingResponse,
    /// The `Authorization` header of all calls.
    authorization: Option<String>,
    /// Events that arrived while waiting for a different one.
    pending: VecDeque<Value>,
    /// All events received so far, in order.
    pub received: Vec<Value>,
}

impl TestScheduler {
    /// Subscribes with the given `FrameworkInfo`.
    ///
    /// # Errors
    /// If the first event is not SUBSCRIBED.
    pub fn subscribe(master: SocketAddr, info: Value) -> Result<TestScheduler> {
        Self::subscribe_as(master, info, None)
    }

    /// Subscribes, and sends this and all later calls with the given `Authorization` header.
    ///
    /// # Errors
    /// As for [`TestScheduler::subscribe`].
    pub fn subscribe_as(
        master: SocketAddr,
        info: Value,
        authorization: Option<&str>,
    ) -> Result<TestScheduler> {
        let mut call = json!({ "type": "SUBSCRIBE", "subscribe": { "framework_info": info } });
        if let Some(id) = info.get("id") {
            call["framework_id"] = id.clone();
        }
        let mut headers = vec![
            ("Content-Type", "application/json"),
            ("Accept", "application/json"),
        ];
        headers.extend(authorization.map(|it| ("Authorization", it)));
        let body = call.to_string();
        let request = http::request_bytes("POST", "/api/v1/scheduler", &headers, body.as_bytes());
        let stream = StreamingResponse::open(master, &request)?;
        if stream.status != 200 {
            bail!("SUBSCRIBE returned {}", stream.status);
        }
        let stream_id = stream
            .header("mesos-stream-id")
            .context("Mesos-Stream-Id")?
            .to_owned();
        let mut scheduler = TestScheduler {
            master,
            framework_id: String::new(),
            stream_id,
            stream,
            authorization: authorization.map(str::to_owned),
            pending: VecDeque::new(),
            received: Vec::new(),
        };
        let first = scheduler.read_event()?;
        if first["type"] != "SUBSCRIBED" {
            bail!("expected SUBSCRIBED as the first event, got {first}");
        }
        let id = first["subscribed"]["framework_id"]["value"].as_str();
        scheduler.framework_id = id.context("framework_id")?.to_owned();
        scheduler.pending.push_back(first);
        Ok(scheduler)
    }

    /// Subscribes with a minimal `FrameworkInfo`.
    ///
    /// # Errors
    /// As for [`TestScheduler::subscribe`].
    pub fn subscribe_default(master: SocketAddr, name: &str) -> Result<TestScheduler> {
        Self::subscribe(master, json!({ "user": "root", "name": name }))
    }

    fn read_event(&mut self) -> Result<Value> {
        let record = self.stream.next_record()?.context("the stream ended")?;
        let event: Value = serde_json::from_slice(&record).context("event is not valid JSON")?;
        self.received.push(event.clone());
        Ok(event)
    }

    /// Reads events until the server closes the stream.
    ///
    /// # Errors
    /// If the stream stays open and idle for [`http::DEFAULT_TIMEOUT`].
    pub fn read_to_end(&mut self) -> Result<()> {
        self.stream.set_read_timeout(http::DEFAULT_TIMEOUT)?;
        while let Some(record) = self.stream.next_record()? {
            self.received
                .push(serde_json::from_slice(&record).context("event is not valid JSON")?);
        }
        Ok(())
    }

    /// Returns the next event that matches `predicate`. Other events are buffered for later calls.
    ///
    /// # Errors
    /// If the stream ends or no event matches within `timeout`.
    pub fn wait_for_event(
        &mut self,
        description: &str,
        timeout: Duration,
        mut predicate: impl FnMut(&Value) -> bool,
    ) -> Result<Value> {
        if let Some(position) = self.pending.iter().position(&mut predicate) {
            return self
                .pending
                .remove(position)
                .context("pending event is missing");
        }
        let started = Instant::now();
        loop {
            let remaining = timeout.saturating_sub(started.elapsed());
            if remaining.is_zero() {
                bail!(
                    "no {description} within {timeout:?}; pending events: {}",
                    self.format_pending()
                );
            }
            self.stream.set_read_timeout(remaining)?;
            let event = self
                .read_event()
                .with_context(|| format!("waiting for {description}"))?;
            if predicate(&event) {
                return Ok(event);
            }
            if event["type"] != "HEARTBEAT" {
                self.pending.push_back(event);
            }
        }
    }

    /// Formats the buffered events as one line.
    fn format_pending(&self) -> String {
        let pending: Vec<String> = self.pending.iter().map(Value::to_string).collect();
        pending.join(" ")
    }

    /// Returns the next offer that matches `predicate`, declining all others received with or
    /// before it.
    ///
    /// # Errors
    /// As for [`TestScheduler::wait_for_event`].
    pub fn wait_for_offer(&mut self, mut predicate: impl FnMut(&Value) -> bool) -> Result<Value> {
        loop {
            let event =
                self.wait_for_event("offers", http::DEFAULT_TIMEOUT, |it| it["type"] == "OFFERS")?;
            let offers = event["offers"]["offers"].as_array().context("offers")?;
            let mut chosen = None;
            for offer in offers {
                if chosen.is_none() && predicate(offer) {
                    chosen = Some(offer.clone());
                } else {
                    self.decline(offer, 0.0)?;
                }
            }
            if let Some(offer) = chosen {
                return Ok(offer);
            }
        }
    }

    /// Declines an offer.
    ///
    /// # Errors
    /// If the master does not return 202.
    pub fn decline(&self, offer: &Value, refuse_seconds: f64) -> Result<()> {
        self.call_expecting_accepted(json!({
            "type": "DECLINE",
            "decline": {
                "offer_ids": [offer["id"]],
                "filters": { "refuse_seconds": refuse_seconds }
            }
        }))
    }

    /// Returns the next status update of a task, and acknowledges it if it has a UUID.
    ///
    /// # Errors
    /// As for [`TestScheduler::wait_for_event`].
    pub fn wait_for_update(&mut self, task: &str, timeout: Duration) -> Result<Value> {
        let event = self.wait_for_event(&format!("update of {task}"), timeout, |it| {
            it["type"] == "UPDATE" && it["update"]["status"]["task_id"]["value"] == task
        })?;
        let status = event["update"]["status"].clone();
        if !status["uuid"].is_null() {
            self.acknowledge(&status)?;
        }
        Ok(status)
    }

    /// Acknowledges a task's status updates until it reaches `state`, and returns that status.
    ///
    /// # Errors
    /// If a different terminal state arrives first, or on timeout.
    pub fn wait_for_state(&mut self, task: &str, state: &str) -> Result<Value> {
        loop {
            let status = self.wait_for_update(task, http::DEFAULT_TIMEOUT)?;
            if status["state"] == state {
                return Ok(status);
            }
            let non_terminal = [
                "TASK_STAGING",
                "TASK_STARTING",
                "TASK_RUNNING",
                "TASK_KILLING",
            ];
            if !non_terminal.iter().any(|it| status["state"] == *it) {
                bail!("{task}: waited for {state}, got {status}");
            }
        }
    }

    /// Acknowledges a status update.
    ///
    /// # Errors
    /// If the master does not return 202.
    pub fn acknowledge(&self, status: &Value) -> Result<()> {
        self.call_expecting_accepted(json!({
            "type": "ACKNOWLEDGE",
            "acknowledge": {
                "agent_id": status["agent_id"],
                "task_id": status["task_id"],
                "uuid": status["uuid"]
            }
        }))
    }

    /// Launches tasks on an offer.
    ///
    /// # Errors
    /// If the master does not return 202.
    pub fn launch(&self, offer: &Value, tasks: Vec<Value>) -> Result<()> {
        self.call_expecting_accepted(json!({
            "type": "ACCEPT",
            "accept": {
                "offer_ids": [offer["id"]],
                "operations": [{ "type": "LAUNCH", "launch": { "task_infos": tasks } }],
                "filters": { "refuse_seconds": 0 }
            }
        }))
    }

    /// Sends a call that must be accepted.
    ///
    /// # Errors
    /// If the master does not return 202.
    pub fn call_expecting_accepted(&self, call: Value) -> Result<()> {
        let response = self.call(call.clone())?;
        if response.status != 202 {
            bail!("{call} returned {}: {}", response.status, response.text());
        }
        Ok(())
    }

    /// Sends a call with the framework ID and stream ID filled in.
    ///
    /// # Errors
    /// If there is no response.
    pub fn call(&self, mut call: Value) -> Result<Response> {
        call["framework_id"] = json!({ "value": self.framework_id });
        let mut headers = vec![("Mesos-Stream-Id", self.stream_id.as_str())];
        headers.extend(
            self.authorization
                .as_deref()
                .map(|it| ("Authorization", it)),
        );
        http::post(self.master, "/api/v1/scheduler", &headers, &call)
    }
}

/// Builds a command task for the offer's agent.
pub fn command_task(id: &str, offer: &Value, cpus: f64, mem: f64, command: &str) -> Value {
    json!({
        "name": id,
        "task_id": { "value": id },
        "agent_id": offer["agent_id"],
        "resources": [
            { "name": "cpus", "type": "SCALAR", "scalar": { "value": cpus } },
            { "name": "mem", "type": "SCALAR", "scalar": { "value": mem } }
        ],
        "command": { "value": command }
    })
}

/// Returns the total amount of a scalar resource in an offer.
pub fn scalar_amount(offer: &Value, name: &str) -> f64 {
    let resources = offer["resources"].as_array().into_iter().flatten();
    resources
        .filter(|resource| resource["name"] == name)
        .filter_map(|resource| resource["scalar"]["value"].as_f64())
        .sum()
}
