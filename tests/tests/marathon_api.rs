//! `docs/marathon-api.md` says what becomes of each path, parameter, header, error and event of Marathon.

use anyhow::Result;
use tepui_tests::doc_tables::{Page, Rule};

const REAL: &str = "tests/tests/services.rs a_service_lives_as_long_as_it_is_wanted";
const EVENTS: &str =
    "frameworks/marathon/machine/tests/api.rs events_are_told_as_marathon_tells_them";
const HEAVY: &str = "frameworks/marathon/machine/tests/api.rs plans_are_heavy_for_those_who_ask";
const KILLS: &str = "frameworks/marathon/machine/tests/api.rs tasks_are_killed_by_name";
const LOCKS: &str =
    "frameworks/marathon/machine/tests/api.rs a_lock_names_the_deployments_that_hold_it";
const EMBED: &str = "frameworks/marathon/machine/src/api/embed.rs words_have_any_prefix";
const LABELS: &str =
    "frameworks/marathon/machine/src/api/selector.rs selectors_are_read_as_marathon_reads_them";
const METRICS: &str = "frameworks/marathon/src/doors/metrics.rs metrics_have_marathons_names";
const RUNNING: &str = "tests/tests/marathon_golden.rs with_tasks_answers_are_marathons";
const CLIENT: &str = "tests/tests/clients.rs programs_for_marathon_run_unmodified";
const DEFINED: &str =
    "frameworks/marathon/machine/tests/definitions/recorded.rs definitions_of_all_kinds";
const FORMER: &str =
    "frameworks/marathon/machine/tests/definitions/recorded.rs apps_and_their_versions";
const BACK: &str =
    "frameworks/marathon/machine/tests/definitions/changes.rs groups_go_back_to_what_they_were";
const ROLES: &str = "frameworks/marathon/machine/tests/definitions/changes.rs roles_are_those_of_the_group_or_as_before_1_9";
const PROCESS: &str =
    "frameworks/marathon/machine/tests/api.rs what_is_about_the_process_has_its_answers";
const SCENARIOS: &str = "frameworks/marathon/machine/tests/scenarios.rs scenarios";
const LEADER: &str = "frameworks/driver/src/doors/tests.rs the_leader_answers_wherever_one_asks";
const NOBODY: &str =
    "frameworks/driver/src/doors/tests.rs without_a_leader_what_was_seen_last_can_be_read";
const ACCOUNTS: &str =
    "frameworks/driver/src/doors/tests.rs accounts_are_asked_for_where_the_answer_is_made";
const PAGES: &str = "frameworks/driver/src/doors/face.rs pages_are_served_by_every_process";
const MOVING: &str = "tests/tests/moving.rs a_living_marathon_is_taken_over";
const BUSY: &str = "tests/tests/marathon_golden.rs too_many_requests_are_refused";
const PODS: &str = "lists are empty, changes are refused";
const GONE: &str = "410";
const KILLED: &str = "`unhealthy_instance_kill_event`, as since Marathon 1.4";
const NO_BACKUP: &str = "refused: `tepui master backup` saves what is stored";
const PULL: &str = "refused: accounts of registries are secrets, see `pullConfig`";

const RULES: &[Rule] = &[
    ("endpoint", "/", "*", "works", PROCESS),
    ("endpoint", "/ui/*", "*", "pages of our own", PAGES),
    (
        "endpoint",
        "/status",
        "*",
        "404, as since Marathon 1.5",
        PROCESS,
    ),
    ("endpoint", "/metrics*", "*", "works", METRICS),
    ("endpoint", "/config", "*", "works", PROCESS),
    ("endpoint", "/logging", "*", "works", PROCESS),
    (
        "endpoint",
        "/v2/plugins/*",
        "*",
        "404: there are none",
        PROCESS,
    ),
    ("endpoint", "/v2/schemas/app", "*", GONE, PROCESS),
    ("*", "/v2/artifacts*", "*", GONE, PROCESS),
    ("*", "/v2/eventSubscriptions*", "*", GONE, PROCESS),
    ("*", "/v2/pods*", "*", PODS, RUNNING),
    ("endpoint", "/v2/leader", "DELETE", "works", PROCESS),
    ("endpoint", "/v2/events", "*", "works", CLIENT),
    ("endpoint", "/v2/apps", "PUT", "works", DEFINED),
    ("endpoint", "/v2/apps*", "PATCH", "works", FORMER),
    ("endpoint", "/v2/apps/{id}", "*", "works", REAL),
    ("endpoint", "/v2/apps/{id}/versions*", "*", "works", FORMER),
    (
        "endpoint",
        "/v2/groups/{id}/versions/{version}",
        "*",
        "works",
        BACK,
    ),
    ("endpoint", "/v2/groups/{id}", "PATCH", "works", ROLES),
    ("endpoint", "/v2/tasks/delete", "*", "works", KILLS),
    ("endpoint", "*", "*", "works", RUNNING),
    ("query", "/v2/leader", "*", NO_BACKUP, PROCESS),
    ("query", "/v2/events", "plan-format", "works", HEAVY),
    ("query", "/v2/events", "*", "works", CLIENT),
    ("query", "*", "embed", "works", EMBED),
    ("query", "*", "label", "works", LABELS),
    ("query", "/v2/apps", "cmd", "works", PROCESS),
    ("query", "/v2/apps", "id", "works", PROCESS),
    ("query", "*", "partialUpdate", "works", MOVING),
    ("query", "*", "*", "works", RUNNING),
    ("header", "*", "Access-Control-*", "never sent", RUNNING),
    ("header", "*", "X-Marathon-Via", "works", LEADER),
    ("header", "*", "Authorization", "works", ACCOUNTS),
    ("header", "*", "WWW-Authenticate", "works", ACCOUNTS),
    ("header", "*", "*", "works", RUNNING),
    ("error", "*", "Unknown route", "404", PROCESS),
    ("error", "*", "Conflict", "works", LOCKS),
    ("error", "*", "Unauthorized", "works", ACCOUNTS),
    (
        "error",
        "*",
        "Forbidden",
        "never: there may be any number of deployments",
        SCENARIOS,
    ),
    ("error", "*", "No leader*", "works", NOBODY),
    ("error", "*", "Overload*", "works", BUSY),
    ("error", "*", "*", "works", RUNNING),
    ("event", "*", "pod_*", "never: there are no pods", SCENARIOS),
    ("event", "*", "scheduler_*", "not sent", SCENARIOS),
    ("event", "*", "subscribe_event", "not sent", PROCESS),
    ("event", "*", "unsubscribe_event", "not sent", PROCESS),
    ("event", "*", "unhealthy_task_kill_event", KILLED, SCENARIOS),
    (
        "event",
        "*",
        "framework_message_event",
        "not sent",
        SCENARIOS,
    ),
    ("event", "*", "status_update_event", "works", EVENTS),
    ("event", "*", "instance_changed_event", "works", EVENTS),
    ("event", "*", "deployment_success", "works", HEAVY),
    ("event", "*", "event_stream_*", "works", CLIENT),
    ("event", "*", "*", "works", SCENARIOS),
    ("field", "DockerCredentials", "*", PULL, DEFINED),
    ("field", "*", "*", "works", DEFINED),
];

/// Types of which definitions of apps and groups are made.
const PARTS: &[&str] = &[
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
fn everything_of_marathons_api_has_a_state() -> Result<()> {
    let page = Page {
        api: "marathon.tsv",
        page: "marathon-api.md",
        kinds: KINDS,
        rules: RULES,
        // Flags have a page of their own, and answers are compared with recorded ones.
        is_elsewhere: |kind, scope| match kind {
            "field" => !PARTS.contains(&scope),
            _ => matches!(kind, "flag" | "type" | "legacyfield" | "taskenv"),
        },
        path: |row| row[1].to_owned(),
    };
    page.check()
}
