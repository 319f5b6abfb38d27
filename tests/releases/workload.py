"""Stores one of everything in a cluster: operator settings, variables, tasks, services, pods and jobs."""

from pathlib import Path
from typing import Any

from cluster import Cluster, Server
from framework import ROLE, Framework

IMAGE = "tepui-test:1"
VARIABLES = {"plan": b"second value", "binary/all": bytes(range(256)), "näme/empty": b""}
# Prints 1, 2, 3, ... until its file `running` is removed, then exits with status 7.
COUNTER = (
    'cd "$MESOS_SANDBOX"; touch running; n=0; '
    'while [ -e running ]; do n=$((n + 1)); echo "count $n"; sleep 1; done; exit 7'
)
# Adds a line to the file `checks` each time that it runs.
HEALTH_COMMAND = {"value": 'echo ok >> "$MESOS_SANDBOX/checks"'}
HEALTH_CHECK = {
    "type": "COMMAND",
    "command": HEALTH_COMMAND,
    "delay_seconds": 0,
    "interval_seconds": 2,
    "timeout_seconds": 60,
    "grace_period_seconds": 60,
    "consecutive_failures": 3,
}
DOCKER_CONTAINER = {"type": "DOCKER", "docker": {"image": IMAGE, "network": "NONE"}}
RESERVATION = {
    "reservations": [
        {
            "type": "DYNAMIC",
            "role": ROLE,
            "principal": "operator",
            "labels": {"labels": [{"key": "for", "value": "db"}]},
        }
    ]
}
SMALL = {"cpus": 0.1, "mem": 48}
DISTANT_SCHEDULE = "R/2199-01-01T00:00:00Z/P1D"


def scalar(name: str, value: float, **fields: Any) -> Any:
    return {"name": name, "type": "SCALAR", "scalar": {"value": value}, **fields}


VOLUME = scalar(
    "disk",
    64,
    disk={"persistence": {"id": "data-1", "principal": "operator"}, "volume": {"container_path": "data", "mode": "RW"}},
    **RESERVATION,
)


def task(name: str, agent_id: str, command: str, *, volume: bool = False, **fields: Any) -> Any:
    resources = [scalar(kind, amount) for kind, amount in SMALL.items()] + ([VOLUME] if volume else [])
    return {
        "name": name,
        "task_id": {"value": name},
        "agent_id": {"value": agent_id},
        "resources": [resource | {"allocation_info": {"role": ROLE}} for resource in resources],
        "command": {"value": command, "environment": {"variables": [{"name": "COLOR", "value": "grün"}]}},
        "labels": {"labels": [{"key": "tier", "value": "test"}]},
        "kill_policy": {"grace_period": {"nanoseconds": 10**9}},
        **fields,
    }


def create_settings(cluster: Cluster, binaries: Path, agent_id: str) -> None:
    agent = {"agent_id": {"value": agent_id}}
    reserved = [scalar("disk", 256, **RESERVATION), scalar("cpus", 0.5, **RESERVATION)]
    cluster.operator_call("RESERVE_RESOURCES", agent | {"resources": reserved})
    cluster.operator_call("CREATE_VOLUMES", agent | {"volumes": [VOLUME]})
    weights = [{"role": ROLE, "weight": 2.5}, {"role": "a/b", "weight": 0.5}]
    cluster.operator_call("UPDATE_WEIGHTS", {"weight_infos": weights})
    quota = {
        "role": "web",
        "guarantees": {"cpus": {"value": 1}},
        "limits": {"cpus": {"value": 3}, "mem": {"value": 512}},
    }
    cluster.operator_call("UPDATE_QUOTA", {"force": True, "quota_configs": [quota]})
    machines = [{"hostname": "spare-1", "ip": "127.0.0.201"}, {"hostname": "spare-2", "ip": "127.0.0.202"}]
    unavailability = {"start": {"nanoseconds": 7 * 10**18}, "duration": {"nanoseconds": 3600 * 10**9}}
    window = {"machine_ids": machines, "unavailability": unavailability}
    cluster.operator_call("UPDATE_MAINTENANCE_SCHEDULE", {"schedule": {"windows": [window]}})
    cluster.operator_call("START_MAINTENANCE", {"machines": machines[:1]})
    cluster.cli(binaries, "state", "set", "plan", "first value")
    cluster.cli(binaries, "state", "set", "deleted", "value")
    cluster.cli(binaries, "state", "delete", "deleted")
    for name, value in VARIABLES.items():
        cluster.cli(binaries, "state", "set", name, "-", stdin=value)


def create_completed_tasks(cluster: Cluster, framework: Framework, agent_id: str) -> None:
    removed = Framework(cluster, "removed")
    removed.launch(task("of-removed-framework", agent_id, "exit 0"))
    framework.launch(task("volume-writer", agent_id, "echo precious > data/file", volume=True))
    framework.launch(task("finished-docker", agent_id, "echo done", container=DOCKER_CONTAINER))
    framework.launch(task("failed", agent_id, "echo problem >&2; exit 3"))
    removed.wait_for_state("of-removed-framework", "TASK_FINISHED")
    removed.closed = True
    removed.call("TEARDOWN")
    framework.wait_for_state("volume-writer", "TASK_FINISHED")
    framework.wait_for_state("finished-docker", "TASK_FINISHED")
    framework.wait_for_state("failed", "TASK_FAILED")


def add_schedulers(cluster: Cluster) -> tuple[Server, Server]:
    marathon = cluster.add_scheduler("marathon", "--enable_features=secrets", "--mesos_role=services")
    return marathon, cluster.add_scheduler("chronos")


def create_services(cluster: Cluster, marathon: Server, *extra_apps: Any) -> None:
    def create(app: Any) -> None:
        cluster.request(marathon, "POST", "/v2/apps", SMALL | app)

    def wait_for_deployments() -> None:
        cluster.wait_for("the deployments to finish", lambda: not cluster.get(marathon, "/v2/deployments"))

    cluster.get(marathon, "/v2/apps")
    cluster.request(marathon, "PUT", "/v2/secrets/token", b"hush")
    health = {
        "protocol": "COMMAND",
        "command": HEALTH_COMMAND,
        "delaySeconds": 0,
        "intervalSeconds": 3,
        "timeoutSeconds": 2,
    }
    create(
        {
            "id": "/shop/web",
            "cmd": COUNTER,
            "labels": {"tier": "front"},
            "healthChecks": [health | {"maxConsecutiveFailures": 10}],
            "env": {"TOKEN": {"secret": "token"}},
            "secrets": {"token": {"source": "token"}},
            "constraints": [["rack", "UNIQUE"]],
        }
    )
    volume = {"containerPath": "data", "mode": "RW", "persistent": {"size": 16}}
    create({"id": "/shop/db", "cmd": COUNTER, "container": {"type": "MESOS", "volumes": [volume]}})
    create({"id": "/idle", "cmd": "echo first", "instances": 0})
    for app in extra_apps:
        create(app)
    wait_for_deployments()
    cluster.request(marathon, "PUT", "/v2/apps/idle", {"cmd": "echo second"})
    wait_for_deployments()
    # Its deployment stays in progress.
    create({"id": "/unplaceable", "cmd": COUNTER, "constraints": [["rack", "IS", "none"]]})


def create_pods(cluster: Cluster, marathon: Server) -> None:
    def container(name: str, **fields: Any) -> Any:
        mounts = [{"name": volume, "mountPath": volume} for volume in ("scratch", "data")]
        return {
            "name": name,
            "resources": SMALL,
            "exec": {"command": {"shell": COUNTER}},
            "volumeMounts": mounts,
            **fields,
        }

    pod = {
        "id": "/front",
        "labels": {"tier": "front"},
        "environment": {"TOKEN": {"secret": "token"}},
        "secrets": {"token": {"source": "token"}},
        "volumes": [{"name": "scratch"}, {"name": "data", "persistent": {"size": 16}}],
        "containers": [container("web", endpoints=[{"name": "http", "hostPort": 0}]), container("sidecar")],
    }
    cluster.request(marathon, "POST", "/v2/pods", pod)
    cluster.wait_for(
        "the pod's deployment",
        lambda: not any(deployment["affectedPods"] for deployment in cluster.get(marathon, "/v2/deployments")),
    )


def create_job(cluster: Cluster, chronos: Server, name: str, command: str, **fields: Any) -> None:
    path, trigger = ("dependency", {}) if "parents" in fields else ("iso8601", {"schedule": DISTANT_SCHEDULE})
    job = {"name": name, "command": command, "disk": 8, "retries": 0, **SMALL, **trigger, **fields}
    cluster.request(chronos, "POST", f"/v1/scheduler/{path}", job)


def get_job(cluster: Cluster, chronos: Server, name: str) -> Any:
    return {job["name"]: job for job in cluster.get(chronos, "/v1/scheduler/jobs")}[name]


def create_jobs(cluster: Cluster, chronos: Server) -> None:
    cluster.get(chronos, "/v1/scheduler/jobs")
    cluster.request(chronos, "PUT", "/v1/scheduler/calendars/holidays", ["12-25"])
    create_job(cluster, chronos, "report", "echo first")
    create_job(cluster, chronos, "report", "echo second", description="täglich", excludedCalendars=["holidays"])
    create_job(cluster, chronos, "child", "echo child", parents=["report"])
    create_job(cluster, chronos, "broken", "exit 3")
    create_job(cluster, chronos, "long", COUNTER)
    create_job(cluster, chronos, "disabled", "echo never", disabled=True)
    for name in ("report", "broken", "long"):
        cluster.request(chronos, "PUT", f"/v1/scheduler/job/{name}")
    cluster.wait_for("a dependent job to run", lambda: get_job(cluster, chronos, "child")["successCount"])
    cluster.wait_for("a job to fail", lambda: get_job(cluster, chronos, "broken")["errorCount"])
    cluster.wait_for("a long job to run", lambda: any(":long" in name for name in running_tasks(cluster)))


def running_tasks(cluster: Cluster) -> list[str]:
    frameworks = cluster.get_from_leader("/frameworks")["frameworks"]
    return [task["id"] for framework in frameworks for task in framework["tasks"] if task["state"] == "TASK_RUNNING"]
