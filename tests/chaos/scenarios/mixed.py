"""Long runs with random pairs of faults. None of them touches the path from a balancer to an instance."""

import os
import random
from collections.abc import Callable

from ..cluster import Cluster
from ..network import AGENTS, MASTERS, SCHEDULERS
from ..registry import scenario
from ..stack import Setup
from ..system import now, sleep, wait
from ..teams import Teams
from ..usage import Usage

# Gets the leader.
Fault = Callable[[str], object]
ALL_FEATURES = Setup(docker=True, tls=True, virtual_ip=True, consul=True, native_images=True, short_retention=True)


def duration() -> float:
    return float(os.environ["CHAOS_MINUTES"]) * 60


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
    since, rounds, usage = now(), 0, Usage(c)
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
    usage.check()


@scenario("Upgrades are delayed, and complete.")
def mixed(c: Cluster) -> None:
    """Upgrades under random pairs of cuts, hangs and kills in the control plane."""
    churn(c, with_kills=True)


@scenario("Upgrades are delayed, and complete. No daemon leaks memory, descriptors, threads or disk.", ALL_FEATURES)
def mixed_growth(c: Cluster) -> None:
    """Upgrades under random pairs of cuts and hangs, while teams create and delete work. No daemon restarts."""
    teams = Teams(c)
    c.report.every(8, teams.turn_over)
    churn(c, with_kills=False)
    for kind in "services", "pods", "arrays", "frameworks", "sessions":
        c.report.check(teams.completed[kind] > 0, f"{teams.completed[kind]} {kind} of the teams have run")
