"""Reads stored data through the public interfaces, and compares two such snapshots."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from cluster import Cluster, Server, require
from workload import VARIABLES

Snapshot = dict[str, Any]


def read_settings(cluster: Cluster, binaries: Path) -> Snapshot:
    paths = ("/weights", "/maintenance/schedule", "/maintenance/status")
    snapshot = {path: cluster.get_from_leader(path) for path in paths}
    snapshot["GET_QUOTA"] = cluster.operator_call("GET_QUOTA")
    for name in VARIABLES:
        snapshot[f"variable {name}"] = json.loads(cluster.cli(binaries, "--json", "state", "get", name))
    return snapshot


def read_services(cluster: Cluster, marathon: Server) -> Snapshot:
    paths = ["/v2/apps", "/v2/groups", "/v2/tasks", "/v2/deployments", "/v2/secrets", "/v2/apps/idle/versions"]
    paths += [f"/v2/apps/idle/versions/{version}" for version in cluster.get(marathon, paths[-1])["versions"]]
    snapshot = {path: cluster.get(marathon, path) for path in paths}
    snapshot["marathon framework id"] = cluster.get(marathon, "/v2/info")["frameworkId"]
    # The time of the last health check is not stored, and a pod's `lastUpdated` is the time of the request.
    return dict(without(snapshot, {"healthCheckResults", "lastUpdated"}))


def read_pods(cluster: Cluster, marathon: Server) -> Snapshot:
    paths = ("/v2/pods", "/v2/pods/front::versions", "/v2/pods/front::status")
    snapshot = {path: cluster.get(marathon, path) for path in paths}
    return dict(without(snapshot, {"lastUpdated"}))


def read_jobs(cluster: Cluster, chronos: Server) -> Snapshot:
    paths = ["jobs", "calendars", "job/report/versions"]
    paths += [f"job/{name}/runs" for name in ("report", "child", "broken", "long")]
    return {f"/v1/scheduler/{path}": cluster.get(chronos, f"/v1/scheduler/{path}") for path in paths}


def without(value: Any, keys: set[str]) -> Any:
    """Returns a copy that has none of `keys` at any depth."""
    if isinstance(value, dict):
        return {key: without(item, keys) for key, item in value.items() if key not in keys}
    if isinstance(value, list):
        return [without(item, keys) for item in value]
    return value


def differences(expected: Any, actual: Any, path: str = "") -> Iterator[str]:
    """Yields what was lost or changed. Objects may gain keys, and lists may change their order."""
    if isinstance(expected, dict) and isinstance(actual, dict):
        for key, value in expected.items():
            if key in actual:
                yield from differences(value, actual[key], f"{path}.{key}" if path else key)
            else:
                yield f"{path}.{key} is missing"
    elif isinstance(expected, list) and isinstance(actual, list) and len(expected) == len(actual):
        unmatched = list(actual)
        for index, item in enumerate(expected):
            candidates = [list(differences(item, other, f"{path}[{index}]")) for other in unmatched]
            closest = min(candidates, key=len)
            del unmatched[candidates.index(closest)]
            yield from closest
    elif isinstance(expected, list) and isinstance(actual, list):
        yield f"{path}: expected {len(expected)} items, got {len(actual)}: {json.dumps(actual)[:400]}"
    elif expected != actual:
        yield f"{path}: expected {json.dumps(expected)[:200]}, got {json.dumps(actual)[:200]}"


def require_unchanged(expected: Snapshot, actual: Snapshot) -> None:
    found = list(differences(expected, actual))
    require(not found, "\n  ".join([f"stored data differs in {len(found)} places:", *found[:30]]))
