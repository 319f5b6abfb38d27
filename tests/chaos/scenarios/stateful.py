"""Stateful services, which must never run an index twice."""

import signal
from itertools import accumulate

from ..client import MARATHON
from ..cluster import Cluster
from ..members import Members
from ..network import IP, MASTERS, SCHEDULERS
from ..registry import scenario
from ..system import require, sleep, wait
from .agents import PING_TIMEOUT_LIMIT


@scenario("The member starts on another host once it has stopped.")
def index_agent_leaves(c: Cluster) -> None:
    """An agent leaves the cluster on SIGUSR1. Its member of a stateful service takes 8 s to stop."""
    members = Members(c, stop_delay=8)
    since = c.daemons.kill("a1", restart=False, number=signal.SIGUSR1)
    c.report.recovers(
        30,
        "the member runs elsewhere after the agent's exit",
        lambda: members.is_complete() and all(host != "a1" for _, host in members.running()),
        since,
    )
    members.check_never_doubled()


@scenario("The index waits for the missing agent, and gets no second copy.", jobs="none")
def index_after_restore(c: Cluster) -> None:
    """The masters are restored from a backup that predates a member's move. Its new agent is down for 20 s more."""
    members = Members(c)
    [index] = [index for index, host in members.running() if host == "a1"]
    c.back_up()
    c.client.cli("agent", "drain", "--migrate", IP["a1"], check=True)
    c.client.cli("agent", "reactivate", IP["a1"], check=True)
    require("the member has moved", lambda: members.is_complete() and (index, "a1") not in members.running())
    c.daemons.kill(dict(members.running())[index], restart=False, number=signal.SIGTERM)
    c.restore(c.daemons.names(MASTERS + SCHEDULERS))
    sleep(20)
    c.client.cli("service", "explain", "members")
    since = c.heal_and_converge()
    c.report.within(60, "every index runs", members.is_complete, since)
    members.check_never_doubled()


@scenario("The new service's member waits until the old one has stopped.")
def index_deleted_and_applied(c: Cluster) -> None:
    """A stateful service is deleted and created again while a member's host cannot reach the masters."""
    members = Members(c)
    c.network.cut(["a1"], MASTERS)
    c.client.must(MARATHON, "/v2/apps/members", "DELETE")
    c.report.within(PING_TIMEOUT_LIMIT, "the deletion completes", c.client.is_deployed)
    members.apply()
    doubled = wait(lambda: len(members.running()) > members.count, 15)
    c.report.check(not doubled, f"the index on the cut host waits: {members.running()}")
    since = c.heal_and_converge()
    c.report.within(60, "every index runs", members.is_complete, since)
    members.check_never_doubled()


@scenario("Every member returns with its data. The upgrade stops one member at a time.")
def stateful_storm(c: Cluster) -> None:
    """A stateful service with volumes meets a long cut, scaling beside a hung agent, a reboot, and failovers in an upgrade."""
    members = Members(c, volumes=True, stop_delay=2)

    def kill_leaders() -> None:
        c.daemons.kill(c.client.leader(), f"marathon-{c.client.leading('marathon')}")

    def recover() -> None:
        c.report.recovers(60, "every index runs after the fault", members.is_complete, c.heal())

    c.network.cut(["a1"])
    kill_leaders()
    sleep(PING_TIMEOUT_LIMIT - 15)
    recover()

    c.daemons.pause("a2")
    for instances in 1, members.count:
        members.apply(instances=instances)
        sleep(6)
    recover()

    c.power_off("a1")
    recover()

    before, tasks = len(members.journal()), c.hosts.task_pids("members").keys()
    members.apply(env={"VERSION": "2"})
    for _ in range(3):
        sleep(3)
        kill_leaders()
    recover()
    c.report.check(not tasks & c.hosts.task_pids("members").keys(), "the upgrade replaces every member")
    stopped = max(accumulate(1 if row[0] == "stop" else -1 for row in members.journal()[before:]))
    c.report.check(stopped == 1, f"the upgrade stops one member at a time: {stopped}")
    members.check_kept_data()
    members.check_never_doubled()
