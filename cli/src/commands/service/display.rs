//! Services as people see them.

use super::client::Way;
use crate::{
    Context, time_format,
    output::{self, Column},
    scheduler_client::meaning,
};
use anyhow::Result;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use tepui_operator_api::{list as items, text};

const SERVICES: &[Column] = &[
    ("SERVICE", |it| text(it, "id").to_owned()),
    ("STATE", |it| text(it, "state").to_owned()),
    ("RUNNING", |it| {
        format!("{}/{}", number(it, "tasksRunning"), number(it, "instances"))
    }),
    ("HEALTH", health),
    ("CHANGED", |it| age(text(it, "version"))),
    ("RUNS", |it| runs(it)),
];

const TASKS: &[Column] = &[
    ("TASK", |it| text(it, "id").to_owned()),
    ("STATE", |it| output::state(it)),
    ("HOST", |it| text(it, "host").to_owned()),
    ("PORTS", |it| {
        let ports = it["ports"].as_array().into_iter().flatten();
        ports.map(Value::to_string).collect::<Vec<_>>().join(",")
    }),
    ("SINCE", |it| age(text(it, "startedAt"))),
];

fn number(value: &Value, key: &str) -> u64 {
    value[key].as_u64().unwrap_or_default()
}

/// How long ago a time was.
fn age(at: &str) -> String {
    output::age(time_format::read(at, 0.0).ok())
}

/// The image, or the beginning of the command.
fn runs(app: &Value) -> String {
    let image = text(&app["container"]["docker"], "image");
    let args = app["args"].as_array().into_iter().flatten();
    let args: Vec<&str> = args.filter_map(Value::as_str).collect();
    match (image, text(app, "cmd")) {
        ("", "") => args.join(" "),
        ("", cmd) => cmd.to_owned(),
        (image, _) => image.to_owned(),
    }
}

fn health(app: &Value) -> String {
    let has_checks = app["healthChecks"]
        .as_array()
        .is_some_and(|it| !it.is_empty());
    if !has_checks {
        return String::new();
    }
    match number(app, "tasksUnhealthy") {
        0 => format!("{} healthy", number(app, "tasksHealthy")),
        unhealthy => format!("{unhealthy} unhealthy"),
    }
}

/// The word for how a service does, as people who know Marathon expect it.
fn state(app: &Value, waiting: Option<&Value>) -> &'static str {
    let exists = number(app, "tasksRunning") + number(app, "tasksStaged") > 0;
    let is_changing = app["deployments"]
        .as_array()
        .is_some_and(|it| !it.is_empty());
    match waiting {
        Some(item) if number(&item["delay"], "timeLeftSeconds") > 0 => "delayed",
        Some(item) if number(item, "count") > 0 => "waiting",
        _ if is_changing => "deploying",
        _ if number(app, "instances") == 0 && !exists => "suspended",
        _ => "running",
    }
}

/// What waits, by service.
async fn queue(way: &Way) -> Result<BTreeMap<String, Value>> {
    let queue = way.ask("GET", "/v2/queue", &[], &Value::Null).await?;
    let queue = items(queue, "queue")?.into_iter();
    Ok(queue
        .map(|it| (text(&it["app"], "id").to_owned(), it))
        .collect())
}

pub(super) async fn list(context: &Context, way: &Way, group: Option<&str>) -> Result<()> {
    let apps = way.ask("GET", "/v2/apps", &[], &Value::Null).await?;
    let mut apps = items(apps, "apps")?;
    if let Some(group) = group {
        let within = format!("/{}/", group.trim_matches('/'));
        apps.retain(|it| text(it, "id").starts_with(&within));
    }
    apps.sort_by(|one, other| text(one, "id").cmp(text(other, "id")));
    let queue = queue(way).await?;
    for app in &mut apps {
        app["state"] = state(app, queue.get(text(app, "id"))).into();
    }
    let none = "there are no services; `tepui service create -f FILE` runs one";
    Ok(output::print_or(context, &apps, SERVICES, none)?)
}

pub(super) async fn show(context: &Context, way: &Way, mut app: Value) -> Result<()> {
    let id = text(&app, "id").to_owned();
    let queue = queue(way).await?;
    app["state"] = state(&app, queue.get(&id)).into();
    app["versions"] = way.versions(&id).await?.into();
    if context.json {
        return Ok(output::line(format_args!("{app:#}"))?);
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
        said => format!(
            "{said}, {} ago, on {}",
            age(text(failure, "timestamp")),
            text(failure, "host")
        ),
    };
    let versions = app["versions"].as_array().into_iter().flatten();
    let versions = versions.filter_map(Value::as_str).take(5);
    output::print_facts(&[
        ("service", id),
        ("state", text(&app, "state").to_owned()),
        (
            "instances",
            format!(
                "{} of {} run",
                number(&app, "tasksRunning"),
                number(&app, "instances")
            ),
        ),
        ("health", health(&app)),
        ("runs", runs(&app)),
        ("each has", amounts.collect::<Vec<_>>().join(", ")),
        ("labels", labels.collect::<Vec<_>>().join(" ")),
        ("last failure", failure),
        ("versions", versions.collect::<Vec<_>>().join(" ")),
    ])?;
    let tasks = items(app, "tasks")?;
    if !tasks.is_empty() {
        output::line(format_args!(""))?;
        output::print(context, &tasks, TASKS)?;
    }
    Ok(())
}

/// The steps of a deployment that was not begun.
pub(super) fn plan(context: &Context, plan: &Value) -> Result<()> {
    if context.json {
        return Ok(output::line(format_args!("{plan:#}"))?);
    }
    let steps = plan["steps"].as_array().into_iter().flatten();
    let mut lines = Vec::new();
    for (number, step) in steps.enumerate() {
        for action in step["actions"].as_array().into_iter().flatten() {
            let what = match text(action, "action") {
                "StartApplication" => "make",
                "ScaleApplication" => "run as many instances as wanted of",
                "RestartApplication" => "replace all instances of",
                "StopApplication" => "end",
                other => other,
            };
            lines.push(format!("{}. {what} {}", number + 1, text(action, "app")));
        }
    }
    if lines.is_empty() {
        lines.push("nothing would change".to_owned());
    }
    Ok(output::lines(&lines)?)
}

/// Why a service has not the instances that it should have.
pub(super) async fn explain(context: &Context, way: &Way, app: &Value) -> Result<()> {
    let id = text(app, "id");
    let item = queue(way).await?.remove(id);
    if context.json {
        let answer = json!({ "id": id, "waiting": item, "last_failure": app["lastTaskFailure"] });
        return Ok(output::line(format_args!("{answer:#}"))?);
    }
    Ok(output::lines(&reasons(app, item.as_ref()))?)
}

fn reasons(app: &Value, item: Option<&Value>) -> Vec<String> {
    let id = text(app, "id");
    let (running, wanted) = (number(app, "tasksRunning"), number(app, "instances"));
    let mut lines = vec![format!("{id}: {running} of {wanted} instances run")];
    if let Some(item) = item {
        lines.push(format!("{} wait to be launched", number(item, "count")));
        match number(&item["delay"], "timeLeftSeconds") {
            0 => {}
            left => lines.push(format!(
                "  for {left} s more, since instances ended too soon; `tepui service show {id}` says how"
            )),
        }
        if let Some(obstacle) = item["obstacle"].as_str() {
            lines.push(format!("  {obstacle}"));
        }
        let offers = &item["processedOffersSummary"];
        let declined = offers["rejectSummaryLaunchAttempt"].as_array();
        let declined = declined.into_iter().flatten();
        for step in declined.filter(|it| number(it, "declined") > 0) {
            let (count, of) = (
                number(step, "declined"),
                number(offers, "processedOffersCount"),
            );
            lines.push(format!(
                "  {count} of {of} offers: {}",
                meaning(text(step, "reason"))
            ));
        }
        if number(offers, "processedOffersCount") == 0 {
            lines.push("  no agent has offered anything yet; `tepui explain` says why".to_owned());
        }
    }
    let deployments = app["deployments"].as_array().into_iter().flatten();
    for deployment in deployments {
        lines.push(format!(
            "deployment {} is under way",
            text(deployment, "id")
        ));
    }
    if let Some(said) = app["lastTaskFailure"]["message"].as_str() {
        let when = age(text(&app["lastTaskFailure"], "timestamp"));
        lines.push(format!("the last failure, {when} ago: {said}"));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn states_have_marathons_words() {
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
            assert_eq!(state(&app, item), expected, "{app}");
        }
    }

    #[test]
    fn an_explanation_counts_offers() {
        let app = json!({"id": "/web", "instances": 2, "tasksRunning": 0});
        let item = json!({"count": 2, "delay": {"timeLeftSeconds": 0, "overdue": true},
            "processedOffersSummary": {"processedOffersCount": 4, "rejectSummaryLaunchAttempt": [
                {"reason": "InsufficientCpus", "declined": 3, "processed": 4},
                {"reason": "InsufficientMemory", "declined": 0, "processed": 1}]}});
        let lines = reasons(&app, Some(&item));
        let expected = [
            "/web: 0 of 2 instances run",
            "2 wait to be launched",
            "  3 of 4 offers: too few cpus",
        ];
        assert_eq!(lines, expected);
    }
}
