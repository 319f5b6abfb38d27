//! What happens to the keys of a service that need no code of their own.

/// The treatment of a key.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Key {
    /// Another module reads it.
    Translated,
    /// Each of its values becomes this option of `docker run`.
    Parameter(&'static str),
    /// If it is true, it becomes this option.
    Switch(&'static str),
    /// It causes a warning with this reason.
    Ignored(&'static str),
    /// It causes an error with this alternative.
    Refused(&'static str),
}

use Key::{Ignored, Parameter, Refused, Switch, Translated};

const OWN_DNS: Key =
    Ignored("the cluster's DNS answers, and passes other names on to the hosts' servers");
const OWN_CPU: Key = Ignored("set deploy.resources instead");
const OWN_MEMORY: Key = Ignored("set the memory in deploy.resources instead");
const AS_POD: Key = Refused("write services that must run together as a pod");
const ONLY_LOCAL: Key = Ignored("it applies only to Compose's own commands");
const ONLY_WINDOWS: Key = Ignored("it applies only to Windows");

#[rustfmt::skip]
pub(crate) const KEYS: &[(&str, Key)] = &[
    ("annotations", Ignored("use labels")),
    ("attach", ONLY_LOCAL),
    ("blkio_config", Refused("set the options device-read-bps and so on in x-tepui.container.docker.parameters")),
    ("build", Translated),
    ("cap_add", Parameter("cap-add")),
    ("cap_drop", Parameter("cap-drop")),
    ("cgroup", Parameter("cgroupns")),
    ("cgroup_parent", Ignored("the agent manages the cgroups")),
    ("command", Translated),
    ("configs", Translated),
    ("container_name", Translated),
    ("cpu_count", ONLY_WINDOWS),
    ("cpu_percent", ONLY_WINDOWS),
    ("cpu_period", OWN_CPU),
    ("cpu_quota", OWN_CPU),
    ("cpu_rt_period", Parameter("cpu-rt-period")),
    ("cpu_rt_runtime", Parameter("cpu-rt-runtime")),
    ("cpu_shares", OWN_CPU),
    ("cpus", Translated),
    ("cpuset", Parameter("cpuset-cpus")),
    ("credential_spec", ONLY_WINDOWS),
    ("depends_on", Translated),
    ("deploy", Translated),
    ("develop", ONLY_LOCAL),
    ("device_cgroup_rules", Parameter("device-cgroup-rule")),
    ("devices", Parameter("device")),
    ("dns", OWN_DNS),
    ("dns_opt", OWN_DNS),
    ("dns_search", OWN_DNS),
    ("domainname", Ignored("a service's names end in the cluster's domain")),
    ("entrypoint", Translated),
    ("env_file", Translated),
    ("environment", Translated),
    ("expose", Translated),
    ("extends", Refused("use an anchor or a second -f, or apply the output of `docker compose config`")),
    ("external_links", Refused("use the other service's full name, on a network in x-tepui.networks")),
    ("extra_hosts", Translated),
    ("gpus", Translated),
    ("group_add", Parameter("group-add")),
    ("healthcheck", Translated),
    ("hostname", Parameter("hostname")),
    ("image", Translated),
    ("init", Switch("init")),
    ("ipc", Translated),
    ("isolation", ONLY_WINDOWS),
    ("label_file", Refused("list them under labels")),
    ("labels", Translated),
    ("links", Translated),
    ("logging", Ignored("`tepui logs` has the output")),
    ("mac_address", Ignored("an instance gets a new one at each start")),
    ("mem_limit", Translated),
    ("mem_reservation", Translated),
    ("mem_swappiness", OWN_MEMORY),
    ("memswap_limit", OWN_MEMORY),
    ("models", Refused("run the model's server as a service")),
    ("network_mode", Translated),
    ("networks", Translated),
    ("oom_kill_disable", Switch("oom-kill-disable")),
    ("oom_score_adj", Parameter("oom-score-adj")),
    ("pid", Translated),
    ("pids_limit", Parameter("pids-limit")),
    ("platform", Ignored("a host pulls the image for its own platform; choose hosts with x-tepui.constraints")),
    ("ports", Translated),
    ("post_start", Refused("run it from the service's command, or as x-tepui.preDeploy")),
    ("pre_stop", Refused("handle the stop signal in the service's command")),
    ("privileged", Translated),
    ("profiles", Translated),
    ("provider", Refused("create that resource yourself, and pass its address in environment")),
    ("pull_policy", Translated),
    ("read_only", Switch("read-only")),
    ("restart", Translated),
    ("runtime", Parameter("runtime")),
    ("scale", Translated),
    ("secrets", Translated),
    ("security_opt", Parameter("security-opt")),
    ("shm_size", Parameter("shm-size")),
    ("stdin_open", Ignored("a service has no input; use `tepui exec`")),
    ("stop_grace_period", Translated),
    ("stop_signal", Parameter("stop-signal")),
    ("storage_opt", Ignored("set x-tepui.disk")),
    ("sysctls", Translated),
    ("tmpfs", Parameter("tmpfs")),
    ("tty", Switch("tty")),
    ("ulimits", Translated),
    ("use_api_socket", Refused("mount /var/run/docker.sock")),
    ("user", Parameter("user")),
    ("userns_mode", Parameter("userns")),
    ("uts", Parameter("uts")),
    ("volumes", Translated),
    ("volumes_from", AS_POD),
    ("working_dir", Parameter("workdir")),
    ("x-tepui", Translated),
];
