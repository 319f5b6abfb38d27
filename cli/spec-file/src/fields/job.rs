//! The fields of jobs.

use super::{
    CONSTRAINTS, KEY_VALUE_PAIRS, TEXTS,
    Type::{
        self, Boolean, Command, Integer, List, Megabytes, Number, Object, PairValue, Status, Text,
        Zone,
    },
};

pub(crate) static JOB: Type = Object(&[
    ("name", Text),
    ("description", Text),
    ("owner", Text),
    ("ownerName", Text),
    ("command", Command),
    ("runAsUser", Text),
    ("role", Text),
    ("executor", Text),
    ("executorFlags", Text),
    ("taskInfoData", Text),
    ("schedule", Text),
    ("scheduleEnd", Text),
    ("scheduleId", Text),
    ("misfirePolicy", Text),
    ("parentRule", Text),
    ("epsilon", Text),
    ("lastSuccess", Text),
    ("lastError", Text),
    ("scheduleTimeZone", Zone),
    ("arguments", TEXTS),
    ("parents", TEXTS),
    ("uris", TEXTS),
    ("excludedDays", TEXTS),
    ("excludedCalendars", TEXTS),
    ("shell", Boolean),
    ("disabled", Boolean),
    ("concurrent", Boolean),
    ("softError", Boolean),
    ("highPriority", Boolean),
    ("async", Boolean),
    ("dataProcessingJobType", Boolean),
    ("awaitingHandOver", Boolean),
    ("retries", Integer),
    ("maxCompletionTime", Integer),
    ("gpus", Integer),
    ("successCount", Integer),
    ("errorCount", Integer),
    ("errorsSinceLastSuccess", Integer),
    ("cpus", Number),
    ("retryDelay", Number),
    ("retryBackoff", Number),
    ("retryMaxDelay", Number),
    ("misfireWindow", Number),
    ("mem", Megabytes),
    ("disk", Megabytes),
    ("environmentVariables", List(&VARIABLE)),
    ("fetch", List(&FETCH)),
    ("constraints", CONSTRAINTS),
    ("container", CONTAINER),
    // Added by `tepui job show --json`.
    ("state", Status),
    ("coming", Status),
    ("runs", Status),
]);

const VARIABLE: Type = Object(&[("name", Text), ("value", PairValue), ("secret", Text)]);

const FETCH: Type = Object(&[
    ("uri", Text),
    ("output_file", Text),
    ("extract", Boolean),
    ("executable", Boolean),
    ("cache", Boolean),
]);

const CONTAINER: Type = Object(&[
    ("type", Text),
    ("image", Text),
    ("network", Text),
    ("networkName", Text),
    ("forcePullImage", Boolean),
    ("parameters", KEY_VALUE_PAIRS),
    ("networkInfos", List(&NETWORK)),
    ("volumes", List(&VOLUME)),
]);

const NETWORK: Type = Object(&[
    ("name", Text),
    ("protocol", Text),
    ("labels", KEY_VALUE_PAIRS),
    ("portMappings", List(&PORT_MAPPING)),
]);

const PORT_MAPPING: Type = Object(&[
    ("hostPort", Integer),
    ("containerPort", Integer),
    ("protocol", Text),
]);

const VOLUME: Type = Object(&[
    ("containerPath", Text),
    ("hostPath", Text),
    ("mode", Text),
    ("external", EXTERNAL_VOLUME),
]);

const EXTERNAL_VOLUME: Type = Object(&[
    ("name", Text),
    ("provider", Text),
    ("options", KEY_VALUE_PAIRS),
]);
