//! Checks that `docs/chronos-api.md` gives the support status of each Chronos path, parameter,
//! field and error.

use anyhow::Result;
use tepui_tests::doc_tables::{SupportPage, SupportRule};

const STATUSES: &str = "frameworks/chronos/machine/tests/api.rs statuses_are_those_of_the_original";
const SEARCH: &str =
    "frameworks/chronos/machine/tests/api.rs jobs_are_found_by_parts_of_their_names_and_commands";
const REPARENTING: &str =
    "frameworks/chronos/machine/tests/api.rs children_take_over_what_their_parent_ran_after";
const ASYNC: &str =
    "frameworks/chronos/machine/tests/api.rs an_async_job_has_ended_when_somebody_says_so";
const DEFINITIONS: &str = "frameworks/chronos/machine/tests/definitions/recorded.rs definitions_are_taken_and_shown_as_chronos_does";
const VALIDATION: &str = "frameworks/chronos/machine/tests/definitions/extensions.rs every_problem_is_told_with_its_field_and_what_would_be_right";
const VALUES: &str = "frameworks/chronos/machine/src/job/parse/coerce.rs values_of_other_kinds_are_taken_as_jackson_takes_them";
const GRAPH: &str =
    "frameworks/chronos/machine/src/graph/export.rs lines_are_those_of_the_original";
const KILLED: &str = "frameworks/chronos/machine/tests/runs.rs who_is_killed_is_not_tried_again";
const SOFT_ERRORS: &str =
    "frameworks/chronos/machine/tests/runs.rs children_run_after_soft_errors_and_not_after_others";
const RUN_TIMEOUT: &str =
    "frameworks/chronos/machine/tests/runs.rs a_run_that_takes_too_long_has_failed";
const MAIL: &str = "tests/tests/jobs.rs owners_hear_of_runs_that_fail";
const LIBRARY: &str = "tests/tests/chronos_clients.rs programs_for_chronos_run_unmodified";
const SALT: &str = "tests/tests/chronos_clients.rs salt_keeps_a_job_as_it_is_configured";
const INDIGO: &str = "tests/tests/chronos_clients.rs the_orchestrator_of_indigo_runs_a_template";
const CLUES: &str = "tests/tests/chronos_clients.rs clues_sees_what_waits_for_machines";
const RESPONSES: &str = "tests/tests/chronos_clients.rs answers_and_tasks_have_what_chronos_has";
const CUSTOM_EXECUTOR: &str =
    "tests/tests/chronos_clients.rs runs_may_bring_an_executor_of_their_own";
const MANUAL_OPERATIONS: &str =
    "tests/tests/chronos_clients.rs what_is_done_by_hand_has_its_effect";
const FLAGS: &str = "frameworks/chronos/src/config.rs what_does_not_go_together_is_said";

const RULES: &[SupportRule] = &[
    ("base", "*", "*", "works, as `/v1/scheduler` does", SALT),
    ("endpoint", "/ping", "*", "works", STATUSES),
    ("endpoint", "/metrics", "*", "works", RESPONSES),
    ("endpoint", "/logging", "*", "404", RESPONSES),
    (
        "endpoint",
        "/",
        "*",
        "pages of our own, at `/ui/`",
        RESPONSES,
    ),
    ("endpoint", "/s/iso8601", "PUT", "works", LIBRARY),
    ("endpoint", "/s/iso8601", "*", "works", DEFINITIONS),
    ("endpoint", "/s/dependency", "PUT", "works", LIBRARY),
    ("endpoint", "/s/dependency", "*", "works", DEFINITIONS),
    ("endpoint", "/s/jobs", "*", "works", DEFINITIONS),
    ("endpoint", "/s/jobs/search", "*", "works", INDIGO),
    ("endpoint", "/s/jobs/summary", "*", "works", RESPONSES),
    ("endpoint", "/s/job/{name}", "DELETE", "works", REPARENTING),
    ("endpoint", "/s/job/{name}", "GET", "works", DEFINITIONS),
    ("endpoint", "/s/job/{name}", "PUT", "works", LIBRARY),
    (
        "endpoint",
        "/s/job/success/{name}",
        "*",
        "works",
        MANUAL_OPERATIONS,
    ),
    ("endpoint", "/s/job/stat/{name}", "*", "works", RESPONSES),
    (
        "endpoint",
        "/s/job/{name}/task*",
        "*",
        "works",
        MANUAL_OPERATIONS,
    ),
    ("endpoint", "/s/task/{id}", "*", "works", ASYNC),
    ("endpoint", "/s/task/all", "*", "works", STATUSES),
    ("endpoint", "/s/task/kill/{name}", "*", "works", KILLED),
    ("endpoint", "/s/graph/dot", "*", "works", GRAPH),
    ("endpoint", "/s/graph/csv", "*", "works", CLUES),
    ("endpoint", "/s/stats/{percentile}", "*", "works", LIBRARY),
    ("endpoint", "/s/leader", "*", "works", MANUAL_OPERATIONS),
    ("query", "/s/jobs/search", "*", "works", SEARCH),
    (
        "query",
        "/s/job/{name}",
        "arguments",
        "works",
        MANUAL_OPERATIONS,
    ),
    ("header", "*", "*", "never sent", RESPONSES),
    (
        "error",
        "*",
        "500",
        "400, with the same body: what a client can do better is no fault of the server",
        VALIDATION,
    ),
    ("error", "*", "404", "works", RESPONSES),
    ("error", "*", "*", "works", STATUSES),
    ("field", "Job", "executor*", "works", CUSTOM_EXECUTOR),
    ("field", "Job", "gpus", "works", DEFINITIONS),
    ("field", "Job", "async", "works below `/scheduler`", ASYNC),
    (
        "field",
        "Job",
        "epsilon",
        "kept for clients below `/scheduler`; `misfireWindow` says how late a run may be",
        DEFINITIONS,
    ),
    ("field", "Job", "softError", "works", SOFT_ERRORS),
    ("field", "Job", "maxCompletionTime", "works", RUN_TIMEOUT),
    ("field", "JobSummary", "*", "works", RESPONSES),
    ("field", "JobStat", "*", "works", RESPONSES),
    ("field", "TaskStat", "*", "works", RESPONSES),
    ("field", "*", "*", "works", DEFINITIONS),
    (
        "rule",
        "Job",
        "*",
        "works, and the form and `preview` say what was taken for what",
        VALUES,
    ),
    ("rule", "taskenv", "*", "works", RESPONSES),
    ("taskenv", "*", "*", "works", RESPONSES),
    ("id", "*", "*", "works", RESPONSES),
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
fn chronos_api_support_tables_are_complete() -> Result<()> {
    let page = SupportPage {
        api_inventory: "chronos.tsv",
        page: "chronos-api.md",
        kinds: KINDS,
        rules: RULES,
        // Flags are documented on a separate page.
        is_covered_elsewhere: |kind, scope| kind == "flag" || (kind, scope) == ("rule", "flag"),
        display_path: |row| {
            // The second to last column says whether Chronos 3.0 has the path.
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
