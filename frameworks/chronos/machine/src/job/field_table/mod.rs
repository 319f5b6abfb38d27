//! The field table of jobs: everything that the scheduler reads or returns. It gives the command
//! line's checks, the reference page and the JSON Schema.

#[cfg(test)]
mod tests;

use tepui_fields::{
    CONSTRAINTS, CORES, CUSTOM_RESOURCES, Condition, GPU_MEMORY, GPU_MODEL, KEY_VALUE_PAIRS,
    TEXT_MAP, TEXTS,
    Type::{
        self, Boolean, Choice, Command, Integer, List, Map, Megabytes, Number, Object, PairValue,
        Status, Text, Zone,
    },
    field,
};

/// A job.
#[rustfmt::skip]
pub static JOB: Type = Object(&[
    field("name", Text).required()
        .doc("Unique name of at most 200 letters, digits, `_`, `.` and `-`."),
    field("description", Text).if_omitted("empty")
        .doc("Free-form description."),
    field("owner", Text).if_omitted("empty")
        .doc("Email addresses for notifications, separated by commas."),
    field("ownerName", Text).if_omitted("empty")
        .doc("Display name of the owner."),
    field("command", Command).if_omitted("empty").section("command")
        .doc("Shell command, or a program if `shell` is `false`. If it is empty, the container \
              image's entry point runs."),
    field("runAsUser", Text).if_omitted("`--user` (`root`)").section("command")
        .doc("User to run as. In a container of type `MESOS`, it may be an account of the image or a \
              number, and a new job without one runs as the image's `USER`."),
    field("role", Text).if_omitted("`--mesos_role` (`*`)").extension().section("resources")
        .doc("Role to allocate from."),
    field("executor", Text).if_omitted("empty").section("command")
        .doc("Path of a custom executor."),
    field("executorFlags", Text).if_omitted("empty").section("command")
        .doc("Arguments for the custom executor."),
    field("taskInfoData", Text).if_omitted("empty").section("command")
        .doc("Data to pass to the executor unchanged."),
    field("schedule", Text).section("schedule")
        .doc("[Cron expression or ISO 8601 repeating interval](../run/jobs.md#schedules), or \
              `manual`."),
    field("scheduleEnd", Text).extension().section("schedule")
        .doc("Date (inclusive) or timestamp after which no run is due."),
    field("scheduleId", Text).if_omitted("`default`").extension().section("schedule")
        .doc("Name of the schedule in [`dcos job schedule`](../migrate/dcos.md#jobs)."),
    field("misfirePolicy", Text).default("ONCE").one_of(&["ONCE", "ALL", "SKIP"]).extension()
        .section("schedule")
        .doc("How to handle [missed runs](../run/jobs.md#missed-and-overlapping-runs)."),
    field("parentRule", Text).default("ALL").one_of(&["ALL", "ANY"]).extension()
        .section("dependencies")
        .doc("`ALL` waits for every parent to succeed, and `ANY` for one of them."),
    field("epsilon", Text).section("chronos")
        .doc("Stored for Chronos 2 clients, but has no effect. Use `misfireWindow`."),
    field("lastSuccess", Text).if_omitted("empty").section("counters")
        .doc("Time of the last success."),
    field("lastError", Text).if_omitted("empty").section("counters")
        .doc("Time of the last failure."),
    field("scheduleTimeZone", Zone).if_omitted("UTC, or the offset of the interval's start")
        .section("schedule")
        .doc("Time zone such as `Europe/Rome`, `CET` or `+02:00`. The command line also accepts a \
              city, such as `Rome`. In the REST API, an unknown name means UTC and causes a \
              warning."),
    field("arguments", TEXTS).if_omitted("empty").section("command")
        .doc("Arguments to append. With a shell, they are not quoted, and semicolons are \
              removed."),
    field("parents", TEXTS).section("dependencies")
        .doc("From 1 to 1,000 jobs that this job runs after."),
    field("uris", TEXTS).if_omitted("empty").section("chronos")
        .doc("Older form of `fetch`. A new scheduled job cannot have both."),
    field("excludedDays", TEXTS).if_omitted("empty").extension().section("schedule")
        .doc("At most 366 entries for days without runs, in the schedule's time zone."),
    field("excludedCalendars", TEXTS).if_omitted("empty").extension().section("schedule")
        .doc("Existing calendars whose days are also excluded."),
    field("shell", Boolean).default("true").section("command")
        .doc("Run the command with `/bin/sh`."),
    field("disabled", Boolean).default("false")
        .doc("Do not run automatically, either on the schedule or after parents."),
    field("concurrent", Boolean).default("false").section("schedule")
        .doc("Allow a run to start while another is in progress."),
    field("softError", Boolean).default("false").section("dependencies")
        .doc("Start this job's children even if it fails."),
    field("highPriority", Boolean).default("false").section("resources")
        .doc("Match this job's runs with offers before those of other jobs of its `priority`."),
    field("priority", Integer).default("0").extension().section("resources")
        .doc("Within their role, runs with a higher value start first and are \
              [preempted](../operate/sharing.md#priority) last. The REST API ignores any value but a \
              32-bit integer."),
    field("async", Boolean).default("false").section("chronos")
        .doc("The result is reported with `PUT /scheduler/task/ID` instead of the exit status. \
              Only the Chronos 2 API (`/scheduler`) can set it."),
    field("dataProcessingJobType", Boolean).default("false").section("chronos")
        .doc("The job reports how many elements it has processed."),
    field("awaitingHandOver", Boolean).default("false").extension()
        .doc("Set by an [import](../migrate/chronos.md): do not run at all, not even manually. \
              Enabling the job clears it; an update that omits it keeps it."),
    field("retries", Integer).default("2").section("retries")
        .doc("Maximum number of retries after the first attempt. 0 disables retries."),
    field("maxCompletionTime", Integer).if_omitted("0 (none)").section("retries")
        .doc("Seconds after which a running attempt is killed. The run then fails and is not \
              retried."),
    field("gpus", Integer).default("0").section("resources")
        .doc("GPUs."),
    GPU_MODEL.section("resources"),
    GPU_MEMORY.section("resources"),
    CORES.section("resources"),
    CUSTOM_RESOURCES.section("resources"),
    field("successCount", Integer).default("0").section("counters")
        .doc("Number of successful runs."),
    field("errorCount", Integer).default("0").section("counters")
        .doc("Number of runs that failed after all retries."),
    field("errorsSinceLastSuccess", Integer).default("0").section("counters")
        .doc("Number of failed runs since the last success."),
    field("cpus", Number).if_omitted("`--mesos_task_cpu` (0.1)").section("resources")
        .doc("CPU cores."),
    field("retryDelay", Number).if_omitted("`--failure_retry` (60 seconds)").extension()
        .section("retries")
        .doc("Seconds before the first retry."),
    field("retryBackoff", Number).default("1").extension().section("retries")
        .doc("Multiplier for the delay after each retry. At least 1."),
    field("retryMaxDelay", Number).default("3600").extension().section("retries")
        .doc("Maximum delay in seconds. It never shortens the first delay."),
    field("misfireWindow", Number).if_omitted("60 for `SKIP`, otherwise no limit").extension()
        .section("schedule")
        .doc("How many seconds late a run may start."),
    field("mem", Megabytes).if_omitted("`--mesos_task_mem` (128)").section("resources")
        .doc("Memory in MB."),
    field("disk", Megabytes).if_omitted("`--mesos_task_disk` (256)").section("resources")
        .doc("Disk space in MB."),
    field("environmentVariables", List(&VARIABLE)).if_omitted("empty").section("command")
        .doc("Environment variables, each with either `value` or `secret`."),
    field("fetch", List(&FETCH)).if_omitted("empty").nested_section("fetch").section("command")
        .doc("[Files to download](#fetched-files) into the sandbox."),
    field("files", List(&FILE)).if_omitted("empty").extension().section("command")
        .doc("[Configuration files](../run/files.md) that each run gets."),
    field("outputs", TEXTS).if_omitted("the whole sandbox").extension().section("command")
        .doc("At most 20 patterns of the [files that are a task's results](../run/results.md), \
              relative to its working directory."),
    field("inputs", TEXTS).if_omitted("empty").extension().section("command")
        .doc("At most 20 parents [whose outputs each task gets](../run/results.md#pass-outputs-to-the-next-job), \
              or uploaded files as `upload:NAME`."),
    field("constraints", CONSTRAINTS).if_omitted("empty").section("resources")
        .doc("At most 100 entries of the form `[ATTRIBUTE, OPERATOR, VALUE]`. All of them must \
              hold."),
    field("container", CONTAINER).nested_section("container").section("command")
        .doc("[Container](#container) to run in."),
    field("array", ARRAY).extension().section("tasks")
        .doc("Makes each run an [array](../run/arrays.md) of independent tasks."),
    field("gang", GANG).extension().section("tasks")
        .doc("Makes each run a [gang](../run/gangs.md) of tasks that start and fail together."),
    field("cmd", Command).extension().section("service_spelling")
        .doc("The same as `command`."),
    field("env", Map(&ENV_VALUE)).extension().collapsed().section("service_spelling")
        .doc("Environment variables by name. A value is a string, or `{secret: NAME}`."),
    field("secrets", Map(&SECRET)).extension().collapsed().section("service_spelling")
        .doc("The secrets that `env` uses, by name. Each is `{source: PATH}`."),
    field("networks", List(&SERVICE_NETWORK)).extension().section("service_spelling")
        .doc("The networks of the job's container."),
    // Added by `tepui job show --json`.
    field("state", Status),
    field("coming", Status),
    field("runs", Status),
]);

const ENV_VALUE: Type = Choice(Condition::IsMap, &SECRET_REFERENCE, &Text);

#[rustfmt::skip]
const SECRET_REFERENCE: Type = Object(&[
    field("secret", Text).required()
        .doc("A name from `secrets`."),
]);

#[rustfmt::skip]
const SECRET: Type = Object(&[
    field("source", Text).required()
        .doc("Name of a [secret](../run/secrets.md)."),
]);

#[rustfmt::skip]
const SERVICE_NETWORK: Type = Object(&[
    field("mode", Text).default("container").one_of(&["container", "container/bridge", "host"])
        .doc("A named network, the host's bridge, or the host's own network."),
    field("name", Text)
        .doc("Name of the network, with the mode `container`."),
    field("labels", TEXT_MAP).if_omitted("empty")
        .doc("Labels for the network."),
]);

#[rustfmt::skip]
const DOCKER: Type = Object(&[
    field("image", Text).required()
        .doc("The same as `container.image`."),
    field("forcePullImage", Boolean).default("false")
        .doc("The same as `container.forcePullImage`."),
    field("parameters", KEY_VALUE_PAIRS).if_omitted("empty").collapsed()
        .doc("The same as `container.parameters`."),
]);

#[rustfmt::skip]
const ARRAY: Type = Object(&[
    field("count", Integer).if_omitted("the length of `parameters`")
        .doc("Number of indexes, from 1 to 1,000,000."),
    field("parameters", List(&TEXT_MAP)).if_omitted("empty")
        .doc("The environment variables of each index. At most 10,000 sets."),
    field("parallelism", Integer).if_omitted("10,000")
        .doc("Maximum number of a run's tasks at a time, from 1 to 10,000."),
    field("maxFailures", Integer).if_omitted("10,000")
        .doc("The run stops when more indexes than this have failed. From 0 to 10,000."),
    field("chunk", Text).if_omitted("`off`").one_of(&["auto", "off"])
        .doc("With `auto`, one task runs [several short indexes](../run/arrays.md#short-indexes) in turn."),
]);

#[rustfmt::skip]
const GANG: Type = Object(&[
    field("count", Integer).required()
        .doc("Number of members, from 1 to 1,024."),
    field("mpi", Boolean).default("false")
        .doc("Run the command in member 0 only, where `mpiexec` reaches the others."),
]);

#[rustfmt::skip]
const VARIABLE: Type = Object(&[
    field("name", Text).required()
        .doc("Name of the variable."),
    field("value", PairValue)
        .doc("Value of the variable."),
    field("secret", Text)
        .doc("Name of a [secret](../run/secrets.md), which the scheduler's principal must be \
              allowed to use."),
]);

#[rustfmt::skip]
const FILE: Type = Object(&[
    field("path", Text).required()
        .doc("Where the task finds the file. A relative path is in the sandbox."),
    field("content", PairValue).required()
        .doc("Text of the file. The command line also reads it from the local file `source`."),
    field("template", Boolean).default("false")
        .doc("Render the text as a [template](../run/files.md#templates) at launch."),
]);

#[rustfmt::skip]
const FETCH: Type = Object(&[
    field("uri", Text).if_omitted("empty")
        .doc("URI to download. An entry without one is skipped."),
    field("output_file", Text).if_omitted("the URI's last segment")
        .doc("File name in the sandbox."),
    field("extract", Boolean).default("true")
        .doc("Extract the file if it is an archive."),
    field("executable", Boolean).default("false")
        .doc("Make the file executable."),
    field("cache", Boolean).default("false")
        .doc("Download the file once per agent and user, through the [fetcher \
              cache](../run/fetcher.md#cache)."),
]);

#[rustfmt::skip]
const CONTAINER: Type = Object(&[
    field("type", Text).default("DOCKER").one_of(&["DOCKER", "MESOS"])
        .doc("Both types run an [image](../operate/images.md). They differ in its user and its \
              working directory."),
    field("image", Text)
        .doc("Docker image. Required, unless `docker` names it."),
    field("docker", DOCKER).extension()
        .doc("The image, as a service names it."),
    field("network", Text).default("HOST").one_of(&["BRIDGE", "HOST", "USER"])
        .doc("Network mode, in capitals."),
    field("networkName", Text)
        .doc("Name of the network to join."),
    field("forcePullImage", Boolean).default("false")
        .doc("Pull the image before every launch."),
    field("parameters", KEY_VALUE_PAIRS).if_omitted("empty").collapsed()
        .doc("[Options of `docker run`](docker-parameters.md). Each is `{key, value}`."),
    field("networkInfos", List(&NETWORK)).if_omitted("empty")
        .doc("Networks to join."),
    field("volumes", List(&VOLUME)).if_omitted("empty")
        .doc("Volumes to mount."),
]);

#[rustfmt::skip]
const NETWORK: Type = Object(&[
    field("name", Text).required()
        .doc("Name of a network to join."),
    field("protocol", Text).one_of(&["IPv4", "IPv6"])
        .doc("IP version of the address."),
    field("labels", KEY_VALUE_PAIRS).if_omitted("empty").collapsed()
        .doc("Labels for the network. Each is `{key, value}`."),
    field("portMappings", List(&PORT_MAPPING)).if_omitted("empty")
        .doc("Host ports that lead into the container."),
]);

#[rustfmt::skip]
const PORT_MAPPING: Type = Object(&[
    field("hostPort", Integer).required()
        .doc("Port on the host."),
    field("containerPort", Integer).required()
        .doc("Port inside the container."),
    field("protocol", Text)
        .doc("`tcp` or `udp`."),
]);

#[rustfmt::skip]
const VOLUME: Type = Object(&[
    field("containerPath", Text).required()
        .doc("Mount point."),
    field("hostPath", Text)
        .doc("Absolute path on the agent's host. A relative path is not a Docker volume: it is in \
              the run's sandbox, and is deleted with it."),
    field("mode", Text).if_omitted("`RW`").one_of(&["RO", "RW"])
        .doc("Read-only or writable."),
    field("external", EXTERNAL_VOLUME)
        .doc("External volume."),
]);

#[rustfmt::skip]
const EXTERNAL_VOLUME: Type = Object(&[
    field("name", Text).required()
        .doc("Name of the volume."),
    field("provider", Text).required()
        .doc("Volume driver."),
    field("options", KEY_VALUE_PAIRS).if_omitted("empty").collapsed()
        .doc("Driver options. Each is `{key, value}`."),
]);
