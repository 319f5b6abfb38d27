"""Long runs with random pairs of faults. None of them touches the path from a balancer to an instance."""

import os
import random
import re
from collections.abc import Callable
from pathlib import Path

from ..cluster import Cluster
from ..network import AGENTS, MASTERS, SCHEDULERS
from ..registry import scenario
from ..system import now, read, sleep, wait

# Gets the leader.
Fault = Callable[[str], object]
MAX_GROWTH = {"megabytes": 100, "descriptors": 80, "threads": 20}


def duration() -> float:
    return float(os.environ["CHAOS_MINUTES"]) * 60


def resource_usage(c: Cluster) -> dict[str, dict[str, int]]:
    usage = {}
    for name in c.daemons.names():
        process = Path(f"/proc/{c.daemons.pid(name)}")
        status = dict(re.findall(r"(\w+):\s+(\d+)", read(process / "status")))
        if "RssAnon" in status:
            usage[name] = {
                "megabytes": int(status["RssAnon"]) >> 10,
                "descriptors": len(list(process.glob("fd/*"))),
                "threads": int(status["Threads"]),
            }
    return usage


def silent_faults(c: Cluster, rng: random.Random) -> list[Fault]:
    return [
        lambda leader: c.network.cut([leader]),
        lambda leader: c.network.cut([leader], [rng.choice([it for it in MASTERS if it != leader])]),
        lambda _: c.network.cut([rng.choice(AGENTS)], MASTERS),
        lambda _: c.network.cut([rng.choice(SCHEDULERS)], MASTERS),
        lambda _: c.daemons.pause(rng.choice(MASTERS + AGENTS)),
        lambda _: c.daemons.pause(f"marathon-{rng.choice(SCHEDULERS)}", f"chronos-{rng.choice(SCHEDULERS)}"),
    ]


def kills(c: Cluster, rng: random.Random) -> list[Fault]:
    return [
        lambda leader: c.daemons.kill(leader),
        lambda _: c.daemons.kill(*MASTERS),
        lambda _: c.daemons.kill(rng.choice(AGENTS)),
        lambda _: c.hosts.crash_tasks("db", AGENTS),
        lambda _: c.daemons.kill(*[f"{it}-{rng.choice(SCHEDULERS)}" for it in ("marathon", "chronos", "autoscaler")]),
    ]


def churn(c: Cluster, with_kills: bool) -> None:
    rng = random.Random(int(os.environ["CHAOS_SEED"]))
    faults = silent_faults(c, rng) + (kills(c, rng) if with_kills else [])
    since, rounds, usage_before = now(), 0, resource_usage(c)
    while now() - since < duration():
        c.workload.upgrade(delay=rng.randrange(4))
        leader = c.client.leader()
        for fault in rng.sample(faults, 2):
            sleep(rng.random() * 2)
            fault(leader)
        sleep(rng.uniform(3, 25))
        healed = c.heal()
        rounds += 1
        if not wait(lambda: not c.divergence(), 120, step=2):
            c.report.check(False, f"round {rounds} converges: {c.divergence()}")
        c.report.record("the cluster has converged after the faults", now() - healed)
    c.traffic.check(since, f"in {rounds} rounds", allowed=rounds // 4)
    # Connections to hosts that were cut off take this long to time out.
    sleep(45)
    for name, after in resource_usage(c).items():
        before = usage_before.get(name, after)
        changes = ", ".join(f"{before[key]} to {after[key]} {key}" for key in MAX_GROWTH)
        c.report.check(all(after[key] - before[key] < limit for key, limit in MAX_GROWTH.items()), f"{name}: {changes}")


@scenario("Upgrades are delayed, and complete.")
def mixed(c: Cluster) -> None:
    """Upgrades under random pairs of cuts, hangs and kills in the control plane."""
    churn(c, with_kills=True)


@scenario("Upgrades are delayed, and complete. No daemon leaks memory, descriptors or threads.")
def mixed_growth(c: Cluster) -> None:
    """Upgrades under random pairs of cuts and hangs, without a restart of any daemon."""
    churn(c, with_kills=False)
