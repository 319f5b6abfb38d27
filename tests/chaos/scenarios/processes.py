"""No fault at all, and the end of every process."""

from functools import partial

from ..cluster import Cluster
from ..network import AGENTS, BALANCERS, MASTERS, SCHEDULERS
from ..registry import scenario
from ..system import now, sleep, wait


@scenario("The upgrades lose no request. The crashed instance is replaced.")
def calm(c: Cluster) -> None:
    """Eight upgrades without a fault, and then an instance crashes."""
    since = now()
    for _ in range(8):
        c.workload.upgrade()
        c.report.check(wait(c.client.is_deployed, 60), "an upgrade completes", quiet=True)
    c.traffic.check(since)
    before = c.client.tasks()
    c.hosts.crash_tasks("web", [min(before.values())])
    c.report.recovers(15, "the instance is replaced", lambda: c.client.tasks() != before and c.client.is_replicated())


@scenario("Tasks keep running. Requests fail until the balancers are back.")
def kill_daemons(c: Cluster) -> None:
    """Every daemon is killed at once, three times."""
    before = c.client.tasks()
    for _ in range(3):
        since = c.daemons.kill(*c.daemons.names())
        c.report.recovers(30, "balancers and DNS serve", partial(c.traffic.serves, since=since))
        sleep(15)
        c.measure_write_pause(since, 25)
    c.check_still_running(before)


@scenario("Everything is down until the hosts have booted and the instances have started.")
def power_cut(c: Cluster) -> None:
    """All hosts lose power during an upgrade, and boot again. Unsynced data survives."""
    c.workload.upgrade(delay=2)
    c.power_off(*MASTERS, *SCHEDULERS, *AGENTS, *BALANCERS, "dns")
    since = c.heal()
    c.report.recovers(45, "the service is back", lambda: c.traffic.serves(since=since) and c.client.is_replicated())
