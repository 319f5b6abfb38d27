"""A Consul server, and the bridge that registers the tasks in it."""

import shutil

from ..client import consul_addresses
from ..cluster import Cluster
from ..network import MASTERS
from ..registry import scenario
from ..stack import Setup
from ..system import now, sleep


def is_consul_current(c: Cluster) -> bool:
    addresses = c.client.addresses()
    return len(addresses) == 3 and consul_addresses() == addresses


@scenario("Lookups in Consul fail until the bridge has registered everything again.", Setup(consul=True))
def consul_data_lost(c: Cluster) -> None:
    """Consul is down during an upgrade, and returns without its data."""
    c.daemons.kill("consul", restart=False)
    shutil.rmtree(c.hosts.work_dir("consul"))
    since = c.check_upgrade()
    c.heal()
    c.report.recovers(30, "Consul lists the new instances after its start", lambda: is_consul_current(c))
    c.traffic.check(since, targets=[it for it in c.traffic.targets if it != "consul"])


@scenario("Consul keeps its entries.", Setup(consul=True))
def consul_quorum_loss(c: Cluster) -> None:
    """All masters are down for 30 s, and the Consul bridge restarts meanwhile."""
    since, before = now(), consul_addresses()
    c.daemons.kill(*MASTERS, restart=False)
    sleep(5)
    c.daemons.kill("bridge")
    sleep(25)
    c.report.check(consul_addresses() == before, "Consul lists the same instances")
    c.heal_and_converge()
    c.check_upgrade()
    c.report.within(15, "Consul lists the new instances", lambda: is_consul_current(c))
    c.traffic.check(since)
