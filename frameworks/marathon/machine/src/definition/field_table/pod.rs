//! The fields of pods.

use super::service::{
    AUTOSCALE, CHECK_COMMAND, ENV_VALUE, EXEC_CHECK, EXECUTOR_RESOURCES, EXTERNAL_VOLUME, FETCH,
    LINUX_INFO, NETWORK, PERSISTENT_VOLUME, RESOURCE_LIMITS, SECRET_REFERENCE, SECRETS,
    UNREACHABLE_STRATEGY, UPGRADE_STRATEGY,
};
use super::{FILE, POD_PRE_DEPLOY, ROUTE};
use tepui_fields::{
    GPU_MEMORY, GPU_MODEL, TEXT_MAP, TEXTS,
    Type::{self, Boolean, Integer, List, Map, Megabytes, Number, Object, Text, Unsupported},
    field,
};

/// A pod.
#[rustfmt::skip]
pub static POD: Type = Object(&[
    field("id", Text).required()
        .doc("An absolute path, such as `/shop/front`."),
    field("containers", List(&CONTAINER)).required().nested_section("container")
        .doc("1 to 50 [containers](#container)."),
    field("version", Text).if_omitted("set by the scheduler")
        .doc("When the definition was accepted."),
    field("user", Text).if_omitted("the framework's")
        .doc("The user that the containers run as."),
    field("role", Text).if_omitted("as for services")
        .doc("The role to run under. With persistent volumes, it cannot be `*`."),
    GPU_MODEL,
    GPU_MEMORY,
    field("priority", Integer).default("0").extension()
        .doc("Within their role, instances with a higher value start first and are \
              [preempted](../operate/sharing.md#priority) last. The REST API ignores any value but a \
              32-bit integer."),
    field("daemon", Boolean).default("false").extension()
        .doc("Run one instance on every eligible agent."),
    field("autoscale", AUTOSCALE).extension().collapsed()
        .doc("Sets the instance count according to the load, [as for \
              services](service-fields.md#autoscaling)."),
    field("stateful", Boolean).default("false").extension()
        .doc("Give each instance an [index and a name](../run/stateful.md) that survive its \
              replacement."),
    field("shortNames", Boolean).if_omitted("unchanged; `true` for a new service").extension()
        .doc("On a network of its own, give instances the [short names](../run/stateful.md#host-names) \
              of their group."),
    field("files", List(&FILE)).extension().collapsed()
        .doc("[Configuration files](../run/files.md) for every container."),
    field("preDeploy", POD_PRE_DEPLOY).extension()
        .doc("A command that [must succeed](../run/releases.md#migrations) before a new version \
              gets instances."),
    field("routes", List(&ROUTE)).extension().collapsed()
        .doc("Public addresses, [as for services](service-fields.md#networks-and-ports). `port` names an \
              endpoint."),
    field("legacySharedCgroups", Boolean).default("false")
        .doc("Marks a pod from Marathon before 1.10. Its containers cannot have \
              `resourceLimits`."),
    field("environment", Map(&ENV_VALUE)).collapsed()
        .doc("Variables for all containers. A value is a string or `{\"secret\": NAME}`."),
    field("labels", TEXT_MAP)
        .doc("Metadata."),
    field("secrets", SECRETS).collapsed()
        .doc("Maps each name to `{\"source\": SECRET}`. Requires the `secrets` \
              [feature](marathon-api.md#features)."),
    field("volumes", List(&VOLUME)).nested_section("volumes")
        .doc("[Volumes](#volumes). At least one container must mount each."),
    field("networks", List(&NETWORK)).if_omitted("the host's").collapsed()
        .doc("One of `{\"mode\": \"host\"}` and `{\"mode\": \"container/bridge\"}`, or any number \
              of `{\"mode\": \"container\", \"name\": ...}`. Bridge and container networks can \
              have `labels`."),
    field("scaling", SCALING).if_omitted("1 instance")
        .doc("The instance count."),
    field("scheduling", SCHEDULING).nested_section("scheduling")
        .doc("[Placement, upgrades and failure handling](#scheduling)."),
    field("executorResources", EXECUTOR_RESOURCES).if_omitted("those of its fields")
        .doc("What an instance reserves in addition to its containers."),
    field("linuxInfo", LINUX_INFO).collapsed()
        .doc("`ipcInfo`, [as for services](service-fields.md#container)."),
]);

#[rustfmt::skip]
const SCALING: Type = Object(&[
    field("kind", Text).required().one_of(&["fixed"])
        .doc("The only kind of scaling."),
    field("instances", Integer).default("1")
        .doc("Number of instances."),
]);

#[rustfmt::skip]
const CONTAINER: Type = Object(&[
    field("name", Text).required()
        .doc("Up to 63 lowercase letters, digits and inner dashes, like the names of endpoints \
              and volumes. Unique in the pod."),
    field("resources", RESOURCES).required()
        .doc("The resources that the container requests."),
    field("resourceLimits", RESOURCE_LIMITS)
        .doc("Limits up to which the container may exceed its requests."),
    field("exec", EXEC).if_omitted("the image's command")
        .doc("The command to run."),
    field("image", IMAGE)
        .doc("The image to run in."),
    field("user", Text).if_omitted("the pod's")
        .doc("Overrides the pod's user."),
    field("tty", Boolean)
        .doc("Allocate a terminal."),
    field("environment", Map(&ENV_VALUE)).if_omitted("the pod's").collapsed()
        .doc("Variables that override those of the pod."),
    field("labels", TEXT_MAP)
        .doc("The labels of the task."),
    field("endpoints", List(&ENDPOINT)).nested_section("endpoints")
        .doc("The container's [ports](#endpoints)."),
    field("healthCheck", HEALTH_CHECK).nested_section("health-check")
        .doc("[Health check](#health-check) with one of `http`, `tcp` and `exec`."),
    field("volumeMounts", List(&VOLUME_MOUNT))
        .doc("The pod's volumes that the container mounts."),
    field("artifacts", List(&FETCH)).collapsed()
        .doc("Files to download, like a service's [`fetch`](service-fields.md#fetched-files)."),
    field("lifecycle", LIFECYCLE)
        .doc("How the container is stopped."),
    field("linuxInfo", LINUX_INFO).collapsed()
        .doc("Linux settings, [as for services](service-fields.md#container)."),
    field("check", Unsupported)
        .doc("Accepted and dropped, as in Marathon."),
]);

#[rustfmt::skip]
const LIFECYCLE: Type = Object(&[
    field("killGracePeriodSeconds", Number).if_omitted("the agent's")
        .doc("Seconds between SIGTERM and SIGKILL."),
]);

#[rustfmt::skip]
const RESOURCES: Type = Object(&[
    field("cpus", Number).default("1")
        .doc("CPU cores."),
    field("mem", Megabytes).default("128")
        .doc("Memory in MB."),
    field("disk", Megabytes).default("0")
        .doc("Disk space in MB."),
    field("gpus", Integer).default("0")
        .doc("GPUs."),
]);

#[rustfmt::skip]
const EXEC: Type = Object(&[
    field("command", CHECK_COMMAND).required()
        .doc("Either `shell` or `argv`."),
    field("overrideEntrypoint", Boolean).if_omitted("`false`")
        .doc("Whether `argv` replaces the image's entry point instead of following it."),
]);

#[rustfmt::skip]
const IMAGE: Type = Object(&[
    field("kind", Text).required().one_of(&["DOCKER"])
        .doc("Image format."),
    field("id", Text).required()
        .doc("Image name."),
    field("forcePull", Boolean).if_omitted("`false`")
        .doc("Pull the image before every launch."),
    field("pullConfig", SECRET_REFERENCE)
        .doc("Secret with registry credentials."),
    field("labels", TEXT_MAP)
        .doc("Metadata without effect."),
]);

#[rustfmt::skip]
const ENDPOINT: Type = Object(&[
    field("name", Text).required()
        .doc("The containers find the port in `ENDPOINT_NAME`."),
    field("hostPort", Integer)
        .doc("The port on the agent; 0 means any. If omitted, the port is unmapped on a container \
              network, and 0 on the others."),
    field("containerPort", Integer)
        .doc("The port in the pod's network. Required on a container network, and not allowed if \
              `networks` names the host's."),
    field("protocol", TEXTS).if_omitted("`[tcp]`")
        .doc("`tcp`, `udp` or both."),
    field("labels", TEXT_MAP)
        .doc("Labels for service discovery."),
    field("networkNames", TEXTS)
        .doc("The network that `hostPort` leads to. Required if the pod has several."),
]);

#[rustfmt::skip]
const HEALTH_CHECK: Type = Object(&[
    field("http", HTTP_CHECK)
        .doc("Send an HTTP request."),
    field("tcp", TCP_CHECK)
        .doc("Open a connection."),
    field("exec", EXEC_CHECK)
        .doc("Run a command in the container."),
    field("gracePeriodSeconds", Integer).default("300")
        .doc("Failures are ignored for this long after the start, or until the first success."),
    field("intervalSeconds", Integer).default("60")
        .doc("Time between checks."),
    field("timeoutSeconds", Integer).default("20")
        .doc("Timeout. It must be less than the interval."),
    field("delaySeconds", Integer).default("15")
        .doc("Time before the first check."),
    field("maxConsecutiveFailures", Integer).default("3")
        .doc("Failure limit. 0 means that the instance is never killed."),
]);

#[rustfmt::skip]
const TCP_CHECK: Type = Object(&[
    field("endpoint", Text).required()
        .doc("Name of the endpoint."),
]);

#[rustfmt::skip]
const HTTP_CHECK: Type = Object(&[
    field("endpoint", Text).required()
        .doc("Name of the endpoint."),
    field("path", Text).if_omitted("`/`")
        .doc("Request path."),
    field("scheme", Text).default("HTTP").one_of(&["HTTP", "HTTPS"])
        .doc("URL scheme."),
]);

#[rustfmt::skip]
const VOLUME_MOUNT: Type = Object(&[
    field("name", Text).required()
        .doc("Name of the volume."),
    field("mountPath", Text).required()
        .doc("Mount point. A relative path is in the container's sandbox."),
    field("readOnly", Boolean).default("false")
        .doc("Mount the volume read-only."),
]);

#[rustfmt::skip]
const VOLUME: Type = Object(&[
    field("name", Text).required()
        .doc("Name that mounts refer to. With no other field, the volume is a directory that the \
              containers share, and is empty at each launch."),
    field("host", Text)
        .doc("A path on the agent."),
    field("secret", Text)
        .doc("Name of a secret to provide as a file."),
    field("persistent", PERSISTENT_VOLUME)
        .doc("Reserved disk space that ties the instance to its agent."),
    field("external", EXTERNAL_VOLUME).extension().collapsed()
        .doc("`{name: V, provider: dvdi, options: {dvdi/driver: D}}` is the volume `V` of the \
              Docker volume plugin `D`. Other `dvdi/` options go to the plugin. Requires the \
              `external_volumes` feature. CSI volumes are rejected."),
]);

#[rustfmt::skip]
const SCHEDULING: Type = Object(&[
    field("backoff", BACKOFF).if_omitted("those of its fields")
        .doc("Delays before a failed instance is replaced. They take effect rounded up to whole \
              seconds."),
    field("upgrade", UPGRADE_STRATEGY).if_omitted("both capacities 1").collapsed()
        .doc("Like a service's [`upgradeStrategy`](service-fields.md#upgrade-strategy), but \
              either capacity may be omitted. `inPlace` covers the pod's `labels` and \
              `scheduling`."),
    field("placement", PLACEMENT)
        .doc("Where instances run."),
    field("killSelection", Text).default("YOUNGEST_FIRST")
        .one_of(&["YOUNGEST_FIRST", "OLDEST_FIRST"])
        .doc("Which instances to kill when scaling down."),
    field("unreachableStrategy", UNREACHABLE_STRATEGY).if_omitted("both times 0")
        .doc("How to handle an instance on an unreachable agent. `disabled` waits indefinitely."),
    field("unhealthyStrategy", Text).default("KILL_FIRST").extension()
        .one_of(&["KILL_FIRST", "REPLACE_FIRST"])
        .doc("Kill an unhealthy instance at once, or when its replacement is healthy."),
]);

#[rustfmt::skip]
const BACKOFF: Type = Object(&[
    field("backoff", Number).default("1")
        .doc("Initial delay in seconds."),
    field("backoffFactor", Number).default("1.15")
        .doc("Multiplier for the delay after each failure."),
    field("maxLaunchDelay", Number).default("300")
        .doc("Maximum delay in seconds."),
]);

#[rustfmt::skip]
const PLACEMENT: Type = Object(&[
    field("constraints", List(&CONSTRAINT))
        .doc("Placement constraints, all of which must hold."),
    field("acceptedResourceRoles", TEXTS).if_omitted("both")
        .doc("`*`, the pod's role, or both."),
]);

#[rustfmt::skip]
const CONSTRAINT: Type = Object(&[
    field("fieldName", Text).required()
        .doc("`hostname`, `@region`, `@zone` or the name of an agent attribute."),
    field("operator", Text).required()
        .doc("One of the [operators of services](service-fields.md#constraints), such as \
              `UNIQUE`."),
    field("value", Text)
        .doc("The operator's argument."),
]);
