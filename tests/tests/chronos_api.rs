//! Checks that `docs/reference/chronos-api.md` gives the support status of each Chronos path, parameter,
//! field and error.

use crate::doc_tables::{SupportPage, SupportRule};
use anyhow::Result;

const STATUSES: &str = "frameworks/chronos/machine/tests/api.rs status_codes_match_chronos";
const SEARCH: &str =
    "frameworks/chronos/machine/tests/api.rs search_matches_substrings_of_name_and_command";
const REPARENTING: &str =
    "frameworks/chronos/machine/tests/api.rs children_inherit_trigger_of_deleted_parent";
const ASYNC: &str =
    "frameworks/chronos/machine/tests/api.rs async_run_ends_when_result_is_reported";
const DEFINITIONS: &str =
    "frameworks/chronos/machine/tests/definitions/recorded.rs definition_responses_match_chronos";
const VALIDATION: &str = "frameworks/chronos/machine/tests/definitions/extensions.rs each_error_names_field_and_expected_value";
const VALUES: &str = "frameworks/chronos/machine/src/job/parse/coerce.rs coercion_matches_jackson";
const GRAPH: &str = "frameworks/chronos/machine/src/graph/export.rs output_matches_chronos";
const KILLED: &str = "frameworks/chronos/machine/tests/runs.rs killed_run_is_not_retried";
const SOFT_ERRORS: &str =
    "frameworks/chronos/machine/tests/runs.rs children_run_after_soft_errors_but_not_hard_errors";
const RUN_TIMEOUT: &str =
    "frameworks/chronos/machine/tests/runs.rs run_exceeding_max_completion_time_fails";
const MAIL: &str = "tests/tests/jobs.rs owners_are_notified_of_failed_runs";
const LIBRARY: &str = "tests/tests/chronos_clients.rs chronos_python_client_runs_unmodified";
const SALT: &str = "tests/tests/chronos_clients.rs salt_state_converges_job_to_its_configuration";
const INDIGO: &str = "tests/tests/chronos_clients.rs indigo_orchestrator_runs_a_template";
const CLUES: &str = "tests/tests/chronos_clients.rs clues_autoscaler_sees_queued_jobs";
const RESPONSES: &str =
    "tests/tests/chronos_clients.rs responses_and_task_environment_match_chronos";
const CUSTOM_EXECUTOR: &str = "tests/tests/chronos_clients.rs job_can_use_custom_executor";
const MANUAL_OPERATIONS: &str = "tests/tests/chronos_clients.rs manual_job_operations_take_effect";
const FLAGS: &str = "frameworks/chronos/src/config.rs invalid_flags_are_reported";

const RULES: &[SupportRule] = &[
    ("base", "*", "*", "supported, as is `/v1/scheduler`", SALT),
    ("endpoint", "/ping", "*", "supported", STATUSES),
    ("endpoint", "/metrics", "*", "supported", RESPONSES),
    ("endpoint", "/logging", "*", "404", RESPONSES),
    (
        "endpoint",
        "/",
        "*",
        "Tepui's console, at `/ui/`",
        RESPONSES,
    ),
    ("endpoint", "/s/iso8601", "PUT", "supported", LIBRARY),
    ("endpoint", "/s/iso8601", "*", "supported", DEFINITIONS),
    ("endpoint", "/s/dependency", "PUT", "supported", LIBRARY),
    ("endpoint", "/s/dependency", "*", "supported", DEFINITIONS),
    ("endpoint", "/s/jobs", "*", "supported", DEFINITIONS),
    ("endpoint", "/s/jobs/search", "*", "supported", INDIGO),
    ("endpoint", "/s/jobs/summary", "*", "supported", RESPONSES),
    (
        "endpoint",
        "/s/job/{name}",
        "DELETE",
        "supported",
        REPARENTING,
    ),
    ("endpoint", "/s/job/{name}", "GET", "supported", DEFINITIONS),
    ("endpoint", "/s/job/{name}", "PUT", "supported", LIBRARY),
    (
        "endpoint",
        "/s/job/success/{name}",
        "*",
        "supported",
        MANUAL_OPERATIONS,
    ),
    (
        "endpoint",
        "/s/job/stat/{name}",
        "*",
        "supported",
        RESPONSES,
    ),
    (
        "endpoint",
        "/s/job/{name}/task*",
        "*",
        "supported",
        MANUAL_OPERATIONS,
    ),
    ("endpoint", "/s/task/{id}", "*", "supported", ASYNC),
    ("endpoint", "/s/task/all", "*", "supported", STATUSES),
    ("endpoint", "/s/task/kill/{name}", "*", "supported", KILLED),
    ("endpoint", "/s/graph/dot", "*", "supported", GRAPH),
    ("endpoint", "/s/graph/csv", "*", "supported", CLUES),
    (
        "endpoint",
        "/s/stats/{percentile}",
        "*",
        "supported",
        LIBRARY,
    ),
    ("endpoint", "/s/leader", "*", "supported", MANUAL_OPERATIONS),
    ("query", "/s/jobs/search", "*", "supported", SEARCH),
    (
        "query",
        "/s/job/{name}",
        "arguments",
        "supported",
        MANUAL_OPERATIONS,
    ),
    ("header", "*", "*", "never sent", RESPONSES),
    (
        "error",
        "*",
        "500",
        "400 with the same body, because these are client errors",
        VALIDATION,
    ),
    ("error", "*", "404", "supported", RESPONSES),
    ("error", "*", "*", "supported", STATUSES),
    ("field", "Job", "executor*", "supported", CUSTOM_EXECUTOR),
    ("field", "Job", "gpus", "supported", DEFINITIONS),
    (
        "field",
        "Job",
        "async",
        "supported under `/scheduler`",
        ASYNC,
    ),
    (
        "field",
        "Job",
        "epsilon",
        "stored for clients of `/scheduler`; `misfireWindow` sets how late a run may start",
        DEFINITIONS,
    ),
    ("field", "Job", "softError", "supported", SOFT_ERRORS),
    (
        "field",
        "Job",
        "maxCompletionTime",
        "supported",
        RUN_TIMEOUT,
    ),
    ("field", "JobSummary", "*", "supported", RESPONSES),
    ("field", "JobStat", "*", "supported", RESPONSES),
    ("field", "TaskStat", "*", "supported", RESPONSES),
    ("field", "*", "*", "supported", DEFINITIONS),
    (
        "rule",
        "Job",
        "*",
        "supported; the job form and `preview` report how values were coerced",
        VALUES,
    ),
    ("rule", "taskenv", "*", "supported", RESPONSES),
    ("taskenv", "*", "*", "supported", RESPONSES),
    ("id", "*", "*", "supported", RESPONSES),
    (
        "notification",
        "raven",
        "*",
        "rejected at startup: use `--http_notification_url` instead",
        FLAGS,
    ),
    ("notification", "*", "*", "supported", MAIL),
];

const KINDS: &[(&str, &str)] = &[
    ("base", "Path prefix"),
    ("endpoint", "Endpoints"),
    ("query", "Parameters"),
    ("header", "Headers"),
    ("error", "Errors"),
    ("field", "Fields"),
    ("rule", "Value handling"),
    ("taskenv", "Task environment variables"),
    ("id", "Task IDs"),
    ("notification", "Notifications"),
];

#[test]
fn api_reference_is_current() -> Result<()> {
    let page = SupportPage {
        api_inventory: "chronos.tsv",
        page: "docs/reference/chronos-api.md",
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
