"""Links that work only part of the time."""

from ..cluster import Cluster
from ..members import Members
from ..registry import scenario
from ..system import now, require, sleep

FLAPS = 6


@scenario("Some requests are slow. Upgrades complete, and no instance is replaced.")
def packet_loss(c: Cluster) -> None:
    """The hosts lose 5 % of each other's packets for 90 s, during upgrades."""
    c.workload.put_server("steady", 10002)
    require("/steady runs", lambda: c.client.is_deployed() and len(c.client.tasks("steady")) == 3)
    before = c.client.tasks("steady")
    since = c.network.lose_packets(5)
    while now() < since + 90:
        c.check_upgrade(45)
        sleep(5)
    c.measure_write_pause(since, 20)
    c.traffic.check(since)
    c.check_still_running(before, "steady")


@scenario("The upgrade completes. Replacements do not pile up, and stateful members keep running.")
def link_flaps(c: Cluster) -> None:
    """An agent's link is down for 12 s and up for 6 s, six times. An upgrade starts in the middle."""
    members = Members(c)
    since, before, most = now(), c.client.tasks("members"), 0
    for flap in range(FLAPS):
        if flap == FLAPS // 2:
            c.workload.upgrade()
        for is_up, seconds in (False, 12), (True, 6):
            c.network.set_link("a1", is_up)
            sleep(seconds)
            most = max(most, len(c.hosts.task_pids("web")))
    # Both versions, and one replacement.
    c.report.check(c.client.is_deployed() and most <= 7, f"the upgrade has completed, with at most 7 instances: {most}")
    c.heal_and_converge()
    c.traffic.check(since, allowed=FLAPS)
    c.check_still_running(before, "members")
    members.check_never_doubled()
