//! Output of the `tepui service` commands: lists, details, deployment plans and explanations.

use super::{
    client::MarathonClient,
    definition, deployments,
    instance::{self, elements},
    routing,
};
use crate::{
    Context,
    output::{self, TableColumn},
    scheduler_client::describe_decline_reason,
    time_format,
};
use anyhow::Result;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use tepui_operator_api::{list as items, text};

const SERVICE_COLUMNS: &[TableColumn] = &[
    ("SERVICE", |it| text(it, "id").to_owned()),
    ("STATE", |it| match elements(it, "route_errors") {
        [] => text(it, "state").to_owned(),
        // No space, so that scripts still find the columns after it.
        _ => format!("{},route-error", text(it, "state")),
    }),
    ("RUNNING", |it| {
        format!(
            "{}/{}",
            u64_field(it, "tasksRunning"),
            u64_field(it, "instances")
        )
    }),
    ("HEALTH", health_summary),
    ("CHANGED", |it| format_age(text(it, "version"))),
    ("RUNS", |it| image_or_command(it)),
];

const TASK_COLUMNS: &[TableColumn] = &[
    ("TASK", |it| text(it, "id").to_owned()),
    ("STATE", |it| output::task_state(it)),
    ("HOST", |it| text(it, "host").to_owned()),
    ("PORTS", |it| {
        let ports = it["ports"].as_array().into_iter().flatten();
        ports.map(Value::to_string).collect::<Vec<_>>().join(",")
    }),
    ("SINCE", |it| format_age(text(it, "startedAt"))),
    ("HEALTH", |it| match text(it, "health") {
        "" | "unknown" if it["in_grace_period"] == true => "starting (grace period)".to_owned(),
        health => health.to_owned(),
    }),
    ("VERSION", |it| text(it, "version").to_owned()),
];

fn u64_field(value: &Value, key: &str) -> u64 {
    value[key].as_u64().unwrap_or_default()
}

/// Formats the time elapsed since `timestamp`.
pub(super) fn format_age(timestamp: &str) -> String {
    output::format_age(time_format::parse_time(timestamp, 0.0).ok())
}

/// Returns the app's Docker image or, if it has none, its command. For a pod, names the containers.
fn image_or_command(app: &Value) -> String {
    if definition::is_pod(app) {
        return format!("pod: {}", instance::container_names(app).join(", "));
    }
    let image = text(&app["container"]["docker"], "image");
    let args = app["args"].as_array().into_iter().flatten();
    let args: Vec<&str> = args.filter_map(Value::as_str).collect();
    match (image, text(app, "cmd")) {
        ("", "") => args.join(" "),
        ("", cmd) => cmd.to_owned(),
        (image, _) => image.to_owned(),
    }
}

fn health_summary(app: &Value) -> String {
    let has_checks = app["healthChecks"]
        .as_array()
        .is_some_and(|it| !it.is_empty());
    if !has_checks {
        return String::new();
    }
    match u64_field(app, "tasksUnhealthy") {
        0 => format!("{} healthy", u64_field(app, "tasksHealthy")),
        unhealthy => format!("{unhealthy} unhealthy"),
    }
}

/// Returns the state of a service, using the status names of Marathon's UI.
fn service_state(app: &Value, queue_entry: Option<&Value>) -> &'static str {
    let has_tasks = u64_field(app, "tasksRunning") + u64_field(app, "tasksStaged") > 0;
    let is_deploying = app["deployments"]
        .as_array()
        .is_some_and(|it| !it.is_empty());
    match queue_entry {
        Some(entry) if u64_field(&entry["delay"], "timeLeftSeconds") > 0 => "delayed",
        Some(entry) if u64_field(entry, "count") > 0 => "waiting",
        _ if is_deploying => "deploying",
        _ if u64_field(app, "instances") == 0 && !has_tasks => "suspended",
        _ => "running",
    }
}

/// Fetches Marathon's launch queue, keyed by service ID.
pub(super) async fn fetch_launch_queue(client: &MarathonClient) -> Result<BTreeMap<String, Value>> {
    let queue = client
        .request("GET", "/v2/queue", &[], &Value::Null)
        .await?;
    let queue = items(queue, "queue")?.into_iter();
    let id = |entry: &Value| text(entry.get("pod").unwrap_or(&entry["app"]), "id").to_owned();
    Ok(queue.map(|it| (id(&it), it)).collect())
}

pub(super) async fn list(
    context: &Context,
    client: &MarathonClient,
    group: Option<&str>,
) -> Result<()> {
    let mut apps = client.fetch_apps(&[]).await?;
    if let Some(group) = group {
        let group_prefix = format!("/{}/", group.trim_matches('/'));
        apps.retain(|it| text(it, "id").starts_with(&group_prefix));
    }
    apps.sort_by(|a, b| text(a, "id").cmp(text(b, "id")));
    let queue = fetch_launch_queue(client).await?;
    let mut routing = routing::fetch(client, None).await;
    for app in &mut apps {
        if let Some(routing) = routing.remove(text(app, "id")) {
            routing.add_to(app);
        }
        app["state"] = service_state(app, queue.get(text(app, "id"))).into();
    }
    let empty_message = "no services found; create one with `tepui service apply -f FILE`";
    Ok(output::print_table_or(
        context,
        &apps,
        SERVICE_COLUMNS,
        empty_message,
    )?)
}

pub(super) async fn show(context: &Context, client: &MarathonClient, mut app: Value) -> Result<()> {
    let id = text(&app, "id").to_owned();
    let queue = fetch_launch_queue(client).await?;
    app["state"] = service_state(&app, queue.get(&id)).into();
    let versions = client.fetch_versions(&app).await?;
    app["versions"] = versions.into();
    if let Some(routing) = routing::fetch(client, Some(&id)).await.remove(&id) {
        routing.add_to(&mut app);
    }
    if app["autoscale"].is_object() {
        let path = format!("/tepui/v1/autoscale{id}");
        // The field may have been removed in the meantime.
        let status = client.request("GET", &path, &[], &Value::Null).await;
        app["autoscale_status"] = status.unwrap_or_default();
    }
    let tasks = elements(&app, "tasks").iter().map(|task| {
        let mut row = task.clone();
        row["health"] = instance::health(&app, task).into();
        row["in_grace_period"] =
            instance::is_in_grace_period(&app, task, time_format::now()).into();
        row
    });
    let tasks: Value = tasks.collect();
    app["tasks"] = tasks;
    if context.json {
        return Ok(output::print_line(format_args!("{app:#}"))?);
    }
    let labels = app["labels"].as_object().into_iter().flatten();
    let labels = labels.map(|(name, value)| format!("{name}={}", value.as_str().unwrap_or("")));
    let amounts = [
        ("cpus", " cpus"),
        ("mem", " MB"),
        ("disk", " MB disk"),
        ("gpus", " gpus"),
    ];
    let amounts = amounts.iter().filter_map(|(key, unit)| {
        let amount = app[*key].as_f64().filter(|it| *it > 0.0)?;
        Some(format!("{amount}{unit}"))
    });
    let failure = &app["lastTaskFailure"];
    let failure = match text(failure, "message") {
        "" => String::new(),
        message => format!(
            "{message}, {} ago, on {}",
            format_age(text(failure, "timestamp")),
            text(failure, "host")
        ),
    };
    let versions = app["versions"].as_array().into_iter().flatten();
    let versions = versions.filter_map(Value::as_str).take(5);
    let deployments = elements(&app, "deployments")
        .iter()
        .map(|it| text(it, "id"));
    let strings = |key| elements(&app, key).iter().filter_map(Value::as_str);
    let balancers = match strings("balancers").collect::<Vec<_>>().join(" ") {
        none if none.is_empty() && app["balancers"].is_array() && has_group(&app) => {
            "none routes to it".to_owned()
        }
        names => names,
    };
    let mut fields = vec![
        ("service", id),
        ("state", text(&app, "state").to_owned()),
        (
            "instances",
            format!(
                "{} of {} running",
                u64_field(&app, "tasksRunning"),
                u64_field(&app, "instances")
            ),
        ),
        ("autoscaling", autoscaling_summary(&app["autoscale_status"])),
        ("autoscaled", last_decision(&app["autoscale_status"])),
        ("health", health_summary(&app)),
        ("image/command", image_or_command(&app)),
        ("resources", amounts.collect::<Vec<_>>().join(", ")),
        ("labels", labels.collect::<Vec<_>>().join(" ")),
        ("service ports", service_ports(&app)),
        ("balancers", balancers),
        ("last failure", failure),
        ("deployment", deployments.collect::<Vec<_>>().join(" ")),
        ("version", text(&app, "version").to_owned()),
        ("versions", versions.collect::<Vec<_>>().join(" ")),
    ];
    fields.extend(strings("route_errors").map(|it| ("route error", it.to_owned())));
    let containers = elements(&app["pod"], "containers").iter();
    fields.extend(containers.map(|it| ("container", describe_container(it))));
    output::print_fields(&fields)?;
    let tasks = elements(&app, "tasks").iter();
    let tasks: Vec<Value> = tasks.flat_map(task_rows).collect();
    if !tasks.is_empty() {
        output::print_line(format_args!(""))?;
        output::print_table(context, &tasks, TASK_COLUMNS)?;
    }
    Ok(())
}

fn autoscaling_summary(status: &Value) -> String {
    match text(status, "reason") {
        "" => String::new(),
        reason => format!("{} to {} instances; {reason}", status["min"], status["max"]),
    }
}

fn last_decision(status: &Value) -> String {
    let last = elements(status, "decisions").last();
    last.map_or_else(String::new, |it| {
        let age = output::format_age(it["at"].as_f64());
        format!("from {} to {}, {age} ago", it["from"], it["to"])
    })
}

/// Describes a container of a pod: its name, image and command.
fn describe_container(container: &Value) -> String {
    let command = &container["exec"]["command"];
    let mut words = vec![text(&container["image"], "id"), text(command, "shell")];
    words.extend(elements(command, "argv").iter().filter_map(Value::as_str));
    words.retain(|it| !it.is_empty());
    format!("{}: {}", text(container, "name"), words.join(" "))
}

/// Returns the table rows of an instance: its task, or one task for each container of a pod.
fn task_rows(instance: &Value) -> Vec<Value> {
    let container_row = |container: &Value| {
        let mut row = instance.clone();
        let ports = container["ports"].as_object().into_iter().flatten();
        row["id"] = container["id"].clone();
        row["state"] = container["state"].clone();
        row["ports"] = ports.map(|it| it.1.clone()).collect();
        row["health"] = match container["healthy"].as_bool() {
            Some(true) => "healthy".into(),
            Some(false) => "unhealthy".into(),
            None => Value::Null,
        };
        row
    };
    match elements(instance, "containers") {
        [] => vec![instance.clone()],
        containers => containers.iter().map(container_row).collect(),
    }
}

/// Returns whether an app asks for a group of load balancers.
fn has_group(app: &Value) -> bool {
    app["labels"]["HAPROXY_GROUP"].is_string()
}

/// Lists the ports at which load balancers offer an app.
fn service_ports(app: &Value) -> String {
    if definition::is_pod(app) {
        return String::new();
    }
    let defined = elements(app, "portDefinitions").iter();
    let mapped = elements(&app["container"], "portMappings").iter();
    let ports = defined.map(|it| &it["port"]);
    let ports = ports.chain(mapped.map(|it| &it["servicePort"]));
    let ports = ports.filter_map(Value::as_u64).map(|it| it.to_string());
    ports.collect::<Vec<_>>().join(" ")
}

/// Formats the steps of a deployment plan from a dry run.
pub(super) fn format_plan(plan: &Value) -> Vec<String> {
    let mut lines = vec!["plan:".to_owned()];
    for (step, number) in elements(plan, "steps").iter().zip(1..) {
        let actions = elements(step, "actions").iter();
        lines.extend(actions.map(|it| format!("  {number}. {}", format_action(it))));
    }
    if lines.len() == 1 {
        lines.push("  no instance is started or stopped".to_owned());
    }
    lines
}

/// Formats an action of a deployment, such as `restart /shop/web`.
pub(super) fn format_action(action: &Value) -> String {
    let (verb, id) = deployments::parse_action(action);
    format!("{verb} {id}")
}

/// Explains why a service has fewer instances than desired.
pub(super) async fn explain(context: &Context, client: &MarathonClient, app: &Value) -> Result<()> {
    let id = text(app, "id");
    let queue_entry = fetch_launch_queue(client).await?.remove(id);
    if context.json {
        let result =
            json!({ "id": id, "waiting": queue_entry, "last_failure": app["lastTaskFailure"] });
        return Ok(output::print_line(format_args!("{result:#}"))?);
    }
    Ok(output::print_lines(&format_explanation(
        app,
        queue_entry.as_ref(),
    ))?)
}

fn format_explanation(app: &Value, queue_entry: Option<&Value>) -> Vec<String> {
    let id = text(app, "id");
    let (running, desired) = (u64_field(app, "tasksRunning"), u64_field(app, "instances"));
    let instances = output::format_count(desired, "instance");
    let mut lines = vec![format!("{id}: {running} of {instances} running")];
    if let Some(queue_entry) = queue_entry {
        lines.push(format!(
            "{} waiting to launch",
            u64_field(queue_entry, "count")
        ));
        lines.extend(
            launch_obstacles(id, queue_entry)
                .iter()
                .map(|it| format!("  {it}")),
        );
    }
    let deployments = app["deployments"].as_array().into_iter().flatten();
    for deployment in deployments {
        lines.push(format!(
            "deployment {} is in progress",
            text(deployment, "id")
        ));
    }
    if let Some(message) = app["lastTaskFailure"]["message"].as_str() {
        let failure_age = format_age(text(&app["lastTaskFailure"], "timestamp"));
        lines.push(format!("last failure ({failure_age} ago): {message}"));
    }
    lines
}

/// Returns the reasons why the instances in a launch queue entry have not been launched.
pub(super) fn launch_obstacles(id: &str, queue_entry: &Value) -> Vec<String> {
    let mut lines = Vec::new();
    match u64_field(&queue_entry["delay"], "timeLeftSeconds") {
        0 => {}
        seconds_left => lines.push(format!(
            "restart backoff (crash loop), {seconds_left} s remaining; run `tepui service \
                 logs {id}` for the cause"
        )),
    }
    if let Some(obstacle) = queue_entry["obstacle"].as_str() {
        lines.push(obstacle.to_string());
    }
    let offers = &queue_entry["processedOffersSummary"];
    let declined = offers["rejectSummaryLaunchAttempt"].as_array();
    let declined = declined.into_iter().flatten();
    for step in declined.filter(|it| u64_field(it, "declined") > 0) {
        let (count, total) = (
            u64_field(step, "declined"),
            u64_field(offers, "processedOffersCount"),
        );
        lines.push(format!(
            "{count} of {} declined: {}",
            output::format_count(total, "offer"),
            describe_decline_reason(text(step, "reason"))
        ));
    }
    if u64_field(offers, "processedOffersCount") == 0 {
        lines.push("no offers received yet; run `tepui explain` for the reason".to_owned());
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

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
            assert_eq!(service_state(&app, item), expected, "{app}");
        }
    }

    #[test]
    fn explanation_counts_declined_offers() {
        let app = json!({"id": "/web", "instances": 2, "tasksRunning": 0});
        let item = json!({"count": 2, "delay": {"timeLeftSeconds": 0, "overdue": true},
            "processedOffersSummary": {"processedOffersCount": 4, "rejectSummaryLaunchAttempt": [
                {"reason": "InsufficientCpus", "declined": 3, "processed": 4},
                {"reason": "InsufficientMemory", "declined": 0, "processed": 1}]}});
        let lines = format_explanation(&app, Some(&item));
        let expected = [
            "/web: 0 of 2 instances running",
            "2 waiting to launch",
            "  3 of 4 offers declined: insufficient CPU",
        ];
        assert_eq!(lines, expected);
    }
}
