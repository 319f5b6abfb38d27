//! From a client's JSON to a job.

mod container;
mod fields;
mod constraints;
mod coerce;

use super::{Fetch, Invalid, Job, ParentRule, Parents, Problem, Retry, Tally, Trigger, Variable};
use crate::{
    Schedule,
    schedule::{Calendars, Days, Misfire, Policy},
};
use fields::{Fields, Report};
use serde_json::Value;
use std::{collections::BTreeSet, time::Duration};
use tepui_driver_machine::Timestamp;

/// What a body is read with.
#[derive(Clone, Copy, Debug)]
pub struct Terms<'a> {
    /// Where it was sent.
    pub door: Door,
    /// Whose words it is in.
    pub dialect: Dialect,
    /// The job of this name that is there already. Less is checked then, as in Chronos.
    pub old: Option<&'a Job>,
    /// What fields are when they are left out.
    pub defaults: &'a Defaults,
    /// Days that jobs share.
    pub calendars: &'a Calendars,
    /// The time.
    pub now: Timestamp,
}

/// Where jobs are sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Door {
    /// `/iso8601`: jobs with a schedule.
    Iso8601,
    /// `/dependency`: jobs with parents.
    Dependency,
}

/// The version whose API is spoken: it goes by the prefix of the path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    /// Chronos 2, below `/scheduler`.
    V2,
    /// Chronos 3, below `/v1/scheduler`.
    V3,
}

/// What the scheduler's flags say of jobs that do not say themselves.
#[derive(Clone, Debug, PartialEq)]
pub struct Defaults {
    /// `--mesos_task_cpu`
    pub cpus: f64,
    /// `--mesos_task_mem`, megabytes
    pub mem: f64,
    /// `--mesos_task_disk`, megabytes
    pub disk: f64,
    /// `--user`
    pub user: String,
}

impl Default for Defaults {
    fn default() -> Defaults {
        Defaults {
            cpus: 0.1,
            mem: 128.0,
            disk: 256.0,
            user: "root".to_owned(),
        }
    }
}

/// A job, and what of the body is not in it.
#[derive(Clone, Debug, PartialEq)]
pub struct Reading {
    /// The job.
    pub job: Job,
    /// What was left out or taken for something else, for people to see.
    pub notices: Vec<Problem>,
}

/// The longest name: task ids contain it, and a task's folder can be named by 255 bytes.
const MAX_NAME: usize = 200;

/// Days off: all days of a year. One may be a range.
const MAX_DAYS_OFF: usize = 366;

/// Constraints, each of which is tried on each offer.
const MAX_CONSTRAINTS: usize = 100;

/// Jobs before one: the success of each is counted.
const MAX_PARENTS: usize = 1_000;

/// 1970-01-01T00:00:01Z, the earliest start of a new job.
const EARLIEST: Timestamp = Timestamp(1_000);

/// The JSON of a body. A byte order mark before it and what stands behind it are ignored, as in Chronos.
///
/// # Errors
/// It is none.
pub fn parse(body: &[u8]) -> Result<Value, Invalid> {
    let body = body.strip_prefix(b"\xEF\xBB\xBF").unwrap_or(body);
    let mut values = serde_json::Deserializer::from_slice(body).into_iter();
    let value = values.next().unwrap_or(Ok(Value::Null));
    value.map_err(|error| Problem::new("", format!("the body is no JSON: {error}")).into())
}

/// The name of the job that a body defines, to look for the one that is there.
pub fn name(body: &Value) -> Option<String> {
    Some(coerce::text(body.get("name")?).0)
}

/// Reads a job. `replacing` has still to be called for one that is there already.
///
/// # Errors
/// Everything that is wrong, by field.
pub fn read(body: &Value, terms: &Terms<'_>) -> Result<Reading, Invalid> {
    let Value::Object(object) = body else {
        return Err(Problem::new("", "a job is an object like {\"name\": \"a\"}").into());
    };
    let mut report = Report::default();
    let mut fields = Fields::new(object, &mut report);
    let job = job(&mut fields, terms);
    fields.end();
    match (job, report.problems.is_empty()) {
        (Some(job), true) => Ok(Reading {
            job,
            notices: report.notices,
        }),
        _ => Err(Invalid(report.problems)),
    }
}

/// Without a trigger there is no job, and the report says why.
fn job(it: &mut Fields<'_, '_>, terms: &Terms<'_>) -> Option<Job> {
    let name = it.needed_text("name");
    if terms.old.is_none() && it.has("name") {
        check_name(it, &name, terms.dialect);
    }
    let trigger = match terms.door {
        Door::Iso8601 => schedule(it, terms).map(|it| Trigger::Schedule(Box::new(it))),
        Door::Dependency => parents(it).map(Trigger::Parents),
    };
    let (uris, fetch) = files(it, terms);
    let old_words = words_of_v2(it, terms);
    let defaults = terms.defaults;
    // Zero is the same as nothing.
    let or = |amount: f64, default| if amount == 0.0 { default } else { amount };
    let job = Job {
        name,
        command: it.text("command", ""),
        shell: it.switch("shell", true),
        arguments: it.texts("arguments"),
        executor: it.text("executor", ""),
        executor_flags: it.text("executorFlags", ""),
        task_info_data: it.text("taskInfoData", ""),
        retries: it.int("retries", 2),
        retry: retry(it),
        owner: it.text("owner", ""),
        owner_name: it.text("ownerName", ""),
        description: it.text("description", ""),
        tally: Tally {
            success_count: it.long("successCount"),
            error_count: it.long("errorCount"),
            last_success: it.text("lastSuccess", ""),
            last_error: it.text("lastError", ""),
            errors_since_last_success: it.long("errorsSinceLastSuccess"),
        },
        cpus: or(it.amount("cpus"), defaults.cpus),
        mem: or(it.amount("mem"), defaults.mem),
        disk: or(it.amount("disk"), defaults.disk),
        gpus: it.int("gpus", 0),
        disabled: it.switch("disabled", false),
        soft_error: it.switch("softError", false),
        data_processing: it.switch("dataProcessingJobType", false),
        reported: old_words.0,
        concurrent: it.switch("concurrent", false),
        max_completion_time: u32::try_from(it.int("maxCompletionTime", 0))
            .ok()
            .filter(|seconds| *seconds > 0),
        high_priority: it.switch("highPriority", false),
        run_as_user: it.text("runAsUser", &defaults.user),
        uris,
        fetch,
        environment: it.objects("environmentVariables", |it| Variable {
            name: it.needed_text("name"),
            value: it.needed_text("value"),
        }),
        constraints: constraints::constraints(it),
        container: container::container(it),
        misfire: misfire(it),
        role: role(it),
        epsilon: old_words.1,
        version: terms.now,
        trigger: trigger?,
    };
    Some(job)
}

/// `async` and `epsilon`. Clients of version 3 send them out of habit, and cannot change them.
fn words_of_v2(it: &mut Fields<'_, '_>, terms: &Terms<'_>) -> (bool, Option<String>) {
    let is_reported = it.switch("async", false);
    let epsilon = it.has("epsilon").then(|| it.text("epsilon", ""));
    match (terms.dialect, terms.old) {
        (Dialect::V2, _) => (is_reported, epsilon),
        (Dialect::V3, Some(old)) => (old.reported, old.epsilon.clone()),
        (Dialect::V3, None) => (false, None),
    }
}

/// Whether a text may name something. In version 2 names had blanks and `#`, too.
pub fn is_name(name: &str, dialect: Dialect) -> bool {
    let is_old = dialect == Dialect::V2;
    let fits =
        |it: char| it.is_ascii_alphanumeric() || "_.-".contains(it) || is_old && " #".contains(it);
    !name.is_empty() && name.len() <= MAX_NAME && name.chars().all(fits)
}

fn check_name(it: &mut Fields<'_, '_>, name: &str, dialect: Dialect) {
    if name.len() > MAX_NAME {
        it.refuse("name", format!("is longer than {MAX_NAME} characters"));
    } else if !is_name(name, dialect) {
        let text = format!("'{name}' is not made of letters, digits and _ . - alone");
        it.refuse("name", text);
    }
}

fn schedule(it: &mut Fields<'_, '_>, terms: &Terms<'_>) -> Option<Schedule> {
    if it.has("parents") {
        it.refuse("parents", "jobs with parents are sent to /dependency");
        return None;
    }
    let zone = it.text("scheduleTimeZone", "");
    let schedule = match it.has("schedule") {
        true => Schedule::read(&it.text("schedule", ""), &zone, terms.now),
        false => Ok(Schedule::once(terms.now)),
    };
    let schedule = it.accept("schedule", schedule)?;
    if terms.old.is_none() && schedule.start().is_some_and(|start| start < EARLIEST) {
        it.refuse("schedule", "starts before 1970-01-01T00:00:01Z");
    }
    if !schedule.zone().is_known() {
        let text = format!("'{zone}' is no known zone like Europe/Rome; UTC is taken");
        it.notice("scheduleTimeZone", text);
    }
    let days = it.own_texts("excludedDays");
    if days.len() > MAX_DAYS_OFF {
        it.refuse(
            "excludedDays",
            format!("has more than {MAX_DAYS_OFF} entries; one may be a range"),
        );
        return None;
    }
    let days = it.accept("excludedDays", Days::read(&days))?;
    let schedule = it.accept("excludedDays", schedule.except(days))?;
    let calendars = it.own_texts("excludedCalendars");
    let schedule = schedule.closed_by(calendars, terms.calendars);
    let schedule = it.accept("excludedCalendars", schedule)?;
    match it.own_text("scheduleEnd") {
        Some(end) => it.accept("scheduleEnd", schedule.until(&end)),
        None => Some(schedule),
    }
}

fn parents(it: &mut Fields<'_, '_>) -> Option<Parents> {
    if it.has("schedule") {
        it.notice(
            "schedule",
            "jobs with parents have none, and it is left out",
        );
    }
    let rules = [("ALL", ParentRule::All), ("ANY", ParentRule::Any)];
    let rule = it.own_word("parentRule", &rules).unwrap_or_default();
    let mut known = BTreeSet::new();
    let mut names = it.texts("parents");
    names.retain(|it| known.insert(it.clone()));
    if names.is_empty() {
        it.refuse("parents", "must name at least one job");
        return None;
    }
    if names.len() > MAX_PARENTS {
        let text = format!("names {} jobs: expected at most {MAX_PARENTS}", names.len());
        it.refuse("parents", text);
        return None;
    }
    Some(Parents { names, rule })
}

fn files(it: &mut Fields<'_, '_>, terms: &Terms<'_>) -> (Vec<String>, Vec<Fetch>) {
    let uris = it.texts("uris");
    let fetch = it.objects("fetch", |it| Fetch {
        uri: it.text("uri", ""),
        executable: it.switch("executable", false),
        cache: it.switch("cache", false),
        extract: it.switch("extract", true),
        output_file: it.text("output_file", ""),
    });
    // Lists of jobs have both, and are sent back. Chronos takes that from jobs with parents alone.
    let is_checked = terms.old.is_none() && terms.door == Door::Iso8601;
    if is_checked && !uris.is_empty() && !fetch.is_empty() {
        it.refuse(
            "uris",
            "cannot be used together with fetch, which can do the same",
        );
    }
    (uris, fetch)
}

fn retry(it: &mut Fields<'_, '_>) -> Retry {
    let default = Retry::default();
    Retry {
        delay: it.own_seconds("retryDelay"),
        backoff: it
            .own_number("retryBackoff", 1.0)
            .unwrap_or(default.backoff),
        most: it.own_seconds("retryMaxDelay").unwrap_or(default.most),
    }
}

fn role(it: &mut Fields<'_, '_>) -> Option<String> {
    let role = it.own_text("role")?;
    // Masters would not know the whole framework with such a one.
    it.accept("role", tepui_model::role::validate(&role))?;
    Some(role)
}

fn misfire(it: &mut Fields<'_, '_>) -> Misfire {
    let policies = [
        ("ONCE", Policy::Once),
        ("ALL", Policy::All),
        ("SKIP", Policy::Skip),
    ];
    let window: Option<Duration> = it.own_seconds("misfireWindow");
    Misfire {
        policy: it.own_word("misfirePolicy", &policies).unwrap_or_default(),
        window,
    }
}
