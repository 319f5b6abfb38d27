"""Partitions that drop packets in only one direction. Each scenario tries both directions."""

from functools import partial

from ..cluster import Cluster
from ..network import MASTERS, RAFT_PORT
from ..registry import scenario
from ..system import sleep, sleep_until


def cut(c: Cluster, host: str, others: list[str], inbound: bool, port: int = 0) -> float:
    senders, receivers = (others, [host]) if inbound else ([host], others)
    return c.network.cut_one_way(senders, receivers, port)


@scenario("Writes pause until another master leads. The upgrade completes.")
def one_way_leader(c: Cluster) -> None:
    """A firewall blocks Raft connections to the leader during an upgrade, and later those from the leader."""
    for inbound in True, False:
        leader = c.client.leader()
        c.workload.upgrade(delay=2)
        since = cut(c, leader, [it for it in MASTERS if it != leader], inbound, RAFT_PORT)
        c.report.within(30, "the upgrade completes", c.client.is_deployed)
        sleep_until(since + 25)
        c.heal()
        sleep(10)
        c.traffic.check(since)
        c.measure_write_pause(since, 20)


@scenario("Its instances keep running.")
def one_way_agent(c: Cluster) -> None:
    """An agent receives nothing from the masters for 35 s, and later they receive nothing from it."""
    before, db = c.client.tasks(), c.client.tasks("db")
    for inbound in True, False:
        since = cut(c, "a3", MASTERS, inbound)
        sleep(35)
        c.heal_and_converge()
        sleep(5)
        c.traffic.check(since)
        c.check_still_running(before)
        c.check_still_running(db, "db")


@scenario("Writes pause until the standby leads. The upgrade completes.")
def one_way_scheduler(c: Cluster) -> None:
    """The leading schedulers' host receives nothing from the masters during an upgrade, and later the reverse."""
    for inbound in True, False:
        host = c.client.leading("marathon")
        c.workload.upgrade(delay=2)
        since = cut(c, host, MASTERS, inbound)
        c.report.within(40, "the upgrade completes", partial(c.client.is_deployed_without, host))
        sleep_until(since + 30)
        c.heal()
        sleep(15)
        c.traffic.check(since)
        c.measure_write_pause(since, 25)
