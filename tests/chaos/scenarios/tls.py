"""Clusters with TLS and accounts."""

from ..cluster import Cluster
from ..network import AGENTS, MASTERS, SCHEDULERS
from ..registry import scenario
from ..stack import Setup
from ..system import now, sleep


def gateway_answers(c: Cluster) -> bool:
    paths = "/service/marathon/v2/apps", "/service/chronos/v1/scheduler/jobs"
    return all(c.client.ask_master(c.client.leader(), path)[0] == 200 for path in paths)


@scenario("Writes pause. The upgrade completes.", Setup(tls=True))
def tls_failover(c: Cluster) -> None:
    """With TLS and accounts, the leader's host loses power during an upgrade. Then agents and schedulers are killed."""
    c.workload.upgrade(delay=2)
    since = c.power_off(c.client.leader())
    c.report.within(40, "the upgrade completes", c.client.is_deployed)
    c.report.within(30, "the gateway reaches the schedulers", lambda: gateway_answers(c))
    before = c.client.tasks()
    c.daemons.kill(*c.daemons.names(AGENTS + SCHEDULERS))
    sleep(25)
    c.traffic.check(since)
    c.measure_write_pause(since, 25)
    c.check_still_running(before)


@scenario("Writes pause for the restart. Every client trusts the new authority.", Setup(tls=True))
def tls_new_authority(c: Cluster) -> None:
    """A new certificate authority is added, signs all certificates and replaces the old one. The masters restart."""
    assert c.security
    since, before = now(), c.client.tasks()
    c.security.create_authority("second-ca")
    c.security.trust("first-ca", "second-ca")
    # Changed files are reloaded within seconds.
    sleep(10)
    c.security.issue("second-ca")
    sleep(10)
    c.security.trust("second-ca")
    # Open connections would hide a client that still has the old file.
    c.daemons.kill(*MASTERS)
    c.report.recovers(30, "the gateway reaches the schedulers", lambda: gateway_answers(c) and not c.divergence())
    c.check_still_running(before)
    # A balancer that is cut off would miss the new instances.
    c.check_upgrade()
    sleep(5)
    c.traffic.check(since)
