//! `trial_executor`: a custom executor for tests, written against the public v1 executor API
//! (JSON). It shares no code with the product. Tasks run until killed, or finish immediately if
//! their data is `done`. Framework messages are echoed.

use anyhow::{Context, Result, bail, ensure};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use serde_json::{Value, json};
use std::{collections::BTreeMap, io::Read as _, net::SocketAddr, time::Duration};
use tepui_tests::http::{self, StreamingResponse};

const RESUBSCRIBE_DELAY: Duration = Duration::from_millis(50);

struct TrialExecutor {
    agent: SocketAddr,
    path: String,
    token: String,
    framework_id: String,
    executor_id: String,
    /// Tasks for which no status update has been acknowledged yet.
    unacknowledged_tasks: BTreeMap<String, Value>,
    /// Oldest first.
    unacknowledged_updates: Vec<Value>,
}

fn main() -> Result<()> {
    let env_var = |name: &str| std::env::var(name).with_context(|| name.to_owned());
    let agent_pid = env_var("MESOS_SLAVE_PID")?;
    let actor = agent_pid.split('@').next().unwrap_or_default();
    let mut executor = TrialExecutor {
        agent: env_var("MESOS_AGENT_ENDPOINT")?.parse()?,
        path: format!("/{actor}/api/v1/executor"),
        token: env_var("MESOS_EXECUTOR_AUTHENTICATION_TOKEN")?,
        framework_id: env_var("MESOS_FRAMEWORK_ID")?,
        executor_id: env_var("MESOS_EXECUTOR_ID")?,
        unacknowledged_tasks: BTreeMap::new(),
        unacknowledged_updates: Vec::new(),
    };
    ensure!(
        env_var("MESOS_CHECKPOINT")? == "1",
        "the framework must enable checkpointing (MESOS_CHECKPOINT=1)"
    );
    println!("pid {}", std::process::id());
    loop {
        match executor.run_subscription() {
            Ok(true) => return Ok(()),
            // The agent is temporarily unavailable.
            Ok(false) => {}
            Err(error) => println!("{error:#}"),
        }
        std::thread::sleep(RESUBSCRIBE_DELAY);
    }
}

impl TrialExecutor {
    fn build_request(&self, kind: &str, mut call: Value) -> Vec<u8> {
        call["type"] = json!(kind);
        call["framework_id"] = json!({ "value": self.framework_id });
        call["executor_id"] = json!({ "value": self.executor_id });
        let bearer = format!("Bearer {}", self.token);
        let headers = [
            ("Content-Type", "application/json"),
            ("Accept", "application/json"),
            ("Authorization", &bearer),
        ];
        http::request_bytes("POST", &self.path, &headers, call.to_string().as_bytes())
    }

    fn send_call(&self, kind: &str, call: Value) -> Result<()> {
        let response = http::exchange(self.agent, &self.build_request(kind, call))?;
        let status = response.map_or(0, |it| it.status);
        ensure!(status == 202, "{kind} returned {status}");
        Ok(())
    }

    fn send_update(&mut self, task: &Value, state: &str) -> Result<()> {
        let mut uuid = [0; 16];
        std::fs::File::open("/dev/urandom")?.read_exact(&mut uuid)?;
        let status = json!({
            "task_id": task,
            "state": state,
            "source": "SOURCE_EXECUTOR",
            "uuid": BASE64_STANDARD.encode(uuid),
        });
        let update = json!({ "status": status });
        self.unacknowledged_updates.push(update.clone());
        // An undelivered update is resent with the next SUBSCRIBE.
        if let Err(error) = self.send_call("UPDATE", json!({ "update": update })) {
            println!("{error:#}");
        }
        Ok(())
    }

    /// Subscribes and handles events until the stream ends. Returns `true` on SHUTDOWN.
    fn run_subscription(&mut self) -> Result<bool> {
        let tasks: Vec<&Value> = self.unacknowledged_tasks.values().collect();
        let subscribe = json!({ "unacknowledged_tasks": tasks, "unacknowledged_updates": self.unacknowledged_updates });
        let request = self.build_request("SUBSCRIBE", json!({ "subscribe": subscribe }));
        let mut stream = StreamingResponse::open(self.agent, &request)?;
        if stream.status != 200 {
            bail!("SUBSCRIBE returned {}", stream.status);
        }
        stream.set_read_timeout(Duration::from_secs(3600))?;
        while let Some(record) = stream.next_record()? {
            let event: Value = serde_json::from_slice(&record)?;
            println!("{}", event["type"]);
            match event["type"].as_str().unwrap_or_default() {
                "LAUNCH" => self.launch(&event["launch"]["task"])?,
                "LAUNCH_GROUP" => {
                    let tasks = event["launch_group"]["task_group"]["tasks"].as_array();
                    for task in tasks.into_iter().flatten() {
                        self.launch(task)?;
                    }
                }
                "KILL" => self.send_update(&event["kill"]["task_id"], "TASK_KILLED")?,
                "ACKNOWLEDGED" => {
                    let (acknowledged, uuid) = (&event["acknowledged"], "uuid");
                    self.unacknowledged_updates
                        .retain(|it| it["status"][uuid] != acknowledged[uuid]);
                    let task = acknowledged["task_id"]["value"].as_str();
                    self.unacknowledged_tasks.remove(task.unwrap_or_default());
                }
                "MESSAGE" => self.send_call("MESSAGE", json!({ "message": event["message"] }))?,
                "SHUTDOWN" => return Ok(true),
                _ => {}
            }
        }
        Ok(false)
    }

    fn launch(&mut self, task: &Value) -> Result<()> {
        let id = &task["task_id"];
        let name = id["value"].as_str().unwrap_or_default();
        self.unacknowledged_tasks
            .insert(name.to_owned(), task.clone());
        self.send_update(id, "TASK_RUNNING")?;
        if task["data"] == BASE64_STANDARD.encode("done") {
            self.send_update(id, "TASK_FINISHED")?;
        }
        Ok(())
    }
}
