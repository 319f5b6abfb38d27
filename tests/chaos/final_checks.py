"""What must hold after every scenario, once its faults have ended."""

import json
import os
import re
import time
from collections import Counter, defaultdict
from datetime import datetime
from typing import Any, Literal

from .client import CHRONOS, MARATHON
from .cluster import Cluster
from .network import AGENTS, BALANCERS, MASTERS
from .system import sleep, wait, write
from .workload import JOB_PERIOD, Workload

# What the scenario promises about job runs. A restore repeats those that ran after the backup.
JobGuarantee = Literal["exactly once", "at most once", "none"]


def run_all(cluster: Cluster, jobs: JobGuarantee) -> None:
    report = cluster.report
    cluster.heal()
    converged = wait(lambda: not cluster.divergence(), 90, step=2)
    if report.check(converged, "end: converged" if converged else f"end: not converged: {cluster.divergence()}"):
        check_upgrade(cluster)
        check_volume(cluster)
    cluster.workload.set_writing(False)
    report.check(not cluster.workload.ran_twice("db"), "end: /db never ran twice at once", quiet=True)
    if jobs != "none":
        check_jobs(cluster, jobs)
    check_writes(cluster)
    check_logs(cluster)


def check_upgrade(cluster: Cluster) -> None:
    sleep(5)
    since = cluster.workload.upgrade()
    cluster.report.check(wait(cluster.client.is_deployed, 60), "end: an upgrade completes", quiet=True)
    sleep(1)
    if cluster.traffic.count(since, BALANCERS)[0]:
        cluster.traffic.check(since, "in the last upgrade", BALANCERS)


def check_volume(cluster: Cluster) -> None:
    workload, before = cluster.workload, cluster.workload.db_data()
    cluster.hosts.crash_tasks("db", AGENTS)
    restarted = wait(lambda: workload.db_data() not in ("", before), 45)
    has_data = workload.db_data().startswith(workload.first_db_data)
    cluster.report.check(restarted and has_data, "end: /db restarts with its data", quiet=True)


def check_writes(cluster: Cluster) -> None:
    client, workload = cluster.client, cluster.workload
    stored = {(MARATHON, "/v2/apps" + app["id"]) for app in client.must(MARATHON, "/v2/apps")["apps"]}
    stored |= {(CHRONOS, "/v1/scheduler/job/" + job["name"]) for job in client.must(CHRONOS, "/v1/scheduler/jobs")}
    lost = [*workload.lost, *(workload.created - stored), *(workload.deleted & stored)]
    count = len(workload.progress["marathon"] + workload.progress["chronos"]) + len(workload.deleted)
    cluster.report.check(not lost, f"end: {count} acknowledged writes, {len(lost)} lost {lost[:3] or ''}")


def check_logs(cluster: Cluster) -> None:
    for name in cluster.daemons.names():
        if error := re.search(r"(panicked|state differs|contradiction).*\n?.*", cluster.daemons.log(name)):
            cluster.report.check(False, f"end: {name} logged an internal error: {error[0][:300]}")
    elections = sum(cluster.daemons.log(host).count("starting leader election") for host in MASTERS)
    cluster.report.say(f"{elections} election attempts, load average {os.getloadavg()[1]:.0f}")


def is_merged(run: Any) -> bool:
    return "merged" in json.dumps(run["state"])


def due_time(run: Any) -> int:
    return round(datetime.fromisoformat(run["cause"]["schedule"]["last"]).timestamp())


def incomplete_chains(workload: Workload, until: int) -> list[int]:
    """Returns the scheduled times for which `tick` or its `child` has not run."""
    workload.collect_history()
    history = list(workload.history.values())
    executed = set(workload.runs("tick") + workload.runs("child"))
    done = [run for run in history if any(it["taskId"] in executed for it in run.get("attempts", []))]
    ticks = {due_time(run): run["id"] for run in done if "schedule" in run["cause"]}
    parents = {run["cause"].get("parent") for run in done + list(filter(is_merged, history))}
    return [due for due in range(min(ticks), until, JOB_PERIOD) if ticks.get(due, "") not in parents]


def check_jobs(cluster: Cluster, guarantee: JobGuarantee) -> None:
    """Compares what the commands wrote with the history. Retries and merged triggers are allowed, and only counted."""
    workload, until = cluster.workload, int(time.time()) - JOB_PERIOD
    lost: list[int] = []
    if guarantee == "exactly once" and not wait(lambda: not incomplete_chains(workload, until), 80, step=4):
        lost = incomplete_chains(workload, until)
    workload.collect_history()
    history = list(workload.history.values())
    write(cluster.report.logs / "job-history.jsonl", "\n".join(map(json.dumps, history)))
    executions = Counter(workload.runs("tick") + workload.runs("child"))
    attempts_by_cause: dict[str, list[int]] = defaultdict(list)
    for run in history:
        for attempt in run.get("attempts", []):
            attempts_by_cause[json.dumps(run["cause"])] += [attempt["number"]] * executions[attempt["taskId"]]
    doubled = [cause for cause, numbers in attempts_by_cause.items() if len(numbers) > len(set(numbers))]
    retried = sum(len(set(numbers)) > 1 for numbers in attempts_by_cause.values())
    cluster.report.check(
        not lost and not doubled,
        f"end: {executions.total()} job runs, {len(lost)} chains lost or stuck, {len(doubled)} doubled, "
        f"{retried} repeated by a retry, {sum(map(is_merged, history))} merged {[*lost, *doubled][:3] or ''}",
    )
