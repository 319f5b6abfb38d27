"""A provider that adds spare hosts to the cluster, and removes them, with the playbooks of tepui.cluster. See ansible.toml.

A file in `state_dir`, named after a host, holds the name of the host's node. It is empty while the host is free.
"""

import fcntl
import json
import sys
import tempfile
from pathlib import Path

from protocol import Request, agent_flags, parameter, run, serve


def claims(request: Request) -> dict[str, Path]:
    """Returns the file of each node. Hosts that have left `hosts` are included."""
    nodes = {it.read_text(): it for it in Path(parameter(request, "state_dir")).glob("[!.]*")}
    return {node: path for node, path in nodes.items() if node}


def claim_host(request: Request) -> str:
    directory = Path(parameter(request, "state_dir"))
    directory.mkdir(parents=True, exist_ok=True)
    with (directory / ".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        free = [directory / it for it in parameter(request, "hosts") if directory / it not in claims(request).values()]
        if not free:
            sys.exit(f"pool {request['pool']}: all hosts are in use; lower max, or add to provider.parameters.hosts")
        # The least recently used, so that a broken host is not tried again at once.
        path: Path = min(free, key=lambda it: it.stat().st_mtime_ns if it.exists() else 0)
        path.write_text(request["node"])
    return path.name


def playbook(request: Request, name: str, host: str, variables: Request, arguments: list[str]) -> None:
    """Runs a playbook on the cluster's inventory, with `host` among the agents."""
    inventory = Path(parameter(request, "inventory"))
    # The roles look for the cluster's secrets in the host's inventory_dir.
    variables = variables | {"inventory_dir": str(inventory.parent)}
    with tempfile.TemporaryDirectory() as directory:
        addition = Path(directory, "inventory.json")
        addition.write_text(json.dumps({"mesos_slaves": {"hosts": {host: variables}}}))
        inventories = [f"--inventory={inventory}", f"--inventory={addition}"]
        run(["ansible-playbook", *inventories, *arguments, f"tepui.cluster.{name}"])


def create(request: Request) -> None:
    variables = {"mesos_slave_flags": agent_flags(request)}
    host = claim_host(request)
    playbook(request, "add_hosts", host, variables, [f"--limit={host}"])


def delete(request: Request) -> None:
    if path := claims(request).get(request["node"]):
        playbook(request, "remove_hosts", path.name, {}, [f"--extra-vars=remove_hosts={path.name}"])
        path.write_text("")


serve(create, delete, claims)
