//! Runs the scenario files, which contain commands and the complete trace that each one produces.
//! `UPDATE=1` writes the actual trace into the files; review the diff before committing it.
//!
//! | command | effect |
//! |---|---|
//! | `agent NAME RESOURCES [ATTRIBUTES]` | adds an agent |
//! | `put ID JSON [force queue dry-run]`, `group ID JSON`, `patch ID JSON`, `delete ID`, `restart ID` | a client changes an app or a group |
//! | `pod ID JSON`, `unpod ID` | a client changes or deletes a pod |
//! | `outdated AGENT` | the agent cannot run task groups |
//! | `kill NAME [scale] [wipe]`, `cancel N [force]`, `secret NAME VALUE`, `undelay ID` | other client commands |
//! | `offers` | the master offers free resources to the unsuppressed roles |
//! | `task NAME STATE [MESSAGE]` | sets the state of an instance's task |
//! | `probe NAME CHECK yes/no FAILURES` | reports a check result for an instance's task |
//! | `lose AGENT [SECONDS]`, `return AGENT` | an agent becomes unreachable (the master's clock is `SECONDS` ahead), or reachable again |
//! | `updates` | delivers the status updates that the master has queued |
//! | `tick TIME` | advances the clock |
//! | `settle` | runs without faults until the cluster is idle; writes and calls are not traced |
//! | `successor` | fails over to a new leader, which recovers from the stored records |
//! | `show` | prints the instances, the launch queue and why each agent's offer does not match |
//! | `info NAME` | prints the `TaskInfo` of an instance's task |
//! | `executor NAME` | prints the `ExecutorInfo` of a task's group |
//!
//! `/web.1` is the oldest instance of an app and `/web.-1` the newest; 1 is the oldest deployment.
//! `/web.1:main` is the task of a pod's container.

use crate::support::{
    self, SchedulerHarness,
    trace::{self, IdShortener},
};
use serde_json::Value;
use std::{env, fmt::Write as _, fs, path::Path, sync::Arc, time::Duration};
use tepui_framework_machine::{Scheduler, SchedulerOutput};
use tepui_marathon_machine::{
    Instance, PathId,
    command::{RequestedChange, SecretValue},
    offer_rejections::LastOffers,
};
use tepui_model::{
    probes::ProbeStatus,
    wire::{TaskInfo, TaskState, TimeInfo},
};

#[test]
fn scenarios() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scenarios");
    let files = fs::read_dir(&dir).expect("scenario directory is readable");
    let files = files.map(|it| it.expect("directory entry is readable").path());
    let mut files: Vec<_> = files
        .filter(|it| it.extension().is_some_and(|it| it == "txt"))
        .collect();
    files.sort();
    assert!(!files.is_empty(), "no scenarios in {}", dir.display());
    let (update, only) = (
        env::var_os("UPDATE").is_some(),
        env::var("ONLY").unwrap_or_default(),
    );
    let mut failures = Vec::new();
    for path in files
        .iter()
        .filter(|it| it.to_string_lossy().contains(&only))
    {
        let before = fs::read_to_string(path).expect("scenario file is readable");
        let after = run_scenario(&path.display().to_string(), &before);
        let has_panicked = after.contains("\npanicked\n");
        if before != after || has_panicked {
            if update {
                fs::write(path, after).expect("scenario file is writable")
            } else {
                failures.push(describe_first_difference(path, &before, &after))
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

fn describe_first_difference(path: &Path, before: &str, after: &str) -> String {
    let mut lines = before.lines().zip(after.lines()).enumerate();
    let first_match = lines.find(|(_, (before, after))| before != after);
    let first_match = first_match.map_or_else(
        || "the number of lines differs".to_owned(),
        |(number, (before, after))| format!("line {}\n  - {before}\n  + {after}", number + 1),
    );
    format!("{}: {first_match}", path.display())
}

/// Runs the commands of a scenario file. Returns the file with the actual trace below each command.
fn run_scenario(name: &str, text: &str) -> String {
    let mut stage = ScenarioRunner {
        world: SchedulerHarness::new(support::settings()),
        names: IdShortener::new(),
    };
    stage.world.subscribe();
    stage.world.output = SchedulerOutput::default();
    let (mut out, mut has_panicked) = (String::new(), false);
    for (number, line) in text.lines().enumerate() {
        if line.starts_with('#') || line.is_empty() {
            let _ = writeln!(out, "{line}");
        } else if let Some(command) = line.strip_prefix("> ") {
            let _ = writeln!(out, "{line}");
            if has_panicked {
                continue;
            }
            let work = std::panic::AssertUnwindSafe(|| stage.execute(command));
            out += &std::panic::catch_unwind(work).unwrap_or_else(|_| {
                has_panicked = true;
                eprintln!("{name}:{}: {command}", number + 1);
                "panicked\n".to_owned()
            });
        }
    }
    out
}

struct ScenarioRunner {
    world: SchedulerHarness,
    names: IdShortener,
}

impl ScenarioRunner {
    fn execute(&mut self, text: &str) -> String {
        let (command, rest) = text.split_once(' ').unwrap_or((text, ""));
        let words: Vec<&str> = rest.split_whitespace().collect();
        let word = |index: usize| words.get(index).copied().unwrap_or_default();
        let world = &mut self.world;
        match command {
            "agent" => world.cluster.add_agent(word(0), word(1), word(2)),
            "outdated" => {
                world
                    .cluster
                    .agents
                    .get_mut(word(0))
                    .expect("agent exists")
                    .is_outdated = true
            }
            "put" | "pod" | "group" | "patch" => {
                let (id, rest) = rest.split_once(' ').expect("command has an ID and a body");
                let end = rest.rfind('}').expect("command has a JSON body") + 1;
                let body: Value = serde_json::from_str(&rest[..end]).expect("JSON");
                match command {
                    "put" => drop(world.put_app(id, body, &rest[end..])),
                    "pod" => drop(world.put_pod(id, body, &rest[end..])),
                    _ => {
                        let (id, body) = (PathId::new(id), body.into());
                        let change = match command {
                            "patch" => RequestedChange::PatchGroup(id, body),
                            _ => RequestedChange::UpdateGroup(id, body),
                        };
                        world.send_command(change, &rest[end..]);
                    }
                }
            }
            "delete" => {
                world.send_command(RequestedChange::DeleteApp(PathId::new(word(0))), rest);
            }
            "unpod" => {
                world.send_command(RequestedChange::DeletePod(PathId::new(word(0))), rest);
            }
            "restart" => {
                world.send_command(RequestedChange::RestartApp(PathId::new(word(0))), rest);
            }
            "undelay" => {
                world.send_command(RequestedChange::ResetDelay(PathId::new(word(0))), rest);
            }
            "secret" => {
                let value = SecretValue(word(1).as_bytes().to_vec().into());
                world.send_command(RequestedChange::SetSecret(word(0).into(), Some(value)), "");
            }
            "kill" => {
                let change = RequestedChange::Kill {
                    instances: vec![self.instance(word(0)).id.clone()],
                    scale: words.contains(&"scale"),
                    wipe: words.contains(&"wipe"),
                };
                self.world.send_command(change, rest);
            }
            "cancel" => {
                let view = world.scheduler.view();
                let id = *pick_by_position(view.state.deployments.keys(), word(0));
                world.send_command(RequestedChange::CancelDeployment(id), rest);
            }
            "offers" => {
                // Give the scheduler time to send REVIVE first.
                world.advance(Duration::from_millis(100));
                world.send_offers();
            }
            "task" => {
                let task = self.task_id(word(0));
                let state = format!("TASK_{}", word(1));
                let state = TaskState::from_str_name(&state).expect("valid task state");
                self.world
                    .cluster
                    .set_task_state(&task, state, &words[2..].join(" "));
                self.world.deliver_status_updates();
            }
            "probe" => {
                let task = self.task_id(word(0));
                let status = ProbeStatus {
                    name: word(1).to_owned(),
                    success: word(2) == "yes",
                    consecutive_failures: word(3).parse().ok(),
                    message: Some("as the test says".into()),
                    ..ProbeStatus::default()
                };
                let cluster = &mut self.world.cluster;
                let probes = &mut cluster.tasks.get_mut(&task).expect("task exists").probes;
                probes.retain(|it| it.name != status.name);
                probes.push(status);
                cluster.report_task(&task, None);
                self.world.deliver_status_updates();
            }
            "lose" | "return" => {
                let agent = word(0);
                let cluster = &mut world.cluster;
                cluster
                    .agents
                    .get_mut(agent)
                    .expect("agent exists")
                    .is_reachable = command == "return";
                for task in cluster.tasks_on_agent(agent) {
                    cluster.report_task(&task, None);
                }
                let now = world.now.wall.0;
                let clock_skew: Option<i64> = word(1).parse().ok();
                let unreachable_time = clock_skew.map(|it| TimeInfo {
                    nanoseconds: (now + it * 1000) * 1_000_000,
                });
                let statuses = &mut world.cluster.pending_updates;
                statuses
                    .iter_mut()
                    .for_each(|it| it.unreachable_time = unreachable_time);
                world.deliver_status_updates();
            }
            "tick" => {
                let seconds: f64 = word(0).trim_end_matches('s').parse().expect("seconds");
                world.advance(Duration::from_secs_f64(seconds));
            }
            "updates" => world.deliver_status_updates(),
            "settle" => {
                world.run_until_idle();
                world.output.writes.clear();
                world.output.calls.clear();
            }
            "successor" => world.fail_over(),
            "show" => return self.show(),
            "info" => {
                let task = self.task_id(word(0));
                let info = format_task_info(&self.world.cluster.tasks[&task].info);
                return self.names.shorten(&info);
            }
            "executor" => {
                let executor = &self.world.cluster.tasks[&self.task_id(word(0))].executor;
                let executor = executor.as_deref().expect("the task is in a group");
                let mut json = tepui_proto::json::to_value(executor);
                json["resources"].take();
                return self.names.shorten(&format!("{json}\n"));
            }
            other => panic!("unknown command '{other}'"),
        }
        let output = std::mem::take(&mut self.world.output);
        trace::format_output(&mut self.names, &output)
    }

    fn task_id(&self, name: &str) -> String {
        let (name, container) = name.split_once(':').unwrap_or((name, ""));
        let instance = self.instance(name);
        instance.task_id_of(
            instance
                .containers
                .iter()
                .position(|it| it.name == container),
        )
    }

    /// Looks up an instance by name: `/web.1` is the app's oldest existing instance, `/web.-1` the
    /// newest.
    fn instance(&self, name: &str) -> Arc<Instance> {
        let (app, position) = name
            .rsplit_once('.')
            .expect("instance name is APP.POSITION");
        let view = self.world.scheduler.view();
        let instances = view.state.instances.get(app).expect("instances").values();
        pick_by_position(instances, position).clone()
    }

    fn show(&mut self) -> String {
        let view = self.world.scheduler.view();
        let mut out = String::new();
        for it in view.state.instances.values().flat_map(|it| it.values()) {
            let placement = it.location.as_ref();
            let placement = placement.map_or_else(String::new, |it| {
                format!(" on {} {:?}", it.agent_id, it.ports)
            });
            let text = format!(
                "{} {:?} {:?} {}{placement}",
                it.id, it.goal, it.condition, it.app.version
            );
            let _ = writeln!(out, "{}", self.names.shorten(&text));
            for task in &it.containers {
                let health = it.container_health(&task.name).map(|it| it.alive);
                let (name, condition, code) = (&task.name, task.condition, task.exit_code);
                let _ = writeln!(
                    out,
                    "  {name} {condition:?} health={health:?} exit={code:?} {:?}",
                    task.ports
                );
            }
            let failure = view.state.failures.get(&it.id.app);
            if let Some(failure) = failure.filter(|_| it.app.is_pod()) {
                let text = format!(
                    "  last failure: {} {} {}",
                    failure.task_id, failure.state, failure.message
                );
                let _ = writeln!(out, "{}", self.names.shorten(text.trim_end()));
            }
        }
        for (id, it) in &view.queue {
            let backoff = it
                .delayed_until
                .map_or_else(String::new, |it| format!(" until {it}"));
            let (offers, blocker) = (&it.offers, it.launch_blocker.as_deref().unwrap_or_default());
            let text = format!(
                "queue {id} {}{backoff} {}/{} offers unused {blocker}",
                it.count, offers.unused, offers.processed
            );
            let _ = writeln!(out, "{}", self.names.shorten(text.trim_end()));
            let remainders = LastOffers::new(&view, self.world.now.wall);
            let mismatches = remainders.rejections(&view, it, usize::MAX);
            for (offered, reason) in mismatches {
                let _ = writeln!(out, "  {}: {reason}", offered.offer.agent_id.value);
            }
        }
        for it in view.state.deployments.values() {
            let waits = if it.waits_for.is_empty() {
                ""
            } else {
                " waits"
            };
            let text = format!(
                "deployment {} {}/{}{waits}",
                it.id,
                it.current_step + 1,
                it.steps.len()
            );
            let _ = writeln!(out, "{}", self.names.shorten(&text));
        }
        out
    }
}

/// Returns the item at a position: 1 is the first, -1 the last.
fn pick_by_position<T>(mut items: impl DoubleEndedIterator<Item = T>, position: &str) -> T {
    let position: isize = position.parse().expect("position is an integer");
    let first_match = if position > 0 {
        items.nth(position.unsigned_abs() - 1)
    } else {
        items.nth_back(position.unsigned_abs() - 1)
    };
    first_match.expect("position is in range")
}

/// Formats a task with one line per field. Environment variables are printed as `NAME=value`.
fn format_task_info(task: &TaskInfo) -> String {
    let mut json = tepui_proto::json::to_value(task);
    let variables = json
        .pointer_mut("/command/environment/variables")
        .map(Value::take);
    let mut out = String::new();
    for (name, value) in json.as_object().expect("TaskInfo is a JSON object") {
        let _ = writeln!(out, "{name} {value}");
    }
    for it in variables.iter().filter_map(Value::as_array).flatten() {
        let value = it["value"]
            .as_str()
            .map_or_else(|| it["secret"].to_string(), str::to_owned);
        let _ = writeln!(out, "  {}={value}", it["name"].as_str().unwrap_or_default());
    }
    out
}
