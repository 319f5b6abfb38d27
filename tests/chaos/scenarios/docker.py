"""Docker tasks, and faults of their engines, which have `live-restore`."""

import signal

from ..cluster import Cluster
from ..network import AGENTS, BALANCERS
from ..registry import scenario
from ..stack import Setup
from ..system import now, sleep

ENGINES = [f"dockerd-{host}" for host in AGENTS]


@scenario("Containers keep running. Mapped ports close for a moment as Docker restores its rules.", Setup(docker=True))
def dockerd_restart(c: Cluster) -> None:
    """All Docker engines restart. Then they are killed together with the agents."""
    before = c.client.tasks()
    for names, number in (ENGINES, signal.SIGTERM), (ENGINES + AGENTS, signal.SIGKILL):
        since = now()
        c.daemons.kill(*names, number=number)
        c.report.recovers(
            45,
            "the engines answer and the cluster has converged",
            lambda: all(map(c.stack.docker_answers, AGENTS)) and not c.divergence(),
        )
        sleep(15)
        c.check_still_running(before)
        # Up to two seconds. Tepui itself must not withdraw the instances, which DNS would show.
        c.traffic.check(since, targets=BALANCERS, allowed=10)
        c.traffic.check(since, targets=["dns"])


@scenario("An alert. Its containers keep serving, and new ones go to other agents.", Setup(docker=True))
def dockerd_down(c: Cluster) -> None:
    """One Docker engine stays down while a new service is deployed."""
    before = c.client.tasks()
    since = c.daemons.kill("dockerd-a1", restart=False, number=signal.SIGTERM)
    c.report.record("the alert appears", c.check_alert("the engine", r"engine|docker", 30))
    c.workload.put_server("late", 10002, instances=4)
    c.report.within(30, "the new service runs", lambda: len(c.client.tasks("late")) == 4)
    c.heal()
    c.report.within(45, "the engine answers", lambda: c.stack.docker_answers("a1"))
    sleep(15)
    c.traffic.check(since)
    c.check_still_running(before)
