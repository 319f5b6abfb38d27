"""What an agent keeps after its tasks have ended: a pulled image and a released volume."""

import hashlib
import io
import json
import os
import tarfile
from pathlib import Path
from typing import Any

import workload
from cluster import Cluster, Server, require
from framework import Framework
from snapshot import without

IMAGE = "greeter:1"
SERVICE = "/shop/archive"
# Far longer than a fixture gets old.
RETENTION_FLAG = "--volume_retention=5200weeks"


def can_run_images() -> bool:
    return os.geteuid() == 0


def image_flags(cluster: Cluster) -> list[str]:
    """Returns the flags of an agent that pulls from a directory. It is empty until `pull_image` fills it."""
    registry = cluster.directory / "registry"
    registry.mkdir()
    return ["--image_runtime=native", f"--docker_registry={registry}"]


def archive_of(files: dict[str, bytes]) -> bytes:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        for name, content in files.items():
            member = tarfile.TarInfo(name)
            member.size = len(content)
            archive.addfile(member, io.BytesIO(content))
    return buffer.getvalue()


def run_image(cluster: Cluster, framework: Framework, name: str) -> None:
    """Runs a task that needs both layers and the settings. It has the host's programs, so the image can be tiny."""
    programs = [path for path in ("/bin", "/lib", "/lib64", "/usr") if Path(path).exists()]
    container = {
        "type": "MESOS",
        "mesos": {"image": {"type": "DOCKER", "docker": {"name": IMAGE}}},
        "volumes": [{"host_path": path, "container_path": path, "mode": "RO"} for path in programs],
    }
    [agent_id] = cluster.wait_for_agents()
    command = 'test "$(cat lower upper) $GREETING" = "onetwo hello"'
    framework.launch(workload.task(name, agent_id, command, container=container))
    framework.wait_for_state(name, "TASK_FINISHED")


def pull_image(cluster: Cluster, framework: Framework) -> None:
    layers = {
        "1.tar": archive_of({"srv/lower": b"one", "srv/upper": b"hidden"}),
        "2.tar": archive_of({"srv/upper": b"two"}),
    }
    digests = [f"sha256:{hashlib.sha256(layer).hexdigest()}" for layer in layers.values()]
    config = {
        "architecture": "amd64",
        "os": "linux",
        "config": {"Env": ["GREETING=hello"], "WorkingDir": "/srv"},
        "rootfs": {"type": "layers", "diff_ids": digests},
    }
    config_text = json.dumps(config).encode()
    config_name = f"{hashlib.sha256(config_text).hexdigest()}.json"
    manifest = [{"Config": config_name, "RepoTags": [IMAGE], "Layers": list(layers)}]
    documents = {config_name: config_text, "manifest.json": json.dumps(manifest).encode()}
    (cluster.directory / f"registry/{IMAGE}.tar").write_bytes(archive_of(layers | documents))
    run_image(cluster, framework, "pulls-image")


def require_image_stored(cluster: Cluster, framework_id: str) -> None:
    """The registry is empty, so only the store has the image."""
    if not can_run_images():
        print("not running the stored image: only root can mount it")
        return
    framework = Framework(cluster, "main", framework_id)
    run_image(cluster, framework, "uses-stored-image")
    framework.close()


def volume_rows(cluster: Cluster, state: str) -> list[Any]:
    rows = cluster.get_from_leader(f"/tepui/v1/volumes?service={SERVICE}")["volumes"]
    return [row for row in rows if row["state"] == state]


def wait_for_starts(cluster: Cluster, count: int) -> None:
    """Each start of the service adds a line to a file in its volume."""

    def has_started() -> bool:
        files = cluster.directory.glob("agent0/volumes/roles/*/*archive*/starts")
        return any(len(path.read_text().splitlines()) == count for path in files)

    cluster.wait_for(f"start {count} of {SERVICE} on its volume", has_started)


def release_volume(cluster: Cluster, marathon: Server) -> None:
    volume = {"containerPath": "data", "mode": "RW", "persistent": {"size": 16}}
    app = {
        "id": SERVICE,
        "cmd": "echo started >>data/starts; exec sleep 600",
        "container": {"type": "MESOS", "volumes": [volume]},
    }
    cluster.request(marathon, "POST", "/v2/apps", workload.SMALL | app)
    wait_for_starts(cluster, 1)
    cluster.request(marathon, "DELETE", f"/v2/apps{SERVICE}?force=true")
    cluster.wait_for("the volume's release", lambda: volume_rows(cluster, "released"))


def read_released_volume(cluster: Cluster) -> Any:
    rows = cluster.wait_for("the released volume", lambda: volume_rows(cluster, "released"))
    require(len(rows) == 1, f"expected one released volume, got {rows}")
    # The size on disk depends on the file system.
    return without(rows[0], {"used_mb"})


def require_volume_restored(cluster: Cluster, binaries: Path, marathon: Server) -> None:
    cluster.cli(binaries, "--yes", "master", "upgrade")
    marathon.start(binaries)
    cluster.wait_for("new features to be available", lambda: "new features are available" in marathon.current_log())
    cluster.cli(binaries, "--yes", "volume", "restore", SERVICE, f"--services={marathon.address}")
    wait_for_starts(cluster, 2)
    marathon.stop()
