"""Masters that are cut off, killed or powered off."""

import random

from ..cluster import Cluster
from ..network import AGENTS, BALANCERS, NODES, SCHEDULERS
from ..registry import scenario
from ..system import now, sleep, sleep_until


@scenario("Writes pause. The upgrade completes.")
def leader_cut(c: Cluster) -> None:
    """The leading master is cut off for 40 s during an upgrade, twice."""
    for _ in range(2):
        c.workload.upgrade(delay=2)
        since = c.network.cut([c.client.leader()])
        c.report.within(30, "the upgrade completes", c.client.is_deployed)
        sleep_until(since + 40)
        c.heal()
        sleep(10)
        c.traffic.check(since)
        c.measure_write_pause(since, 20)


@scenario("A run may start late.", jobs="at most once")
def leader_killed_at_launch(c: Cluster) -> None:
    """The leader is killed 30 times while jobs start, and the agents reregister 3 s after the scheduler."""
    jobs = [f"fast{index}" for index in range(5)]
    for job in jobs:
        c.workload.put_job(job, schedule="R//PT1S")
        sleep(0.2)

    def kill_leader() -> None:
        leader = c.client.leader()
        sleep(random.random())
        c.daemons.pause(*AGENTS)
        since = c.daemons.kill(leader)
        sleep(3)
        c.heal()
        before = {job: len(c.workload.runs(job)) for job in jobs}
        c.report.recovers(
            45, "every job has run twice", lambda: all(len(c.workload.runs(it)) > before[it] + 1 for it in jobs), since
        )

    for _ in range(30):
        kill_leader()
        if c.report.failed:
            c.client.cli("job", "list")
            c.client.cli("ps")
            break


@scenario("The daemons find the other masters.")
def first_master_dead(c: Cluster) -> None:
    """The first master of every list is off, and an agent, a balancer, DNS and the schedulers restart."""
    c.power_off("m1")
    sleep(15)
    since = c.daemons.kill("lb1", "dns", "a1", *c.daemons.names(SCHEDULERS))
    c.report.within(15, "the agent is back", lambda: now() > since + 2 and "a1" in c.client.active_agents(), since)
    c.report.recovers(30, "the balancer and DNS serve", lambda: c.traffic.serves(["lb1", "dns"], since), since)
    sleep(15)
    c.measure_write_pause(since, 25)
    c.traffic.check(c.check_upgrade(20), targets=BALANCERS)
    c.report.within(10, "`tepui service list` answers", lambda: "/web" in c.client.cli("service", "list"))
    c.workload.put_app("big", cmd="sleep 86400", cpus=6)
    c.report.within(40, "the autoscaler adds a node", lambda: c.client.tasks("big"))


@scenario("Instances keep running and serving. No task starts during the cut.")
def leader_cut_from_agents(c: Cluster) -> None:
    """The leader reaches the other masters but no agent for 140 s."""
    before = c.client.tasks()
    since = c.network.cut([c.client.leader()], AGENTS + NODES)
    sleep(140)
    c.traffic.check(since, "during the cut", BALANCERS)
    c.workload.check_pauses(since, 20, ["marathon", "chronos"])
    since = c.heal_and_converge()
    sleep_until(since + 25)
    c.traffic.check(since, "after the cut", BALANCERS)
    c.check_still_running(before)


@scenario("Writes fail, and the crashed instance is not replaced until there is a quorum. The others serve.")
def quorum_loss(c: Cluster) -> None:
    """Two masters are off for two minutes. Meanwhile an instance crashes, and an agent and the schedulers restart."""
    survivors = [task for task, host in c.client.tasks().items() if host != "a1"]
    since = c.power_off(*c.client.followers())
    sleep(15)
    c.hosts.crash_tasks("web", ["a1"])
    sleep(15)
    c.daemons.kill("a2", *c.daemons.names(["s1"]))
    sleep(90)
    healed = c.heal()
    c.report.recovers(
        30,
        "the instance is replaced after the masters' return",
        lambda: len(c.hosts.task_pids("web")) == 3 and c.client.is_replicated(),
    )
    sleep(10)
    c.workload.check_pauses(healed, 30)
    c.traffic.check(since, allowed=1)
    c.check_still_running(survivors)
