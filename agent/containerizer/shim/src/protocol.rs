//! The protocol between agent and shim, version 1. The file formats are frozen: a shim outlives the
//! agent that started it, so later agent releases must still be able to read them.
//!
//! # Spec: agent to shim, before the task starts
//!
//! A sequence of NUL-terminated records, so that values need no quoting. The first is
//! `tepui-shim 1` and the last is `end`; a spec without it is truncated and is rejected. The
//! records in between are `key=value`. Unknown keys are rejected, so that an older shim never
//! starts a task without one of its restrictions.
//!
//! | key | value |
//! |---|---|
//! | `program` | program to execute; looked up in the task's `PATH` if it contains no `/` |
//! | `arg` | repeated: the argument vector, starting with `argv[0]` |
//! | `word` | repeated: an argument vector that is executed instead of the shell where possible |
//! | `env` | repeated: `NAME=value` |
//! | `cwd` | working directory |
//! | `image_cwd` | the command runs in an image, and this replaces `cwd` |
//! | `rootfs` | a directory with the `upper` and `work` of an overlay that becomes the root; without `shm`, the task gets its own IPC namespace |
//! | `shm_bytes` | the size of that namespace's `/dev/shm`; 64 MiB by default |
//! | `layer` | repeated: a lower directory of the overlay, topmost first |
//! | `id_map` | `uid:gid:first`: the command runs in a user namespace, new with `rootfs` and otherwise that of `join`. Root there is `uid:gid`, and the IDs up to 65535 are added to `first`. `user` and `group` still have the host's numbers. |
//! | `map_layers` | `1`: the layers have the IDs of that namespace, and need idmapped mounts |
//! | `stop_signal` | a kill request sends this number to the main process, and SIGTERM to the others after its exit |
//! | `image_volume` | repeated: a directory of the image that is created if necessary, and stays writable |
//! | `own_image_volumes` | `1`: these directories belong to `user` |
//! | `tmpfs`, `to` | two records per tmpfs in an image: its mount options, and its path |
//! | `read_only_root` | `1`: the image is read-only |
//! | `device`, `to` | two records per device node of the host that an image gets, and its path there |
//! | `hook` | repeated: a program that prepares the image; see [`hooks`](crate::hooks) |
//! | `hook_seconds`, `hook_arg`, `hook_env` | the timeout, and repeated the arguments and variables, of the last `hook` |
//! | `hook_bundle` | a directory with the hooks' `state.json`, and the mount point `rootfs` |
//! | `sysctl`, `to` | two records per setting of `net_namespace`: a path below `/proc/sys`, and its value |
//! | `log_dir` | directory of the files `stdout` and `stderr` (the sandbox) |
//! | `log_bytes`, `log_rotated` | size at which a file is rotated; number of rotated files to keep |
//! | `user` | `uid:gid`; defaults to the shim's user |
//! | `group` | repeated: a supplementary group |
//! | `cgroup` | repeated: a file to which the task writes `0` to join a cgroup |
//! | `cgroup_folder` | the task's cgroup v2 directory, for `CLONE_INTO_CGROUP` |
//! | `cgroup_kill` | the `cgroup.kill` file of that cgroup |
//! | `cgroup_view`, `to` | two records per hierarchy: the task's cgroup directory, and the mount point that it replaces |
//! | `mount_namespace` | `1`: the task gets its own mount namespace |
//! | `pid_namespace` | `1`: the task gets its own pid namespace, with the shim as init |
//! | `bind`, `from`, `to` | three records per bind mount: `rw` or `ro`, source path, target path |
//! | `resolv_conf` | a file of the agent that is mounted read-only at `/etc/resolv.conf` |
//! | `hosts_file`, `hostname_file` | the same for `/etc/hosts` and, if it exists, `/etc/hostname` |
//! | `net_namespace` | a pinned network namespace that the task joins; `/sys` then shows its interfaces |
//! | `hostname` | the task gets its own UTS namespace with this host name |
//! | `ipc_namespace` | a pinned IPC namespace that the task joins |
//! | `shm` | a directory that is mounted at `/dev/shm` |
//! | `bounding_capabilities`, `ambient_capabilities` | the kernel's bit masks, in decimal |
//! | `seccomp` | a BPF program; 16 hexadecimal digits for each `code`, `jt`, `jf` and `k` |
//! | `no_new_privs` | `1`: setuid bits and file capabilities have no effect |
//! | `beneath` | repeated: a task-writable directory; bind mounts follow no symlinks below it |
//! | `harmless` | repeated: a directory that is mounted `nosuid` and `nodev` for non-root tasks |
//! | `rlimit` | repeated: `resource:soft:hard`, as the kernel's numbers |
//! | `oom_score_adj` | number |
//! | `grace_ms` | kill grace period when the shim receives a plain SIGTERM |
//! | `completion_ms` | maximum run time, after which the task is killed |
//! | `chunk` | `first:last:ms`: the program runs for these indexes in turn, until one takes that long; see [`chunk`](crate::chunk) |
//! | `chunk_dir`, `chunk_output`, `chunk_env` | the directory for their results; repeated, a pattern of results in `image_cwd`; repeated, `INDEX:NAME=value` |
//! | `tty` | `rows:columns` of a terminal for the task; all output then goes to `stdout` |
//! | `open_stdin` | `1`: standard input is a pipe, not `/dev/null`; a terminal ends lines with CRLF |
//! | `join`, `started` | `exec` and `session`: pid and start time of the process whose namespaces are entered |
//! | `other_user` | `session` only, `1`: the task must not gain the rights of `user` |
//!
//! A forked shim receives the spec over its socket (see [`fork_server`](crate::fork_server)), so
//! that secrets are never written to a file.
//!
//! # Reply: shim to agent, once
//!
//! Either `started <pid of the task>` followed by the lines of `state`, or `failed <text>`. An
//! agent that is connected by a socket also receives a pidfd of the shim.
//!
//! # `state`: shim to agent, before the task runs
//!
//! The lines `version=1`, `shim=<pid> <start>`, `task=<pid> <start>` and `started_ms=<milliseconds
//! since the epoch>`. Shims of older releases also write `init=<pid>
//! <start>`. `<start>` is field 22 of `/proc/<pid>/stat` and guards against pid reuse. The file is
//! renamed into place through the path of the directory shown on the shim's command line. An agent
//! that finds no `state` can therefore prevent one from appearing by moving the directory away.
//!
//! # `control`: agent to shim, at any time
//!
//! One line, `kill <grace in ms>`. The agent renames the file into place and sends SIGUSR1 to the
//! shim. The first request sends SIGTERM to every process of the task; later ones can only shorten
//! the grace period. The task ends when its last process exits or the grace period expires.
//!
//! # `socket`: agent to shim, at any time
//!
//! A datagram socket; shims of older releases have none. The first two requests carry a packet
//! socket, on which the shim replies `file` with a descriptor, if it has one to give.
//!
//! | request | effect |
//! |---|---|
//! | `environment` | returns a file with the task's variables, each terminated by NUL |
//! | `stdin` | returns the task's terminal, or the pipe to its standard input |
//! | `close` | closes the shim's end of that pipe |
//! | `resize <rows> <columns>` | resizes the terminal |
//!
//! # Sessions
//!
//! `tepui-shim session` receives a spec on its packet socket. It replies `failed <text>`, or `file`
//! three times, with the agent's ends of stdin, stdout and stderr. It then takes `resize` and
//! `signal <number>`, and sends `status <wait status>` when the command exits. `release` ends the
//! session and leaves background processes to the task; hanging up before the shim has exited kills
//! them.
//!
//! # `chunk`: task to agent, before each index
//!
//! One line, `<index> <its start in milliseconds since the epoch> <state>`, with padding. The state is
//! `last` if no further index will start, and otherwise `open`. The line is overwritten in place.
//!
//! # `exit`: shim to agent, at the end
//!
//! The lines `version=1`, `status=<wait status from waitpid>` (or `failed=<text>` if the task could
//! not be executed), `killed=0|1`, `completion=0|1` and `finished_ms=<since the epoch>`, possibly
//! followed by empty lines. The shim renames the file into place and then exits; the agent waits
//! for that exit. Disk space for the file is reserved as `exit.tmp` before the task runs.
//! With `status`, newer shims also write `max_rss_bytes` and `cpu_ms`, from `getrusage`. Agents
//! ignore the keys that they do not know.
//!
//! None of these files is fsynced: after a reboot the agent knows that its tasks are gone without
//! reading any of them.

use crate::{chunk::Chunk, hooks::Hook, user_namespace::IdMap};
use std::ffi::CStr;

/// First record of a spec.
const HEADER: &[u8] = b"tepui-shim 1";

/// A bind mount of a directory or file.
pub struct BindMount<'a> {
    pub read_only: bool,
    pub from: &'a CStr,
    pub to: &'a CStr,
}

/// A limit for `setrlimit`.
pub struct Rlimit {
    pub resource: u32,
    pub soft: u64,
    pub hard: u64,
}

/// A parsed spec. All strings are borrowed from the input, including their NUL terminators.
#[derive(Default)]
pub struct ShimSpec<'a> {
    /// If not empty, a program and its arguments that can be executed directly instead of
    /// `program`, the shell.
    pub direct_argv: Vec<&'a CStr>,
    pub program: Option<&'a CStr>,
    pub args: Vec<&'a CStr>,
    pub env: Vec<&'a CStr>,
    pub cwd: Option<&'a CStr>,
    pub image_cwd: Option<&'a CStr>,
    pub rootfs: Option<&'a CStr>,
    pub shm_bytes: Option<u64>,
    pub layers: Vec<&'a CStr>,
    pub id_map: Option<IdMap>,
    pub maps_layers: bool,
    pub stop_signal: Option<i32>,
    pub image_volumes: Vec<&'a CStr>,
    pub owns_image_volumes: bool,
    /// Mount options, and paths.
    pub tmpfs: Vec<(&'a CStr, &'a CStr)>,
    pub read_only_root: bool,
    /// Paths on the host, and in the image.
    pub devices: Vec<(&'a CStr, &'a CStr)>,
    pub hooks: Vec<Hook<'a>>,
    pub hook_bundle: Option<&'a CStr>,
    /// Paths below `/proc/sys`, and values.
    pub sysctls: Vec<(&'a CStr, &'a CStr)>,
    pub log_dir: Option<&'a CStr>,
    pub log_bytes: u64,
    pub log_rotated: u32,
    pub user: Option<(u32, u32)>,
    pub groups: Vec<u32>,
    pub cgroups: Vec<&'a CStr>,
    pub cgroup_dir: Option<&'a CStr>,
    pub cgroup_kill: Option<&'a CStr>,
    /// Cgroup directories, and the mount points that they replace.
    pub cgroup_views: Vec<(&'a CStr, &'a CStr)>,
    pub pid_namespace: bool,
    pub mount_namespace: bool,
    pub resolv_conf: Option<&'a CStr>,
    pub hosts_file: Option<&'a CStr>,
    pub hostname_file: Option<&'a CStr>,
    pub net_namespace: Option<&'a CStr>,
    pub hostname: Option<&'a CStr>,
    pub ipc_namespace: Option<&'a CStr>,
    pub shm: Option<&'a CStr>,
    pub bounding_capabilities: Option<u64>,
    pub ambient_capabilities: Option<u64>,
    pub seccomp: Option<&'a str>,
    pub no_new_privs: bool,
    pub binds: Vec<BindMount<'a>>,
    pub task_writable_dirs: Vec<&'a CStr>,
    pub nosuid_dirs: Vec<&'a CStr>,
    pub rlimits: Vec<Rlimit>,
    pub oom_score_adj: Option<&'a CStr>,
    pub grace_ms: u64,
    pub completion_ms: Option<u64>,
    pub chunk: Option<Chunk<'a>>,
    pub tty: Option<(u16, u16)>,
    pub open_stdin: bool,
    pub other_user: bool,
    /// The process whose namespaces are entered, and its start time in clock ticks since boot.
    pub join_pid: Option<u32>,
    pub join_start_time: Option<u64>,
}

/// Parses a spec. The error names the invalid record.
pub fn parse(bytes: &[u8]) -> Result<ShimSpec<'_>, String> {
    let mut records = bytes.split_inclusive(|it| *it == 0).map(|record| {
        CStr::from_bytes_with_nul(record).map_err(|_| "spec: truncated before `end`".to_owned())
    });
    match records.next() {
        Some(Ok(it)) if it.to_bytes() == HEADER => {}
        _ => return Err("spec: must begin with `tepui-shim 1`".into()),
    }
    let mut spec = ShimSpec {
        log_bytes: 10 << 20,
        log_rotated: 4,
        grace_ms: 3000,
        ..ShimSpec::default()
    };
    let mut has_end = false;
    while let Some(record) = records.next() {
        let record = record?;
        if record.to_bytes() == b"end" {
            has_end = true;
            break;
        }
        let (key, value) = split_record(record)?;
        match key {
            b"program" => spec.program = Some(value),
            b"arg" => spec.args.push(value),
            b"env" => spec.env.push(value),
            b"cwd" => spec.cwd = Some(value),
            b"image_cwd" => spec.image_cwd = Some(value),
            b"rootfs" => spec.rootfs = Some(value),
            b"shm_bytes" => spec.shm_bytes = Some(parse_value(key, value)?),
            b"layer" => spec.layers.push(value),
            b"id_map" => {
                let map = IdMap::parse(value_as_str(key, value)?);
                spec.id_map = Some(map.ok_or("spec: id_map must be uid:gid:first, without root")?);
            }
            b"map_layers" => spec.maps_layers = value.to_bytes() == b"1",
            b"stop_signal" => spec.stop_signal = Some(parse_value(key, value)?),
            b"log_dir" => spec.log_dir = Some(value),
            b"log_bytes" => spec.log_bytes = parse_value(key, value)?,
            b"log_rotated" => spec.log_rotated = parse_value(key, value)?,
            b"user" => {
                let (uid, gid) = value_as_str(key, value)?
                    .split_once(':')
                    .ok_or("spec: user must be uid:gid")?;
                spec.user = Some((parse_number(key, uid)?, parse_number(key, gid)?));
            }
            b"tty" => {
                let (rows, columns) = value_as_str(key, value)?
                    .split_once(':')
                    .ok_or("spec: tty must be rows:columns")?;
                spec.tty = Some((parse_number(key, rows)?, parse_number(key, columns)?));
            }
            b"group" => spec.groups.push(parse_value(key, value)?),
            b"cgroup" => spec.cgroups.push(value),
            b"cgroup_folder" => spec.cgroup_dir = Some(value),
            b"cgroup_kill" => spec.cgroup_kill = Some(value),
            b"cgroup_view" | b"tmpfs" | b"sysctl" | b"device" => {
                let Some(Ok((b"to", second))) = records.next().transpose()?.map(split_record)
                else {
                    let key = key.escape_ascii();
                    return Err(format!("spec: {key} must be followed by to"));
                };
                let pairs = match key {
                    b"tmpfs" => &mut spec.tmpfs,
                    b"sysctl" => &mut spec.sysctls,
                    b"device" => &mut spec.devices,
                    _ => &mut spec.cgroup_views,
                };
                pairs.push((value, second));
            }
            b"hook_bundle" => spec.hook_bundle = Some(value),
            b"hook" => spec.hooks.push(Hook::new(value)),
            b"hook_seconds" | b"hook_arg" | b"hook_env" => {
                let hook = spec.hooks.last_mut().ok_or("spec: hook is missing")?;
                match key {
                    b"hook_seconds" => hook.timeout_seconds = parse_value(key, value)?,
                    b"hook_arg" => hook.args.push(value),
                    _ => hook.env.push(value),
                }
            }
            b"chunk" => {
                let mut parts = value_as_str(key, value)?.splitn(3, ':');
                let mut next = || parts.next().unwrap_or_default();
                spec.chunk = Some(Chunk {
                    first: parse_number(key, next())?,
                    last: parse_number(key, next())?,
                    long_index_ms: parse_number(key, next())?,
                    ..Chunk::default()
                });
            }
            b"chunk_dir" | b"chunk_output" | b"chunk_env" => {
                let chunk = spec.chunk.as_mut().ok_or("spec: chunk is missing")?;
                match key {
                    b"chunk_dir" => chunk.dir = Some(value),
                    b"chunk_output" => chunk.outputs.push(value),
                    _ => chunk.variables.push(value),
                }
            }
            b"image_volume" => spec.image_volumes.push(value),
            b"own_image_volumes" => spec.owns_image_volumes = value.to_bytes() == b"1",
            b"read_only_root" => spec.read_only_root = value.to_bytes() == b"1",
            b"pid_namespace" => spec.pid_namespace = value.to_bytes() == b"1",
            b"mount_namespace" => spec.mount_namespace = value.to_bytes() == b"1",
            b"bind" => {
                let mut next = |expected_key: &[u8]| match records.next() {
                    Some(Ok(record)) => match split_record(record) {
                        Ok((key, value)) if key == expected_key => Ok(value),
                        _ => Err("spec: bind must be followed by from and to".to_owned()),
                    },
                    _ => Err("spec: bind must be followed by from and to".to_owned()),
                };
                let from = next(b"from")?;
                let to = next(b"to")?;
                spec.binds.push(BindMount {
                    read_only: value.to_bytes() == b"ro",
                    from,
                    to,
                });
            }
            b"resolv_conf" => spec.resolv_conf = Some(value),
            b"hosts_file" => spec.hosts_file = Some(value),
            b"hostname_file" => spec.hostname_file = Some(value),
            b"net_namespace" => spec.net_namespace = Some(value),
            b"hostname" => spec.hostname = Some(value),
            b"ipc_namespace" => spec.ipc_namespace = Some(value),
            b"shm" => spec.shm = Some(value),
            b"bounding_capabilities" => spec.bounding_capabilities = Some(parse_value(key, value)?),
            b"ambient_capabilities" => spec.ambient_capabilities = Some(parse_value(key, value)?),
            b"seccomp" => spec.seccomp = Some(value_as_str(key, value)?),
            b"no_new_privs" => spec.no_new_privs = value.to_bytes() == b"1",
            b"open_stdin" => spec.open_stdin = value.to_bytes() == b"1",
            b"other_user" => spec.other_user = value.to_bytes() == b"1",
            b"beneath" => spec.task_writable_dirs.push(value),
            b"harmless" => spec.nosuid_dirs.push(value),
            b"rlimit" => {
                let mut parts = value_as_str(key, value)?.splitn(3, ':');
                let mut next = || parts.next().unwrap_or_default();
                spec.rlimits.push(Rlimit {
                    resource: parse_number(key, next())?,
                    soft: parse_number(key, next())?,
                    hard: parse_number(key, next())?,
                });
            }
            b"oom_score_adj" => spec.oom_score_adj = Some(value),
            b"grace_ms" => spec.grace_ms = parse_value(key, value)?,
            b"completion_ms" => spec.completion_ms = Some(parse_value(key, value)?),
            b"word" => spec.direct_argv.push(value),
            b"join" => spec.join_pid = Some(parse_value(key, value)?),
            b"started" => spec.join_start_time = Some(parse_value(key, value)?),
            _ => return Err(format!("spec: unknown key {}", key.escape_ascii())),
        }
    }
    if !has_end {
        return Err("spec: truncated before `end`".into());
    }
    if spec.program.is_none() {
        return Err("spec: program is missing".into());
    }
    Ok(spec)
}

/// Parses a `control` file and returns its grace period in milliseconds.
pub fn parse_control(bytes: &[u8]) -> Option<u64> {
    std::str::from_utf8(bytes)
        .ok()?
        .trim_end()
        .strip_prefix("kill ")?
        .parse()
        .ok()
}

/// Splits a record at the first `=`. The value keeps its NUL terminator.
fn split_record(record: &CStr) -> Result<(&[u8], &CStr), String> {
    let bytes = record.to_bytes_with_nul();
    let separator = bytes.iter().position(|it| *it == b'=').ok_or_else(|| {
        format!(
            "spec: {} is not key=value",
            record.to_bytes().escape_ascii()
        )
    })?;
    let value = CStr::from_bytes_with_nul(&bytes[separator + 1..])
        .map_err(|_| "spec: truncated before `end`".to_owned())?;
    Ok((&bytes[..separator], value))
}

fn value_as_str<'a>(key: &[u8], value: &'a CStr) -> Result<&'a str, String> {
    value
        .to_str()
        .map_err(|_| format!("spec: {} must be a number", key.escape_ascii()))
}

fn parse_value<N: std::str::FromStr>(key: &[u8], value: &CStr) -> Result<N, String> {
    parse_number(key, value_as_str(key, value)?)
}

fn parse_number<N: std::str::FromStr>(key: &[u8], value: &str) -> Result<N, String> {
    value
        .parse()
        .map_err(|_| format!("spec: {} must be a number", key.escape_ascii()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const VALID_SPEC: &[u8] = b"tepui-shim 1\0program=/bin/sh\0arg=sh\0arg=-c\0arg=a=b\nc\0\
        env=A=1\0user=1:2\0group=7\0bind=ro\0from=/a\0to=/b\0rlimit=7:1:2\0join=9\0end\0";

    #[test]
    fn truncated_spec_is_rejected_without_panic() {
        let spec = parse(VALID_SPEC).map_err(|it| panic!("{it}"));
        let spec = spec.unwrap_or_default();
        assert_eq!(spec.args[2].to_bytes(), b"a=b\nc");
        assert_eq!(spec.user, Some((1, 2)));
        assert_eq!(spec.groups, [7]);
        assert!(spec.binds[0].read_only && spec.binds[0].to.to_bytes() == b"/b");
        assert_eq!((spec.rlimits[0].resource, spec.rlimits[0].hard), (7, 2));
        for end in 0..VALID_SPEC.len() - 1 {
            assert!(parse(&VALID_SPEC[..end]).is_err(), "prefix of {end} bytes");
        }
    }

    #[test]
    fn errors_name_the_invalid_record() {
        for (record, expected) in [
            (&b"colour=red"[..], "unknown key colour"),
            (b"user=1", "user must be uid:gid"),
            (b"grace_ms=soon", "grace_ms must be a number"),
            (b"bind=ro", "bind must be followed by from and to"),
            (b"nonsense", "nonsense is not key=value"),
        ] {
            let spec = [b"tepui-shim 1\0program=x\0", record, b"\0end\0"].concat();
            let error = parse(&spec).err().unwrap_or_default();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn control_file_is_parsed() {
        assert_eq!(parse_control(b"kill 250\n"), Some(250));
        assert_eq!(parse_control(b"kill -1\n"), None);
        assert_eq!(parse_control(b""), None);
    }
}
