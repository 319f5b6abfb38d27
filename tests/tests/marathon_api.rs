//! Checks that `docs/reference/marathon-api.md` gives the support status of every Marathon path, parameter,
//! header, error and event.

use crate::doc_tables::{SupportPage, SupportRule};
use anyhow::Result;

const LIFECYCLE_TEST: &str = "tests/tests/services.rs service_lifecycle_survives_scheduler_crash";
const EVENTS_TEST: &str = "frameworks/marathon/machine/tests/api.rs event_json_matches_marathon";
const PLAN_FORMAT_TEST: &str =
    "frameworks/marathon/machine/tests/api.rs only_heavy_plans_include_the_target_group";
const KILL_TEST: &str = "frameworks/marathon/machine/tests/api.rs tasks_are_killed_by_id";
const LOCK_TEST: &str =
    "frameworks/marathon/machine/tests/api.rs lock_conflict_lists_the_blocking_deployments";
const EMBED_TEST: &str =
    "frameworks/marathon/machine/src/api/embed.rs parses_values_with_any_known_prefix";
const LABEL_SELECTOR_TEST: &str =
    "frameworks/marathon/machine/src/api/selector.rs parses_marathon_label_selector_syntax";
const METRICS_TEST: &str = "frameworks/marathon/src/api/metrics.rs metric_names_match_marathon";
const GOLDEN_TEST: &str =
    "tests/tests/marathon_golden.rs responses_with_running_tasks_match_marathon";
const CLIENT_TEST: &str =
    "tests/tests/third_party_clients.rs marathon_python_client_runs_unmodified";
const DEFINITIONS_TEST: &str =
    "frameworks/marathon/machine/tests/definitions/recorded.rs definition_corpus_matches_marathon";
const VERSIONS_TEST: &str =
    "frameworks/marathon/machine/tests/definitions/recorded.rs apps_and_versions_match_marathon";
const GROUP_ROLLBACK_TEST: &str = "frameworks/marathon/machine/tests/definitions/updates.rs groups_roll_back_to_an_earlier_version";
const ROLES_TEST: &str = "frameworks/marathon/machine/tests/definitions/updates.rs group_role_is_enforced_except_in_1_8_compatibility_mode";
const SYSTEM_ENDPOINTS_TEST: &str = "frameworks/marathon/machine/tests/api.rs system_and_removed_endpoints_return_expected_responses";
const SCENARIOS_TEST: &str = "frameworks/marathon/machine/tests/scenarios.rs scenarios";
const LEADER_PROXY_TEST: &str =
    "frameworks/runtime/src/api/tests.rs follower_forwards_requests_to_the_leader";
const NO_LEADER_TEST: &str =
    "frameworks/runtime/src/api/tests.rs reads_use_the_last_view_when_there_is_no_leader";
const AUTH_TEST: &str =
    "frameworks/runtime/src/api/tests.rs serving_process_requires_authentication";
const WEB_UI_TEST: &str =
    "frameworks/runtime/src/api/web_ui.rs ui_paths_are_served_by_every_process";
const MIGRATION_TEST: &str = "tests/tests/import.rs apps_are_imported_from_running_marathon";
const OVERLOAD_TEST: &str =
    "tests/tests/marathon_golden.rs requests_over_concurrency_limit_are_rejected";
const PODS_TEST: &str =
    "frameworks/marathon/machine/tests/api/pods.rs pod_responses_match_marathon";
const POD_INSTANCES_TEST: &str =
    "frameworks/marathon/machine/tests/api/pods.rs instances_are_reported_and_killed";
const POD_EVENTS_TEST: &str =
    "frameworks/marathon/machine/tests/api/pods.rs changes_start_deployments_and_emit_events";
const CSI_TEST: &str = "tests/tests/csi_volumes.rs a_docker_service_with_a_csi_volume_fails";
const RESIDENCY_STATUS: &str = "accepted; a persistent volume alone pins an instance";
const GONE_STATUS: &str = "410";
const UNHEALTHY_KILL_STATUS: &str =
    "replaced by `unhealthy_instance_kill_event`, as in Marathon 1.4 and later";
const BACKUP_STATUS: &str = "rejected: use `tepui master backup` to back up the stored state";
const DOCKER_CREDENTIALS_STATUS: &str =
    "rejected: store registry credentials as a secret and use `pullConfig`";

const RULES: &[SupportRule] = &[
    ("endpoint", "/", "*", "supported", SYSTEM_ENDPOINTS_TEST),
    ("endpoint", "/ui/*", "*", "Tepui's console", WEB_UI_TEST),
    (
        "endpoint",
        "/status",
        "*",
        "404, as in Marathon 1.5 and later",
        SYSTEM_ENDPOINTS_TEST,
    ),
    ("endpoint", "/metrics*", "*", "supported", METRICS_TEST),
    (
        "endpoint",
        "/config",
        "*",
        "supported",
        SYSTEM_ENDPOINTS_TEST,
    ),
    (
        "endpoint",
        "/logging",
        "*",
        "supported",
        SYSTEM_ENDPOINTS_TEST,
    ),
    (
        "endpoint",
        "/v2/plugins/*",
        "*",
        "404: plugins are not supported",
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
    (
        "*",
        "/v2/pods/{id}::instances*",
        "*",
        "supported",
        POD_INSTANCES_TEST,
    ),
    ("*", "/v2/pods*", "*", "supported", PODS_TEST),
    (
        "endpoint",
        "/v2/leader",
        "DELETE",
        "supported",
        SYSTEM_ENDPOINTS_TEST,
    ),
    ("endpoint", "/v2/events", "*", "supported", CLIENT_TEST),
    ("endpoint", "/v2/apps", "PUT", "supported", DEFINITIONS_TEST),
    ("endpoint", "/v2/apps*", "PATCH", "supported", VERSIONS_TEST),
    (
        "endpoint",
        "/v2/apps/{id}",
        "*",
        "supported",
        LIFECYCLE_TEST,
    ),
    (
        "endpoint",
        "/v2/apps/{id}/versions*",
        "*",
        "supported",
        VERSIONS_TEST,
    ),
    (
        "endpoint",
        "/v2/groups/{id}/versions/{version}",
        "*",
        "supported",
        GROUP_ROLLBACK_TEST,
    ),
    (
        "endpoint",
        "/v2/groups/{id}",
        "PATCH",
        "supported",
        ROLES_TEST,
    ),
    ("endpoint", "/v2/tasks/delete", "*", "supported", KILL_TEST),
    ("endpoint", "*", "*", "supported", GOLDEN_TEST),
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
        "supported",
        PLAN_FORMAT_TEST,
    ),
    ("query", "/v2/events", "*", "supported", CLIENT_TEST),
    ("query", "*", "embed", "supported", EMBED_TEST),
    ("query", "*", "label", "supported", LABEL_SELECTOR_TEST),
    (
        "query",
        "/v2/apps",
        "cmd",
        "supported",
        SYSTEM_ENDPOINTS_TEST,
    ),
    (
        "query",
        "/v2/apps",
        "id",
        "supported",
        SYSTEM_ENDPOINTS_TEST,
    ),
    ("query", "*", "partialUpdate", "supported", MIGRATION_TEST),
    ("query", "*", "*", "supported", GOLDEN_TEST),
    ("header", "*", "Access-Control-*", "never sent", GOLDEN_TEST),
    (
        "header",
        "*",
        "X-Marathon-Via",
        "supported",
        LEADER_PROXY_TEST,
    ),
    ("header", "*", "Authorization", "supported", AUTH_TEST),
    ("header", "*", "WWW-Authenticate", "supported", AUTH_TEST),
    ("header", "*", "*", "supported", GOLDEN_TEST),
    ("error", "*", "Unknown route", "404", SYSTEM_ENDPOINTS_TEST),
    ("error", "*", "Conflict", "supported", LOCK_TEST),
    ("error", "*", "Unauthorized", "supported", AUTH_TEST),
    (
        "error",
        "*",
        "Forbidden",
        "never returned: the number of deployments is unlimited",
        SCENARIOS_TEST,
    ),
    ("error", "*", "No leader*", "supported", NO_LEADER_TEST),
    ("error", "*", "Overload*", "supported", OVERLOAD_TEST),
    ("error", "*", "*", "supported", GOLDEN_TEST),
    ("event", "*", "pod_*", "supported", POD_EVENTS_TEST),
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
    (
        "event",
        "*",
        "status_update_event",
        "supported",
        EVENTS_TEST,
    ),
    (
        "event",
        "*",
        "instance_changed_event",
        "supported",
        EVENTS_TEST,
    ),
    (
        "event",
        "*",
        "deployment_success",
        "supported",
        PLAN_FORMAT_TEST,
    ),
    ("event", "*", "event_stream_*", "supported", CLIENT_TEST),
    ("event", "*", "*", "supported", SCENARIOS_TEST),
    (
        "field",
        "DockerCredentials",
        "*",
        DOCKER_CREDENTIALS_STATUS,
        DEFINITIONS_TEST,
    ),
    (
        "field",
        "AppHealthCheck",
        "ignoreHttp1xx",
        "accepted, and has no effect",
        DEFINITIONS_TEST,
    ),
    (
        "field",
        "CSI*",
        "*",
        "accepted, but every task fails: use a Docker volume plugin (`dvdi`)",
        CSI_TEST,
    ),
    (
        "field",
        "DockerContainer",
        "credential",
        DOCKER_CREDENTIALS_STATUS,
        DEFINITIONS_TEST,
    ),
    (
        "field",
        "App",
        "executorResources",
        "accepted, and has no effect",
        DEFINITIONS_TEST,
    ),
    (
        "field",
        "ExecutorResources",
        "*",
        "accepted, and has no effect",
        DEFINITIONS_TEST,
    ),
    (
        "field",
        "App",
        "residency",
        RESIDENCY_STATUS,
        DEFINITIONS_TEST,
    ),
    (
        "field",
        "AppResidency",
        "*",
        RESIDENCY_STATUS,
        DEFINITIONS_TEST,
    ),
    (
        "field",
        "IpAddress",
        "groups",
        "accepted, and has no effect",
        DEFINITIONS_TEST,
    ),
    (
        "field",
        "PersistentVolumeInfo",
        "profileName",
        "accepted, but Tepui has no resource providers to offer disks with a profile",
        DEFINITIONS_TEST,
    ),
];

/// Types that make up app and group definitions, each with its supported fields. Every other field
/// needs an entry in [`RULES`].
const DEFINITION_TYPES: &[(&str, &str)] = &[
    (
        "App",
        "id acceptedResourceRoles args backoffFactor backoffSeconds cmd constraints container \
         cpus dependencies disk env executor fetch healthChecks check instances labels \
         maxLaunchDelaySeconds mem gpus ipAddress networks ports portDefinitions \
         readinessChecks resourceLimits requirePorts secrets taskKillGracePeriodSeconds \
         upgradeStrategy uris user version versionInfo killSelection unreachableStrategy tty \
         role",
    ),
    (
        "AppCheck",
        "http tcp exec intervalSeconds timeoutSeconds delaySeconds",
    ),
    ("AppCommandCheck", "value"),
    ("AppExternalVolume", "containerPath external mode"),
    (
        "AppHealthCheck",
        "command gracePeriodSeconds intervalSeconds maxConsecutiveFailures path port portIndex \
         protocol ipProtocol timeoutSeconds delaySeconds",
    ),
    ("AppHostVolume", "containerPath hostPath mode"),
    ("AppHttpCheck", "portIndex port path scheme"),
    ("AppPersistentVolume", "containerPath persistent mode"),
    ("AppResidency", ""),
    ("AppSecretVolume", "containerPath secret"),
    ("AppTcpCheck", "portIndex port"),
    ("Artifact", "uri extract executable cache destPath"),
    ("CSICapability", ""),
    ("CSIExternalVolumeInfo", ""),
    ("CSIExternalVolumeInfoOptions", ""),
    ("Container", "type docker linuxInfo volumes portMappings"),
    (
        "ContainerPortMapping",
        "containerPort hostPort labels name protocol servicePort networkNames",
    ),
    (
        "DVDIExternalVolumeInfo",
        "size name provider options shared",
    ),
    (
        "DockerContainer",
        "pullConfig forcePullImage image network parameters portMappings privileged",
    ),
    ("DockerCredentials", ""),
    ("DockerParameter", "key value"),
    ("DockerPullConfig", "secret"),
    ("EnvVarSecret", "secret"),
    ("ExecutorResources", ""),
    (
        "GroupUpdate",
        "id apps groups dependencies scaleBy version enforceRole",
    ),
    ("IPCInfo", "mode shmSize"),
    ("IpAddress", "discovery labels networkName"),
    ("IpDiscovery", "ports"),
    ("IpDiscoveryPort", "number name protocol labels"),
    ("LinuxInfo", "seccomp ipcInfo"),
    ("Network", "name mode labels"),
    ("PersistentVolumeInfo", "type size maxSize constraints"),
    ("PortDefinition", "port labels name protocol"),
    (
        "ReadinessCheck",
        "name protocol path portName intervalSeconds timeoutSeconds httpStatusCodesForReady \
         preserveLastResponse",
    ),
    ("ResourceLimits", "cpus mem"),
    ("Seccomp", "profileName unconfined"),
    ("SecretDef", "source"),
    (
        "UnreachableEnabled",
        "inactiveAfterSeconds expungeAfterSeconds",
    ),
    (
        "UpgradeStrategy",
        "maximumOverCapacity minimumHealthCapacity",
    ),
];

const KINDS: &[(&str, &str)] = &[
    ("endpoint", "Endpoints"),
    ("query", "Parameters"),
    ("header", "Headers"),
    ("error", "Errors"),
    ("event", "Events"),
    ("field", "App and group fields"),
];

#[test]
fn api_reference_is_current() -> Result<()> {
    let mut rules = RULES.to_vec();
    for (scope, fields) in DEFINITION_TYPES {
        for field in fields.split_whitespace() {
            rules.push(("field", scope, field, "supported", DEFINITIONS_TEST));
        }
    }
    let page = SupportPage {
        api_inventory: "marathon.tsv",
        page: "docs/reference/marathon-api.md",
        kinds: KINDS,
        rules: rules.leak(),
        // Flags are documented on a separate page, and responses are compared with recordings.
        is_covered_elsewhere: |kind, scope| match kind {
            "field" => !DEFINITION_TYPES.iter().any(|(name, _)| *name == scope),
            _ => matches!(kind, "flag" | "type" | "legacyfield" | "taskenv"),
        },
        display_path: |row| row[1].to_owned(),
    };
    page.check()
}
