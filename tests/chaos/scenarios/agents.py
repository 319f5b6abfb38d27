"""Agents that are cut off, down or powered off."""

from ..client import MARATHON
from ..cluster import Cluster
from ..network import AGENTS, BALANCERS, IP, MASTERS, NODES
from ..registry import scenario
from ..system import now, require, sleep, sleep_until, wait

# For running jobs and a service's only instance: 5 pings of 15 s, one more interval, and the start.
PING_TIMEOUT_LIMIT = 110
SILENT_ALERT = r"silent"


@scenario("No instance is stopped.")
def agent_cut_short(c: Cluster) -> None:
    """An agent's host is cut off for 30 s."""
    before = c.client.tasks()
    since = c.network.cut(["a3"])
    sleep(30)
    sleep_until(c.heal_and_converge() + 30)
    c.traffic.check(since, allowed=1)
    c.check_still_running(before)


@scenario("The stateless instance is replaced. The one with a volume keeps running, and gets no second copy.")
def agent_cut_long(c: Cluster) -> None:
    """An agent's host is cut off for 140 s."""
    before = c.client.tasks("db")
    since = c.network.cut(["a3"])
    c.measure_replacement("a3", since)
    sleep_until(since + 140)
    c.heal()
    c.report.within(30, "the agent is back", lambda: "a3" in c.client.active_agents())
    sleep(10)
    c.traffic.check(since, allowed=1)
    c.check_still_running(before, "db")


@scenario("An alert. The instance is replaced, and new work goes to other hosts.")
def agent_dead(c: Cluster) -> None:
    """An agent's host loses power."""
    since = c.power_off("a1")
    jobs = [f"late{index}" for index in range(12)]
    with c.report.meanwhile(lambda: c.measure_replacement("a1", since)):
        sleep_until(since + 15)
        for job in jobs:
            c.workload.put_job(job, schedule="R1//PT1H")
            sleep(0.7)
        c.workload.put_server("late", 10002, instances=6)
        c.check_alert("the silent agent", SILENT_ALERT)
    c.report.within(30, "all new jobs have run", lambda: all(map(c.workload.runs, jobs)))
    c.report.within(30, "the new service runs", lambda: len(c.client.tasks("late")) == 6)
    hosts = [task.get("host") for task in c.client.must(MARATHON, "/v2/apps/late")["app"]["tasks"]]
    c.report.check(IP["a1"] not in hosts, f"no new instance goes to the dead host: {hosts.count(IP['a1'])}/6 did")
    c.traffic.check(since, targets=BALANCERS, allowed=1)


@scenario("The same as without the elections.")
def agent_dead_with_leader(c: Cluster) -> None:
    """The hosts of an agent and of the leader lose power together. The next leader is killed 10 s later."""
    since = c.power_off("a1", c.client.leader())
    with c.report.meanwhile(lambda: c.measure_replacement("a1", since)):
        sleep_until(since + 10)
        c.daemons.kill(c.client.leader())
    c.check_alert("the silent agent", SILENT_ALERT)
    c.traffic.check(since, targets=BALANCERS, allowed=1)


@scenario("The upgrade completes on the other hosts.")
def agent_dead_in_upgrade(c: Cluster) -> None:
    """An agent's host loses power during an upgrade."""
    c.workload.upgrade(delay=5)
    sleep(2)
    since = c.power_off("a1")
    # 30 s for the lost instances, and up to three more starts of 5 s with their health checks.
    c.report.recovers(
        60, "the upgrade completes", lambda: c.client.is_deployed() and c.client.is_replicated("a1"), since
    )
    c.traffic.check(since, targets=BALANCERS, allowed=1)


def start_away_from_volume(c: Cluster, app: str, **fields: object) -> str:
    """Starts one instance on another host than that of /db, and returns the host."""
    command = c.workload.exclusive(app, "exec sleep 86400")
    c.workload.put_app(app, cmd=command, constraints=[["hostname", "UNLIKE", IP["a3"]]], **fields)
    require(f"/{app} runs", lambda: c.client.tasks(app))
    return min(c.client.tasks(app).values())


@scenario("The service is down for the ping timeout, because a second copy could do harm.")
def agent_dead_with_only_instance(c: Cluster) -> None:
    """The host of a service's only instance loses power. The leader is killed 40 s later."""
    host = start_away_from_volume(c, "only")
    since = c.power_off(host)
    sleep_until(since + 40)
    c.daemons.kill(c.client.leader())
    sleep_until(since + 55)
    c.report.check(not c.hosts.task_pids("only"), "the instance is not replaced before the ping timeout")
    c.report.recovers(PING_TIMEOUT_LIMIT, "the instance is replaced", lambda: c.hosts.task_pids("only"), since)


@scenario("No second copy starts. An alert names `tepui agent gone`, after which the instance is replaced.")
def single_instance(c: Cluster) -> None:
    """The agent of a single-instance app is down for 110 s, and then its host is lost for good."""
    host = start_away_from_volume(
        c,
        "solo",
        labels={"MARATHON_SINGLE_INSTANCE_APP": "true"},
        upgradeStrategy={"minimumHealthCapacity": 0, "maximumOverCapacity": 0},
    )
    agent_id = c.client.active_agents()[host]
    c.daemons.kill(host, restart=False)
    twice = wait(lambda: c.workload.ran_twice("solo"), PING_TIMEOUT_LIMIT)
    c.report.check(not twice, "two instances never run at once")
    c.check_alert("the waiting app", r"(?s)/solo.*tepui agent gone")
    c.power_off(host)
    since = now()
    c.client.cli("agent", "gone", agent_id, "--yes", check=True)
    c.report.recovers(20, "the instance is replaced after the command", lambda: c.hosts.task_pids("solo"), since)


@scenario("An alert about a suspected partition. Instances keep running and serving.")
def agents_cut_from_masters(c: Cluster) -> None:
    """No agent reaches a master for 140 s. An instance takes 15 s to start."""
    c.check_upgrade(90, delay=15)
    before = c.client.tasks()
    since = c.network.cut(AGENTS + NODES, MASTERS)
    sleep(30)
    c.check_alert("a suspected partition", r"partition")
    sleep_until(since + 140)
    c.traffic.check(since, "during the cut")
    since = c.heal_and_converge()
    sleep_until(since + 50)
    c.traffic.check(since, "after the cut")
    c.check_still_running(before)
