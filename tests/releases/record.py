"""Records a fixture: the files that the binaries of a release write, and what that release reads from them.

Usage: record.py FIXTURE BINARIES [OLDER_BINARIES]

With OLDER_BINARIES, the older release creates the cluster, so that it stays at the older cluster version.
Without them, DEB names the package of a release that has `tepui init`.
scripts/record-release.sh runs this in namespaces that hide the host name and the boot id.
"""

import contextlib
import json
import os
import shutil
import signal
import socket
import subprocess
import sys
import tarfile
import time
from pathlib import Path
from typing import Any

import initialized
import node_pool
import plugins
import retained
import workload
from cluster import CheckError, Cluster, has_autoscaler, has_schedulers, has_teams, require
from fixture import (
    BOOT_ID_FILE,
    FIXTURES,
    RECORDED_BOOT_ID,
    RECORDED_DIRECTORY,
    RECORDED_MASTER,
    add_servers,
    read_fixture,
    replace_in_agent_files,
)
from framework import Framework
from snapshot import require_unchanged


def create_running_tasks(cluster: Cluster, framework: Framework, agent_id: str) -> None:
    framework.unacknowledged.add("unacknowledged")
    framework.launch(workload.task("unacknowledged", agent_id, "exit 5"))
    framework.launch(workload.task("with-volume", agent_id, workload.COUNTER, volume=True))
    framework.launch(workload.task("with-health-check", agent_id, workload.COUNTER, health_check=workload.HEALTH_CHECK))
    framework.wait_for_state("unacknowledged", "TASK_FAILED")
    framework.wait_for_state("with-volume", "TASK_RUNNING")
    updates = framework.updates
    cluster.wait_for("a health check", lambda: any(status.get("healthy") for status in updates["with-health-check"]))


def end_running_tasks(cluster: Cluster) -> None:
    """Lets the tasks exit while the agent is down, so that their shims leave complete runtime records."""
    for path in cluster.directory.glob("agent0/slaves/**/running"):
        container_id = path.parent.resolve().name
        path.unlink()
        cluster.wait_for(f"{container_id} to exit", (cluster.directory / f"agent0/runtime/{container_id}/exit").exists)


def pack(cluster: Cluster, path: Path) -> None:
    def clean(member: tarfile.TarInfo) -> tarfile.TarInfo | None:
        name = Path(member.name).name
        # RocksDB's diagnostic logs, the agent's reserved disk space, and sockets and pipes.
        if name.startswith("LOG") or name == "reserve" or member.isfifo():
            return None
        if member.issym():
            # Sandboxes link to volumes and to their latest run by absolute paths.
            target = Path(member.linkname)
            if target.is_absolute():
                member.linkname = "../" * member.name.count("/") + str(target.relative_to(cluster.directory))
        member.mtime = 0
        return member

    # A pinned network namespace cannot be copied. A reboot leaves the same empty file.
    for pin in cluster.directory.glob("agent0/networks/*/ns"):
        subprocess.run(["umount", pin], check=True)
    staging = cluster.directory / "staging"
    shutil.copytree(cluster.directory / "agent0", staging, symlinks=True, ignore=shutil.ignore_patterns("socket"))
    master = f"127.0.0.1:{cluster.masters[0].port}".encode()
    replace_in_agent_files(staging, {master: RECORDED_MASTER}, {bytes(cluster.directory): RECORDED_DIRECTORY})
    with tarfile.open(path, "w:gz") as archive:
        archive.add(staging, "agent0", filter=clean)
        for name in ("master0", "backup"):
            archive.add(cluster.directory / name, name, filter=clean)


def write_fixture(fixture: Path, binaries: Path, older: Path | None) -> None:
    # The volume plugin outlives the cluster, whose clean-up unmounts the volume.
    with contextlib.ExitStack() as stack, Cluster() as cluster:
        master, agent = add_servers(cluster, "docker,mesos")
        master.start(older or binaries)
        agent.start(older or binaries)
        [agent_id] = cluster.wait_for_agents()
        workload.create_settings(cluster, older or binaries, agent_id)
        framework = Framework(cluster, "main")
        workload.create_completed_tasks(cluster, framework, agent_id)
        if has_autoscaler(binaries):
            agent.flags += plugins.install_cni_plugin(cluster)
        if has_teams(binaries):
            agent.flags += retained.image_flags(cluster)
        # After a restart the store has both table files and a write-ahead log.
        for server in (master, agent):
            server.stop()
            server.start(binaries)
        cluster.wait_for_agents()
        create_running_tasks(cluster, framework, agent_id)
        manifest: dict[str, Any] = {}
        if has_schedulers(binaries):
            marathon, chronos = workload.add_schedulers(cluster)
            marathon.start(binaries)
            chronos.start(binaries)
            workload.create_services(cluster, marathon)
            workload.create_jobs(cluster, chronos)
            if has_autoscaler(binaries):
                workload.create_pods(cluster, marathon)
                manifest["pods"] = True
            if has_teams(binaries):
                retained.pull_image(cluster, framework)
                retained.release_volume(cluster, marathon)
                manifest["retained"] = True
            marathon.stop()
            chronos.stop()
        if has_autoscaler(binaries):
            requests = stack.enter_context(plugins.volume_plugin(cluster))
            framework.launch(plugins.task_with_plugins(cluster, agent_id))
            framework.wait_for_state("with-plugins", "TASK_RUNNING")
            manifest["volume_mount"] = requests["/VolumeDriver.Mount"]
            manifest["autoscaler_nodes"] = node_pool.create_nodes(cluster, binaries)
        # The first release stored neither an event history nor the principals of agents.
        is_first_release = fixture.name == "1bcbccf"
        manifest |= {
            "framework_id": framework.id,
            "schedulers": has_schedulers(binaries),
            "history_until": None if is_first_release else time.time(),
            "agent_principal": not is_first_release,
        }
        (cluster.directory / "backup").write_bytes(cluster.request(master, "GET", "/tepui/v1/backup"))
        master.stop(signal.SIGKILL)
        agent.stop(signal.SIGKILL)
        framework.close()
        end_running_tasks(cluster)
        fixture.mkdir(parents=True, exist_ok=True)
        pack(cluster, fixture / "data.tar.gz")
        (fixture / "manifest.json").write_text(json.dumps(manifest, indent=2) + "\n")


def record(fixture: Path, binaries: Path, older: Path | None) -> None:
    is_anonymous = BOOT_ID_FILE.read_bytes().strip() == RECORDED_BOOT_ID and socket.gethostname() == "localhost"
    require(is_anonymous, "run scripts/record-release.sh, which hides the host name and the boot id")
    write_fixture(fixture, binaries, older)
    if has_teams(binaries) and not older:
        initialized.record(fixture, Path(os.environ["DEB"]))
    expected = read_fixture(binaries, fixture)
    # A second reading exposes values that depend on time or ports, which read_fixture must leave out.
    require_unchanged(expected, read_fixture(binaries, fixture))
    (fixture / "expected.json").write_text(json.dumps(expected, sort_keys=True, separators=(",", ":")) + "\n")


if __name__ == "__main__":
    if len(sys.argv) not in (3, 4):
        sys.exit(__doc__)
    try:
        record(
            FIXTURES / sys.argv[1], Path(sys.argv[2]).resolve(), Path(sys.argv[3]).resolve() if sys.argv[3:] else None
        )
    except CheckError as error:
        sys.exit(f"recording {sys.argv[1]}: {error}")
