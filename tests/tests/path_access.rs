//! Checks that the agent opens no file by path that a task can write to.

use crate::dependency_rules::{collect_sources, workspace_root};
use std::collections::BTreeSet;

/// Agent source files that may access files by path, with the paths they access. Anything that a
/// task can write to must be accessed through `tepui_safe_fs`.
const PATH_ACCESS_ALLOWLIST: &[(&str, &str)] = &[
    (
        "agent/src/api/v0/record.rs",
        "a directory in the work directory that only the agent can access",
    ),
    ("agent/src/shell/uploads/mod.rs", "the agent's own records"),
    (
        "agent/src/shell/uploads/logs.rs",
        "whether a sandbox exists",
    ),
    ("agent/containerizer/src/cgroups/freezer.rs", "cgroups"),
    (
        "agent/src/shell/uploads/collector.rs",
        "whether a sandbox exists",
    ),
    (
        "agent/containerizer/src/containerizer/freezing.rs",
        "a marker in the runtime directory, and /proc",
    ),
    ("agent/src/checkpoint.rs", "the checkpoints"),
    (
        "agent/containerizer/src/results/files.rs",
        "only descriptors and `SafeDir`",
    ),
    (
        "agent/containerizer/src/results/mod.rs",
        "the records beside sandboxes, in a directory owned by the agent",
    ),
    (
        "agent/containerizer/src/docker/presence.rs",
        "looks for the Docker engine, and notes it in the runtime directory",
    ),
    (
        "agent/containerizer/src/images/docker_options.rs",
        "the name files of the host or a network, and their copies in the image store",
    ),
    (
        "agent/containerizer/src/sandbox_access.rs",
        "an executor's runs and the mode of a sandbox, in a directory owned by the agent",
    ),
    (
        "agent/containerizer/src/images/accounts.rs",
        "unpacked layers, which do not change, without following links",
    ),
    (
        "agent/containerizer/src/images/layer_copy.rs",
        "unpacked layers, which do not change, and the store's staging directory",
    ),
    (
        "agent/containerizer/src/images/owners.rs",
        "the top of a volume or sandbox; everything below it by descriptor",
    ),
    ("agent/containerizer/src/images/host.rs", "the image store"),
    (
        "agent/containerizer/src/http_client.rs",
        "the certificates in /etc/docker/certs.d",
    ),
    (
        "agent/containerizer/src/images/implied_dirs.rs",
        "layers, from a thread whose root one is, or without following links",
    ),
    (
        "agent/containerizer/src/images/layer.rs",
        "a layer, from a thread whose root it is",
    ),
    (
        "agent/containerizer/src/images/root_fs.rs",
        "a sandbox that is still root's, before its task starts",
    ),
    (
        "agent/containerizer/src/images/saved.rs",
        "the archives in --docker_registry",
    ),
    ("agent/containerizer/src/images/store.rs", "the image store"),
    (
        "agent/containerizer/src/process/read_only_shim.rs",
        "the shim's program",
    ),
    ("agent/containerizer/src/docker/kernel_log.rs", "/dev/kmsg"),
    (
        "agent/containerizer/src/docker/exec_processes.rs",
        "kernel interfaces",
    ),
    (
        "agent/containerizer/src/docker/volume_owner.rs",
        "the root of a volume",
    ),
    (
        "agent/containerizer/src/process/oom.rs",
        "the runtime directory",
    ),
    (
        "agent/containerizer/src/containerizer/gpu_assignment.rs",
        "the runtime directory, and the host's device nodes",
    ),
    (
        "agent/containerizer/src/containerizer/core_assignment.rs",
        "the runtime directory",
    ),
    ("agent/containerizer/src/chunk.rs", "the runtime directory"),
    ("agent/containerizer/src/cores.rs", "/sys"),
    ("agent/containerizer/src/cgroups/hardware.rs", "cgroups"),
    (
        "agent/containerizer/src/gpus/cdi.rs",
        "the host's CDI files",
    ),
    ("agent/containerizer/src/gpus/inventory.rs", "/sys and /dev"),
    (
        "agent/containerizer/src/process/hardware.rs",
        "the runtime directory",
    ),
    ("agent/src/config/containers.rs", "paths given in flags"),
    ("agent/src/config/mod.rs", "paths given in flags"),
    (
        "agent/src/api/search.rs",
        "lists an executor's runs, in a directory owned by the agent",
    ),
    (
        "agent/src/shell/usage_reporter.rs",
        "disk usage of the work directory",
    ),
    (
        "agent/src/shell/group_members.rs",
        "a group's sandbox, which no task can write to",
    ),
    (
        "agent/containerizer/src/containerizer/networks.rs",
        "checks that a runtime directory exists",
    ),
    (
        "agent/containerizer/src/volume_plugins/client.rs",
        "the plugins' spec files",
    ),
    (
        "agent/containerizer/src/volume_plugins/mod.rs",
        "the records of mounts",
    ),
    ("agent/src/api/output.rs", "checks that a sandbox exists"),
    ("agent/src/api/authorization.rs", "the owner of a sandbox"),
    (
        "agent/src/nested/recovery.rs",
        "records in the work directory",
    ),
    ("agent/src/resources.rs", "kernel interfaces"),
    ("agent/src/own_cgroup.rs", "kernel interfaces"),
    ("agent/src/first_start.rs", "a record in the work directory"),
    ("agent/src/overrides.rs", "a record in the work directory"),
    ("agent/src/shell/containers.rs", "the root of a volume"),
    (
        "agent/src/shell/executors.rs",
        "a key in the work directory",
    ),
    ("agent/src/shell/gc.rs", "parent directories of sandboxes"),
    ("agent/src/shell/volume_gids.rs", "volume roots, records"),
    ("agent/src/shell/volumes.rs", "volume roots"),
    (
        "agent/src/shell/former_resources.rs",
        "the agent's own record",
    ),
    (
        "agent/src/shell/volume_copy/attributes.rs",
        "a volume, from a thread whose root it is",
    ),
    (
        "agent/src/shell/volume_copy/receive.rs",
        "a volume, from a thread whose root it is",
    ),
    (
        "agent/src/shell/volume_copy/send.rs",
        "a volume, from a thread whose root it is",
    ),
    ("agent/src/shell/disk_wipes.rs", "volume roots, markers"),
    (
        "agent/src/shell/released_volumes.rs",
        "volume roots, records",
    ),
    (
        "agent/containerizer/src/isolation/ipc.rs",
        "the runtime directory",
    ),
    (
        "agent/containerizer/src/isolation/mod.rs",
        "the operator's seccomp profiles",
    ),
    (
        "agent/containerizer/src/isolation/seccomp.rs",
        "the operator's seccomp profiles",
    ),
    (
        "agent/containerizer/src/fetcher/cache.rs",
        "the cache directory",
    ),
    ("agent/containerizer/src/mpi.rs", "the shim's binary"),
    ("agent/containerizer/src/trash.rs", "the runtime directory"),
    (
        "agent/containerizer/src/cgroups/devices.rs",
        "cgroups, devices",
    ),
    ("agent/containerizer/src/cgroups/mod.rs", "cgroups"),
    ("agent/containerizer/src/cgroups/protection.rs", "cgroups"),
    ("agent/containerizer/src/cgroups/slice.rs", "cgroups"),
    ("agent/containerizer/src/cgroups/v1.rs", "cgroups"),
    ("agent/containerizer/src/cgroups/v2.rs", "cgroups"),
    ("agent/containerizer/src/checks/mod.rs", "kernel interfaces"),
    (
        "agent/containerizer/src/checks/network.rs",
        "kernel interfaces",
    ),
    (
        "agent/containerizer/src/containerizer/recovery.rs",
        "the runtime directory",
    ),
    (
        "agent/containerizer/src/docker/pull_credentials.rs",
        "the agent's registry login",
    ),
    (
        "agent/containerizer/src/docker/supervise.rs",
        "the runtime directory",
    ),
    (
        "agent/containerizer/src/docker/volume_pins.rs",
        "kernel interfaces",
    ),
    (
        "agent/containerizer/src/docker/relay.rs",
        "the runtime directory",
    ),
    (
        "agent/containerizer/src/docker/volumes.rs",
        "host directories",
    ),
    ("agent/containerizer/src/fuzzing.rs", "a private directory"),
    (
        "agent/containerizer/src/docker/pause_image.rs",
        "the shim and its libraries",
    ),
    (
        "agent/containerizer/src/network/cni_config.rs",
        "the operator's CNI configurations",
    ),
    (
        "agent/containerizer/src/network/etc_files.rs",
        "the state of networks",
    ),
    (
        "agent/containerizer/src/network/mod.rs",
        "the state of networks",
    ),
    (
        "agent/containerizer/src/network/overlay/commands.rs",
        "the state of networks",
    ),
    (
        "agent/containerizer/src/network/overlay/forwarding.rs",
        "the state of networks, kernel interfaces",
    ),
    (
        "agent/containerizer/src/network/overlay/kernel.rs",
        "kernel interfaces",
    ),
    ("agent/containerizer/src/dns.rs", "the host's resolv.conf"),
    ("agent/src/shell/network_copy.rs", "the state of networks"),
    (
        "agent/containerizer/src/network/namespace.rs",
        "the state of networks",
    ),
    (
        "agent/containerizer/src/network/plugins.rs",
        "the state of networks",
    ),
    (
        "agent/containerizer/src/network/record.rs",
        "the state of networks",
    ),
    (
        "agent/containerizer/src/ownership_label.rs",
        "the work directory",
    ),
    ("agent/containerizer/src/tmpfs.rs", "private directories"),
    (
        "agent/containerizer/src/runtime_dirs.rs",
        "the runtime directory",
    ),
    (
        "agent/containerizer/src/process/command.rs",
        "the host's shell",
    ),
    (
        "agent/containerizer/src/process/mod.rs",
        "the shim, the runtime directory",
    ),
    (
        "agent/containerizer/src/process/protocol.rs",
        "the runtime directory",
    ),
    (
        "agent/containerizer/src/process/resolv_conf.rs",
        "the runtime directory, the host's resolv.conf",
    ),
    (
        "agent/containerizer/src/process/shim.rs",
        "the runtime directory",
    ),
    (
        "agent/containerizer/src/process/session.rs",
        "kernel interfaces",
    ),
    (
        "agent/containerizer/src/process/startup.rs",
        "kernel interfaces",
    ),
    (
        "agent/containerizer/src/process/task_input.rs",
        "the runtime directory",
    ),
    (
        "agent/containerizer/src/docker/session.rs",
        "the runtime directory",
    ),
    (
        "agent/containerizer/src/process/orphans.rs",
        "kernel interfaces",
    ),
    (
        "agent/containerizer/src/process/volumes.rs",
        "host directories",
    ),
    (
        "agent/containerizer/src/readers.rs",
        "the runtime directory",
    ),
    (
        "agent/containerizer/src/runtime.rs",
        "the runtime directory",
    ),
    ("agent/containerizer/src/sandbox.rs", "sandbox roots"),
    ("agent/containerizer/src/secrets.rs", "a private directory"),
    (
        "lib/server/src/http/files.rs",
        "an attached log file, the host's user database",
    ),
];

/// Calls that access a file by path.
const PATH_ACCESS_PATTERNS: &[&str] = &[
    "File::open",
    "text_file::read",
    "OpenOptions",
    "chown(",
    ".exists()",
    ".is_dir()",
    ".canonicalize()",
    ".read_dir(",
    ".read_link(",
];

/// Returns whether a line calls a `std::fs` function or an equivalent.
fn accesses_by_path(line: &str) -> bool {
    let calls = line.match_indices("fs::").any(|(at, module)| {
        let is_fs_module = !line[..at].ends_with(|it: char| it.is_alphanumeric() || it == '_');
        is_fs_module && line[at + module.len()..].starts_with(char::is_lowercase)
    });
    calls
        || PATH_ACCESS_PATTERNS
            .iter()
            .any(|pattern| line.contains(pattern))
}

#[test]
fn task_writable_files_are_not_opened_by_path() {
    let mut actual = BTreeSet::new();
    let mut files = vec![workspace_root().join("lib/server/src/http/files.rs")];
    for dir in ["agent/src", "agent/containerizer/src"] {
        collect_sources(&workspace_root().join(dir), &mut files);
    }
    for file in files {
        let path = file
            .strip_prefix(workspace_root())
            .expect("file is under the workspace root");
        let path = path.to_string_lossy().into_owned();
        let text = std::fs::read_to_string(&file).expect("failed to read source file");
        let code = text.split("#[cfg(test)]").next().unwrap_or_default();
        let mut lines = code
            .lines()
            .map(|it| it.split("//").next().unwrap_or_default());
        if !path.contains("tests") && lines.any(accesses_by_path) {
            actual.insert(path);
        }
    }
    let allowed: BTreeSet<String> = PATH_ACCESS_ALLOWLIST
        .iter()
        .map(|(path, _)| (*path).to_owned())
        .collect();
    assert_eq!(
        actual, allowed,
        "access files through `tepui_safe_fs`, or list the source file in PATH_ACCESS_ALLOWLIST \
         with a reason"
    );
}
