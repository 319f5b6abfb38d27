//! Parses and validates a job definition from a client's JSON.

mod coerce;
mod constraints;
mod container;
mod fields;
mod service_spelling;
mod task_set;

use super::{
    EnvironmentVariable, FetchUri, FieldIssue, Job, JobCounters, JobTrigger, JobValidationError,
    ParentJobs, ParentRule, ROOT, RetryPolicy,
};
use crate::{
    Schedule,
    schedule::{Calendars, ExcludedDays, MisfireConfig, MisfirePolicy},
};
use fields::{FieldReader, ValidationReport};
use serde_json::Value;
use std::{collections::BTreeSet, time::Duration};
use tepui_framework_machine::{
    Timestamp,
    api::request::encoding_hint,
    files::{self, ConfigFile},
};
use tepui_workload::hardware::HardwareNeeds;
use tepui_workload::results::{MAX_INPUTS, OutputPatterns, UPLOAD_PREFIX, check_upload_name};

/// The context in which a job definition is parsed.
#[derive(Clone, Copy, Debug)]
pub struct JobParseContext<'a> {
    /// The endpoint that received the body.
    pub endpoint: JobEndpoint,
    /// The API version of the request.
    pub api_version: ChronosApiVersion,
    /// The existing job of the same name. As in Chronos, updates are validated less strictly.
    pub existing: Option<&'a Job>,
    /// Defaults for omitted fields.
    pub defaults: &'a JobDefaults,
    /// The shared calendars of excluded days.
    pub calendars: &'a Calendars,
    /// The current time.
    pub now: Timestamp,
}

/// The endpoint to which a job definition is submitted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JobEndpoint {
    /// `/iso8601`, for scheduled jobs.
    Iso8601,
    /// `/dependency`, for dependent jobs.
    Dependency,
}

/// The version of the Chronos API, selected by the path prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChronosApiVersion {
    /// Chronos 2, under `/scheduler`.
    V2,
    /// Chronos 3, under `/v1/scheduler`.
    V3,
}

/// Defaults for job fields, from the scheduler's flags.
#[derive(Clone, Debug, PartialEq)]
pub struct JobDefaults {
    /// `--mesos_task_cpu`
    pub cpus: f64,
    /// `--mesos_task_mem`, in MB
    pub mem: f64,
    /// `--mesos_task_disk`, in MB
    pub disk: f64,
    /// `--user`
    pub user: String,
}

impl Default for JobDefaults {
    fn default() -> JobDefaults {
        JobDefaults {
            cpus: 0.1,
            mem: 128.0,
            disk: 256.0,
            user: "root".to_owned(),
        }
    }
}

/// A valid job definition with the parser's warnings.
#[derive(Clone, Debug, PartialEq)]
pub struct ParsedJob {
    /// The parsed job.
    pub job: Job,
    /// Warnings for the user about ignored or coerced values.
    pub warnings: Vec<FieldIssue>,
}

/// Maximum length of a job name. Task IDs contain the name and are used as directory names, which
/// are limited to 255 bytes.
const MAX_NAME_LEN: usize = 200;

/// Maximum number of `excludedDays` entries, enough for every day of a year. An entry may be a
/// range.
const MAX_EXCLUDED_DAYS: usize = 366;

/// Maximum number of constraints. Each is evaluated against every offer.
const MAX_CONSTRAINTS: usize = 100;

/// Maximum number of parents. Each has its own success counter.
const MAX_PARENTS: usize = 1_000;

/// 1970-01-01T00:00:01Z, the earliest start of a new job.
const EARLIEST_START: Timestamp = Timestamp(1_000);

/// Parses a request body as JSON. As in Chronos, a leading byte order mark and anything after the
/// first value are ignored.
///
/// # Errors
/// Fails if the body is not valid JSON.
pub fn parse_json(body: &[u8]) -> Result<Value, JobValidationError> {
    if let Some(hint) = encoding_hint(body) {
        return Err(FieldIssue::new("", hint).into());
    }
    let body = body.strip_prefix(b"\xEF\xBB\xBF").unwrap_or(body);
    let mut values = serde_json::Deserializer::from_slice(body).into_iter();
    let value = values.next().unwrap_or(Ok(Value::Null));
    value.map_err(|error| {
        FieldIssue::new("", format!("the request body is not valid JSON: {error}")).into()
    })
}

/// Returns the name of the job that a body defines, for looking up the existing job.
pub fn job_name(body: &Value) -> Option<String> {
    Some(coerce::to_string(body.get("name")?).0)
}

/// Parses a job definition. If the job exists already, the caller must then call
/// [`Job::replacing`].
///
/// # Errors
/// Returns all validation errors, by field.
pub fn parse_job(
    body: &Value,
    context: &JobParseContext<'_>,
) -> Result<ParsedJob, JobValidationError> {
    let Value::Object(object) = body else {
        return Err(FieldIssue::new("", "expected a job object like {\"name\": \"a\"}").into());
    };
    let mut report = ValidationReport::default();
    let mut fields = FieldReader::new(object, &mut report);
    let job = parse_job_fields(&mut fields, context);
    fields.finish();
    match (job, report.errors.is_empty()) {
        (Some(job), true) => Ok(ParsedJob {
            job,
            warnings: report.warnings,
        }),
        _ => Err(JobValidationError(report.errors)),
    }
}

/// Returns `None` if there is no valid schedule or parent list. The reason is then in the report.
fn parse_job_fields(
    fields: &mut FieldReader<'_, '_>,
    context: &JobParseContext<'_>,
) -> Option<Job> {
    let name = fields.required_string("name");
    if context.existing.is_none() && fields.has("name") {
        validate_name(fields, &name, context.api_version);
    }
    let trigger = match context.endpoint {
        JobEndpoint::Iso8601 => {
            parse_schedule(fields, context).map(|it| JobTrigger::Schedule(Box::new(it)))
        }
        JobEndpoint::Dependency => parse_parents(fields).map(JobTrigger::Parents),
    };
    let inputs = parse_inputs(fields, trigger.as_ref());
    let (uris, fetch) = parse_uris_and_fetch(fields, context);
    let v2_fields = parse_v2_fields(fields, context);
    // Chronos clients do not know this field, so an update without it keeps it.
    let was_awaiting = context.existing.is_some_and(|it| it.awaiting_hand_over);
    let awaiting_hand_over = fields.boolean("awaitingHandOver", was_awaiting);
    let disabled = fields.boolean("disabled", awaiting_hand_over);
    let defaults = context.defaults;
    // Zero counts as unset.
    let or_default = |amount: f64, default| if amount == 0.0 { default } else { amount };
    let mut job = Job {
        name,
        command: service_spelling::parse_command(fields),
        shell: fields.boolean("shell", true),
        arguments: fields.strings("arguments"),
        executor: fields.string("executor", ""),
        executor_flags: fields.string("executorFlags", ""),
        task_info_data: fields.string("taskInfoData", ""),
        retries: fields.int("retries", 2),
        retry: parse_retry_policy(fields),
        owner: fields.string("owner", ""),
        owner_name: fields.string("ownerName", ""),
        description: fields.string("description", ""),
        tally: JobCounters {
            success_count: fields.long("successCount"),
            error_count: fields.long("errorCount"),
            last_success: fields.string("lastSuccess", ""),
            last_error: fields.string("lastError", ""),
            errors_since_last_success: fields.long("errorsSinceLastSuccess"),
        },
        cpus: or_default(fields.float("cpus"), defaults.cpus),
        mem: or_default(fields.float("mem"), defaults.mem),
        disk: or_default(fields.float("disk"), defaults.disk),
        gpus: fields.int("gpus", 0),
        hardware: parse_hardware(fields),
        submission: None,
        disabled,
        // An explicit `disabled: false` takes the job over.
        awaiting_hand_over: awaiting_hand_over && disabled,
        soft_error: fields.boolean("softError", false),
        data_processing: fields.boolean("dataProcessingJobType", false),
        reported: v2_fields.0,
        concurrent: fields.boolean("concurrent", false),
        max_completion_time: u32::try_from(fields.int("maxCompletionTime", 0))
            .ok()
            .filter(|seconds| *seconds > 0),
        high_priority: fields.boolean("highPriority", false),
        priority: fields.int_or_ignore("priority").unwrap_or(0),
        run_as_user: fields.string("runAsUser", &defaults.user),
        uris,
        fetch,
        files: parse_files(fields),
        outputs: parse_outputs(fields),
        inputs,
        array: task_set::parse_array(fields),
        gang: task_set::parse_gang(fields),
        environment: fields.objects("environmentVariables", parse_variable),
        constraints: constraints::parse_constraints(fields),
        container: container::parse_container(fields),
        misfire: parse_misfire(fields),
        role: parse_role(fields),
        epsilon: v2_fields.1,
        version: context.now,
        trigger: trigger?,
    };
    service_spelling::add_env(fields, &mut job.environment);
    service_spelling::apply_networks(fields, job.container.as_mut());
    if leaves_user_to_image(fields, &job, context) {
        job.run_as_user.clear();
    }
    for (field, problem) in job.hardware.problems(job.resources(defaults).gpus) {
        fields.reject(field, problem);
    }
    task_set::validate(fields, &job);
    Some(job)
}

/// Returns whether the definition asks for no user where that means its image's `USER`.
fn leaves_user_to_image(
    fields: &mut FieldReader<'_, '_>,
    job: &Job,
    context: &JobParseContext<'_>,
) -> bool {
    if !job.has_mesos_container() || job.run_as_user != ROOT {
        return false;
    }
    if fields.has("runAsUser") {
        // A client sends back what it has read, with the counters and with root as the user.
        fields.has("successCount") && context.existing.is_some_and(Job::runs_as_image_user)
    } else {
        // A job that runs as root in its image may have written files as root.
        let runs_as_root = |old: &Job| old.has_mesos_container() && old.run_as_user == ROOT;
        !context.existing.is_some_and(runs_as_root)
    }
}

/// Parses `async` and `epsilon`. Version 3 clients often still send these fields but cannot change
/// them.
fn parse_v2_fields(
    fields: &mut FieldReader<'_, '_>,
    context: &JobParseContext<'_>,
) -> (bool, Option<String>) {
    let is_async = fields.boolean("async", false);
    let epsilon = fields.has("epsilon").then(|| fields.string("epsilon", ""));
    match (context.api_version, context.existing) {
        (ChronosApiVersion::V2, _) => (is_async, epsilon),
        (ChronosApiVersion::V3, Some(old)) => (old.reported, old.epsilon.clone()),
        (ChronosApiVersion::V3, None) => (false, None),
    }
}

/// Returns whether `name` is valid for a job or a calendar. Version 2 also allows spaces and `#`.
pub fn is_valid_name(name: &str, api_version: ChronosApiVersion) -> bool {
    let is_v2 = api_version == ChronosApiVersion::V2;
    let is_valid_char =
        |it: char| it.is_ascii_alphanumeric() || "_.-".contains(it) || is_v2 && " #".contains(it);
    !name.is_empty() && name.len() <= MAX_NAME_LEN && name.chars().all(is_valid_char)
}

fn validate_name(fields: &mut FieldReader<'_, '_>, name: &str, api_version: ChronosApiVersion) {
    if name.len() > MAX_NAME_LEN {
        fields.reject("name", format!("is longer than {MAX_NAME_LEN} characters"));
    } else if !is_valid_name(name, api_version) {
        let message = format!("'{name}' must consist of letters, digits, '_', '.' and '-'");
        fields.reject("name", message);
    }
}

fn parse_schedule(
    fields: &mut FieldReader<'_, '_>,
    context: &JobParseContext<'_>,
) -> Option<Schedule> {
    if fields.has("parents") {
        fields.reject(
            "parents",
            "a job with parents must be submitted to /dependency",
        );
        return None;
    }
    let zone = fields.string("scheduleTimeZone", "");
    let schedule = if fields.has("schedule") {
        Schedule::parse(&fields.string("schedule", ""), &zone, context.now)
    } else {
        Ok(Schedule::once(context.now))
    };
    let schedule = fields.ok_or_reject("schedule", schedule)?;
    let schedule = schedule.with_id(fields.strict_string("scheduleId"));
    if context.existing.is_none() && schedule.start().is_some_and(|start| start < EARLIEST_START) {
        fields.reject("schedule", "starts before 1970-01-01T00:00:01Z");
    }
    if !schedule.zone().is_known() {
        let message = format!("'{zone}' is not a known time zone such as Europe/Rome; using UTC");
        fields.warn("scheduleTimeZone", message);
    }
    let days = fields.strict_strings("excludedDays");
    if days.len() > MAX_EXCLUDED_DAYS {
        fields.reject(
            "excludedDays",
            format!(
                "has more than {MAX_EXCLUDED_DAYS} entries; use date ranges to shorten the list"
            ),
        );
        return None;
    }
    let days = fields.ok_or_reject("excludedDays", ExcludedDays::parse(&days))?;
    let schedule = fields.ok_or_reject("excludedDays", schedule.with_excluded_days(days))?;
    let calendars = fields.strict_strings("excludedCalendars");
    let schedule = schedule.with_calendars(calendars, context.calendars);
    let schedule = fields.ok_or_reject("excludedCalendars", schedule)?;
    match fields.strict_string("scheduleEnd") {
        Some(end) => fields.ok_or_reject("scheduleEnd", schedule.with_end(&end)),
        None => Some(schedule),
    }
}

fn parse_parents(fields: &mut FieldReader<'_, '_>) -> Option<ParentJobs> {
    if fields.has("schedule") {
        fields.warn("schedule", "ignored because the job has parents");
    }
    let rules = [("ALL", ParentRule::All), ("ANY", ParentRule::Any)];
    let rule = fields
        .strict_keyword("parentRule", &rules)
        .unwrap_or_default();
    let mut seen = BTreeSet::new();
    let mut names = fields.strings("parents");
    names.retain(|it| seen.insert(it.clone()));
    if names.is_empty() {
        fields.reject("parents", "must name at least one job");
        return None;
    }
    if names.len() > MAX_PARENTS {
        let message = format!("names {} jobs: expected at most {MAX_PARENTS}", names.len());
        fields.reject("parents", message);
        return None;
    }
    Some(ParentJobs { names, rule })
}

fn parse_uris_and_fetch(
    fields: &mut FieldReader<'_, '_>,
    context: &JobParseContext<'_>,
) -> (Vec<String>, Vec<FetchUri>) {
    let uris = fields.strings("uris");
    let fetch = fields.objects("fetch", |fields| FetchUri {
        uri: fields.string("uri", ""),
        executable: fields.boolean("executable", false),
        cache: fields.boolean("cache", false),
        extract: fields.boolean("extract", true),
        output_file: fields.string("output_file", ""),
    });
    // Job listings contain both fields, and clients send them back. Chronos accepts that for a new
    // job only if it has parents.
    let is_exclusive = context.existing.is_none() && context.endpoint == JobEndpoint::Iso8601;
    if is_exclusive && !uris.is_empty() && !fetch.is_empty() {
        fields.reject(
            "uris",
            "cannot be used together with fetch; move the URIs to fetch",
        );
    }
    (uris, fetch)
}

fn parse_hardware(fields: &mut FieldReader<'_, '_>) -> HardwareNeeds {
    let cores = fields.int_or_ignore("cores").filter(|count| *count != 0);
    let mut hardware = HardwareNeeds {
        // Zero is then reported as out of range.
        cores: cores.map(|count| u32::try_from(count).unwrap_or(0)),
        gpu_model: fields
            .strict_string("gpuModel")
            .filter(|model| !model.is_empty()),
        gpu_memory: fields
            .strict_integer("gpuMemory", 0..=u32::MAX)
            .filter(|size| *size > 0),
        ..HardwareNeeds::default()
    };
    for (name, amount) in fields
        .map_or_ignore("customResources")
        .into_iter()
        .flatten()
    {
        let amount = amount.as_f64().unwrap_or(0.0);
        hardware.custom_resources.insert(name.clone(), amount);
    }
    hardware
}

fn parse_files(fields: &mut FieldReader<'_, '_>) -> Vec<ConfigFile> {
    // Clients of older releases may use the name with a meaning of their own.
    if !fields.is_list_with_subfield("files", &["path", "content"]) {
        return Vec::new();
    }
    let files = fields.objects("files", |fields| ConfigFile {
        path: fields.strict_required_string("path"),
        content: fields.strict_required_string("content"),
        template: fields.strict_boolean("template"),
    });
    for (index, field, message) in files::validate(&files) {
        fields.reject(&format!("files[{index}].{field}"), message);
    }
    files
}

fn parse_outputs(fields: &mut FieldReader<'_, '_>) -> Vec<String> {
    let outputs = fields.strings_or_ignore("outputs");
    if !outputs.is_empty() {
        fields.ok_or_reject("outputs", OutputPatterns::new(&outputs));
        if !fields.string("executor", "").is_empty() {
            let message = "cannot be combined with executor; remove one of them";
            fields.reject("outputs", message);
        }
    }
    outputs
}

fn parse_inputs(fields: &mut FieldReader<'_, '_>, trigger: Option<&JobTrigger>) -> Vec<String> {
    let inputs = fields.strings_or_ignore("inputs");
    let is_parent = |name: &String| match trigger {
        Some(JobTrigger::Parents(parents)) => parents.names.iter().any(|parent| **parent == **name),
        Some(JobTrigger::Schedule(_)) => false,
        None => true,
    };
    let mut uploads = inputs
        .iter()
        .filter_map(|name| name.strip_prefix(UPLOAD_PREFIX));
    if inputs.len() > MAX_INPUTS {
        fields.reject(
            "inputs",
            format!("has more than {MAX_INPUTS} entries; combine some in another job"),
        );
    } else if let Err(error) = uploads.try_for_each(check_upload_name) {
        fields.reject("inputs", error.to_string());
    } else if let Some(name) = inputs
        .iter()
        .find(|name| !is_parent(name) && !name.starts_with(UPLOAD_PREFIX))
    {
        fields.reject(
            "inputs",
            format!("{name:?} is not among the job's parents; add it there, or name an upload as \"{UPLOAD_PREFIX}NAME\""),
        );
    } else if !inputs.is_empty() && !fields.string("executor", "").is_empty() {
        fields.reject(
            "inputs",
            "cannot be combined with executor; remove one of them",
        );
    }
    inputs
}

fn parse_variable(fields: &mut FieldReader<'_, '_>) -> EnvironmentVariable {
    let name = fields.required_string("name");
    let secret = fields.strict_string("secret");
    let value = match secret {
        Some(_) => fields.string("value", ""),
        None => fields.required_string("value"),
    };
    if secret.is_some() && !value.is_empty() {
        fields.reject(
            "value",
            "cannot be combined with secret; remove one of them",
        );
    }
    EnvironmentVariable {
        name,
        value,
        secret,
    }
}

fn parse_retry_policy(fields: &mut FieldReader<'_, '_>) -> RetryPolicy {
    let default = RetryPolicy::default();
    RetryPolicy {
        delay: fields.strict_seconds("retryDelay"),
        backoff: fields
            .strict_number("retryBackoff", 1.0)
            .unwrap_or(default.backoff),
        most: fields
            .strict_seconds("retryMaxDelay")
            .unwrap_or(default.most),
    }
}

fn parse_role(fields: &mut FieldReader<'_, '_>) -> Option<String> {
    let role = fields.strict_string("role")?;
    // With an invalid role, the master would reject the whole framework.
    fields.ok_or_reject("role", tepui_model::role::validate(&role))?;
    Some(role)
}

fn parse_misfire(fields: &mut FieldReader<'_, '_>) -> MisfireConfig {
    let policies = [
        ("ONCE", MisfirePolicy::Once),
        ("ALL", MisfirePolicy::All),
        ("SKIP", MisfirePolicy::Skip),
    ];
    let window: Option<Duration> = fields.strict_seconds("misfireWindow");
    MisfireConfig {
        policy: fields
            .strict_keyword("misfirePolicy", &policies)
            .unwrap_or_default(),
        window,
    }
}
