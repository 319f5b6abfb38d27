"""Checks that an upgrade changes nobody's access to a cluster with ACLs.

Usage: access.py OLD_BINARIES NEW_BINARIES
"""

import json
import sys
from pathlib import Path
from typing import Any

from cluster import PRINCIPALS, CheckError, Cluster, authorization, require

MARKER = "zebra"
ANY, NONE = {"type": "ANY"}, {"type": "NONE"}


def only(*names: str) -> dict[str, Any]:
    return {"values": list(names)}


ACLS = {
    "view_tasks": [{"principals": only("other-agent"), "users": NONE}],
    "view_roles": [{"principals": only("agent"), "roles": NONE}],
    "view_flags": [{"principals": only("operator"), "flags": ANY}, {"principals": ANY, "flags": NONE}],
    "access_sandboxes": [{"principals": only("agent"), "users": NONE}],
    "update_weights": [{"principals": only("operator", "agent"), "roles": ANY}, {"principals": ANY, "roles": NONE}],
    "get_endpoints": [{"principals": only("framework"), "paths": NONE}],
}
READS = "state tasks slaves frameworks roles weights quota flags maintenance/status metrics/snapshot tepui/v1/list/tasks"
WEIGHTS = [{"role": MARKER, "weight": 2.0}]
QUOTA = {"type": "UPDATE_QUOTA", "update_quota": {"quota_configs": [{"role": "other", "limits": {}}]}}


def observe(cluster: Cluster, sandbox: str) -> dict[str, tuple[int, bool]]:
    """Returns the status of each request from each account, and whether the response shows the workload."""
    master, (agent,), scheduler = cluster.leader(), cluster.agents, cluster.servers[-1]
    requests: list[tuple[Any, str, str, Any]] = [
        (master, "PUT", "/weights", WEIGHTS),
        (master, "POST", "/api/v1", QUOTA),
        (master, "POST", "/api/v1", {"type": "GET_STATE"}),
        (master, "GET", "/tepui/v1/backup", None),
        *((master, "GET", f"/{path}", None) for path in READS.split()),
        *((agent, "GET", f"/{path}", None) for path in ("state", "flags", "containers", f"files/browse?path={sandbox}")),
        (scheduler, "GET", "/v2/apps", None),
        (scheduler, "DELETE", "/v2/apps/absent", None),
    ]
    seen = {}
    for principal in (*PRINCIPALS, "unknown"):
        for server, method, path, body in requests:
            connection, response = cluster.open(server, method, path, body, authorization(principal))
            is_shown = MARKER.encode() in response.read() and "backup" not in path and "metrics" not in path
            connection.close()
            seen[f"{principal}: {method} {path} {body or ''} on {server.name}"] = (response.status, is_shown)
    return seen


def run(cluster: Cluster, old: Path, new: Path) -> None:
    acls = f"--acls={json.dumps(ACLS)}"
    (master,) = cluster.add_masters(1)
    master.flags.append(acls)
    own_port = ["--authenticate_http_readonly", "--authenticate_http_readwrite"]
    cluster.add_agent(acls, "--containerizers=mesos", f"--http_credentials={cluster.credentials}", *own_port)
    scheduler = cluster.add_scheduler("marathon")
    for server in cluster.servers:
        server.start(old)
    cluster.get(scheduler, "/v2/apps")
    cluster.request(scheduler, "POST", "/v2/apps", {"id": MARKER, "cmd": "sleep 3600", "cpus": 0.1, "mem": 32})

    def settle() -> str:
        cluster.wait_for_agents()
        cluster.wait_for("the service", lambda: cluster.get(scheduler, f"/v2/apps/{MARKER}")["app"]["tasksRunning"])
        return str(cluster.sandboxes(cluster.get_from_leader("/tasks")["tasks"][0]["id"])[0])

    before = observe(cluster, settle())
    require({(200, True), (200, False), (401, False), (403, False)} <= set(before.values()), f"no variety: {before}")

    def compare(step: str) -> None:
        after = observe(cluster, settle())
        changes = [f"{request}: {before[request]} became {it}" for request, it in after.items() if it != before[request]]
        require(not changes, "\n".join([f"{step} changed access:", *changes]))
        print(f"{step}: {len(after)} requests have the same outcome")

    for server in cluster.servers:
        server.stop()
        server.start(new)
        compare(f"upgrading {server.name}")
    cluster.cli(new, "--yes", "master", "upgrade")
    cluster.cli(new, "team", "create", "shop")
    cluster.cli(new, "auth", "grant", "other-agent", "operator", "--cluster")
    compare("preparing teams")


if __name__ == "__main__":
    try:
        with Cluster() as started:
            run(started, Path(sys.argv[1]).resolve(), Path(sys.argv[2]).resolve())
    except CheckError as error:
        sys.exit(f"access: {error}")
