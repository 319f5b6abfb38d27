//! `docs/chronos-api.md` says what becomes of each path, parameter, field and error of Chronos.

use anyhow::Result;
use tepui_tests::doc_tables::{Page, Rule};

const STATUSES: &str = "frameworks/chronos/machine/tests/api.rs statuses_are_those_of_the_original";
const SEARCH: &str =
    "frameworks/chronos/machine/tests/api.rs jobs_are_found_by_parts_of_their_names_and_commands";
const HEIRS: &str =
    "frameworks/chronos/machine/tests/api.rs children_take_over_what_their_parent_ran_after";
const ASYNC: &str =
    "frameworks/chronos/machine/tests/api.rs an_async_job_has_ended_when_somebody_says_so";
const DEFINED: &str = "frameworks/chronos/machine/tests/definitions/recorded.rs definitions_are_taken_and_shown_as_chronos_does";
const FAULTS: &str = "frameworks/chronos/machine/tests/definitions/own.rs every_problem_is_told_with_its_field_and_what_would_be_right";
const VALUES: &str = "frameworks/chronos/machine/src/job/read/value.rs values_of_other_kinds_are_taken_as_jackson_takes_them";
const GRAPH: &str = "frameworks/chronos/machine/src/graph/text.rs lines_are_those_of_the_original";
const KILLED: &str = "frameworks/chronos/machine/tests/runs.rs who_is_killed_is_not_tried_again";
const SOFT: &str =
    "frameworks/chronos/machine/tests/runs.rs children_run_after_soft_errors_and_not_after_others";
const LONG: &str = "frameworks/chronos/machine/tests/runs.rs a_run_that_takes_too_long_has_failed";
const MAIL: &str = "tests/tests/jobs.rs owners_hear_of_runs_that_fail";
const LIBRARY: &str = "tests/tests/job_clients.rs programs_for_chronos_run_unmodified";
const SALT: &str = "tests/tests/job_clients.rs salt_keeps_a_job_as_it_is_configured";
const INDIGO: &str = "tests/tests/job_clients.rs the_orchestrator_of_indigo_runs_a_template";
const CLUES: &str = "tests/tests/job_clients.rs clues_sees_what_waits_for_machines";
const ANSWERS: &str = "tests/tests/job_clients.rs answers_and_tasks_have_what_chronos_has";
const BOXED: &str = "tests/tests/job_clients.rs runs_may_bring_an_executor_of_their_own";
const BY_HAND: &str = "tests/tests/job_clients.rs what_is_done_by_hand_has_its_effect";
const FLAGS: &str = "frameworks/chronos/src/config.rs what_does_not_go_together_is_said";

const RULES: &[Rule] = &[
    ("base", "*", "*", "works, as `/v1/scheduler` does", SALT),
    ("endpoint", "/ping", "*", "works", STATUSES),
    ("endpoint", "/metrics", "*", "works", ANSWERS),
    ("endpoint", "/logging", "*", "404", ANSWERS),
    ("endpoint", "/", "*", "pages of our own, at `/ui/`", ANSWERS),
    ("endpoint", "/s/iso8601", "PUT", "works", LIBRARY),
    ("endpoint", "/s/iso8601", "*", "works", DEFINED),
    ("endpoint", "/s/dependency", "PUT", "works", LIBRARY),
    ("endpoint", "/s/dependency", "*", "works", DEFINED),
    ("endpoint", "/s/jobs", "*", "works", DEFINED),
    ("endpoint", "/s/jobs/search", "*", "works", INDIGO),
    ("endpoint", "/s/jobs/summary", "*", "works", ANSWERS),
    ("endpoint", "/s/job/{name}", "DELETE", "works", HEIRS),
    ("endpoint", "/s/job/{name}", "GET", "works", DEFINED),
    ("endpoint", "/s/job/{name}", "PUT", "works", LIBRARY),
    ("endpoint", "/s/job/success/{name}", "*", "works", BY_HAND),
    ("endpoint", "/s/job/stat/{name}", "*", "works", ANSWERS),
    ("endpoint", "/s/job/{name}/task*", "*", "works", BY_HAND),
    ("endpoint", "/s/task/{id}", "*", "works", ASYNC),
    ("endpoint", "/s/task/all", "*", "works", STATUSES),
    ("endpoint", "/s/task/kill/{name}", "*", "works", KILLED),
    ("endpoint", "/s/graph/dot", "*", "works", GRAPH),
    ("endpoint", "/s/graph/csv", "*", "works", CLUES),
    ("endpoint", "/s/stats/{percentile}", "*", "works", LIBRARY),
    ("endpoint", "/s/leader", "*", "works", BY_HAND),
    ("query", "/s/jobs/search", "*", "works", SEARCH),
    ("query", "/s/job/{name}", "arguments", "works", BY_HAND),
    ("header", "*", "*", "never sent", ANSWERS),
    (
        "error",
        "*",
        "500",
        "400, with the same body: what a client can do better is no fault of the server",
        FAULTS,
    ),
    ("error", "*", "404", "works", ANSWERS),
    ("error", "*", "*", "works", STATUSES),
    ("field", "Job", "executor*", "works", BOXED),
    ("field", "Job", "gpus", "works", DEFINED),
    ("field", "Job", "async", "works below `/scheduler`", ASYNC),
    (
        "field",
        "Job",
        "epsilon",
        "kept for clients below `/scheduler`; `misfireWindow` says how late a run may be",
        DEFINED,
    ),
    ("field", "Job", "softError", "works", SOFT),
    ("field", "Job", "maxCompletionTime", "works", LONG),
    ("field", "JobSummary", "*", "works", ANSWERS),
    ("field", "JobStat", "*", "works", ANSWERS),
    ("field", "TaskStat", "*", "works", ANSWERS),
    ("field", "*", "*", "works", DEFINED),
    (
        "rule",
        "Job",
        "*",
        "works, and the form and `preview` say what was taken for what",
        VALUES,
    ),
    ("rule", "taskenv", "*", "works", ANSWERS),
    ("taskenv", "*", "*", "works", ANSWERS),
    ("id", "*", "*", "works", ANSWERS),
    (
        "notification",
        "raven",
        "*",
        "refused at the start: `--http_notification_url` can lead there",
        FLAGS,
    ),
    ("notification", "*", "*", "works", MAIL),
];

const KINDS: &[(&str, &str)] = &[
    ("base", "Prefix"),
    ("endpoint", "Endpoints"),
    ("query", "Parameters"),
    ("header", "Headers"),
    ("error", "Errors"),
    ("field", "Fields"),
    ("rule", "Values"),
    ("taskenv", "Variables of tasks"),
    ("id", "Ids of tasks"),
    ("notification", "Messages to owners"),
];

#[test]
fn everything_of_chronos_api_has_a_state() -> Result<()> {
    let page = Page {
        api: "chronos.tsv",
        page: "chronos-api.md",
        kinds: KINDS,
        rules: RULES,
        // They have a page of their own.
        is_elsewhere: |kind, scope| kind == "flag" || (kind, scope) == ("rule", "flag"),
        path: |row| {
            // The last column but one says whether 3.0 has it.
            let prefix = if row[10] == "no" {
                "/scheduler/"
            } else {
                "/v1/scheduler/"
            };
            row[1].replacen("/s/", prefix, 1)
        },
    };
    page.check()
}
