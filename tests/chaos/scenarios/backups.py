"""The loss of the masters' state. The procedures are those of docs/operate/backups.md."""

import shutil
import signal

from ..cluster import Cluster
from ..network import MASTERS, SCHEDULERS
from ..registry import scenario
from ..stack import Setup
from ..system import require, sleep, sleep_until

RESTORE_EFFECT = "Definitions return to the backup. All instances keep serving, also those of services that it lacks."


def lose_and_restore(c: Cluster, stopped: list[str]) -> None:
    c.back_up()
    c.check_upgrade(60, delay=5)
    c.workload.put_app("later", cmd="exec sleep 86400")
    require("/later runs", lambda: c.client.tasks("later"))
    later, db = c.client.tasks("later"), c.client.tasks("db")

    since = c.restore(stopped)
    restored = c.heal_and_converge(90)
    c.workload.set_writing(True)
    runs = len(c.workload.runs("tick"))
    c.report.within(30, "the job runs", lambda: len(c.workload.runs("tick")) > runs)
    sleep_until(restored + 35)
    c.client.cli("status")
    c.traffic.check(since)
    c.check_still_running(later, "later")
    c.check_still_running(db, "db")


@scenario(RESTORE_EFFECT, jobs="none")
def restore(c: Cluster) -> None:
    """The masters are restored from a backup that predates an upgrade and a new service. The schedulers restart."""
    lose_and_restore(c, c.daemons.names(MASTERS + SCHEDULERS))


@scenario(RESTORE_EFFECT, jobs="none")
def restore_under_schedulers(c: Cluster) -> None:
    """The same restore, while the schedulers keep running."""
    lose_and_restore(c, MASTERS)


@scenario("The upgrade completes, and no request fails.", jobs="none")
def upgrade_across_restore(c: Cluster) -> None:
    """The masters are lost while an upgrade's instances start, and are restored from a backup of that moment."""
    c.workload.set_writing(False)
    since = c.workload.upgrade(delay=6)
    require("the new instances start", lambda: len(c.hosts.task_pids("web")) == 6)
    c.back_up()
    # The new instances become ready while there is no master.
    c.restore(c.daemons.names(MASTERS + SCHEDULERS), downtime=8)
    c.heal_and_converge()
    sleep(10)
    c.traffic.check(since)


@scenario("An alert. Balancers, DNS and Consul keep their tables. Tasks keep running.", Setup(consul=True), jobs="none")
def empty_master(c: Cluster) -> None:
    """All masters start with empty work directories and form a new cluster. After 30 s, they get their state back."""
    before = c.client.tasks()
    # Writes to the new cluster are discarded with it.
    c.workload.set_writing(False)
    since = c.daemons.kill(*MASTERS, restart=False, number=signal.SIGTERM)
    for host in MASTERS:
        c.hosts.work_dir(host).rename(c.hosts.disk(host) / "original")
    c.heal()
    c.client.leader()
    sleep(30)
    c.check_alert("the kept tables", r"another cluster")
    c.traffic.check(since, "with the new cluster")
    c.check_still_running(before)

    since = c.daemons.kill(*MASTERS, restart=False, number=signal.SIGTERM)
    for host in MASTERS:
        shutil.rmtree(c.hosts.work_dir(host))
        (c.hosts.disk(host) / "original").rename(c.hosts.work_dir(host))
    c.heal_and_converge()
    c.workload.set_writing(True)
    c.traffic.check(since, "with the original state")
    c.check_still_running(before)
