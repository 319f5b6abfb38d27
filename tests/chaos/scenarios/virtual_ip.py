"""Two balancers that share an address through keepalived. Users reach the service only at that address."""

from ..cluster import Cluster
from ..network import BALANCERS, MASTERS
from ..registry import scenario
from ..stack import Setup
from ..system import now, require, sleep

VIP = ["vip"]


def holder(c: Cluster) -> str:
    require("one balancer holds the address", lambda: len(c.network.virtual_ip_holders()) == 1)
    return c.network.virtual_ip_holders()[0]


@scenario("Open connections break, and new ones wait until the address has moved.", Setup(virtual_ip=True), counted=VIP)
def vip_holder_dead(c: Cluster) -> None:
    """The balancer with the virtual IP loses power. After its return, so does the other one."""

    def power_off_holder() -> None:
        dead = holder(c)
        since = c.power_off(dead)
        c.report.recovers(10, "the address has moved", lambda: any(host != dead for host in c.network.virtual_ip_holders()), since)
        # A request that is in flight holds the client up until its timeout.
        c.report.within(20, "the other balancer serves", lambda: c.traffic.serves(VIP, since))
        sleep(5)
        c.heal()
        c.report.within(30, "both balancers are healthy", lambda: all(map(c.is_balancer_healthy, BALANCERS)))
        sleep(5)
        c.traffic.check(since, targets=VIP, allowed=1)

    power_off_holder()
    power_off_holder()


@scenario("The address moves to the balancer that is current.", Setup(virtual_ip=True), counted=VIP)
def vip_holder_stale(c: Cluster) -> None:
    """The balancer with the virtual IP cannot reach the masters during an upgrade."""
    stale = holder(c)
    current = [host for host in BALANCERS if host != stale]
    since = c.network.cut([stale], MASTERS)

    def measure_move() -> None:
        c.report.recovers(45, "the address has moved", lambda: c.network.virtual_ip_holders() == current, since)

    with c.report.meanwhile(measure_move):
        c.check_upgrade(60)
    sleep(10)
    c.traffic.check(since, targets=VIP, allowed=1)


@scenario("One balancer keeps the address, and serves its last table.", Setup(virtual_ip=True), counted=VIP)
def vip_quorum_loss(c: Cluster) -> None:
    """All masters are down for a minute, so that both balancers are stale."""
    since = now()
    c.daemons.kill(*MASTERS, restart=False)
    sleep(60)
    holders = c.network.virtual_ip_holders()
    c.report.check(len(holders) == 1, f"one balancer holds the address: {holders}")
    c.report.check(all(map(c.is_balancer_healthy, BALANCERS)), "both balancers are healthy")
    c.heal_and_converge()
    sleep(5)
    c.traffic.check(since, targets=VIP, allowed=1)
