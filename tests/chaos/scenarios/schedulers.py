"""Faults of the service scheduler, the job scheduler and the autoscaler."""

from ..client import MARATHON
from ..cluster import Cluster
from ..network import BALANCERS, MASTERS
from ..registry import scenario
from ..system import now, sleep, sleep_until


@scenario("Writes pause until the standbys lead. The upgrade completes.")
def scheduler_stopped(c: Cluster) -> None:
    """The leading schedulers and autoscaler hang for 40 s during an upgrade."""
    names = [f"{kind}-{c.client.leading(kind)}" for kind in ("marathon", "chronos", "autoscaler")]
    c.workload.upgrade(delay=2)
    since = c.daemons.pause(*names)
    c.report.within(30, "the upgrade completes", c.client.is_deployed)
    sleep_until(since + 40)
    before = c.client.tasks()
    c.heal()
    sleep(15)
    c.traffic.check(since, targets=BALANCERS)
    c.measure_write_pause(since, 20)
    c.check_still_running(before)


@scenario("Writes pause. The upgrade completes.")
def scheduler_dead_with_leader(c: Cluster) -> None:
    """The hosts of the leading master and the leading service scheduler lose power during an upgrade."""
    hosts = c.client.leader(), c.client.leading("marathon")
    c.workload.upgrade(delay=2)
    since = c.power_off(*hosts)
    c.report.within(40, "the upgrade completes", c.client.is_deployed)
    sleep(25)
    c.traffic.check(since)
    c.measure_write_pause(since, 25)


@scenario("No node is created twice, leaked, or removed while it is in use.")
def autoscaler_failover(c: Cluster) -> None:
    """The leading master and autoscaler are cut off while a pool grows, and killed while it shrinks."""
    since = now()

    def check_created(count: int) -> None:
        created = c.stack.provider_calls("create")
        c.report.check(created == count, f"nodes created: {created}, expected {count}")

    c.workload.put_app("big", cmd="sleep 86400", cpus=6)
    c.report.within(20, "a node is requested", lambda: c.stack.provider_calls("create"))
    c.network.cut([c.client.leader(), c.client.leading("autoscaler")])
    c.report.recovers(40, "the waiting instance runs", lambda: c.client.tasks("big"))
    sleep(15)
    check_created(1)
    c.workload.put_app("big", cmd="sleep 86400", cpus=6, instances=2)
    c.report.within(40, "a second instance runs", lambda: len(c.client.tasks("big")) == 2)
    before = c.client.tasks("big")
    c.heal()
    sleep(10)
    c.daemons.kill(*MASTERS, restart=False)
    sleep(30)
    c.heal()
    sleep(20)
    c.check_still_running(before, "big")
    c.client.must(MARATHON, "/v2/apps/big?force=true", "DELETE")
    # Just before the pool's idle timeout.
    sleep(19)
    c.daemons.kill(c.client.leader(), f"autoscaler-{c.client.leading('autoscaler')}")
    c.report.within(100, "both nodes are removed", lambda: not c.stack.nodes)
    c.client.cli("autoscaler", "status")
    check_created(2)
    c.traffic.check(since, targets=BALANCERS)
