//! Translates Metronome jobs and schedules into Chronos definitions.
//!
//! An update starts from the job's current definition, and rewrites only the fields whose submitted
//! value differs from what `render` shows. A job that is read and written back therefore keeps the
//! settings that Metronome lacks or shows less precisely, such as the number of retries.

use super::render;
use crate::{
    Job, Schedule,
    job::{ChronosApiVersion, FieldIssue, JobJson, JobValidationError, KeyValuePair, UriFormat},
    schedule::ScheduleZone,
};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::{collections::BTreeMap, num::NonZeroU32};
use tepui_framework_machine::Timestamp;
use tepui_model::truncate::truncate_str;

/// Metronome's default `maxLaunchDelay`, which it adds to every job that it returns.
const DEFAULT_MAX_LAUNCH_DELAY: u32 = 3_600;
/// Metronome's default `startingDeadlineSeconds`.
const DEFAULT_STARTING_DEADLINE: u32 = 900;
/// Maximum length of a field name that an error quotes.
const MAX_QUOTED_NAME_BYTES: usize = 100;

type Result<T> = std::result::Result<T, FieldIssue>;

/// A value in the request body, with its JSON path for errors. A missing value is `null`.
struct Field<'a> {
    path: String,
    value: &'a Value,
}

impl<'a> Field<'a> {
    fn root(value: &'a Value) -> Field<'a> {
        Field {
            path: String::new(),
            value,
        }
    }

    fn get(&self, name: &str) -> Field<'a> {
        let path = format!(
            "{}/{}",
            self.path,
            truncate_str(name, MAX_QUOTED_NAME_BYTES)
        );
        Field {
            path,
            value: &self.value[name],
        }
    }

    fn reject<T>(&self, message: impl Into<String>) -> Result<T> {
        let path = if self.path.is_empty() {
            "/"
        } else {
            &self.path
        };
        Err(FieldIssue::new(path, message))
    }

    fn optional<T: DeserializeOwned>(&self) -> Result<Option<T>> {
        serde::Deserialize::deserialize(self.value).or_else(|error| self.reject(error.to_string()))
    }

    fn required<T: DeserializeOwned>(&self) -> Result<T> {
        self.optional()?
            .map_or_else(|| self.reject("is missing"), Ok)
    }

    fn names(&self) -> Result<Vec<&'a str>> {
        match self.value {
            Value::Null => Ok(Vec::new()),
            Value::Object(object) => Ok(object.keys().map(String::as_str).collect()),
            _ => self.reject("must be an object"),
        }
    }

    /// Checks that the value is absent, or an object with no fields but `known`.
    fn check_fields(&self, known: &[&str]) -> Result<()> {
        match self.names()?.into_iter().find(|it| !known.contains(it)) {
            Some(name) => self.get(name).reject("is not a supported field; remove it"),
            None => Ok(()),
        }
    }

    /// Returns the items of a list of objects that have no fields but `known`.
    fn objects(&self, known: &[&str]) -> Result<Vec<Field<'a>>> {
        let items: &[Value] = match self.value {
            Value::Null => &[],
            Value::Array(items) => items,
            _ => return self.reject("must be a list"),
        };
        let to_field = |(index, value)| {
            let item = Field {
                path: format!("{}({index})", self.path),
                value,
            };
            item.check_fields(known).map(|()| item)
        };
        items.iter().enumerate().map(to_field).collect()
    }

    /// Returns the translation of one of `keywords`, or `None` if the value is absent.
    fn keyword<T: Copy>(&self, keywords: &[(&str, T)]) -> Result<Option<T>> {
        let found = keywords.iter().find(|(name, _)| self.value == name);
        if found.is_none() && !self.value.is_null() {
            let names: Vec<&str> = keywords.iter().map(|(name, _)| *name).collect();
            return self.reject(format!("must be {}", names.join(" or ")));
        }
        Ok(found.map(|(_, it)| *it))
    }

    /// Rejects a feature that jobs lack, unless the value asks for nothing.
    fn check_unused(&self, remedy: &str) -> Result<()> {
        if [Value::Null, json!(false), json!([]), json!({})].contains(self.value) {
            Ok(())
        } else {
            self.reject(format!("is not supported; {remedy}"))
        }
    }
}

fn definition_of(job: &Job) -> Value {
    json!(JobJson {
        job,
        api_version: ChronosApiVersion::V3,
        uri_format: UriFormat::Stored
    })
}

fn remove(definition: &mut Value, names: &[&str]) {
    if let Some(object) = definition.as_object_mut() {
        object.retain(|name, _| !names.contains(&name.as_str()));
    }
}

/// Returns the definition for a Metronome job, which replaces `existing` if that is given.
pub(super) fn job(body: &Value, existing: Option<&Job>, now: Timestamp) -> Result<Value> {
    let body = Field::root(body);
    let run = body.get("run");
    check_supported(&body, &run)?;
    let mut definition = existing.map_or_else(
        || {
            let schedule = Schedule::manual_only(now).current_expression();
            json!({ "schedule": schedule, "retries": 0, "concurrent": true })
        },
        definition_of,
    );
    definition["name"] = body.get("id").required::<String>()?.into();
    definition["description"] = body
        .get("description")
        .optional::<String>()?
        .unwrap_or_default()
        .into();
    let shown = existing.map(render::job).unwrap_or_default();
    let is_changed = |names: &[&str]| {
        existing.is_none() || names.iter().any(|it| run.value[*it] != shown["run"][*it])
    };
    for name in ["cpus", "mem", "disk"]
        .into_iter()
        .filter(|it| is_changed(&[*it]))
    {
        let field = run.get(name);
        definition[name] = match field.required::<f64>()? {
            amount if amount > 0.0 || amount == 0.0 && name == "disk" => amount.into(),
            _ => return field.reject("must be a positive number"),
        };
    }
    if is_changed(&["gpus"]) {
        definition["gpus"] = run.get("gpus").optional::<u16>()?.unwrap_or(0).into();
    }
    match run.get("user").optional::<String>()? {
        Some(user) => definition["runAsUser"] = user.into(),
        None if is_changed(&["user"]) => remove(&mut definition, &["runAsUser"]),
        None => {}
    }
    if is_changed(&["env", "secrets"]) {
        definition["environmentVariables"] = environment(&run.get("env"), &run.get("secrets"))?;
    }
    if is_changed(&["placement"]) {
        definition["constraints"] = constraints(&run.get("placement"))?;
    }
    if is_changed(&["artifacts"]) {
        definition["fetch"] = fetch(&run.get("artifacts"), existing)?;
        definition["uris"] = json!([]);
    }
    let is_retried = is_retried(&run.get("restart"))?;
    if is_retried != existing.is_some_and(|it| it.retries > 0) {
        definition["retries"] = if is_retried { i32::MAX } else { 0 }.into();
    }
    if is_changed(&["docker", "ucr", "volumes"]) {
        definition["container"] = container(&run, &definition["container"])?;
    }
    if is_changed(&["cmd", "args"]) {
        set_command(&mut definition, &run)?;
    }
    let has_no_executor = existing.is_none_or(|it| it.executor.is_empty());
    if definition["command"] == "" && definition["container"].is_null() && has_no_executor {
        return run.reject("needs cmd, args or a container image");
    }
    Ok(definition)
}

/// Rejects unknown fields, and the Metronome features that jobs lack.
fn check_supported(body: &Field<'_>, run: &Field<'_>) -> Result<()> {
    // The last three are read-only parts of a job that was read with `embed`.
    body.check_fields(&[
        "id",
        "description",
        "labels",
        "run",
        "schedules",
        "dependencies",
        "activeRuns",
        "history",
        "historySummary",
    ])?;
    run.check_fields(&[
        "args",
        "artifacts",
        "cmd",
        "cpus",
        "disk",
        "docker",
        "env",
        "gpus",
        "maxLaunchDelay",
        "mem",
        "networks",
        "placement",
        "restart",
        "secrets",
        "taskKillGracePeriodSeconds",
        "ucr",
        "user",
        "volumes",
    ])?;
    for (field, remedy) in [
        (body.get("labels"), "use description or run.env"),
        (
            body.get("schedules"),
            "submit the schedule to /v1/jobs/ID/schedules",
        ),
        (
            body.get("dependencies"),
            "set parents with `tepui job apply`",
        ),
        (
            run.get("networks"),
            "set container.networkInfos with `tepui job apply`",
        ),
        (run.get("taskKillGracePeriodSeconds"), "remove it"),
    ] {
        field.check_unused(remedy)?;
    }
    let delay = run.get("maxLaunchDelay");
    match delay.optional::<u32>()? {
        None | Some(DEFAULT_MAX_LAUNCH_DELAY) => Ok(()),
        Some(_) => delay.reject(
            "is not supported; startingDeadlineSeconds limits how late a scheduled run starts",
        ),
    }
}

fn environment(env: &Field<'_>, secrets: &Field<'_>) -> Result<Value> {
    let mut sources = BTreeMap::new();
    for name in secrets.names()? {
        let secret = secrets.get(name);
        secret.check_fields(&["source"])?;
        sources.insert(name, secret.get("source").required::<String>()?);
    }
    let to_variable = |name| match env.get(name) {
        field if field.value.is_string() => Ok(json!({ "name": name, "value": field.value })),
        field => {
            let Some(secret) = field.value["secret"].as_str() else {
                return field.reject(r#"must be a string or {"secret": NAME}"#);
            };
            field.check_fields(&["secret"])?;
            match sources.get(secret) {
                Some(source) => Ok(json!({ "name": name, "secret": source })),
                None => field.reject("refers to an undeclared secret; add it to run.secrets"),
            }
        }
    };
    env.names()?.into_iter().map(to_variable).collect()
}

fn constraints(placement: &Field<'_>) -> Result<Value> {
    placement.check_fields(&["constraints"])?;
    let operators = [
        ("EQ", "EQUALS"),
        ("IS", "EQUALS"),
        ("LIKE", "LIKE"),
        ("UNLIKE", "UNLIKE"),
    ];
    let items = placement
        .get("constraints")
        .objects(&["attribute", "operator", "value"])?;
    let to_constraint = |item: &Field<'_>| {
        let Some(operator) = item.get("operator").keyword(&operators)? else {
            return item.get("operator").reject("is missing");
        };
        let attribute: String = item.get("attribute").required()?;
        Ok(json!([
            attribute,
            operator,
            item.get("value").required::<String>()?
        ]))
    };
    items.iter().map(to_constraint).collect()
}

fn fetch(artifacts: &Field<'_>, existing: Option<&Job>) -> Result<Value> {
    let previous = existing.into_iter().flat_map(|it| &it.fetch);
    let output_files: BTreeMap<&str, &str> = previous
        .map(|it| (it.uri.as_str(), it.output_file.as_str()))
        .collect();
    let to_fetch = |item: &Field<'_>| {
        let uri: String = item.get("uri").required()?;
        Ok(json!({
            "output_file": output_files.get(uri.as_str()).unwrap_or(&""),
            "uri": uri,
            "extract": item.get("extract").optional::<bool>()?.unwrap_or(true),
            "executable": item.get("executable").optional::<bool>()?.unwrap_or(false),
            "cache": item.get("cache").optional::<bool>()?.unwrap_or(false),
        }))
    };
    let items = artifacts.objects(&["uri", "extract", "executable", "cache"])?;
    items.iter().map(to_fetch).collect()
}

fn is_retried(restart: &Field<'_>) -> Result<bool> {
    restart.check_fields(&["policy", "activeDeadlineSeconds"])?;
    let policy = restart
        .get("policy")
        .keyword(&[("NEVER", false), ("ON_FAILURE", true)])?;
    // Without retries, the deadline has no effect in Metronome either.
    if policy == Some(true) {
        let remedy = "limit the number of retries with `tepui job apply`";
        restart.get("activeDeadlineSeconds").check_unused(remedy)?;
    }
    Ok(policy.unwrap_or(false))
}

/// Returns the new container. It keeps the networks of `previous`, and the volumes that are not
/// host volumes.
fn container(run: &Field<'_>, previous: &Value) -> Result<Value> {
    let (docker, ucr) = (run.get("docker"), run.get("ucr"));
    let volumes = run
        .get("volumes")
        .objects(&["containerPath", "hostPath", "mode"])?;
    let mut container = previous.clone();
    let (engine, image, force_pull) = match (docker.value.is_null(), ucr.value.is_null()) {
        (true, true) if volumes.is_empty() => return Ok(Value::Null),
        (true, true) => {
            return run
                .get("volumes")
                .reject("needs a container image; set docker or ucr");
        }
        (false, false) => return ucr.reject("cannot be used together with docker"),
        (false, true) => {
            docker.check_fields(&["image", "forcePullImage", "parameters", "privileged"])?;
            docker
                .get("privileged")
                .check_unused("add capabilities in parameters")?;
            let parameters = docker.get("parameters");
            parameters.objects(&["key", "value"])?;
            container["parameters"] = json!(
                parameters
                    .optional::<Vec<KeyValuePair>>()?
                    .unwrap_or_default()
            );
            ("DOCKER", docker.get("image"), docker.get("forcePullImage"))
        }
        (true, false) => {
            ucr.check_fields(&["image", "privileged"])?;
            ucr.get("privileged").check_unused("remove it")?;
            let image = ucr.get("image");
            image.check_fields(&["id", "kind", "forcePull"])?;
            image.get("kind").keyword(&[("docker", ())])?;
            ("MESOS", image.get("id"), image.get("forcePull"))
        }
    };
    container["type"] = engine.into();
    container["image"] = image.required::<String>()?.into();
    container["forcePullImage"] = force_pull.optional::<bool>()?.unwrap_or(false).into();
    let to_volume = |item: &Field<'_>| {
        Ok(json!({
            "containerPath": item.get("containerPath").required::<String>()?,
            "hostPath": item.get("hostPath").required::<String>()?,
            "mode": item.get("mode").keyword(&[("RO", "RO"), ("RW", "RW")])?.unwrap_or("RW"),
        }))
    };
    let kept = previous["volumes"].as_array().into_iter().flatten();
    let kept = kept.filter(|it| it["hostPath"].is_null() || !it["external"].is_null());
    let volumes = volumes.iter().map(to_volume).chain(kept.cloned().map(Ok));
    container["volumes"] = volumes.collect::<Result<Value>>()?;
    Ok(container)
}

/// Sets the command. Chronos downloads a command that starts with `http` or `ftp`, so a program
/// such as `httpd` must not come first in `command`. A real URL is still downloaded.
fn set_command(definition: &mut Value, run: &Field<'_>) -> Result<()> {
    let looks_like_uri = |it: &str| {
        let is_url = it
            .split_whitespace()
            .next()
            .is_some_and(|it| it.contains("://"));
        (it.starts_with("http") || it.starts_with("ftp")) && !is_url
    };
    let cmd = run.get("cmd").optional::<String>()?;
    let mut args = run
        .get("args")
        .optional::<Vec<String>>()?
        .unwrap_or_default();
    definition["shell"] = cmd.is_some().into();
    let command = match (cmd, args.first()) {
        (Some(_), Some(_)) => return run.get("args").reject("cannot be used together with cmd"),
        (Some(cmd), None) if looks_like_uri(&cmd) => format!(" {cmd}"),
        (Some(cmd), None) => cmd,
        (None, Some(program)) if !looks_like_uri(program) => args.remove(0),
        (None, Some(_)) if definition["container"]["type"] != "DOCKER" => {
            return run
                .get("args")
                .reject("names a program that starts with http or ftp; give its full path");
        }
        (None, _) => String::new(),
    };
    definition["command"] = command.into();
    definition["arguments"] = args.into();
    Ok(())
}

/// Returns the definition of `job` with a Metronome schedule.
pub(super) fn schedule(body: &Value, job: &Job, now: Timestamp) -> Result<Value> {
    let body = Field::root(body);
    // `nextRunAt` is read-only.
    body.check_fields(&[
        "id",
        "cron",
        "timezone",
        "startingDeadlineSeconds",
        "concurrencyPolicy",
        "enabled",
        "nextRunAt",
    ])?;
    let (mut definition, shown) = (definition_of(job), render::schedule(job));
    let is_changed = |name: &str| shown.as_ref().is_none_or(|it| it[name] != body.value[name]);
    if shown.is_none() {
        // The end of an earlier schedule would silently stop this one.
        remove(&mut definition, &["scheduleEnd"]);
    }
    if is_changed("id") {
        let id: String = body.get("id").required()?;
        if !crate::job::is_valid_name(&id, ChronosApiVersion::V3) {
            return body
                .get("id")
                .reject("must be up to 200 letters, digits, '_', '.' and '-'");
        }
        definition["scheduleId"] = id.into();
    }
    if is_changed("cron") {
        let cron: String = body.get("cron").required()?;
        if Schedule::parse(&cron, "", now).is_ok_and(|it| it.start().is_some()) {
            return body
                .get("cron")
                .reject("must be a cron expression such as '20 0 * * *'");
        }
        definition["schedule"] = cron.into();
    }
    if is_changed("timezone") {
        let zone = body
            .get("timezone")
            .optional::<String>()?
            .unwrap_or_else(|| "UTC".to_owned());
        if !ScheduleZone::from_name(&zone).is_known() {
            return body
                .get("timezone")
                .reject("must be a time zone such as Europe/Rome");
        }
        definition["scheduleTimeZone"] = zone.into();
    }
    if is_changed("startingDeadlineSeconds") {
        let deadline = body
            .get("startingDeadlineSeconds")
            .optional::<NonZeroU32>()?;
        definition["misfireWindow"] = deadline.map_or(DEFAULT_STARTING_DEADLINE, u32::from).into();
    }
    let policy = body
        .get("concurrencyPolicy")
        .keyword(&[("ALLOW", true), ("FORBID", false)])?;
    definition["concurrent"] = policy.unwrap_or(true).into();
    definition["disabled"] = (!body.get("enabled").optional::<bool>()?.unwrap_or(true)).into();
    Ok(definition)
}

/// Returns the definition of `job` as one that runs only on demand.
pub(super) fn without_schedule(job: &Job, now: Timestamp) -> Value {
    let mut definition = definition_of(job);
    // Without `disabled`, the job is enabled unless it awaits a hand-over.
    remove(
        &mut definition,
        &[
            "scheduleId",
            "scheduleTimeZone",
            "scheduleEnd",
            "excludedDays",
            "excludedCalendars",
            "misfireWindow",
            "disabled",
        ],
    );
    definition["schedule"] = Schedule::manual_only(now).current_expression().into();
    definition
}

/// Returns the first error in a translated definition, under the field's Metronome path.
pub(super) fn to_metronome_issue(error: JobValidationError) -> FieldIssue {
    let first = error.0.into_iter().next();
    let issue = first.unwrap_or_else(|| FieldIssue::new("", "is not valid"));
    let path = match issue.field.split(['.', '[']).next().unwrap_or_default() {
        "name" => "/id",
        "schedule" => "/cron",
        "constraints" => "/run/placement/constraints",
        "environmentVariables" => "/run/env",
        "fetch" => "/run/artifacts",
        _ => return FieldIssue::new("/", issue.to_string()),
    };
    FieldIssue::new(path, issue.message)
}
