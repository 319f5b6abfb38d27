"""Faults of the balancers and DNS."""

import signal
from functools import partial

from ..cluster import Cluster
from ..network import BALANCERS, MASTERS
from ..registry import scenario
from ..system import now, send_signal, sleep


@scenario("Its requests fail once the old instances are gone, and so does its health check. The other one serves.")
def balancer_cut_from_masters(c: Cluster) -> None:
    """A balancer cannot reach the masters during an upgrade."""
    since = c.network.cut(["lb1"], MASTERS)
    sleep(15)
    c.traffic.check(since, "before the upgrade", BALANCERS)
    since = c.check_upgrade(60)
    sleep(40)
    c.traffic.check(since, targets=["lb2"])
    c.client.cli("status")
    if c.is_balancer_healthy("lb1"):
        c.traffic.check(since, "while its health check answers 200", ["lb1"])
    since = c.heal()
    c.report.recovers(15, "it serves after the cut", lambda: c.traffic.serves(["lb1"], since))


@scenario("The balancer uses the other instances. Some requests are slow.")
def balancer_cut_from_agent(c: Cluster) -> None:
    """A balancer cannot reach one agent, also during an upgrade."""
    since = c.network.cut(["lb1"], ["a1"])
    sleep(25)
    c.workload.put_app("web", constraints=[["hostname", "UNIQUE"]], env={"VERSION": "cut"})
    c.report.recovers(75, "the upgrade completes", c.client.is_deployed)
    sleep(20)
    c.traffic.check(since, targets=BALANCERS, allowed=1)


@scenario("Each fails requests while it restarts, and then serves its last table.")
def quorum_loss_restarts(c: Cluster) -> None:
    """A balancer, the other one's HAProxy and DNS restart while there is no quorum."""
    c.daemons.kill("m2", "m3", restart=False)
    sleep(10)
    send_signal(c.haproxy_pids("lb2")[0])
    since = c.daemons.kill("lb1", "dns", number=signal.SIGTERM)
    c.report.recovers(30, "balancers and DNS serve", lambda: c.traffic.serves(since=since))
    since = now()
    sleep(20)
    c.traffic.check(since, "after the restart")
    c.report.check(all(map(c.is_balancer_healthy, BALANCERS)), "both balancers are healthy")


@scenario("That balancer fails requests until it has restarted.")
def haproxy_killed(c: Cluster) -> None:
    """HAProxy's worker, its master and then `tepui lb` are killed."""
    for victim in "worker", "master", "balancer":
        pids = c.haproxy_pids("lb1")
        c.report.note(f"kill the {victim}")
        send_signal({"worker": pids[-1], "master": pids[0], "balancer": c.daemons.pid("lb1")}[victim])
        c.report.recovers(30, "it serves", partial(c.traffic.serves, ["lb1"], now()))
        sleep(5)
    remaining = len(c.haproxy_pids("lb1"))
    c.report.check(remaining == 2, f"two HAProxy processes remain: {remaining}")
