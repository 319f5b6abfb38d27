//! The logs of a service's instances.

use super::{
    client::{MarathonClient, Service},
    instance,
};
use crate::{
    Context,
    commands::logs::{self, LogSelection},
    exit_code::FailureKind,
    ids,
    lists::columns::{TASKS, is_terminated},
    output,
    sandbox::{LogDestination, LogStream, StartPosition, TaskLogReader},
};
use anyhow::{Result, ensure};
use serde_json::{Value, json};
use std::{process::ExitCode, time::Duration};
use tepui_operator_api::text;
use tepui_workload::services::id::format_task_id;

/// Number of lines of each stream in a failure report.
const REPORT_LINES: usize = 10;
/// Timeout for fetching the details of a failure, whose agent may be down.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// Selects the instances whose logs are printed.
#[derive(Debug, Default, clap::Args)]
pub(super) struct InstanceSelection {
    /// Print the logs of all instances, with the instance before each line
    #[arg(short, long)]
    all: bool,
    /// Print the logs of the instance that failed last, even if it has been replaced
    #[arg(long)]
    failed: bool,
    /// Print the logs of this container of a pod (default: a failing one, or else the first)
    #[arg(long, value_name = "NAME")]
    container: Option<String>,
    /// Print the logs of this instance of a stateful service
    #[arg(long, value_name = "INDEX")]
    index: Option<u16>,
}

impl InstanceSelection {
    /// Returns the tasks to print of the instances that `tasks` belong to.
    fn select_containers(&self, app: &Service, tasks: &[&str]) -> Result<Vec<String>> {
        let mut names = instance::container_names(app);
        if let Some(name) = self.container.as_deref() {
            let id = app.id();
            ensure!(
                !names.is_empty(),
                FailureKind::Usage.error(format!("{id} is not a pod; omit --container"))
            );
            let choice = names.join(", ");
            names.retain(|it| *it == name);
            ensure!(
                !names.is_empty(),
                FailureKind::NotFound
                    .error(format!("{id} has no container {name:?}; it has {choice}"))
            );
        } else if !self.all || names.is_empty() {
            return Ok(tasks.iter().map(|it| (*it).to_owned()).collect());
        }
        let launches = tasks.iter().map(|it| instance::launch_id(it));
        let ids = launches.flat_map(|(instance, incarnation)| {
            (names.iter())
                .map(move |name| format_task_id(instance, Some(name), incarnation).to_string())
        });
        Ok(ids.collect())
    }
}

/// Prints the logs of the selected instances of `app`.
pub(super) async fn print(
    context: &Context,
    mut app: Service,
    instances: &InstanceSelection,
    selection: &LogSelection,
) -> Result<ExitCode> {
    instance::retain_index(&mut app.decoded, instances.index)?;
    let (app, id) = (&app, app.id());
    let mut tasks: Vec<_> = app.tasks().iter().collect();
    tasks.sort_by_key(|task| std::cmp::Reverse((instance::is_running(task), task.staged_at)));
    let tasks: Vec<&str> = tasks.iter().map(|task| task.id.as_str()).collect();
    let mut failing = instance::failing_task_ids(app);
    if failing.is_empty() && instances.failed {
        failing.extend(
            app.last_task_failure
                .iter()
                .map(|failure| &*failure.task_id),
        );
    }
    let is_failing = !failing.is_empty() && !instances.all;
    let selected = if instances.failed || is_failing {
        &failing
    } else {
        &tasks
    };
    let selected = instances.select_containers(app, selected)?;
    let selected: Vec<&str> = selected.iter().map(String::as_str).collect();
    let Some(first) = selected.first() else {
        return Err(FailureKind::NotFound.error(if instances.failed {
            format!("{id} has no failed instance")
        } else {
            format!("{id} has no instances; run `tepui service explain {id}` for the reason")
        }));
    };
    if instances.all {
        return logs::print_tasks(context, &selected, selection).await;
    }
    if is_failing {
        eprintln!(
            "tepui: showing {first}, which is not up; `tepui service logs --all` shows all \
             instances"
        );
    } else if tasks.len() > 1 {
        eprintln!(
            "tepui: showing {first}, the newest of {} instances; use --all with `tepui service \
             logs` for all of them",
            tasks.len()
        );
    }
    let containers = instance::container_names(app);
    if containers.len() > 1 && instances.container.is_none() {
        eprintln!(
            "tepui: {id} has the containers {}; select one with `tepui service logs --container`",
            containers.join(", ")
        );
    }
    let api = context.api()?;
    let task = ids::resolve(&api, &TASKS, first).await?;
    logs::print_task(context, &api, &task, selection).await
}

/// Prints the logs of the service `name`. Returns `None` if there is no such service.
pub(crate) async fn print_if_service(
    context: &Context,
    name: &str,
    index: Option<u32>,
    selection: &LogSelection,
) -> Result<Option<ExitCode>> {
    let Some((_, app)) = MarathonClient::find_service(context, name).await? else {
        return Ok(None);
    };
    let instances = InstanceSelection {
        index: instance::narrow_index(index)?,
        ..InstanceSelection::default()
    };
    print(context, app, &instances, selection).await.map(Some)
}

/// Why a task failed, and the end of its output.
#[derive(Debug, Default)]
pub(crate) struct FailureReport {
    task: String,
    /// The exit status, or the check that fails.
    reason: String,
    /// The last lines of stdout and stderr, if they are available.
    output: Option<[String; 2]>,
}

impl FailureReport {
    /// Asks the master and the agent about a task. Their failure must not hide that of the task, so
    /// whatever they do not provide is left out.
    pub(crate) async fn fetch(context: &Context, task: &str, reason: &str) -> FailureReport {
        let mut report = FailureReport {
            task: task.to_owned(),
            reason: reason.to_owned(),
            output: None,
        };
        let output = tokio::time::timeout(REPORT_TIMEOUT, report.fetch_details(context)).await;
        report.output = output.ok().and_then(Result::ok);
        report
    }

    async fn fetch_details(&mut self, context: &Context) -> Result<[String; 2]> {
        let api = context.api()?;
        let task = ids::resolve(&api, &TASKS, &self.task).await?;
        if self.reason.is_empty() && is_terminated(&task) {
            text(&task, "message").clone_into(&mut self.reason);
        }
        let reader = TaskLogReader::for_task(&api, &task).await?;
        let mut output = <[String; 2]>::default();
        for (stream, text) in [LogStream::Stdout, LogStream::Stderr]
            .into_iter()
            .zip(&mut output)
        {
            reader.seek_to_last_lines(stream, REPORT_LINES).await?;
            let mut sink = LogDestination::Memory(Vec::new());
            reader
                .copy(stream, StartPosition::Start, false, &mut sink)
                .await?;
            if let LogDestination::Memory(data) = sink {
                *text = String::from_utf8_lossy(&data).into_owned();
            }
        }
        Ok(output)
    }

    pub(crate) fn lines(&self) -> Vec<String> {
        let reason = if self.reason.is_empty() {
            "failed"
        } else {
            &self.reason
        };
        let mut lines = vec![format!("{}: {reason}", self.task)];
        if self.output.is_none() {
            lines.push(format!(
                "cannot fetch its output; try `tepui logs {}`",
                self.task
            ));
        }
        let streams = ["stdout", "stderr"]
            .iter()
            .zip(self.output.iter().flatten());
        for (name, text) in streams.filter(|it| !it.1.is_empty()) {
            lines.push(format!("last lines of {name}:"));
            lines.extend(text.lines().map(|it| format!("  {it}")));
        }
        lines.iter().map(|it| output::sanitize(it)).collect()
    }

    pub(super) fn to_json(&self) -> Value {
        let [stdout, stderr] = self.output.clone().unwrap_or_default();
        json!({"task": self.task, "reason": self.reason, "stdout": stdout, "stderr": stderr})
    }
}
