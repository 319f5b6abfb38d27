//! The fields of pods.

use super::{
    TEXTS,
    Type::{self, Boolean, Integer, List, Map, Megabytes, Number, Object, Text, Unsupported},
    service::{
        AUTOSCALE, CHECK_COMMAND, ENV_VALUE, EXECUTOR_RESOURCES, EXTERNAL_VOLUME, FETCH,
        LINUX_INFO, NETWORK, PERSISTENT_VOLUME, RESOURCE_LIMITS, SECRET_REFERENCE, SECRETS,
        TEXT_MAP, UNREACHABLE_STRATEGY, UPGRADE_STRATEGY,
    },
};

pub(super) const POD: Type = Object(&[
    ("id", Text),
    ("containers", List(&CONTAINER)),
    ("version", Text),
    ("user", Text),
    ("role", Text),
    ("daemon", Boolean),
    ("autoscale", AUTOSCALE),
    ("legacySharedCgroups", Boolean),
    ("environment", Map(&ENV_VALUE)),
    ("labels", TEXT_MAP),
    ("secrets", SECRETS),
    ("volumes", List(&VOLUME)),
    ("networks", List(&NETWORK)),
    ("scaling", Object(&[("kind", Text), ("instances", Integer)])),
    ("scheduling", SCHEDULING),
    ("executorResources", EXECUTOR_RESOURCES),
    ("linuxInfo", LINUX_INFO),
]);

const CONTAINER: Type = Object(&[
    ("name", Text),
    ("resources", RESOURCES),
    ("resourceLimits", RESOURCE_LIMITS),
    ("exec", EXEC),
    ("image", IMAGE),
    ("user", Text),
    ("tty", Boolean),
    ("environment", Map(&ENV_VALUE)),
    ("labels", TEXT_MAP),
    ("endpoints", List(&ENDPOINT)),
    ("healthCheck", HEALTH_CHECK),
    ("volumeMounts", List(&VOLUME_MOUNT)),
    ("artifacts", List(&FETCH)),
    ("lifecycle", Object(&[("killGracePeriodSeconds", Number)])),
    ("linuxInfo", LINUX_INFO),
    ("check", Unsupported),
]);

const RESOURCES: Type = Object(&[
    ("cpus", Number),
    ("mem", Megabytes),
    ("disk", Megabytes),
    ("gpus", Integer),
]);

const EXEC: Type = Object(&[("command", CHECK_COMMAND), ("overrideEntrypoint", Boolean)]);

const IMAGE: Type = Object(&[
    ("kind", Text),
    ("id", Text),
    ("forcePull", Boolean),
    ("pullConfig", SECRET_REFERENCE),
    ("labels", TEXT_MAP),
]);

const ENDPOINT: Type = Object(&[
    ("name", Text),
    ("hostPort", Integer),
    ("containerPort", Integer),
    ("protocol", TEXTS),
    ("labels", TEXT_MAP),
    ("networkNames", TEXTS),
]);

const HEALTH_CHECK: Type = Object(&[
    ("http", HTTP_CHECK),
    ("tcp", Object(&[("endpoint", Text)])),
    ("exec", Object(&[("command", CHECK_COMMAND)])),
    ("gracePeriodSeconds", Integer),
    ("intervalSeconds", Integer),
    ("timeoutSeconds", Integer),
    ("delaySeconds", Integer),
    ("maxConsecutiveFailures", Integer),
]);

const HTTP_CHECK: Type = Object(&[("endpoint", Text), ("path", Text), ("scheme", Text)]);

const VOLUME_MOUNT: Type = Object(&[("name", Text), ("mountPath", Text), ("readOnly", Boolean)]);

const VOLUME: Type = Object(&[
    ("name", Text),
    ("host", Text),
    ("secret", Text),
    ("persistent", PERSISTENT_VOLUME),
    ("external", EXTERNAL_VOLUME),
]);

const SCHEDULING: Type = Object(&[
    ("backoff", BACKOFF),
    ("upgrade", UPGRADE_STRATEGY),
    ("placement", PLACEMENT),
    ("killSelection", Text),
    ("unreachableStrategy", UNREACHABLE_STRATEGY),
    ("unhealthyStrategy", Text),
]);

const BACKOFF: Type = Object(&[
    ("backoff", Number),
    ("backoffFactor", Number),
    ("maxLaunchDelay", Number),
]);

const PLACEMENT: Type = Object(&[
    ("constraints", List(&CONSTRAINT)),
    ("acceptedResourceRoles", TEXTS),
]);

const CONSTRAINT: Type = Object(&[("fieldName", Text), ("operator", Text), ("value", Text)]);
