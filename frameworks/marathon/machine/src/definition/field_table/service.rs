//! The fields of services and groups.

use super::{CANARY, FILE, PRE_DEPLOY, ROUTE};
use tepui_fields::{
    CONSTRAINTS, CORES, CUSTOM_RESOURCES,
    Condition::{HasKey, IsMap, IsWord},
    GPU_MEMORY, GPU_MODEL, KEY_VALUE_PAIRS, TEXT_MAP, TEXTS,
    Type::{
        self, Boolean, Choice, Command, Integer, List, Map, Megabytes, Number, Object, Status,
        Text, Unsupported, Word,
    },
    field,
};

/// A group of services.
#[rustfmt::skip]
pub static GROUP: Type = Object(&[
    field("id", Text).if_omitted("the root group")
        .doc("Path of the group."),
    field("version", Text)
        .doc("In the REST API, the version to roll the group back to. The command line ignores \
              it."),
    field("apps", List(&SERVICE)).collapsed()
        .doc("Services in the group."),
    field("groups", List(&GROUP)).collapsed()
        .doc("Nested groups."),
    field("dependencies", TEXTS)
        .doc("Services and groups that must be running first."),
    field("enforceRole", Boolean).if_omitted("`--new_group_enforce_role`")
        .doc("For a top-level group, use the group's name as the role of its services."),
    field("scaleBy", Number)
        .doc("In the REST API, the factor by which to scale the group's services."),
    field("pods", Unsupported)
        .doc("Has no effect. Define each pod on its own."),
]);

/// A service, which Marathon calls an app.
#[rustfmt::skip]
pub static SERVICE: Type = Object(&[
    field("id", Text).required()
        .doc("Path such as `/shop/web`, at most 350 bytes. Segments consist of lowercase letters, \
              digits, dots and dashes. The last one cannot be `restart`, `tasks` or `versions`."),
    field("cmd", Command)
        .doc("Shell command. It cannot be combined with `args`."),
    field("args", TEXTS)
        .doc("Program and arguments, run without a shell, or the arguments for the image's entry \
              point."),
    field("acceptedResourceRoles", TEXTS).if_omitted("`*` and `role`").in_place()
        .section("resources")
        .doc("Whether to use unreserved resources (`*`), resources reserved for the service's \
              role, or both."),
    field("dependencies", TEXTS).if_omitted("empty").in_place()
        .doc("Services and groups that must be running first."),
    field("uris", TEXTS).section("deprecated")
        .doc("Replaced by `fetch`."),
    field("user", Text).if_omitted("`--mesos_user`")
        .doc("User to run as, which may be an account of the image or a number. A `DOCKER` container runs as its image's user instead, or as the Docker parameter `user`."),
    field("role", Text).if_omitted("`--mesos_role`").section("resources")
        .doc("Role to allocate from. It can also be the name of the service's top-level group."),
    field("executor", Text).if_omitted("empty")
        .doc("Path of a custom executor. An empty string and `//cmd` mean none."),
    field("killSelection", Text).default("YOUNGEST_FIRST")
        .one_of(&["YOUNGEST_FIRST", "OLDEST_FIRST"]).in_place().section("failures")
        .doc("Which instances to kill when scaling down."),
    field("unhealthyStrategy", Text).default("KILL_FIRST").extension()
        .one_of(&["KILL_FIRST", "REPLACE_FIRST"]).in_place().section("failures")
        .doc("`KILL_FIRST` kills an unhealthy instance and then replaces it, as Marathon does. \
              `REPLACE_FIRST` waits until the replacement is healthy."),
    field("version", Text).if_omitted("set by the scheduler")
        .doc("When the definition was accepted."),
    field("instances", Integer).default("1")
        .doc("Number of instances. 0 suspends the service."),
    field("gpus", Integer).default("0").section("resources")
        .doc("GPUs. Requires `--enable_features gpu_resources`, which new clusters have."),
    GPU_MODEL.section("resources"),
    GPU_MEMORY.section("resources"),
    CORES.section("resources"),
    CUSTOM_RESOURCES.section("resources"),
    field("backoffSeconds", Integer).default("1").in_place().section("failures")
        .doc("Initial delay before a failed instance is replaced."),
    field("maxLaunchDelaySeconds", Integer).default("300").in_place().section("failures")
        .doc("Maximum delay."),
    field("taskKillGracePeriodSeconds", Integer).if_omitted("the agent's default").in_place()
        .section("failures")
        .doc("Time between SIGTERM and SIGKILL."),
    field("cpus", Number).default("1").section("resources")
        .doc("CPU cores."),
    field("backoffFactor", Number).default("1.15").in_place().section("failures")
        .doc("Multiplier for the delay after each failure. At least 1."),
    field("mem", Megabytes).default("128").section("resources")
        .doc("Memory in MB."),
    field("disk", Megabytes).default("0").section("resources")
        .doc("Disk space in MB."),
    field("priority", Integer).default("0").extension()
        .doc("Within their role, instances with a higher value start first and are \
              [preempted](../operate/sharing.md#priority) last. The REST API ignores any value but a \
              32-bit integer."),
    field("daemon", Boolean).default("false").extension()
        .doc("Run one instance on every agent that satisfies the constraints. `instances` is then \
              ignored unless it is 0. Persistent volumes are not allowed."),
    field("autoscale", AUTOSCALE).extension().nested_section("autoscaling")
        .doc("Lets the scheduler [set `instances` according to the load](#autoscaling)."),
    field("stateful", Boolean).default("false").extension()
        .doc("Give each instance an [index and a name](../run/stateful.md) that survive its \
              replacement. At most 1,000 instances. It cannot be changed later."),
    field("shortNames", Boolean).if_omitted("unchanged; `true` for a new service").extension()
        .doc("On a network of its own, give instances the [short names](../run/stateful.md#host-names) \
              of their group."),
    field("files", List(&FILE)).if_omitted("empty").extension()
        .doc("[Configuration files](../run/files.md)."),
    field("preDeploy", PRE_DEPLOY).extension()
        .doc("A command that [must succeed](../run/releases.md#migrations) before a new version \
              gets instances."),
    field("routes", List(&ROUTE)).if_omitted("empty").extension().section("networks")
        .doc("At most 100 [public addresses](../run/discovery.md) at the load balancers. A change \
              replaces no instance."),
    field("requirePorts", Boolean).default("false").section("networks")
        .doc("Use each `port` in `portDefinitions` as the host port, instead of any free port."),
    field("tty", Boolean)
        .doc("Allocate a terminal."),
    field("env", Map(&ENV_VALUE)).if_omitted("empty")
        .doc("Environment variables. Each value is a string or `{secret: NAME}`."),
    field("labels", TEXT_MAP).if_omitted("empty").in_place()
        .doc("Metadata for users and external tools."),
    field("secrets", SECRETS).if_omitted("empty").section("secrets")
        .doc("The secrets that the service uses, each under a name of your choice."),
    field("constraints", CONSTRAINTS).if_omitted("empty").in_place().section("resources")
        .doc("At most 100 [placement constraints](#constraints), such as `[hostname, UNIQUE]`."),
    field("container", CONTAINER).nested_section("container")
        .doc("[Container](#container) to run in."),
    field("resourceLimits", RESOURCE_LIMITS).section("resources")
        .doc("Limits up to which an instance may exceed its requests."),
    field("executorResources", EXECUTOR_RESOURCES).section("resources")
        .doc("Stored and returned, but not added to the task's resources."),
    field("fetch", List(&FETCH)).if_omitted("empty").nested_section("fetch")
        .doc("[Files to download](#fetched-files) into the sandbox."),
    field("networks", List(&NETWORK)).if_omitted("the host network").section("networks")
        .doc("One host network, one bridge network, or container networks. Container type \
              `DOCKER` can join only one."),
    field("ipAddress", IP_ADDRESS).section("deprecated")
        .doc("Replaced by `networks`."),
    field("ports", List(&Integer)).section("deprecated")
        .doc("Replaced by `portDefinitions`."),
    field("portDefinitions", List(&PORT_DEFINITION)).if_omitted("one port").section("networks")
        .doc("Ports on the host network, at most 1,000. Use `[]` for none."),
    field("healthChecks", List(&HEALTH_CHECK)).if_omitted("empty").in_place()
        .nested_section("health-checks")
        .doc("At most 50 [health checks](#health-checks)."),
    field("readinessChecks", List(&READINESS_CHECK)).if_omitted("empty").in_place()
        .nested_section("readiness-checks")
        .doc("At most one [readiness check](#readiness-checks), which deployments wait for."),
    field("check", CHECK).in_place().nested_section("check")
        .doc("A [check](#report-only-check) whose result is only reported."),
    field("upgradeStrategy", UPGRADE_STRATEGY).if_omitted("both capacities 1").in_place()
        .nested_section("upgrade")
        .doc("How an update [replaces instances](#upgrade-strategy)."),
    field("unreachableStrategy", UNREACHABLE_STRATEGY).if_omitted("both times 0").in_place()
        .section("failures")
        .doc("How to handle an instance on an unreachable agent. `disabled` waits indefinitely."),
    field("residency", RESIDENCY).section("deprecated")
        .doc("Accepted, but a persistent volume alone is enough to pin an instance."),
    field("versionInfo", VERSION_INFO).if_omitted("set by the scheduler")
        .doc("Times of the last changes."),
    field("storeUrls", Unsupported).section("deprecated")
        .doc("Has no effect."),
    field("deployments", Status),
    field("images", Status),
    field("imageWarning", Status),
    field("lastTaskFailure", Status),
    field("readinessCheckResults", Status),
    field("release", Status),
    field("tasks", Status),
    field("taskStats", Status),
    field("tasksStats", Status),
    field("tasksHealthy", Status),
    field("tasksRunning", Status),
    field("tasksStaged", Status),
    field("tasksUnhealthy", Status),
    // Added by `tepui service show --json`.
    field("state", Status),
    field("versions", Status),
    field("balancers", Status),
    field("route_errors", Status),
    field("autoscale_status", Status),
]);

pub(super) const SECRETS: Type = Map(&SECRET);

#[rustfmt::skip]
const SECRET: Type = Object(&[
    field("source", Text).required()
        .doc("Name of the stored secret."),
]);

#[rustfmt::skip]
pub(super) const SECRET_REFERENCE: Type = Object(&[
    field("secret", Text).required()
        .doc("Name of an entry in `secrets`, whose value is used."),
]);

pub(super) const ENV_VALUE: Type = Choice(IsMap, &SECRET_REFERENCE, &Text);

#[rustfmt::skip]
pub(super) const RESOURCE_LIMITS: Type = Object(&[
    field("cpus", CPU_LIMIT)
        .doc("CPU cores. It cannot be less than the request."),
    field("mem", MEMORY_LIMIT)
        .doc("Memory in MB. It cannot be less than the request."),
]);

const CPU_LIMIT: Type = Choice(IsWord, &Word("unlimited"), &Number);

const MEMORY_LIMIT: Type = Choice(IsWord, &Word("unlimited"), &Megabytes);

#[rustfmt::skip]
pub(super) const EXECUTOR_RESOURCES: Type = Object(&[
    field("cpus", Number).default("0.1")
        .doc("CPU cores."),
    field("mem", Megabytes).default("32")
        .doc("Memory in MB, at least 32."),
    field("disk", Megabytes).default("10")
        .doc("Disk space in MB, at least 10."),
]);

#[rustfmt::skip]
pub(super) const FETCH: Type = Object(&[
    field("uri", Text).required()
        .doc("URI to download, at most 1,024 characters."),
    field("destPath", Text).if_omitted("the URI's last segment")
        .doc("File name in the sandbox."),
    field("extract", Boolean).default("true")
        .doc("Extract the file if it is an archive."),
    field("executable", Boolean).default("false")
        .doc("Make the file executable."),
    field("cache", Boolean).default("false")
        .doc("Download the file once per agent and user, through the [fetcher \
              cache](../run/fetcher.md#cache)."),
    field("outputFile", Unsupported)
        .doc("Has no effect. Use `destPath`."),
]);

#[rustfmt::skip]
pub(super) const NETWORK: Type = Object(&[
    field("mode", Text).default("container").one_of(&["container", "container/bridge", "host"])
        .doc("`container` is a named network with an IP address for each instance."),
    field("name", Text).if_omitted("`--default_network_name`")
        .doc("Name of the network, for mode `container` only."),
    field("labels", TEXT_MAP).if_omitted("empty")
        .doc("Labels for the network provider. They are not allowed in mode `host`."),
]);

#[rustfmt::skip]
const IP_ADDRESS: Type = Object(&[
    field("groups", TEXTS)
        .doc("Accepted and ignored."),
    field("networkName", Text)
        .doc("Name of the container network."),
    field("labels", TEXT_MAP).if_omitted("empty")
        .doc("Labels for the network provider."),
    field("discovery", DISCOVERY)
        .doc("Replaced by `container.portMappings`."),
]);

#[rustfmt::skip]
const DISCOVERY: Type = Object(&[
    field("ports", List(&DISCOVERY_PORT)).if_omitted("empty")
        .doc("Ports to advertise."),
]);

#[rustfmt::skip]
const DISCOVERY_PORT: Type = Object(&[
    field("number", Integer).default("0")
        .doc("Port inside the container."),
    field("name", Text).required()
        .doc("Name of the port."),
    field("protocol", Text).default("tcp").one_of(&["tcp", "udp", "udp,tcp"])
        .doc("Transport protocol."),
    field("labels", TEXT_MAP)
        .doc("Accepted and ignored."),
]);

#[rustfmt::skip]
const PORT_DEFINITION: Type = Object(&[
    field("port", Integer).default("0")
        .doc("Service port. With `requirePorts`, it is also the host port."),
    field("name", Text)
        .doc("Unique name of lowercase letters, digits and dashes."),
    field("protocol", Text).default("tcp").one_of(&["tcp", "udp", "udp,tcp"])
        .doc("Transport protocol."),
    field("labels", TEXT_MAP).if_omitted("empty")
        .doc("Labels for load balancers."),
]);

#[rustfmt::skip]
const PORT_MAPPING: Type = Object(&[
    field("containerPort", Integer).default("0")
        .doc("Port inside the container. 0 lets the scheduler choose."),
    field("hostPort", Integer).if_omitted("0 on a bridge, otherwise none")
        .doc("Port on the host. 0 selects any free port."),
    field("servicePort", Integer).default("0")
        .doc("Service port."),
    field("name", Text)
        .doc("Unique name of lowercase letters, digits and dashes."),
    field("protocol", Text).default("tcp").one_of(&["tcp", "udp", "udp,tcp"])
        .doc("Transport protocol."),
    field("labels", TEXT_MAP).if_omitted("empty")
        .doc("Labels for load balancers."),
    field("networkNames", TEXTS).if_omitted("all networks")
        .doc("Networks on which the port is reachable."),
]);

#[rustfmt::skip]
const CONTAINER: Type = Object(&[
    field("type", Text).default("DOCKER").one_of(&["MESOS", "DOCKER"])
        .doc("`DOCKER` requires an image. `MESOS` runs a process, or an image \
              [as Mesos does](images.md#settings-of-an-image)."),
    field("docker", DOCKER)
        .doc("The image and its options."),
    field("volumes", List(&VOLUME)).if_omitted("empty").nested_section("volumes")
        .doc("At most 100 [volumes](#volumes)."),
    field("portMappings", List(&PORT_MAPPING)).if_omitted("one port")
        .nested_section("port-mappings")
        .doc("[Ports](#networks-and-ports) on bridge and container networks, at most 1,000."),
    field("linuxInfo", LINUX_INFO)
        .doc("Linux settings. Type `MESOS` only."),
    field("appc", Unsupported).section("deprecated")
        .doc("Has no effect."),
]);

#[rustfmt::skip]
const DOCKER: Type = Object(&[
    field("image", Text).required()
        .doc("Image name."),
    field("network", Text).section("deprecated").one_of(&["BRIDGE", "HOST", "NONE", "USER"])
        .doc("Replaced by `networks`."),
    field("forcePullImage", Boolean).default("false")
        .doc("Pull the image before every launch."),
    field("privileged", Boolean).default("false")
        .doc("Run a privileged container. Type `DOCKER` only."),
    field("parameters", KEY_VALUE_PAIRS).if_omitted("empty").collapsed()
        .doc("[Options of `docker run`](docker-parameters.md). Each is `{key, value}`."),
    field("pullConfig", SECRET_REFERENCE)
        .doc("Secret with registry credentials. Type `MESOS` only."),
    field("credential", CREDENTIAL).section("deprecated").collapsed()
        .doc("Rejected; use `pullConfig` instead."),
    field("portMappings", List(&PORT_MAPPING)).section("deprecated").collapsed()
        .doc("Replaced by `container.portMappings`."),
]);

#[rustfmt::skip]
const CREDENTIAL: Type = Object(&[
    field("principal", Text).required()
        .doc("User name at the registry."),
    field("secret", Text)
        .doc("Password at the registry."),
]);

#[rustfmt::skip]
pub(super) const LINUX_INFO: Type = Object(&[
    field("seccomp", SECCOMP)
        .doc("Either `profileName` or `unconfined: true`."),
    field("ipcInfo", IPC_INFO)
        .doc("IPC namespace and shared memory."),
]);

#[rustfmt::skip]
const SECCOMP: Type = Object(&[
    field("profileName", Text)
        .doc("Name of a seccomp profile on the agent."),
    field("unconfined", Boolean).default("false")
        .doc("Run without a profile."),
]);

#[rustfmt::skip]
const IPC_INFO: Type = Object(&[
    field("mode", Text).required().one_of(&["PRIVATE", "SHARE_PARENT"])
        .doc("Whether the container has its own IPC namespace."),
    field("shmSize", Megabytes)
        .doc("Size of `/dev/shm` in whole MB, with `PRIVATE` only."),
]);

#[rustfmt::skip]
const VOLUME: Type = Object(&[
    field("containerPath", Text).required()
        .doc("Mount point. For a persistent volume, it is a directory name in the sandbox or an \
              [absolute path](../run/volumes.md)."),
    field("hostPath", Text)
        .doc("Path on the agent's host."),
    field("mode", Text).if_omitted("required, except for secrets").one_of(&["RO", "RW"])
        .doc("Read-only or writable. A persistent volume must be `RW`."),
    field("secret", Text)
        .doc("Name of a [secret](#secrets) to provide as a file."),
    field("persistent", PERSISTENT_VOLUME)
        .doc("Reserved disk space that outlives the task."),
    field("external", EXTERNAL_VOLUME)
        .doc("A volume of a storage provider."),
]);

#[rustfmt::skip]
pub(super) const PERSISTENT_VOLUME: Type = Object(&[
    field("type", Text).default("root").one_of(&["root", "path", "mount"])
        .doc("Disk type."),
    field("profileName", Text)
        .doc("Disk profile."),
    field("size", Megabytes).required()
        .doc("Size in whole MB."),
    field("maxSize", Megabytes)
        .doc("Largest acceptable `mount` disk, in whole MB."),
    field("constraints", CONSTRAINTS).if_omitted("empty")
        .doc("`[path, LIKE, REGEX]` or `[path, UNLIKE, REGEX]`, for types `path` and `mount`."),
    field("backup", BACKUP).extension()
        .doc("[Backs up](../run/volume-backups.md) the volumes of each instance to the archive."),
]);

#[rustfmt::skip]
const BACKUP: Type = Object(&[
    field("schedule", Text).required()
        .doc("A cron expression in UTC, such as `0 3 * * *` or `@hourly`."),
    field("keep", Integer).default("7")
        .doc("How many backups of each instance are kept, up to 1,000."),
    field("command", Text)
        .doc("A shell command to run in the instance first. Without it, the instance is frozen briefly."),
]);

#[rustfmt::skip]
pub(super) const EXTERNAL_VOLUME: Type = Object(&[
    field("name", Text).if_omitted("required in `external`")
        .doc("Name of the volume."),
    field("provider", Text).if_omitted("required in `external`")
        .doc("`dvdi` for a Docker volume driver. `csi` is accepted, but every task fails, \
              because CSI plugins are not supported."),
    field("size", Integer)
        .doc("Size of the volume."),
    field("shared", Boolean).default("false")
        .doc("Allow more than one instance to use the volume."),
    field("options", VOLUME_OPTIONS).if_omitted("empty").collapsed()
        .doc("Driver options. `dvdi/driver` selects the driver."),
]);

const VOLUME_OPTIONS: Type = Choice(HasKey(&["capability"]), &CSI_OPTIONS, &TEXT_MAP);

#[rustfmt::skip]
const CSI_OPTIONS: Type = Object(&[
    field("pluginName", Text).required()
        .doc("Name of the CSI plugin."),
    field("capability", CSI_CAPABILITY).required()
        .doc("How the volume is accessed."),
    field("nodeStageSecret", TEXT_MAP).if_omitted("empty")
        .doc("Names of the secrets for staging the volume."),
    field("nodePublishSecret", TEXT_MAP).if_omitted("empty")
        .doc("Names of the secrets for publishing the volume."),
    field("volumeContext", TEXT_MAP).if_omitted("empty")
        .doc("Context to pass to the plugin."),
]);

#[rustfmt::skip]
const CSI_CAPABILITY: Type = Object(&[
    field("accessMode", Text).required()
        .one_of(&[
            "SINGLE_NODE_WRITER",
            "SINGLE_NODE_READER_ONLY",
            "MULTI_NODE_READER_ONLY",
            "MULTI_NODE_SINGLE_WRITER",
            "MULTI_NODE_MULTI_WRITER",
        ])
        .doc("How many hosts may read and write."),
    field("accessType", Text).required().one_of(&["block", "mount"])
        .doc("Block device or file system."),
    field("fsType", Text)
        .doc("File system type."),
    field("mountFlags", TEXTS).if_omitted("empty")
        .doc("Mount options."),
]);

#[rustfmt::skip]
const HEALTH_CHECK: Type = Object(&[
    field("protocol", Text).default("HTTP")
        .one_of(&["HTTP", "HTTPS", "TCP", "COMMAND", "MESOS_TCP", "MESOS_HTTP", "MESOS_HTTPS"])
        .doc("At most one check may use a `MESOS_` protocol."),
    field("path", Text).if_omitted("`/`")
        .doc("Request path; a missing leading `/` is added. Statuses from 200 to 399 pass. HTTPS \
              certificates are not verified."),
    field("ipProtocol", Text).default("IPv4").one_of(&["IPv4", "IPv6"])
        .doc("`IPv6` requires a `MESOS_` protocol and container type `DOCKER`."),
    field("command", HEALTH_COMMAND)
        .doc("Required for the protocol `COMMAND`."),
    field("port", Integer)
        .doc("Port number to use instead of `portIndex`. For `HTTP`, `HTTPS` and `TCP` it is a \
              port of the host (of the task, on a container network)."),
    field("portIndex", Integer).if_omitted("`0`")
        .doc("Index into the port definitions or port mappings."),
    field("gracePeriodSeconds", Integer).default("300")
        .doc("Failures are ignored for this long after the start, or until the first success."),
    field("intervalSeconds", Integer).default("60")
        .doc("Time between checks."),
    field("timeoutSeconds", Integer).default("20")
        .doc("Time after which a check fails."),
    field("delaySeconds", Integer).default("15")
        .doc("Time before the first check, for `COMMAND` and the `MESOS_` protocols."),
    field("maxConsecutiveFailures", Integer).default("3")
        .doc("Failure limit. 0 means that the instance is never killed."),
    field("ignoreHttp1xx", Boolean)
        .doc("Accepted and ignored. Responses always show `false`."),
]);

#[rustfmt::skip]
const HEALTH_COMMAND: Type = Object(&[
    field("value", Command).required()
        .doc("Shell command to run inside the container. Exit status 0 passes."),
]);

#[rustfmt::skip]
const READINESS_CHECK: Type = Object(&[
    field("name", Text).default("readinessCheck")
        .doc("Name shown in the results."),
    field("protocol", Text).default("HTTP").one_of(&["HTTP", "HTTPS"])
        .doc("URL scheme."),
    field("path", Text).default("/")
        .doc("Request path."),
    field("portName", Text).default("http-api")
        .doc("Name of one of the service's ports."),
    field("intervalSeconds", Integer).default("30")
        .doc("Time between checks."),
    field("timeoutSeconds", Integer).default("10")
        .doc("Timeout. It must be less than the interval."),
    field("httpStatusCodesForReady", List(&Integer)).default("[200]")
        .doc("Statuses that mean ready."),
    field("preserveLastResponse", Boolean).default("false")
        .doc("Show the last response, up to 4,096 bytes, with the deployment."),
]);

#[rustfmt::skip]
const CHECK: Type = Object(&[
    field("http", HTTP_CHECK)
        .doc("Report the status of an HTTP response."),
    field("tcp", TCP_CHECK)
        .doc("Report whether a connection succeeds."),
    field("exec", EXEC_CHECK)
        .doc("Report the exit status of a command."),
    field("intervalSeconds", Integer).default("60")
        .doc("Time between checks."),
    field("timeoutSeconds", Integer).default("20")
        .doc("Timeout."),
    field("delaySeconds", Integer).default("15")
        .doc("Time before the first check."),
]);

#[rustfmt::skip]
const TCP_CHECK: Type = Object(&[
    field("port", Integer)
        .doc("Port number to use instead of `portIndex`."),
    field("portIndex", Integer)
        .doc("Index into the port definitions or port mappings."),
]);

#[rustfmt::skip]
pub(super) const EXEC_CHECK: Type = Object(&[
    field("command", CHECK_COMMAND).required()
        .doc("Either `shell` or `argv`."),
]);

#[rustfmt::skip]
const HTTP_CHECK: Type = Object(&[
    field("port", Integer)
        .doc("Port number to use instead of `portIndex`."),
    field("portIndex", Integer)
        .doc("Index into the port definitions or port mappings."),
    field("path", Text)
        .doc("Request path."),
    field("scheme", Text).default("HTTP").one_of(&["HTTP"])
        .doc("Only plain HTTP is supported."),
]);

#[rustfmt::skip]
pub(super) const CHECK_COMMAND: Type = Object(&[
    field("shell", Command)
        .doc("Shell command."),
    field("argv", TEXTS)
        .doc("Program and arguments, run without a shell."),
]);

#[rustfmt::skip]
pub(crate) const AUTOSCALE: Type = Object(&[
    field("min", Integer).default("1")
        .doc("The lowest instance count. It can be 0 only with `metric`."),
    field("max", Integer).required()
        .doc("The highest instance count."),
    field("cpuPercent", Number)
        .doc("Target CPU usage, in percent of `cpus`. For a pod, usage and request are the sums \
              over its containers."),
    field("memPercent", Number)
        .doc("Target memory usage, in percent of `mem`."),
    field("requestsPerSecond", Number)
        .doc("Target request rate at the [load \
              balancers](../operate/load-balancer.md#request-rates). A TCP port counts \
              connections."),
    field("metric", URL_METRIC)
        .doc("A load figure that is read from a URL."),
    field("stabilizationSeconds", Integer).default("300")
        .doc("How long the load must stay low before instances are removed. At most 86,400."),
]);

#[rustfmt::skip]
pub(crate) const URL_METRIC: Type = Object(&[
    field("url", Text).required()
        .doc("An HTTP or HTTPS URL that returns [a number for the whole \
              service](../run/service-autoscaling.md#scale-on-a-url)."),
    field("jsonPointer", Text)
        .doc("The number's place in a JSON response, such as `/queue/length`."),
    field("target", Number).required()
        .doc("The share of that number that one instance handles."),
]);

#[rustfmt::skip]
pub(crate) const UPGRADE_STRATEGY: Type = Object(&[
    field("minimumHealthCapacity", Number).if_omitted("`1`")
        .doc("Fraction of `instances` that must stay healthy during an update. From 0 to 1."),
    field("maximumOverCapacity", Number).if_omitted("`1`")
        .doc("Maximum surge, as a fraction of `instances`. From 0 to 1."),
    field("deadlineSeconds", Integer).extension()
        .doc("Roll back a deployment that takes longer. At least 1."),
    field("maxFailures", Integer).extension()
        .doc("Roll back a deployment once more than this many new instances have failed."),
    field("minReadySeconds", Integer).if_omitted("`--min_ready_seconds` (3)").extension()
        .doc("How long a new instance without health or readiness checks must run before it \
              replaces an old one. First starts and scaling do not wait."),
    field("canary", CANARY).extension()
        .doc("Try a new version [beside the old one](../run/releases.md#canaries) first."),
    field("inPlace", Boolean).default("false").extension()
        .doc("[Keep the running instances](#changes-that-replace-instances) when a change does \
              not affect their processes."),
]);

/// The scheduler takes any string for `disabled`, even `enabled`.
pub(super) const UNREACHABLE_STRATEGY: Type =
    Choice(IsMap, &UNREACHABLE_TIMEOUTS, &Word("disabled"));

#[rustfmt::skip]
const UNREACHABLE_TIMEOUTS: Type = Object(&[
    field("inactiveAfterSeconds", Integer).default("0")
        .doc("Time until a replacement is launched. It cannot exceed `expungeAfterSeconds`."),
    field("expungeAfterSeconds", Integer).default("0")
        .doc("Time until the instance is removed. Unless this is 0, a task that comes back later is stopped once its replacement is ready."),
]);

#[rustfmt::skip]
const RESIDENCY: Type = Object(&[
    field("relaunchEscalationTimeoutSeconds", Integer)
        .doc("Accepted and ignored."),
    field("taskLostBehavior", Text).one_of(&["WAIT_FOREVER", "RELAUNCH_AFTER_TIMEOUT"])
        .doc("Accepted and ignored."),
]);

#[rustfmt::skip]
const VERSION_INFO: Type = Object(&[
    field("lastScalingAt", Text).required()
        .doc("Time of the last scaling."),
    field("lastConfigChangeAt", Text).required()
        .doc("Time of the last configuration change."),
]);
