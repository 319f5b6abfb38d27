//! The fields of services and groups.

use super::{
    CONSTRAINTS, KEY_VALUE_PAIRS, TEXTS,
    Type::{
        self, Boolean, Choice, Command, Integer, List, Map, Megabytes, Number, Object, Status,
        Text, Unsupported, Word,
    },
    pod::POD,
};
use crate::node::{Kind, Node};

/// A definition at the top level of a file.
pub(crate) static SERVICE_OR_GROUP: Type = Choice(|node| {
    let has = |key| node.entry(key).is_some();
    match () {
        () if has("apps") || has("groups") => &GROUP,
        () if has("containers") => &POD,
        () => &SERVICE,
    }
});

static GROUP: Type = Object(&[
    ("id", Text),
    ("version", Text),
    ("apps", List(&SERVICE)),
    ("groups", List(&GROUP)),
    ("dependencies", TEXTS),
    ("enforceRole", Boolean),
    ("scaleBy", Number),
    ("pods", Unsupported),
]);

const SERVICE: Type = Object(&[
    ("id", Text),
    ("cmd", Command),
    ("args", TEXTS),
    ("acceptedResourceRoles", TEXTS),
    ("dependencies", TEXTS),
    ("uris", TEXTS),
    ("user", Text),
    ("role", Text),
    ("executor", Text),
    ("killSelection", Text),
    ("unhealthyStrategy", Text),
    ("version", Text),
    ("instances", Integer),
    ("gpus", Integer),
    ("backoffSeconds", Integer),
    ("maxLaunchDelaySeconds", Integer),
    ("taskKillGracePeriodSeconds", Integer),
    ("cpus", Number),
    ("backoffFactor", Number),
    ("mem", Megabytes),
    ("disk", Megabytes),
    ("daemon", Boolean),
    ("autoscale", AUTOSCALE),
    ("requirePorts", Boolean),
    ("tty", Boolean),
    ("env", Map(&ENV_VALUE)),
    ("labels", TEXT_MAP),
    ("secrets", SECRETS),
    ("constraints", CONSTRAINTS),
    ("container", CONTAINER),
    ("resourceLimits", RESOURCE_LIMITS),
    ("executorResources", EXECUTOR_RESOURCES),
    ("fetch", List(&FETCH)),
    ("networks", List(&NETWORK)),
    ("ipAddress", IP_ADDRESS),
    ("ports", List(&Integer)),
    ("portDefinitions", List(&PORT_DEFINITION)),
    ("healthChecks", List(&HEALTH_CHECK)),
    ("readinessChecks", List(&READINESS_CHECK)),
    ("check", CHECK),
    ("upgradeStrategy", UPGRADE_STRATEGY),
    ("unreachableStrategy", UNREACHABLE_STRATEGY),
    ("residency", RESIDENCY),
    ("versionInfo", VERSION_INFO),
    ("storeUrls", Unsupported),
    ("deployments", Status),
    ("lastTaskFailure", Status),
    ("readinessCheckResults", Status),
    ("tasks", Status),
    ("taskStats", Status),
    ("tasksStats", Status),
    ("tasksHealthy", Status),
    ("tasksRunning", Status),
    ("tasksStaged", Status),
    ("tasksUnhealthy", Status),
    // Added by `tepui service show --json`.
    ("state", Status),
    ("versions", Status),
    ("balancers", Status),
    ("route_errors", Status),
]);

pub(super) const TEXT_MAP: Type = Map(&Text);

pub(super) const SECRETS: Type = Map(&Object(&[("source", Text)]));

pub(super) const SECRET_REFERENCE: Type = Object(&[("secret", Text)]);

pub(super) const ENV_VALUE: Type = Choice(|node| match node.is_map() {
    true => &SECRET_REFERENCE,
    false => &Text,
});

pub(super) const RESOURCE_LIMITS: Type = Object(&[
    ("cpus", Choice(|node| unlimited_or(node, &Number))),
    ("mem", Choice(|node| unlimited_or(node, &Megabytes))),
]);

fn unlimited_or(node: &Node, amount: &'static Type) -> &'static Type {
    match &node.kind {
        Kind::Scalar(text) if text.starts_with(char::is_alphabetic) => &Word("unlimited"),
        _ => amount,
    }
}

pub(super) const EXECUTOR_RESOURCES: Type =
    Object(&[("cpus", Number), ("mem", Megabytes), ("disk", Megabytes)]);

pub(super) const FETCH: Type = Object(&[
    ("uri", Text),
    ("destPath", Text),
    ("extract", Boolean),
    ("executable", Boolean),
    ("cache", Boolean),
    ("outputFile", Unsupported),
]);

pub(super) const NETWORK: Type = Object(&[("mode", Text), ("name", Text), ("labels", TEXT_MAP)]);

const IP_ADDRESS: Type = Object(&[
    ("groups", TEXTS),
    ("networkName", Text),
    ("labels", TEXT_MAP),
    ("discovery", Object(&[("ports", List(&DISCOVERY_PORT))])),
]);

const DISCOVERY_PORT: Type = Object(&[
    ("number", Integer),
    ("name", Text),
    ("protocol", Text),
    ("labels", TEXT_MAP),
]);

const PORT_DEFINITION: Type = Object(&[
    ("port", Integer),
    ("name", Text),
    ("protocol", Text),
    ("labels", TEXT_MAP),
]);

const PORT_MAPPING: Type = Object(&[
    ("containerPort", Integer),
    ("hostPort", Integer),
    ("servicePort", Integer),
    ("name", Text),
    ("protocol", Text),
    ("labels", TEXT_MAP),
    ("networkNames", TEXTS),
]);

const CONTAINER: Type = Object(&[
    ("type", Text),
    ("docker", DOCKER),
    ("volumes", List(&VOLUME)),
    ("portMappings", List(&PORT_MAPPING)),
    ("linuxInfo", LINUX_INFO),
    ("appc", Unsupported),
]);

const DOCKER: Type = Object(&[
    ("image", Text),
    ("network", Text),
    ("forcePullImage", Boolean),
    ("privileged", Boolean),
    ("parameters", KEY_VALUE_PAIRS),
    ("pullConfig", SECRET_REFERENCE),
    (
        "credential",
        Object(&[("principal", Text), ("secret", Text)]),
    ),
    ("portMappings", List(&PORT_MAPPING)),
]);

pub(super) const LINUX_INFO: Type = Object(&[
    (
        "seccomp",
        Object(&[("profileName", Text), ("unconfined", Boolean)]),
    ),
    ("ipcInfo", Object(&[("mode", Text), ("shmSize", Megabytes)])),
]);

const VOLUME: Type = Object(&[
    ("containerPath", Text),
    ("hostPath", Text),
    ("mode", Text),
    ("secret", Text),
    ("persistent", PERSISTENT_VOLUME),
    ("external", EXTERNAL_VOLUME),
]);

pub(super) const PERSISTENT_VOLUME: Type = Object(&[
    ("type", Text),
    ("profileName", Text),
    ("size", Megabytes),
    ("maxSize", Megabytes),
    ("constraints", CONSTRAINTS),
]);

pub(super) const EXTERNAL_VOLUME: Type = Object(&[
    ("name", Text),
    ("provider", Text),
    ("size", Integer),
    ("shared", Boolean),
    ("options", VOLUME_OPTIONS),
]);

const VOLUME_OPTIONS: Type = Choice(|node| match node.entry("capability") {
    Some(_) => &CSI_OPTIONS,
    None => &TEXT_MAP,
});

const CSI_OPTIONS: Type = Object(&[
    ("pluginName", Text),
    ("capability", CSI_CAPABILITY),
    ("nodeStageSecret", TEXT_MAP),
    ("nodePublishSecret", TEXT_MAP),
    ("volumeContext", TEXT_MAP),
]);

const CSI_CAPABILITY: Type = Object(&[
    ("accessMode", Text),
    ("accessType", Text),
    ("fsType", Text),
    ("mountFlags", TEXTS),
]);

const HEALTH_CHECK: Type = Object(&[
    ("protocol", Text),
    ("path", Text),
    ("ipProtocol", Text),
    ("command", Object(&[("value", Command)])),
    ("port", Integer),
    ("portIndex", Integer),
    ("gracePeriodSeconds", Integer),
    ("intervalSeconds", Integer),
    ("timeoutSeconds", Integer),
    ("delaySeconds", Integer),
    ("maxConsecutiveFailures", Integer),
    ("ignoreHttp1xx", Boolean),
]);

const READINESS_CHECK: Type = Object(&[
    ("name", Text),
    ("protocol", Text),
    ("path", Text),
    ("portName", Text),
    ("intervalSeconds", Integer),
    ("timeoutSeconds", Integer),
    ("httpStatusCodesForReady", List(&Integer)),
    ("preserveLastResponse", Boolean),
]);

const CHECK: Type = Object(&[
    ("http", HTTP_CHECK),
    ("tcp", Object(&[("port", Integer), ("portIndex", Integer)])),
    ("exec", Object(&[("command", CHECK_COMMAND)])),
    ("intervalSeconds", Integer),
    ("timeoutSeconds", Integer),
    ("delaySeconds", Integer),
]);

const HTTP_CHECK: Type = Object(&[
    ("port", Integer),
    ("portIndex", Integer),
    ("path", Text),
    ("scheme", Text),
]);

pub(super) const CHECK_COMMAND: Type = Object(&[("shell", Command), ("argv", TEXTS)]);

pub(super) const AUTOSCALE: Type = Object(&[
    ("min", Integer),
    ("max", Integer),
    ("cpuPercent", Number),
    ("memPercent", Number),
    ("requestsPerSecond", Number),
    ("metric", URL_METRIC),
    ("stabilizationSeconds", Integer),
]);

const URL_METRIC: Type = Object(&[("url", Text), ("jsonPointer", Text), ("target", Number)]);

pub(super) const UPGRADE_STRATEGY: Type = Object(&[
    ("minimumHealthCapacity", Number),
    ("maximumOverCapacity", Number),
    ("deadlineSeconds", Integer),
    ("maxFailures", Integer),
    ("minReadySeconds", Integer),
    ("inPlace", Boolean),
]);

/// The scheduler takes any string for `disabled`, even `enabled`.
pub(super) const UNREACHABLE_STRATEGY: Type = Choice(|node| match node.is_map() {
    true => &UNREACHABLE_TIMEOUTS,
    false => &Word("disabled"),
});

const UNREACHABLE_TIMEOUTS: Type = Object(&[
    ("inactiveAfterSeconds", Integer),
    ("expungeAfterSeconds", Integer),
]);

const RESIDENCY: Type = Object(&[
    ("relaunchEscalationTimeoutSeconds", Integer),
    ("taskLostBehavior", Text),
]);

const VERSION_INFO: Type = Object(&[("lastScalingAt", Text), ("lastConfigChangeAt", Text)]);
