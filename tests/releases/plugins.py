"""Fake CNI and volume plugins. An agent's network and volume records show in the calls that release them."""

import contextlib
import json
import os
import re
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any

import workload
from cluster import HOST, Cluster, require

VOLUME_PLUGINS = Path("/run/docker/plugins")
VOLUME_NAME = "external-data"
# The result has a name server, so that the host's is not recorded.
CNI_PLUGIN = """#!/bin/sh
cat >"$0.$CNI_COMMAND.$CNI_CONTAINERID.$CNI_IFNAME"
echo '{"cniVersion": "1.0.0", "ips": [{"address": "192.0.2.7/24"}], "dns": {"nameservers": ["192.0.2.53"]}}'
"""


def install_cni_plugin(cluster: Cluster) -> list[str]:
    """Returns the agent's flags."""
    directory = cluster.directory / "cni"
    directory.mkdir()
    cluster.write("cni/fake", CNI_PLUGIN).chmod(0o700)
    return [f"--network_cni_config_dir={directory}", f"--network_cni_plugins_dir={directory}"]


def driver_name(cluster: Cluster) -> str:
    """All agents of a host share the directory of volume plugins, so each cluster has its own driver."""
    return f"tepui-test-{cluster.masters[0].port}"


@contextlib.contextmanager
def volume_plugin(cluster: Cluster) -> Iterator[dict[str, Any]]:
    """Serves the cluster's driver, which needs root. Yields the last request of each method."""
    requests: dict[str, Any] = {}
    mount_point = cluster.directory / VOLUME_NAME
    mount_point.mkdir()

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            requests[self.path] = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            self.send_response_only(200)
            self.end_headers()
            self.wfile.write(json.dumps({"Mountpoint": str(mount_point)}).encode())

    VOLUME_PLUGINS.mkdir(parents=True, exist_ok=True)
    spec = VOLUME_PLUGINS / f"{driver_name(cluster)}.spec"
    with HTTPServer((HOST, 0), Handler) as server:
        spec.write_text(f"tcp://{HOST}:{server.server_port}")
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield requests
        finally:
            spec.unlink()
            server.shutdown()


def task_with_plugins(cluster: Cluster, agent_id: str) -> Any:
    """Defines a network, and returns a task that has it and an external volume."""
    network = {"cniVersion": "1.0.0", "name": "backend", "type": "fake", "mtu": 1400}
    cluster.write("cni/backend.conf", json.dumps(network))
    source = {"type": "DOCKER_VOLUME", "docker_volume": {"driver": driver_name(cluster), "name": VOLUME_NAME}}
    container = {
        "type": "MESOS",
        "network_infos": [{"name": "backend", "ip_addresses": [{"ip_address": "192.0.2.7"}]}],
        "volumes": [{"container_path": "external", "mode": "RW", "source": source}],
    }
    return workload.task("with-plugins", agent_id, workload.COUNTER, container=container)


def rename_driver(cluster: Cluster) -> None:
    """Makes the unpacked volume record refer to this cluster's driver."""
    [record] = cluster.directory.glob("agent0/external-volumes/*")
    record.write_text(re.sub(r"tepui-test-\d+", driver_name(cluster), record.read_text()))


def read_network_release(cluster: Cluster) -> Any:
    cluster.wait_for("the network's release", lambda: not any(cluster.directory.glob("agent0/networks/*/network.json")))
    calls = {path.name: json.loads(path.read_text()) for path in cluster.directory.glob("cni/fake.DEL.*")}
    require(calls, "the agent removed the network's record without calling the CNI plugin")
    return calls


def require_volume_release(cluster: Cluster, mount: Any) -> None:
    """The agent retries the unmount until the plugin exists. `mount` is the recorded mount request."""
    log, names = cluster.agents[0].log, (driver_name(cluster), VOLUME_NAME)
    cluster.wait_for("an attempt to unmount", lambda: all(name in log.read_text() for name in names))
    if os.geteuid() != 0:
        print("not checking the ID of the unmounted volume: only root can install a volume plugin")
        return
    with volume_plugin(cluster) as requests:
        unmount = cluster.wait_for("the unmount", lambda: requests["/VolumeDriver.Unmount"])
    require(unmount == mount, f"mounted {mount}, but unmounted {unmount}")
