//! Checks that `docs/marathon-api.md` gives the support status of every Marathon path, parameter,
//! header, error and event.

use anyhow::Result;
use tepui_tests::doc_tables::{SupportPage, SupportRule};

const LIFECYCLE_TEST: &str = "tests/tests/services.rs a_service_lives_as_long_as_it_is_wanted";
const EVENTS_TEST: &str =
    "frameworks/marathon/machine/tests/api.rs events_are_told_as_marathon_tells_them";
const PLAN_FORMAT_TEST: &str =
    "frameworks/marathon/machine/tests/api.rs plans_are_heavy_for_those_who_ask";
const KILL_TEST: &str = "frameworks/marathon/machine/tests/api.rs tasks_are_killed_by_name";
const LOCK_TEST: &str =
    "frameworks/marathon/machine/tests/api.rs a_lock_names_the_deployments_that_hold_it";
const EMBED_TEST: &str = "frameworks/marathon/machine/src/api/embed.rs words_have_any_prefix";
const LABEL_SELECTOR_TEST: &str =
    "frameworks/marathon/machine/src/api/selector.rs selectors_are_read_as_marathon_reads_them";
const METRICS_TEST: &str = "frameworks/marathon/src/api/metrics.rs metrics_have_marathons_names";
const GOLDEN_TEST: &str = "tests/tests/marathon_golden.rs with_tasks_answers_are_marathons";
const CLIENT_TEST: &str = "tests/tests/third_party_clients.rs programs_for_marathon_run_unmodified";
const DEFINITIONS_TEST: &str =
    "frameworks/marathon/machine/tests/definitions/recorded.rs definitions_of_all_kinds";
const VERSIONS_TEST: &str =
    "frameworks/marathon/machine/tests/definitions/recorded.rs apps_and_their_versions";
const GROUP_ROLLBACK_TEST: &str =
    "frameworks/marathon/machine/tests/definitions/updates.rs groups_go_back_to_what_they_were";
const ROLES_TEST: &str = "frameworks/marathon/machine/tests/definitions/updates.rs roles_are_those_of_the_group_or_as_before_1_9";
const SYSTEM_ENDPOINTS_TEST: &str =
    "frameworks/marathon/machine/tests/api.rs what_is_about_the_process_has_its_answers";
const SCENARIOS_TEST: &str = "frameworks/marathon/machine/tests/scenarios.rs scenarios";
const LEADER_PROXY_TEST: &str =
    "frameworks/runtime/src/api/tests.rs the_leader_answers_wherever_one_asks";
const NO_LEADER_TEST: &str =
    "frameworks/runtime/src/api/tests.rs without_a_leader_what_was_seen_last_can_be_read";
const AUTH_TEST: &str =
    "frameworks/runtime/src/api/tests.rs accounts_are_asked_for_where_the_answer_is_made";
const WEB_UI_TEST: &str = "frameworks/runtime/src/api/web_ui.rs pages_are_served_by_every_process";
const MIGRATION_TEST: &str = "tests/tests/import.rs a_living_marathon_is_taken_over";
const OVERLOAD_TEST: &str = "tests/tests/marathon_golden.rs too_many_requests_are_refused";
const PODS_STATUS: &str = "lists are empty, changes are refused";
const GONE_STATUS: &str = "410";
const UNHEALTHY_KILL_STATUS: &str = "`unhealthy_instance_kill_event`, as since Marathon 1.4";
const BACKUP_STATUS: &str = "refused: `tepui master backup` saves what is stored";
const DOCKER_CREDENTIALS_STATUS: &str =
    "refused: accounts of registries are secrets, see `pullConfig`";

const RULES: &[SupportRule] = &[
    ("endpoint", "/", "*", "works", SYSTEM_ENDPOINTS_TEST),
    ("endpoint", "/ui/*", "*", "pages of our own", WEB_UI_TEST),
    (
        "endpoint",
        "/status",
        "*",
        "404, as since Marathon 1.5",
        SYSTEM_ENDPOINTS_TEST,
    ),
    ("endpoint", "/metrics*", "*", "works", METRICS_TEST),
    ("endpoint", "/config", "*", "works", SYSTEM_ENDPOINTS_TEST),
    ("endpoint", "/logging", "*", "works", SYSTEM_ENDPOINTS_TEST),
    (
        "endpoint",
        "/v2/plugins/*",
        "*",
        "404: there are none",
        SYSTEM_ENDPOINTS_TEST,
    ),
    (
        "endpoint",
        "/v2/schemas/app",
        "*",
        GONE_STATUS,
        SYSTEM_ENDPOINTS_TEST,
    ),
    (
        "*",
        "/v2/artifacts*",
        "*",
        GONE_STATUS,
        SYSTEM_ENDPOINTS_TEST,
    ),
    (
        "*",
        "/v2/eventSubscriptions*",
        "*",
        GONE_STATUS,
        SYSTEM_ENDPOINTS_TEST,
    ),
    ("*", "/v2/pods*", "*", PODS_STATUS, GOLDEN_TEST),
    (
        "endpoint",
        "/v2/leader",
        "DELETE",
        "works",
        SYSTEM_ENDPOINTS_TEST,
    ),
    ("endpoint", "/v2/events", "*", "works", CLIENT_TEST),
    ("endpoint", "/v2/apps", "PUT", "works", DEFINITIONS_TEST),
    ("endpoint", "/v2/apps*", "PATCH", "works", VERSIONS_TEST),
    ("endpoint", "/v2/apps/{id}", "*", "works", LIFECYCLE_TEST),
    (
        "endpoint",
        "/v2/apps/{id}/versions*",
        "*",
        "works",
        VERSIONS_TEST,
    ),
    (
        "endpoint",
        "/v2/groups/{id}/versions/{version}",
        "*",
        "works",
        GROUP_ROLLBACK_TEST,
    ),
    ("endpoint", "/v2/groups/{id}", "PATCH", "works", ROLES_TEST),
    ("endpoint", "/v2/tasks/delete", "*", "works", KILL_TEST),
    ("endpoint", "*", "*", "works", GOLDEN_TEST),
    (
        "query",
        "/v2/leader",
        "*",
        BACKUP_STATUS,
        SYSTEM_ENDPOINTS_TEST,
    ),
    (
        "query",
        "/v2/events",
        "plan-format",
        "works",
        PLAN_FORMAT_TEST,
    ),
    ("query", "/v2/events", "*", "works", CLIENT_TEST),
    ("query", "*", "embed", "works", EMBED_TEST),
    ("query", "*", "label", "works", LABEL_SELECTOR_TEST),
    ("query", "/v2/apps", "cmd", "works", SYSTEM_ENDPOINTS_TEST),
    ("query", "/v2/apps", "id", "works", SYSTEM_ENDPOINTS_TEST),
    ("query", "*", "partialUpdate", "works", MIGRATION_TEST),
    ("query", "*", "*", "works", GOLDEN_TEST),
    ("header", "*", "Access-Control-*", "never sent", GOLDEN_TEST),
    ("header", "*", "X-Marathon-Via", "works", LEADER_PROXY_TEST),
    ("header", "*", "Authorization", "works", AUTH_TEST),
    ("header", "*", "WWW-Authenticate", "works", AUTH_TEST),
    ("header", "*", "*", "works", GOLDEN_TEST),
    ("error", "*", "Unknown route", "404", SYSTEM_ENDPOINTS_TEST),
    ("error", "*", "Conflict", "works", LOCK_TEST),
    ("error", "*", "Unauthorized", "works", AUTH_TEST),
    (
        "error",
        "*",
        "Forbidden",
        "never: there may be any number of deployments",
        SCENARIOS_TEST,
    ),
    ("error", "*", "No leader*", "works", NO_LEADER_TEST),
    ("error", "*", "Overload*", "works", OVERLOAD_TEST),
    ("error", "*", "*", "works", GOLDEN_TEST),
    (
        "event",
        "*",
        "pod_*",
        "never: there are no pods",
        SCENARIOS_TEST,
    ),
    ("event", "*", "scheduler_*", "not sent", SCENARIOS_TEST),
    (
        "event",
        "*",
        "subscribe_event",
        "not sent",
        SYSTEM_ENDPOINTS_TEST,
    ),
    (
        "event",
        "*",
        "unsubscribe_event",
        "not sent",
        SYSTEM_ENDPOINTS_TEST,
    ),
    (
        "event",
        "*",
        "unhealthy_task_kill_event",
        UNHEALTHY_KILL_STATUS,
        SCENARIOS_TEST,
    ),
    (
        "event",
        "*",
        "framework_message_event",
        "not sent",
        SCENARIOS_TEST,
    ),
    ("event", "*", "status_update_event", "works", EVENTS_TEST),
    ("event", "*", "instance_changed_event", "works", EVENTS_TEST),
    (
        "event",
        "*",
        "deployment_success",
        "works",
        PLAN_FORMAT_TEST,
    ),
    ("event", "*", "event_stream_*", "works", CLIENT_TEST),
    ("event", "*", "*", "works", SCENARIOS_TEST),
    (
        "field",
        "DockerCredentials",
        "*",
        DOCKER_CREDENTIALS_STATUS,
        DEFINITIONS_TEST,
    ),
    ("field", "*", "*", "works", DEFINITIONS_TEST),
];

/// Types that make up app and group definitions.
const DEFINITION_TYPES: &[&str] = &[
    "App",
    "AppCheck",
    "AppCommandCheck",
    "AppExternalVolume",
    "AppHealthCheck",
    "AppHostVolume",
    "AppHttpCheck",
    "AppPersistentVolume",
    "AppResidency",
    "AppSecretVolume",
    "AppTcpCheck",
    "Artifact",
    "CSICapability",
    "CSIExternalVolumeInfo",
    "CSIExternalVolumeInfoOptions",
    "Container",
    "ContainerPortMapping",
    "DVDIExternalVolumeInfo",
    "DockerContainer",
    "DockerCredentials",
    "DockerParameter",
    "DockerPullConfig",
    "EnvVarSecret",
    "ExecutorResources",
    "GroupUpdate",
    "IPCInfo",
    "IpAddress",
    "IpDiscovery",
    "IpDiscoveryPort",
    "LinuxInfo",
    "Network",
    "PersistentVolumeInfo",
    "PortDefinition",
    "ReadinessCheck",
    "ResourceLimits",
    "Seccomp",
    "SecretDef",
    "UnreachableEnabled",
    "UpgradeStrategy",
];

const KINDS: &[(&str, &str)] = &[
    ("endpoint", "Endpoints"),
    ("query", "Parameters"),
    ("header", "Headers"),
    ("error", "Errors"),
    ("event", "Events"),
    ("field", "Fields of definitions"),
];

#[test]
fn every_marathon_api_item_has_a_support_status() -> Result<()> {
    let page = SupportPage {
        api_inventory: "marathon.tsv",
        page: "marathon-api.md",
        kinds: KINDS,
        rules: RULES,
        // Flags are documented on a separate page, and responses are compared with recordings.
        is_covered_elsewhere: |kind, scope| match kind {
            "field" => !DEFINITION_TYPES.contains(&scope),
            _ => matches!(kind, "flag" | "type" | "legacyfield" | "taskenv"),
        },
        display_path: |row| row[1].to_owned(),
    };
    page.check()
}
