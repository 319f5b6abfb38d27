//! Output of the `tepui service` commands: lists, details, deployment plans and explanations.

use super::{
    client::{MarathonClient, QueueItem, Service},
    definition::has_persistent_volumes,
    instance, routing,
};
use crate::{
    Context,
    commands::volume,
    host_names::HostNames,
    ids::ELLIPSIS,
    output::{self, TableColumn},
    response::WithJson,
    scheduler_client::describe_decline_reason,
    time_format,
};
use anyhow::Result;
use serde::Serialize;
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    io::{self, IsTerminal as _},
};
use tepui_marathon::responses::{
    ActionJson, ActionKind, AppJson, AutoscaleStatusJson, CanaryJson, PlanJson,
    PodContainerSummary, QueueItemJson, TaskJson, Version,
};
use tepui_operator_api::text;

/// The most tasks whose trouble `explain` describes.
const MAX_TROUBLED_TASKS: usize = 5;

/// A row of the service list.
#[derive(Serialize)]
#[serde(transparent)]
struct ServiceRow {
    app: Service,
    #[serde(skip)]
    state: String,
}

const SERVICE_COLUMNS: &[TableColumn<ServiceRow>] = &[
    ("SERVICE", |row| row.app.id().to_owned()),
    ("STATE", |row| row.state.clone()),
    ("RUNNING", |row| {
        let running = row.app.counts().tasks_running;
        format!("{running}/{}", desired_count(&row.app))
    }),
    ("HEALTH", |row| health_summary(&row.app)),
    ("CHANGED", |row| {
        output::format_timestamp_age(row.app.definition.version)
    }),
    ("RUNS", |row| {
        let text = image_or_command(&row.app);
        match text.trim().split_once('\n') {
            Some((first, _)) => format!("{first} {ELLIPSIS}"),
            None => text.trim_matches('\n').to_owned(),
        }
    }),
];

/// A row of the task table: an app's task, or that of one container of a pod.
struct TaskRow<'a> {
    instance: &'a TaskJson<'a>,
    id: &'a str,
    host: String,
    state: &'a str,
    ports: Vec<u16>,
    health: &'static str,
    /// The start of its image's digest.
    digest: &'a str,
}

/// Digests have a column only if they differ within a version.
fn task_columns<'a>(app: &AppJson) -> Vec<TableColumn<TaskRow<'a>>> {
    let columns: [TableColumn<TaskRow<'a>>; 9] = [
        ("INDEX", |row| join(row.instance.index, "")),
        ("TASK", |row| row.id.to_owned()),
        ("STATE", |row| {
            row.state.trim_start_matches("TASK_").to_owned()
        }),
        ("HOST", |row| row.host.clone()),
        ("PORTS", |row| join(&row.ports, ",")),
        ("SINCE", |row| {
            output::format_timestamp_age(row.instance.started_at)
        }),
        ("HEALTH", |row| row.health.to_owned()),
        ("VERSION", |row| format_version(row.instance.version)),
        ("DIGEST", |row| row.digest.to_owned()),
    ];
    let end = columns.len() - usize::from(app.image_warning.is_none());
    columns[usize::from(!app.definition.stateful)..end].to_vec()
}

/// Returns the number of instances that a service should have. A daemon has one for each agent that
/// it was launched on.
fn desired_count(app: &AppJson) -> u32 {
    if app.definition.daemon {
        app.counts().tasks_running + app.counts().tasks_staged
    } else {
        app.definition.instances
    }
}

/// Compares the failed requests of the canaries with those of the old version.
pub(super) fn format_traffic(canary: &CanaryJson) -> String {
    format!(
        "the canaries failed {} of {} requests, the old version {} of {}",
        canary.errors, canary.requests, canary.stable_errors, canary.stable_requests
    )
}

/// Describes what a service's deployment waits for, in up to two lines.
fn format_release(app: &AppJson) -> Vec<String> {
    let Some(release) = &app.release else {
        return Vec::new();
    };
    let mut lines = vec![release.text.clone()];
    lines.extend(
        release
            .task
            .iter()
            .map(|it| format!("`tepui logs {it}` shows its output")),
    );
    lines.extend(release.canary.iter().map(format_traffic));
    lines
}

/// Formats an entry of `routes`, such as `shop.example.org/api to port http`.
fn format_route(route: &Value) -> String {
    let address = [text(route, "host"), text(route, "path")].concat();
    match &route["port"] {
        Value::Null => address,
        Value::String(name) => format!("{address} to port {name}"),
        number => format!("{address} to port {number}"),
    }
}

fn join(items: impl IntoIterator<Item: ToString>, separator: &str) -> String {
    let items = items.into_iter().map(|item| item.to_string());
    items.collect::<Vec<_>>().join(separator)
}

pub(super) fn format_version(version: Option<Version>) -> String {
    version.map_or_else(String::new, |version| version.to_string())
}

/// Returns the app's Docker image or, if it has none, its command. For a pod, names the containers.
fn image_or_command(app: &AppJson) -> String {
    if app.is_pod() {
        return format!("pod: {}", instance::container_names(app).join(", "));
    }
    let definition = &app.definition;
    let container = definition.container.as_ref();
    let docker = container.and_then(|container| container.docker.as_ref());
    let image = docker.map_or("", |docker| &docker.image);
    match (image, definition.cmd.as_deref().unwrap_or_default()) {
        ("", "") => join(definition.args.iter().flatten(), " "),
        ("", cmd) => cmd.to_owned(),
        (image, _) => image.to_owned(),
    }
}

fn health_summary(app: &AppJson) -> String {
    if app.definition.health_checks.is_empty() {
        return String::new();
    }
    match app.counts().tasks_unhealthy {
        0 => format!("{} healthy", app.counts().tasks_healthy),
        unhealthy => format!("{unhealthy} unhealthy"),
    }
}

/// Returns the state of a service, using the status names of Marathon's UI.
fn service_state(app: &AppJson, queue_entry: Option<&QueueItem>) -> &'static str {
    let has_tasks = app.counts().tasks_running > 0 || app.counts().tasks_staged > 0;
    match queue_entry {
        Some(entry) if entry.delay.time_left_seconds > 0 => "delayed",
        Some(entry) if entry.count > 0 => "waiting",
        _ if !app.deployments().is_empty() => "deploying",
        _ if app.definition.instances == 0 && !has_tasks => "suspended",
        _ if !has_tasks && !app.definition.daemon => "waiting",
        _ => "running",
    }
}

pub(super) async fn list(
    context: &Context,
    client: &MarathonClient,
    group: Option<&str>,
) -> Result<()> {
    let mut apps = client.fetch_apps(&[]).await?;
    if let Some(group) = group {
        let group_prefix = format!("/{}/", group.trim_matches('/'));
        apps.retain(|app| app.id().starts_with(&group_prefix));
    }
    apps.sort_by(|a, b| a.id().cmp(b.id()));
    let queue = client.fetch_launch_queue().await?;
    let routing = routing::fetch(client, &Vec::from_iter(apps.iter().map(|it| it.id()))).await;
    let rows = apps.into_iter().map(|mut app| {
        let mut state = service_state(&app, queue.get(app.id())).to_owned();
        app.json["state"] = state.as_str().into();
        let has_canaries = app.release.iter().any(|it| it.canary.is_some());
        if has_canaries && io::stdout().is_terminal() {
            state += ",canary";
        }
        if let Some(routing) = routing.get(app.id()) {
            routing.add_to(&mut app.json);
            if !routing.route_errors.is_empty() {
                // No space, so that scripts still find the columns after it.
                state += ",route-error";
            }
        }
        ServiceRow { app, state }
    });
    let rows: Vec<ServiceRow> = rows.collect();
    let empty_message = "no services found; create one with `tepui service apply -f FILE`";
    output::print_table_or(context, &rows, SERVICE_COLUMNS, empty_message)?;
    Ok(())
}

pub(super) async fn show(context: &Context, client: &MarathonClient, app: Service) -> Result<()> {
    let (id, definition) = (app.id(), &app.definition);
    let state = service_state(&app, client.fetch_launch_queue().await?.get(id));
    let versions = client.fetch_versions(&app).await?;
    let routing = routing::fetch(client, &[id]).await.remove(id);
    let mut autoscaling = WithJson::default();
    if definition.autoscale.is_some() {
        // The field may have been removed in the meantime.
        autoscaling = client.fetch_autoscale_status(id).await.unwrap_or_default();
    }
    if context.json {
        let mut result = json_with_task_health(&app);
        result["state"] = state.into();
        result["versions"] = json!(versions);
        if let Some(routing) = &routing {
            routing.add_to(&mut result);
        }
        if definition.autoscale.is_some() {
            result["autoscale_status"] = autoscaling.json;
        }
        return Ok(output::print_line(format_args!("{result:#}"))?);
    }
    let names = HostNames::fetch(context).await;
    let running = app.counts().tasks_running;
    let resources = output::format_resources(
        definition.cpus,
        definition.mem,
        definition.disk,
        definition.gpus,
    );
    let labels = definition.labels.iter();
    let labels = labels.map(|(name, value)| format!("{name}={value}"));
    let service_ports = definition.service_ports().filter(|_| !app.is_pod());
    let routes = app.json["routes"].as_array().map_or(&[][..], Vec::as_slice);
    let wants_balancers = definition.labels.contains_key("HAPROXY_GROUP") || !routes.is_empty();
    let balancers = routing.as_ref().map(|it| {
        let stale = it.stale_balancers.iter().map(|it| format!("{it} (stale)"));
        Vec::from_iter(it.balancers.iter().cloned().chain(stale))
    });
    let balancers = match balancers.as_deref() {
        Some([]) if wants_balancers => "none routes to it".to_owned(),
        names => names.unwrap_or_default().join(" "),
    };
    let deployments = app.deployments().iter().map(|deployment| &deployment.id);
    let mut fields = vec![
        ("service", id.to_owned()),
        ("state", state.to_owned()),
        (
            "instances",
            format!("{running} of {} running", desired_count(&app)),
        ),
        ("autoscaling", autoscaling_summary(&autoscaling)),
        ("autoscaled", last_decision(&autoscaling)),
        ("health", health_summary(&app)),
        ("image/command", image_or_command(&app)),
        ("resources", resources),
        ("role", definition.role.clone()),
        ("labels", join(labels, " ")),
        (
            "address",
            routing
                .as_ref()
                .and_then(|routing| routing.address.clone())
                .unwrap_or_default(),
        ),
        ("service ports", join(service_ports, " ")),
        ("balancers", balancers),
        ("last failure", last_failure(&app, &names)),
        ("deployment", join(deployments, " ")),
        ("version", format_version(definition.version)),
        ("versions", join(versions.iter().take(5), " ")),
    ];
    fields.extend(app.images.iter().map(|image| {
        let tasks = output::format_count(image.tasks.len(), "task");
        (
            "digest",
            format!("{} ({}, {tasks})", image.digest, image.image),
        )
    }));
    fields.extend(app.image_warning.clone().map(|text| ("warning", text)));
    fields.extend(format_release(&app).into_iter().map(|it| ("release", it)));
    if has_persistent_volumes(&app.json) {
        let volumes = volume::describe_all(context, id).await;
        fields.extend(volumes.into_iter().map(|it| ("volume", it)));
    }
    fields.extend(routes.iter().map(|it| ("route", format_route(it))));
    let route_errors = routing.unwrap_or_default().route_errors.into_iter();
    fields.extend(route_errors.map(|error| ("route error", error)));
    let containers = definition.pod_containers().iter();
    fields.extend(containers.map(|container| ("container", describe_container(container))));
    output::print_fields(&fields)?;
    let (tasks, digests) = (app.tasks().iter(), short_digests(&app));
    let mut tasks: Vec<TaskRow> = tasks
        .flat_map(|task| task_rows(&app, task, &names, &digests))
        .collect();
    tasks.sort_by_key(|row| row.instance.index);
    if !tasks.is_empty() {
        output::print_line(format_args!(""))?;
        output::print_text_table(&tasks, &task_columns(&app))?;
    }
    Ok(())
}

/// Returns the scheduler's JSON, with `health` and `in_grace_period` added to each task.
fn json_with_task_health(app: &Service) -> Value {
    let mut result = app.json.clone();
    let tasks = app.tasks().iter().enumerate().map(|(index, task)| {
        let mut row = app.json["tasks"][index].clone();
        row["health"] = instance::health(app, task).into();
        row["in_grace_period"] = instance::is_in_grace_period(app, task, time_format::now()).into();
        row
    });
    result["tasks"] = tasks.collect();
    result
}

fn last_failure(app: &AppJson, names: &HostNames) -> String {
    match &app.last_task_failure {
        Some(failure) if !failure.message.is_empty() => {
            let age = output::format_timestamp_age(Some(failure.timestamp));
            let host = names.display(&failure.host);
            format!("{}, {age} ago, on {host}", failure.message)
        }
        _ => String::new(),
    }
}

fn autoscaling_summary(status: &AutoscaleStatusJson) -> String {
    match &*status.reason {
        "" => String::new(),
        reason => format!("{} to {} instances; {reason}", status.min, status.max),
    }
}

fn last_decision(status: &AutoscaleStatusJson) -> String {
    status.decisions.last().map_or_else(String::new, |last| {
        let age = output::format_age(Some(last.at));
        format!("from {} to {}, {age} ago", last.from, last.to)
    })
}

/// Describes a container of a pod: its name, image and command.
fn describe_container(container: &PodContainerSummary) -> String {
    let command = &container.exec.command;
    let mut words = vec![&container.image.id, &command.shell];
    words.extend(&command.argv);
    words.retain(|word| !word.is_empty());
    format!("{}: {}", container.name, join(words, " "))
}

/// Returns the first 12 digits of each task's image digest, by task ID.
fn short_digests<'a>(app: &'a AppJson) -> BTreeMap<&'a str, &'a str> {
    let digests = app.images.iter().flat_map(|image| {
        let digits = image.digest.rsplit(':').next().unwrap_or_default();
        let short = digits.get(..12).unwrap_or(digits);
        image.tasks.iter().map(move |task| (task.as_str(), short))
    });
    digests.collect()
}

/// Returns the table rows of an instance: its task, or one task for each container of a pod.
fn task_rows<'a>(
    app: &AppJson,
    instance: &'a TaskJson<'a>,
    names: &HostNames,
    digests: &BTreeMap<&str, &'a str>,
) -> Vec<TaskRow<'a>> {
    let is_starting = instance::is_in_grace_period(app, instance, time_format::now());
    let digest = |task: &str| digests.get(task).copied().unwrap_or_default();
    let starting = is_starting.then_some("starting (grace period)");
    if instance.containers.is_empty() {
        return vec![TaskRow {
            instance,
            id: &instance.id,
            digest: digest(&instance.id),
            host: names.display(&instance.host),
            state: &instance.state,
            ports: instance.ports.to_vec(),
            health: starting.unwrap_or(instance::health(app, instance)),
        }];
    }
    let rows = instance.containers.iter().map(|container| TaskRow {
        instance,
        id: &container.id,
        digest: digest(&container.id),
        host: names.display(&instance.host),
        state: &container.state,
        ports: container.ports.values().copied().collect(),
        health: match container.healthy {
            Some(true) => "healthy",
            Some(false) => "unhealthy",
            None => starting.unwrap_or_default(),
        },
    });
    rows.collect()
}

/// Formats the steps of a deployment plan from a dry run.
pub(super) fn format_plan(plan: &PlanJson) -> Vec<String> {
    let mut lines = vec!["plan:".to_owned()];
    for (step, number) in plan.steps.iter().zip(1..) {
        let actions = step.actions.iter().map(format_action);
        lines.extend(actions.map(|action| format!("  {number}. {action}")));
    }
    if lines.len() == 1 {
        lines.push("  no instance is started or stopped".to_owned());
    }
    lines
}

/// Formats an action of a deployment, such as `restart /shop/web`.
pub(super) fn format_action(action: &ActionJson) -> String {
    let verb = match action.kind() {
        Some(ActionKind::Start) => "create",
        Some(ActionKind::Scale) => "scale",
        Some(ActionKind::Restart) => "restart",
        Some(ActionKind::Stop) => "stop",
        None => &action.action,
    };
    format!("{verb} {}", action.service())
}

/// Explains why a service has fewer instances than desired.
pub(super) async fn explain(
    context: &Context,
    client: &MarathonClient,
    app: &Service,
) -> Result<()> {
    let is_in_pre_deploy = app.release.iter().any(|it| it.phase == "preDeploy");
    let queue_entry = client.fetch_queue_entry(app.id(), is_in_pre_deploy).await?;
    let withheld = match &queue_entry {
        Some(entry) => client.fetch_withheld(entry).await,
        None => Vec::new(),
    };
    if context.json {
        let failure = &app.json["lastTaskFailure"];
        let mut result = json!({ "id": app.id(), "waiting": queue_entry, "last_failure": failure });
        if let Some(release) = &app.release {
            result["release"] = json!(release);
        }
        if !withheld.is_empty() {
            result["withheld"] = withheld.into();
        }
        return Ok(output::print_line(format_args!("{result:#}"))?);
    }
    let mut lines = format_explanation(app, queue_entry.as_deref());
    lines.extend(withheld);
    Ok(output::print_lines(&lines)?)
}

fn format_explanation(app: &AppJson, queue_entry: Option<&QueueItemJson>) -> Vec<String> {
    let (id, running) = (app.id(), app.counts().tasks_running);
    let instances = output::format_count(desired_count(app), "instance");
    let mut lines = vec![format!("{id}: {running} of {instances} running")];
    lines.extend(format_release(app).iter().map(|it| output::sanitize(it)));
    lines.extend(app.image_warning.as_deref().map(output::sanitize));
    if let Some(queue_entry) = queue_entry {
        lines.push(format!("{} waiting to launch", queue_entry.count));
        let obstacles = launch_obstacles(id, queue_entry);
        lines.extend(obstacles.iter().map(|obstacle| format!("  {obstacle}")));
    }
    lines.extend(
        app.tasks()
            .iter()
            .filter_map(|task| describe_trouble(app, task))
            .take(MAX_TROUBLED_TASKS),
    );
    for deployment in app.deployments() {
        lines.push(format!("deployment {} is in progress", deployment.id));
    }
    if let Some(failure) = &app.last_task_failure {
        let age = output::format_timestamp_age(Some(failure.timestamp));
        lines.push(format!("last failure ({age} ago): {}", failure.message));
    }
    lines
}

/// Says why a task that was launched does not serve.
fn describe_trouble(app: &AppJson, task: &TaskJson) -> Option<String> {
    let host = &task.host;
    if task.state == "TASK_UNREACHABLE" {
        return Some(format!("an instance is on {host}, which is unreachable"));
    }
    let mut failed = task
        .health_check_results
        .iter()
        .filter(|result| !result.alive);
    let cause = failed.find_map(|result| result.last_failure_cause.as_deref());
    let problem = match (instance::health(app, task), cause) {
        ("unhealthy" | "unknown", Some(cause)) => format!("fails its health check: {cause}"),
        ("unhealthy", None) => "fails its health check".to_owned(),
        ("unknown", None) => "has not passed its health check yet".to_owned(),
        _ => return None,
    };
    Some(output::sanitize(&format!(
        "the instance on {host} {problem}"
    )))
}

/// Returns the reasons why the instances in a launch queue entry have not been launched.
pub(super) fn launch_obstacles(id: &str, queue_entry: &QueueItemJson) -> Vec<String> {
    let mut lines = Vec::new();
    match queue_entry.delay.time_left_seconds {
        ..=0 => {}
        seconds_left => lines.push(format!(
            "restart backoff (crash loop), {seconds_left} s remaining; run `tepui service \
                 logs {id}` for the cause"
        )),
    }
    if let Some(obstacle) = &queue_entry.obstacle {
        lines.push(obstacle.to_string());
    }
    let offers = &queue_entry.processed_offers_summary;
    let steps = offers.reject_summary_launch_attempt.iter();
    for step in steps.filter(|step| step.declined > 0) {
        let (count, total) = (step.declined, offers.processed_offers_count);
        lines.push(format!(
            "{count} of {} declined: {}",
            output::format_count(total, "offer"),
            describe_decline_reason(&step.reason)
        ));
    }
    if offers.processed_offers_count == 0 && lines.is_empty() {
        lines.push("no offers received yet; run `tepui explain` for the reason".to_owned());
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::response::decode;

    #[test]
    fn service_states_match_marathon() {
        let app = |instances, running, deployments: Value| json!({"instances": instances, "tasksRunning": running, "deployments": deployments});
        let delayed = json!({"count": 1, "delay": {"timeLeftSeconds": 3, "overdue": false}});
        let waiting = json!({"count": 1, "delay": {"timeLeftSeconds": 0, "overdue": false}});
        for (app, item, expected) in [
            (app(1, 1, json!([])), None, "running"),
            (app(0, 0, json!([])), None, "suspended"),
            (app(0, 1, json!([])), None, "running"),
            (app(2, 1, json!([{"id": "x"}])), None, "deploying"),
            (app(2, 1, json!([{"id": "x"}])), Some(&waiting), "waiting"),
            (app(2, 1, json!([])), Some(&delayed), "delayed"),
        ] {
            let item = item.map(|json| decode(json).unwrap());
            let state = service_state(&decode(&app).unwrap(), item.as_ref());
            assert_eq!(state, expected, "{app}");
        }
    }

    #[test]
    fn a_daemon_and_a_long_command_take_one_correct_row() {
        let app = json!({"daemon": true, "instances": 1, "tasksRunning": 3, "cmd": "set -e\nrun\n",
            "tasksStaged": 0, "tasksHealthy": 0, "tasksUnhealthy": 0});
        let row = ServiceRow {
            app: decode(&app).unwrap(),
            state: String::new(),
        };
        let cells = Vec::from_iter(SERVICE_COLUMNS.iter().map(|it| it.1(&row)));
        assert_eq!([&cells[2], &cells[5]], ["3/3", "set -e …"]);
    }

    #[test]
    fn a_crash_loop_is_not_blamed_on_offers() {
        let item = json!({"count": 1, "delay": {"timeLeftSeconds": 3, "overdue": false}});
        let expected = "restart backoff (crash loop), 3 s remaining; run `tepui service logs /web` for the cause";
        assert_eq!(
            launch_obstacles("/web", &decode(&item).unwrap()),
            [expected]
        );
    }

    #[test]
    fn explanation_counts_declined_offers() {
        let app = json!({"id": "/web", "instances": 2, "tasksRunning": 0});
        let item = json!({"count": 2, "delay": {"timeLeftSeconds": 0, "overdue": true},
            "processedOffersSummary": {"processedOffersCount": 4, "rejectSummaryLaunchAttempt": [
                {"reason": "InsufficientCpus", "declined": 3, "processed": 4},
                {"reason": "InsufficientMemory", "declined": 0, "processed": 1}]}});
        let lines = format_explanation(&decode(&app).unwrap(), Some(&decode(&item).unwrap()));
        let expected = [
            "/web: 0 of 2 instances running",
            "2 waiting to launch",
            "  3 of 4 offers declined: insufficient CPU",
        ];
        assert_eq!(lines, expected);
    }
}
