"""Stores and reads the cluster autoscaler's records: one running node, and one that is starting."""

import json
import signal
from pathlib import Path
from typing import Any

from cluster import Cluster, Server, require
from snapshot import without


def write_config(cluster: Cluster, nodes: list[str]) -> Path:
    """The provider lists `nodes`, and creates and deletes nothing."""
    listing = cluster.write("nodes.json", json.dumps({"nodes": [{"name": name} for name in nodes]}))
    config = f"""
        [[pools]]
        name = "workers"
        resources = "cpus:8;mem:4096"
        min = 2
        max = 2
        provider = {{ type = "command", create = ["true"], delete = ["true"], list = ["cat", "{listing}"] }}
    """
    return cluster.write("autoscaler.toml", config)


def add_autoscaler(cluster: Cluster) -> Server:
    return cluster.add_daemon("autoscaler", "--port", f"--config={write_config(cluster, [])}")


def create_nodes(cluster: Cluster, binaries: Path) -> list[str]:
    """Returns the names of the nodes."""

    def nodes_in(state: str) -> list[str]:
        [pool] = cluster.get_from_leader("/tepui/v1/autoscaler")["status"]["pools"]
        return [node["name"] for node in pool["nodes"] if node["state"] == state]

    server = add_autoscaler(cluster)
    server.start(binaries)
    cluster.wait_for("two new nodes", lambda: len(nodes_in("starting")) == 2)
    nodes = nodes_in("starting")
    write_config(cluster, nodes)
    agent = cluster.add_agent(
        "--containerizers=mesos", attributes=f"autoscaler_pool:workers;autoscaler_node:{nodes[0]}"
    )
    agent.start(binaries)
    cluster.wait_for("a running node", lambda: nodes_in("running"))
    server.stop()
    agent.stop(signal.SIGKILL)
    return nodes


def read_nodes(cluster: Cluster, binaries: Path, nodes: list[str]) -> Any:
    config = write_config(cluster, nodes)
    plan = json.loads(cluster.cli(binaries, "--json", "autoscaler", f"--config={config}", "--dry-run"))
    [pool] = plan["status"]["pools"]
    require(len(pool["nodes"]) == len(nodes), f"the autoscaler has lost nodes: {pool}")
    return without(pool["nodes"], {"reason", "remove_at"})
