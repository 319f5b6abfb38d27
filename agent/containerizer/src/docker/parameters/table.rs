//! Every option of `docker run`, and whether tasks support it.

/// How a parameter is handled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ParameterSupport {
    /// Passed to the engine or implemented by the agent.
    Supported,
    /// Accepted without effect. Holds the accepted values (empty for any) and the reason.
    Ignored(&'static [&'static str], &'static str),
    /// Fails the task with the given reason.
    Rejected(&'static str),
}

/// An option of `docker run`.
#[derive(Clone, Copy, Debug)]
pub struct ParameterSpec {
    /// The canonical name, followed by its aliases.
    pub names: &'static [&'static str],
    /// A valid example value.
    pub example: &'static str,
    /// How the option is handled.
    pub support: ParameterSupport,
}

const fn supported(names: &'static [&'static str], example: &'static str) -> ParameterSpec {
    ParameterSpec {
        names,
        example,
        support: ParameterSupport::Supported,
    }
}

const fn ignored(
    name: &'static [&'static str],
    example: &'static str,
    values: &'static [&'static str],
    reason: &'static str,
) -> ParameterSpec {
    ParameterSpec {
        names: name,
        example,
        support: ParameterSupport::Ignored(values, reason),
    }
}

const fn rejected(name: &'static [&'static str], reason: &'static str) -> ParameterSpec {
    ParameterSpec {
        names: name,
        example: "x",
        support: ParameterSupport::Rejected(reason),
    }
}

/// All options, sorted by name.
pub const TABLE: &[ParameterSpec] = &[
    supported(&["add-host"], "db:10.0.0.1"),
    supported(&["annotation"], "key=value"),
    supported(&["attach", "a"], "stdout"),
    supported(&["blkio-weight"], "500"),
    supported(&["blkio-weight-device"], "/dev/sda:500"),
    supported(&["cap-add"], "SYS_ADMIN"),
    supported(&["cap-drop"], "ALL"),
    supported(&["cgroup-parent"], "batch"),
    supported(&["cgroupns"], "private"),
    rejected(
        &["cidfile"],
        "it would write a file on the agent's host; TASK_RUNNING has the container ID in `data`",
    ),
    supported(&["cpu-period"], "50000"),
    supported(&["cpu-quota"], "25000"),
    supported(&["cpu-rt-period"], "1000000"),
    supported(&["cpu-rt-runtime"], "950000"),
    supported(&["cpu-shares", "c"], "512"),
    supported(&["cpus"], "1.5"),
    supported(&["cpuset-cpus"], "0-3"),
    supported(&["cpuset-mems"], "0,1"),
    ignored(
        &["detach", "d"],
        "false",
        &["false"],
        "a task runs as long as its container, so true is rejected",
    ),
    ignored(
        &["detach-keys"],
        "ctrl-x",
        &[],
        "a task has no interactive input",
    ),
    supported(&["device"], "/dev/fuse:/dev/fuse:rw"),
    supported(&["device-cgroup-rule"], "c 1:3 rwm"),
    supported(&["device-read-bps"], "/dev/sda:10mb"),
    supported(&["device-read-iops"], "/dev/sda:1000"),
    supported(&["device-write-bps"], "/dev/sda:10mb"),
    supported(&["device-write-iops"], "/dev/sda:1000"),
    ignored(
        &["disable-content-trust"],
        "true",
        &["true"],
        "image signatures are not verified, so false is rejected",
    ),
    supported(&["dns"], "10.0.0.2"),
    supported(&["dns-option", "dns-opt"], "ndots:2"),
    supported(&["dns-search"], "example.org"),
    supported(&["domainname"], "example.org"),
    supported(&["entrypoint"], "/entry"),
    supported(&["env", "e"], "NAME=value"),
    supported(&["env-file"], "vars.env"),
    supported(&["expose"], "8080-8081/tcp"),
    supported(&["gpus"], "all"),
    supported(&["group-add"], "audio"),
    supported(&["health-cmd"], "curl localhost"),
    supported(&["health-interval"], "30s"),
    supported(&["health-retries"], "3"),
    supported(&["health-start-interval"], "5s"),
    supported(&["health-start-period"], "1m"),
    supported(&["health-timeout"], "10s"),
    supported(&["hostname", "h"], "web"),
    supported(&["init"], "true"),
    ignored(
        &["interactive", "i"],
        "true",
        &["true", "false"],
        "a task's standard input is empty either way",
    ),
    supported(&["ip"], "172.30.0.5"),
    supported(&["ip6"], "2001:db8::33"),
    supported(&["ipc"], "host"),
    ignored(
        &["isolation"],
        "default",
        &["default"],
        "Linux supports only the default isolation",
    ),
    supported(&["kernel-memory"], "64m"),
    supported(&["label", "l"], "key=value"),
    supported(&["label-file"], "labels"),
    supported(&["link"], "db:db"),
    supported(&["link-local-ip"], "169.254.34.68"),
    supported(&["log-driver"], "syslog"),
    supported(&["log-opt"], "max-size=50m"),
    supported(&["mac-address"], "92:d0:c6:0a:29:33"),
    supported(&["memory", "m"], "1g"),
    supported(&["memory-reservation"], "512m"),
    supported(&["memory-swap"], "-1"),
    supported(&["memory-swappiness"], "10"),
    supported(&["mount"], "type=tmpfs,target=/run"),
    rejected(&["name"], "the agent identifies its containers by name"),
    supported(&["network", "net"], "backend"),
    supported(&["network-alias", "net-alias"], "web"),
    supported(&["no-healthcheck"], "true"),
    supported(&["oom-kill-disable"], "true"),
    supported(&["oom-score-adj"], "500"),
    supported(&["pid"], "host"),
    supported(&["pids-limit"], "100"),
    supported(&["platform"], "linux/amd64"),
    supported(&["privileged"], "true"),
    supported(&["publish", "p"], "127.0.0.1:8080:80/tcp"),
    supported(&["publish-all", "P"], "true"),
    supported(&["pull"], "always"),
    ignored(
        &["quiet", "q"],
        "true",
        &["true", "false"],
        "pull progress is never shown",
    ),
    supported(&["read-only"], "true"),
    supported(&["restart"], "on-failure:3"),
    supported(&["rm"], "true"),
    supported(&["runtime"], "runc"),
    supported(&["security-opt"], "no-new-privileges"),
    supported(&["shm-size"], "128m"),
    ignored(
        &["sig-proxy"],
        "true",
        &["true", "false"],
        "signals are sent only when the task is killed",
    ),
    supported(&["stop-signal"], "SIGINT"),
    supported(&["stop-timeout"], "20"),
    supported(&["storage-opt"], "size=10G"),
    supported(&["sysctl"], "net.core.somaxconn=1024"),
    supported(&["tmpfs"], "/run:size=64m"),
    supported(&["tty", "t"], "true"),
    supported(&["ulimit"], "nofile=1024:2048"),
    rejected(
        &["use-api-socket"],
        "it would give the agent's credentials to the task; mount the socket as a volume instead",
    ),
    supported(&["user", "u"], "1000:1000"),
    supported(&["userns"], "host"),
    supported(&["uts"], "host"),
    supported(&["volume", "v"], "/srv:/data:ro"),
    supported(&["volume-driver"], "nfs"),
    supported(&["volumes-from"], "other:ro"),
    supported(&["workdir", "w"], "/app"),
];

/// Returns the table entry for an option name or alias.
pub fn find(name: &str) -> Option<&'static ParameterSpec> {
    TABLE.iter().find(|it| it.names.contains(&name))
}
