"""Full and slow disks, and damaged files."""

import os
import re
import struct
from collections.abc import Callable
from pathlib import Path

from ..cluster import Cluster
from ..network import BALANCERS, IP, MASTERS
from ..registry import scenario
from ..stack import Setup
from ..system import now, send_signal, sleep, sleep_until

RAFT_LOG = "log/*.log"
STATE_FILES = "rows*/*.[ls][os][gt]"
MASTER_DAMAGE_EFFECT = "The other masters serve. This one repairs itself, or exits and names the remedy."
CHECKPOINT_DAMAGE_EFFECT = "Tasks keep running and volumes stay. The agent recovers, or refuses to start."


@scenario("Upgrades lose no request, and HAProxy is restarted.", Setup(small_disks=["lb1"]))
def balancer_disk_full(c: Cluster) -> None:
    """A balancer's disk is full. A service is upgraded, another is added, and HAProxy is killed."""
    since = c.hosts.fill_disk("lb1")
    for _ in range(2):
        c.check_upgrade(45)
        c.workload.put_server("other", 10002, instances=1)
        sleep(5)
    c.traffic.check(since, targets=BALANCERS)
    send_signal(c.haproxy_pids("lb1")[0])
    since = now()
    c.report.recovers(40, "HAProxy serves", lambda: c.traffic.serves(["lb1"], since))


@scenario("Masters keep writing, from their reserved space.", Setup(small_disks=MASTERS))
def master_disk_full(c: Cluster) -> None:
    """The leader's disk is full, and then those of all masters."""
    leader = c.client.leader()
    since = c.hosts.fill_disk(leader)
    c.check_upgrade()
    c.daemons.kill(leader)
    sleep(20)
    c.report.say(f"{leader}: {c.daemons.last_line(leader)}")
    c.measure_write_pause(since, 20)
    for host in set(MASTERS) - {leader}:
        c.hosts.fill_disk(host)
    sleep(20)
    c.traffic.check(since)
    c.heal_and_converge()


@scenario("An alert. Jobs and new instances go to other agents.", Setup(small_disks=["a1"]))
def agent_disk_full(c: Cluster) -> None:
    """A program keeps an agent's disk full."""
    since = c.hosts.fill_disk("a1")
    c.report.record("the alert appears", c.check_alert("the full disk", r"disk", 30))
    sleep_until(since + 20)
    jobs = [f"once{index}" for index in range(12)]
    for job in jobs:
        c.workload.put_job(job, schedule="R1//PT1H", retryDelay=2)
        sleep(0.7)
    c.report.within(30, "12 new jobs have run", lambda: all(map(c.workload.runs, jobs)))
    c.check_upgrade(45)
    c.client.cli("agent", "list")
    c.traffic.check(since, targets=BALANCERS)


@scenario("An alert names the disk. Writes pause until another master leads.", Setup(slow_disks=MASTERS))
def leader_slow_disk(c: Cluster) -> None:
    """Every sync takes 1.5 s on the leader's disk."""
    leader, since = c.client.leader(), now()
    c.hosts.set_sync_delay([leader], 1.5)
    c.report.recovers(20, "another master leads", lambda: c.client.leader() != leader, since)
    c.check_alert("the slow disk", rf"disk of master {re.escape(IP[leader])}\b.* is slow", 30)
    c.check_upgrade()
    sleep_until(since + 40)
    c.measure_write_pause(since, 20)
    c.traffic.check(since)


def flip_bit(path: Path, offset: int) -> None:
    with path.open("r+b") as file:
        byte = os.pread(file.fileno(), 1, offset)[0]
        os.pwrite(file.fileno(), bytes([byte ^ 0x10]), offset)


def damage_master(c: Cluster, host: str, pattern: str, damage: Callable[[Path, int], None]) -> None:
    """Damages the largest file that matches. Follows the master's advice, if any, and makes it the leader."""
    sleep(10)
    since = c.daemons.kill(host, restart=False)
    store = c.hosts.work_dir(host) / "replica"
    path = max(store.glob(pattern), key=os.path.getsize)
    damage(path, path.stat().st_size)
    starts = c.daemons.starts(host)
    sleep(3)
    c.heal()
    sleep(15)
    if c.daemons.starts(host) > starts + 2:
        c.daemons.kill(host, restart=False)
        lines = c.daemons.log(host).splitlines()[-12:]
        advice = [line for line in lines if re.search(r"\bmove\b.*away", line, re.IGNORECASE)]
        c.report.check(advice, f"the master exits and names the remedy: {(advice or lines)[-1][-400:]}")
        store.rename(c.hosts.disk(host) / f"damaged-{starts}")
        c.heal()
    else:
        c.report.say(f"the master starts with the damaged {path.name}")

    def leads() -> bool:
        if c.client.leader() == host:
            return True
        rows = [row.split() for row in c.client.cli("master", "list").splitlines() if f"{IP[host]}:5050" in row]
        if rows:
            c.client.cli("master", "transfer", "--to", rows[-1][0])
        sleep(2)
        return False

    c.report.within(45, f"after damage to {pattern}, the master can lead", leads)
    c.traffic.check(since, targets=BALANCERS)
    c.report.record("writes resume", c.workload.check_pauses(since, 25, ["marathon", "chronos"]))


@scenario(MASTER_DAMAGE_EFFECT)
def master_store_flipped(c: Cluster) -> None:
    """One bit changes in the leader's Raft log, and then in its state."""
    for pattern in RAFT_LOG, STATE_FILES:
        damage_master(c, c.client.leader(), pattern, lambda path, size: flip_bit(path, size // 2))


@scenario(MASTER_DAMAGE_EFFECT)
def master_store_truncated(c: Cluster) -> None:
    """The leader's state, and then its Raft log, lose their second half."""
    for pattern in STATE_FILES, RAFT_LOG:
        damage_master(c, c.client.leader(), pattern, lambda path, size: os.truncate(path, size // 2))


@scenario(MASTER_DAMAGE_EFFECT)
def follower_log_truncated(c: Cluster) -> None:
    """A follower loses entries that it has acknowledged, as after a power cut with a volatile disk cache."""

    def damage(log: Path, size: int) -> None:
        os.truncate(log, size * 9 // 10)
        state = max(log.parents[1].glob("rows*/*.log"))
        os.truncate(state, state.stat().st_size // 3)

    damage_master(c, c.client.followers()[0], RAFT_LOG, damage)


def first_service_frame(checkpoint: bytes) -> int:
    """Returns the offset of a frame. The file has a header of 8 bytes, and each frame a length and a checksum."""
    target, offset = checkpoint.index(b"services"), 8
    while (following := offset + 8 + struct.unpack_from("<I", checkpoint, offset)[0]) <= target:
        offset = following
    return offset


def damage_checkpoint(c: Cluster, damage: Callable[[Path, int], None]) -> None:
    before, work_dir = c.client.tasks("db"), c.hosts.work_dir("a3")
    path = work_dir / "meta/checkpoint.log"
    sleep(10)
    since = c.daemons.kill("a3", restart=False)
    original = path.read_bytes()
    damage(path, first_service_frame(original))
    c.heal()
    sleep(25)
    if c.daemons.starts("a3") > 3:
        c.report.say(f"the agent refuses to start: {c.daemons.last_line('a3')}")
        c.daemons.kill("a3", restart=False)
        path.write_bytes(original)
        c.heal()
        c.report.recovers(30, "the agent is back with an intact file", lambda: "a3" in c.client.active_agents())
    c.check_still_running(before, "db")
    c.report.check(list(work_dir.glob("volumes/**/starts")), "the volume's data is still on disk")
    c.client.cli("service", "explain", "db")
    c.traffic.check(since, targets=BALANCERS, allowed=1)


@scenario(CHECKPOINT_DAMAGE_EFFECT)
def checkpoint_flipped(c: Cluster) -> None:
    """One bit changes in a record of an agent's checkpoint."""
    damage_checkpoint(c, lambda path, frame: flip_bit(path, frame + 10))


@scenario(CHECKPOINT_DAMAGE_EFFECT)
def checkpoint_length_flipped(c: Cluster) -> None:
    """One bit changes in a length field of an agent's checkpoint."""
    damage_checkpoint(c, flip_bit)


@scenario(CHECKPOINT_DAMAGE_EFFECT)
def checkpoint_truncated(c: Cluster) -> None:
    """An agent's checkpoint is cut short."""
    damage_checkpoint(c, lambda path, frame: os.truncate(path, frame + 10))
