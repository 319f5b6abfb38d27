"""Wall clocks that jump."""

import http.client
import time
from contextlib import closing
from email.utils import parsedate_to_datetime

from ..client import MASTER
from ..cluster import Cluster
from ..network import BALANCERS, IP, MASTERS, SCHEDULERS
from ..registry import scenario
from ..stack import Setup
from ..system import now, require, sleep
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
    "Upgrades work. After the correction, jobs resume after 30 s if the jump was over an hour, and else pause as long.",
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


@scenario("The job does not run again.", Setup(clocks=SCHEDULERS), jobs="at most once")
def clock_behind_daily_job(c: Cluster) -> None:
    """Just after a daily job has run, the leading scheduler's clock is two hours behind for 10 s."""
    c.workload.put_job("tick", schedule=TICK_SCHEDULE)
    due = time.gmtime(time.time() + 10)
    c.workload.put_job("daily", schedule=f"{due.tm_sec} {due.tm_min} {due.tm_hour} * * *")
    require("the daily job has run", lambda: c.workload.statuses("daily") == ["succeeded"])
    c.hosts.set_clock([c.client.leading("chronos")], -7200)
    sleep(10)
    c.hosts.set_clock(SCHEDULERS, 0)
    ticks = len(c.workload.runs("tick"))
    c.report.recovers(30, "other jobs run after the correction", lambda: len(c.workload.runs("tick")) > ticks + 1)
    sleep(10)
    runs = len(c.workload.runs("daily"))
    c.report.check(runs == 1 and c.workload.statuses("daily") == ["succeeded"], f"the daily job has one run: {runs}")


def date_offset(host: str) -> float:
    """Returns by how many seconds the `Date` header of a master's response is ahead."""
    with closing(http.client.HTTPConnection(IP[host], MASTER, timeout=10)) as connection:
        connection.request("GET", "/health")
        return parsedate_to_datetime(connection.getresponse().headers["Date"]).timestamp() - time.time()


@scenario(
    "Nothing stays behind: responses have the right date, and the schedulers trust their clocks.", Setup(clocks=MASTERS)
)
def clock_masters_corrected(c: Cluster) -> None:
    """All masters start with clocks that are eight hours ahead, which are then corrected."""
    c.hosts.set_clock(MASTERS, 8 * 3600)
    c.daemons.kill(*MASTERS)
    c.heal_and_converge()
    require("the masters' dates are ahead", lambda: all(date_offset(host) > 3600 for host in MASTERS))
    c.hosts.set_clock(MASTERS, 0)
    since = now()
    c.report.recovers(10, "the dates are right", lambda: all(abs(date_offset(host)) < 60 for host in MASTERS))
    sleep(5)
    logged = {name: len(c.daemons.log(name)) for name in c.daemons.names(SCHEDULERS)}
    c.check_upgrade()
    sleep(10)
    complaining = [name for name, length in logged.items() if "clock is far" in c.daemons.log(name)[length:]]
    c.report.check(not complaining, f"no scheduler reports a wrong clock {complaining or ''}")
    c.measure_write_pause(since, 20)
    c.traffic.check(since)
