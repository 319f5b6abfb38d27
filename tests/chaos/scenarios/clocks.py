"""Wall clocks that jump."""

from ..cluster import Cluster
from ..network import BALANCERS, MASTERS, SCHEDULERS
from ..registry import scenario
from ..stack import Setup
from ..system import now, sleep
from ..workload import TICK_SCHEDULE

DAY = 86400


@scenario("Nothing but the elections.", Setup(clocks=[*MASTERS, "a3"]))
def clock_master_agent(c: Cluster) -> None:
    """The leader's and an agent's clocks jump a month ahead, then the leader's a day back. Elections follow."""
    since, before = now(), c.client.tasks("db")
    for offset in 30 * DAY, -DAY, 0:
        c.hosts.set_clock(MASTERS, 0)
        c.hosts.set_clock([c.client.leader()], offset)
        # Shims do not inherit libfaketime, and must not be ahead of their agent.
        c.hosts.set_clock(["a3"], max(offset, 0))
        sleep(10)
        c.check_upgrade()
        c.daemons.kill(c.client.leader())
        sleep(8)
    c.traffic.check(since)
    c.measure_write_pause(since, 20)
    c.check_still_running(before, "db")


@scenario(
    "Upgrades work. After the correction, jobs resume at once if the jump was over an hour, and else pause as long.",
    Setup(clocks=SCHEDULERS),
    jobs="at most once",
)
def clock_schedulers(c: Cluster) -> None:
    """The schedulers' clocks are a day ahead for 20 s, and later 30 minutes ahead."""
    # Without the policy of making up for every missed run.
    c.workload.put_job("tick", schedule=TICK_SCHEDULE)
    since = now()

    def jump_and_return(offset: int) -> None:
        c.hosts.set_clock(SCHEDULERS, offset)
        sleep(8)
        c.check_upgrade()
        sleep(8)
        c.hosts.set_clock(SCHEDULERS, 0)
        corrected = now()
        sleep(5)
        before, runs = set(c.client.tasks()), len(c.workload.runs("tick"))
        if offset > 3600:
            c.report.recovers(65, "the job has run twice", lambda: len(c.workload.runs("tick")) > runs + 1, corrected)
        c.check_upgrade()
        c.report.check(not before & set(c.client.tasks()), "after the correction, an upgrade replaces all instances")
        c.client.cli("job", "show", "tick")

    jump_and_return(DAY)
    jump_and_return(1800)
    c.traffic.check(since, targets=BALANCERS)
