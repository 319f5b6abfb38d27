"""Opens a recorded fixture with given binaries and reads everything in it.

Usage: fixture.py BINARIES FIXTURE

Fails unless the binaries report what the release that wrote the fixture reported (expected.json).
"""

import contextlib
import json
import re
import shutil
import struct
import sys
import tarfile
import zlib
from pathlib import Path
from typing import Any

import initialized
import node_pool
import plugins
import retained
from cluster import CheckError, Cluster, Server, StatusError, require
from framework import Framework
from snapshot import Snapshot, read_jobs, read_pods, read_services, read_settings, require_unchanged
from workload import add_schedulers

FIXTURES = Path(__file__).resolve().parent / "fixtures"
BOOT_ID_FILE = Path("/proc/sys/kernel/random/boot_id")
# Placeholders in the agent's files. The first two are as long as the values that replace them.
RECORDED_BOOT_ID = b"00000000-0000-0000-0000-000000000000"
RECORDED_MASTER = b"127.0.0.1:XXXXX"
RECORDED_DIRECTORY = b"/tmp/tepui-release-XXXXXXXX"


def add_servers(cluster: Cluster, containerizers: str) -> tuple[Server, Server]:
    [master] = cluster.add_masters(1)
    agent = cluster.add_agent(
        f"--containerizers={containerizers}",
        # The advertised port is part of the agent's identity. Nothing connects to it.
        "--advertise_port=15051",
        # By default the runtime records of processes are in /run.
        f"--runtime_dir={cluster.directory}/agent0/runtime",
    )
    return master, agent


def replace_in_agent_files(work_dir: Path, checkpoint: dict[bytes, bytes], runtime: dict[bytes, bytes]) -> None:
    """Replaces host-specific values in the checkpoint log, and in the records of tasks and released volumes."""
    path = work_dir / "meta/checkpoint.log"
    log = path.read_bytes()
    require(log.startswith(b"TEPUIAG1"), f"{path} has a new format: add it to replace_in_agent_files")
    frames, offset = [log[:8]], 8
    while offset < len(log):
        (length,) = struct.unpack_from("<I", log, offset)
        payload = log[offset + 8 : offset + 8 + length]
        for old, new in checkpoint.items():
            require(len(old) == len(new), f"cannot replace {old!r} by {new!r} in a protobuf message")
            payload = payload.replace(old, new)
        frames.append(struct.pack("<II", length, zlib.crc32(payload)) + payload)
        offset += 8 + length
    path.write_bytes(b"".join(frames))
    path.with_suffix(".mirror").unlink(missing_ok=True)
    for record in [*(work_dir / "runtime").rglob("*"), *work_dir.glob("volumes/.released/*.json")]:
        if record.is_file():
            for old, new in runtime.items():
                record.write_bytes(record.read_bytes().replace(old, new))


def unpack(cluster: Cluster, fixture: Path) -> None:
    with tarfile.open(fixture / "data.tar.gz") as archive:
        cluster.extract(archive)
    # The agent must see no reboot, and must connect to no master but this test's.
    checkpoint = {
        RECORDED_BOOT_ID: BOOT_ID_FILE.read_bytes().strip(),
        RECORDED_MASTER: f"127.0.0.1:{cluster.masters[0].port:05}".encode(),
    }
    replace_in_agent_files(cluster.directory / "agent0", checkpoint, {RECORDED_DIRECTORY: bytes(cluster.directory)})


def read_cluster_version(cluster: Cluster) -> int:
    """No endpoint reports the version, but it is the lowest one that the leader accepts as an upgrade."""
    for version in range(1, 100):
        with contextlib.suppress(StatusError):
            cluster.request(cluster.leader(), "POST", "/tepui/v1/masters/upgrade", {"version": version})
            return version
    raise CheckError("the leader accepts no cluster version")


def read_master(cluster: Cluster, binaries: Path) -> Snapshot:
    snapshot = read_settings(cluster, binaries)
    snapshot["variables"] = json.loads(cluster.cli(binaries, "--json", "state", "list"))
    snapshot["cluster version"] = read_cluster_version(cluster)
    for call in ("GET_AGENTS", "GET_FRAMEWORKS", "GET_TASKS", "GET_EXECUTORS", "GET_OPERATIONS"):
        snapshot[call] = cluster.operator_call(call)
    return snapshot


def read_history(cluster: Cluster, until: float) -> Any:
    rows = cluster.get_from_leader(f"/tepui/v1/history?from=0&to={until}&limit=1000")["rows"]
    require(rows, "the event history is empty")
    return rows


def require_principal_enforced(cluster: Cluster, agent: Server, binaries: Path) -> None:
    cluster.set_agent_principal("other-agent")
    agent.start(binaries)

    def is_rejected() -> bool:
        registered = any(entry["active"] for entry in cluster.get_from_leader("/slaves")["slaves"])
        require(not registered, "another account has registered the agent's id")
        return bool(cluster.get(agent, "/metrics/snapshot")["tepui/registrations_failed"])

    cluster.wait_for("the master to reject another account", is_rejected)
    agent.stop()
    cluster.set_agent_principal("agent")


def read_agent(cluster: Cluster, framework_id: str) -> Snapshot:
    """Reads the registered agent, and the status updates that it delivers from its checkpoints and runtime records."""
    cluster.wait_for_agents()
    state = cluster.get(cluster.agents[0], "/state")
    snapshot = {f"agent {key}": state[key] for key in ("id", "attributes", "resources", "reserved_resources_full")}
    [entry] = [entry for entry in cluster.get_from_leader("/slaves")["slaves"] if entry["id"] == state["id"]]
    snapshot["reservations on the master"] = entry["reserved_resources_full"]
    framework = Framework(cluster, "main", framework_id)
    snapshot["unacknowledged update"] = framework.wait_for_state("unacknowledged", "TASK_FAILED")
    for name in ("with-volume", "with-health-check"):
        # These exited while the agent was down: only the runtime records have the exit status.
        status = framework.wait_for_state(name, "TASK_FAILED")
        require(re.search(r"\b7\b", status["message"]), f"the exit status of {name} is lost: {status}")
        snapshot[f"container of {name}"] = status["container_status"]["container_id"]
    framework.close()
    return snapshot


def require_pod_recovered(cluster: Cluster) -> None:
    """Its tasks exited while the agent was down. The first failure that the agent finds ends the other task."""

    def has_failed() -> bool:
        tasks = [
            task
            for task in cluster.operator_call("GET_TASKS")["get_tasks"]["tasks"]
            if task["name"] in ("web", "sidecar")
        ]
        states = sorted(task["state"] for task in tasks)
        return states in (["TASK_FAILED", "TASK_FAILED"], ["TASK_FAILED", "TASK_KILLED"])

    cluster.wait_for("the failure of the pod's tasks", has_failed)


def read_fixture(binaries: Path, fixture: Path) -> Snapshot:
    manifest = json.loads((fixture / "manifest.json").read_text())
    snapshot: Snapshot = {}
    with Cluster() as cluster:
        master, agent = add_servers(cluster, "mesos")
        unpack(cluster, fixture)
        master.start(binaries, *(["--history_keep=5200weeks"] if manifest["history_until"] else []))
        snapshot["store"] = read_master(cluster, binaries)
        if manifest["history_until"]:
            snapshot["history"] = read_history(cluster, manifest["history_until"])
        # No agent is registered yet, so the schedulers cannot launch anything.
        if manifest["schedulers"]:
            marathon, chronos = add_schedulers(cluster)
            marathon.start(binaries)
            chronos.start(binaries)
            snapshot["services"] = read_services(cluster, marathon)
            snapshot["jobs"] = read_jobs(cluster, chronos)
            if manifest.get("pods"):
                snapshot["pods"] = read_pods(cluster, marathon)
            marathon.stop()
            chronos.stop()
        if nodes := manifest.get("autoscaler_nodes"):
            snapshot["autoscaler"] = node_pool.read_nodes(cluster, binaries, nodes)
        if mount := manifest.get("volume_mount"):
            agent.flags += plugins.install_cni_plugin(cluster)
            plugins.rename_driver(cluster)
        if manifest.get("retained"):
            agent.flags.append(retained.RETENTION_FLAG)
            agent.flags += retained.image_flags(cluster) if retained.can_run_images() else []
        if manifest["agent_principal"]:
            require_principal_enforced(cluster, agent, binaries)
        agent.start(binaries)
        snapshot["agent"] = read_agent(cluster, manifest["framework_id"])
        if manifest.get("pods"):
            require_pod_recovered(cluster)
        if mount:
            snapshot["network"] = plugins.read_network_release(cluster)
            plugins.require_volume_release(cluster, mount)
        if manifest.get("retained"):
            retained.require_image_stored(cluster, manifest["framework_id"])
            snapshot["released volume"] = retained.read_released_volume(cluster)
            retained.require_volume_restored(cluster, binaries, marathon)
        agent.stop()
        master.stop()

        work_dir = cluster.directory / master.name
        shutil.rmtree(work_dir)
        cluster.cli(binaries, "master", "restore", f"--input={cluster.directory}/backup", f"--work-dir={work_dir}")
        master.start(binaries)
        snapshot["backup"] = read_master(cluster, binaries)
    if (fixture / initialized.ARCHIVE).exists():
        snapshot["initialized"] = initialized.read(binaries, fixture)
    return cluster.without_ports(snapshot)


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    try:
        expected = json.loads((FIXTURES / sys.argv[2] / "expected.json").read_text())
        require_unchanged(expected, read_fixture(Path(sys.argv[1]).resolve(), FIXTURES / sys.argv[2]))
    except CheckError as error:
        sys.exit(f"fixture {sys.argv[2]}: {error}")
