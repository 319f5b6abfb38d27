"""Releases with a migration or a canary. /shop answers with its version."""

from collections import Counter
from pathlib import Path

from ..client import request
from ..cluster import Cluster
from ..members import on_hosts
from ..network import AGENTS, IP, MASTERS
from ..registry import scenario
from ..stack import Setup
from ..system import now, read, require, send_signal, sleep, wait

SHOP_PORT = 10002
CANARY_WEIGHT = 10


def journal_path(c: Cluster) -> Path:
    return c.hosts.dir / "shop.journal"


def steps(c: Cluster, version: str) -> list[str]:
    """Returns what a version has done so far: `migrating`, `migrated`, and `serving` for each instance."""
    return [line.split()[1] for line in read(journal_path(c)).splitlines() if line.split()[0] == version]


def release(c: Cluster, version: str, migration: int | None = None, broken: bool = False, **fields: object) -> None:
    """Starts a release whose migration takes some seconds. A broken version is healthy, and answers with 503."""

    def record(step: str) -> str:
        return f"echo {version} {step} >>{journal_path(c)}"

    if migration is not None:
        work = f"{record('migrating')}; sleep {migration} && {record('migrated')}"
        fields["preDeploy"] = {"cmd": c.workload.exclusive("migration", work)}
    script = r"#!/bin/sh\nprintf 'HTTP/1.0 503 Broken\\r\\n\\r\\n'\n"
    failing = f'mkdir cgi-bin; printf "{script}" >cgi-bin/index.cgi; chmod 755 cgi-bin/index.cgi'
    page = failing if broken else f"echo {version} >index.html"
    command = f"{record('serving')}; {page}; touch alive; exec busybox httpd -f -p $HOST:$PORT0"
    checks = [{"protocol": "HTTP", "path": "/alive", "intervalSeconds": 2}]
    c.workload.put_server("shop", SHOP_PORT, delay=0, cmd=command, healthChecks=checks, **fields)


def answers(count: int) -> Counter[str]:
    """Sends requests through lb1, and counts the versions that answer and the errors."""
    responses = (request(IP["lb1"], SHOP_PORT, "/") for _ in range(count))
    return Counter(body.strip() if status == 200 else f"error {status}" for status, body in responses)


def is_released(c: Cluster, version: str) -> bool:
    return c.client.is_deployed() and answers(30).keys() == {version}


def release_first(c: Cluster, **fields: object) -> None:
    release(c, "first", migration=None, broken=False, **fields)
    require("/shop is served", lambda: is_released(c, "first"))


def check_migrated_once(c: Cluster, version: str, since: float) -> None:
    c.report.recovers(60, "the release completes", lambda: is_released(c, version), since)
    done = steps(c, version)
    is_in_order = done[:2] == ["migrating", "migrated"] and set(done[2:]) == {"serving"}
    c.report.check(is_in_order, f"{version} migrates once, before its instances start: {' '.join(done)}")
    c.report.check(not c.workload.ran_twice("migration"), "migrations never overlap", quiet=True)


def marathon_leader(c: Cluster) -> str:
    return f"marathon-{c.client.leading('marathon')}"


@scenario("The migration goes on, and runs once.")
def predeploy_scaled(c: Cluster) -> None:
    """A service is scaled with `--force` while its `preDeploy` command runs."""
    release_first(c)
    release(c, "second", migration=15)
    require("the migration runs", lambda: steps(c, "second"))
    since = now()
    c.client.cli("service", "scale", "shop", "4", "--force", check=True)
    check_migrated_once(c, "second", since)
    c.report.check(len(c.client.tasks("shop")) == 4, "the service has the new number of instances")


@scenario("Each migration runs once, before the instances of its version.")
def predeploy_failovers(c: Cluster) -> None:
    """The scheduler, the leader, the agents or all are killed as a `preDeploy` command starts, and as it ends."""
    release_first(c)
    for number in range(8):
        scheduler, leader, version = marathon_leader(c), c.client.leader(), f"v{number}"
        victims = [[scheduler], [leader], AGENTS, [scheduler, *MASTERS, *AGENTS]][number // 2]
        release(c, version, migration=1)
        if number % 2:
            wait_for_migration(c, version)
        check_migrated_once(c, version, c.daemons.kill(*victims))


def wait_for_migration(c: Cluster, version: str) -> None:
    """Returns as soon as the migration has done its work, so that a fault can precede the record of that."""
    if not wait(lambda: "migrated" in steps(c, version), 60, step=0.01):
        raise RuntimeError(f"the migration of {version} does not run")


@scenario("The migration runs once.", Setup(slow_disks=["a1"]))
def predeploy_agent_killed(c: Cluster) -> None:
    """An agent whose syncs take 1 s is killed just after a `preDeploy` command has done its work, three times."""
    release_first(c, instances=1, constraints=on_hosts("a1"))
    for delay in 0, 0.3, 0.7:
        version = f"v{delay}"
        c.hosts.set_sync_delay(["a1"], 1)
        release(c, version, migration=0, instances=1, constraints=on_hosts("a1"))
        wait_for_migration(c, version)
        sleep(delay)
        since = c.daemons.kill("a1")
        c.heal()
        check_migrated_once(c, version, since)


@scenario("The migration is not repeated. If its result is lost, the release is rolled back.", Setup(slow_disks=["a1"]))
def predeploy_power_cut(c: Cluster) -> None:
    """A host whose syncs take 2 s loses power and unsynced data just after a `preDeploy` command has done its work."""
    release_first(c, instances=1, constraints=on_hosts("a1"))
    c.hosts.set_sync_delay(["a1"], 2)
    release(c, "second", migration=0, instances=1, constraints=on_hosts("a1"))
    wait_for_migration(c, "second")
    c.daemons.kill("a1", restart=False)
    c.power_off("a1")
    c.hosts.discard_unsynced("a1", c.hosts.work_dir("a1") / "meta/checkpoint.log")
    since = c.heal_and_converge()
    c.report.within(60, "/shop serves", lambda: is_released(c, "first") or is_released(c, "second"), since)
    c.report.check(steps(c, "second").count("migrating") == 1, f"the migration runs once: {steps(c, 'second')}")


@scenario(
    "The canary keeps its share, and the broken one is rolled back. The killed balancer's requests are not counted.",
    counted=["lb2", "dns"],
)
def canary_failovers(c: Cluster) -> None:
    """Masters, schedulers, HAProxy and a balancer are killed while a canary waits, and while a broken one is judged."""
    release_first(c)
    release(c, "second", upgradeStrategy={"canary": {"instances": 1, "weight": CANARY_WEIGHT}})
    require("the canary answers", lambda: answers(30)["second"])

    def check_share(fault: str) -> None:
        since = now()
        sleep(8)
        require("the balancer serves", lambda: c.traffic.serves(["lb1"], since))
        seen = answers(400)
        has_share = seen.keys() == {"first", "second"} and 20 <= seen["second"] <= 60
        c.report.check(has_share, f"after the kill of {fault}, the canary gets a tenth: {dict(seen)}")

    c.daemons.kill(marathon_leader(c), c.client.leader())
    check_share("both leaders")
    send_signal(c.haproxy_pids("lb1")[0])
    check_share("HAProxy")
    c.daemons.kill(*MASTERS, restart=False)
    c.daemons.kill("lb1")
    check_share("all masters and the balancer")
    c.heal()

    judged = {"weight": CANARY_WEIGHT, "promoteAfterSeconds": 12, "minRequests": 20}
    release(c, "broken", broken=True, upgradeStrategy={"canary": judged})
    require("the broken canary answers", lambda: answers(20)["error 503"])
    since = c.daemons.kill("lb1", c.client.leader(), marathon_leader(c))
    c.report.recovers(
        60,
        "the broken canary is rolled back",
        lambda: answers(30).keys() == {"first"} and c.client.is_deployed(),
        since,
    )
    c.report.check(steps(c, "broken") == ["serving"], f"it was never promoted: {steps(c, 'broken')}")


@scenario("The canary gets no request until it is promoted.")
def canary_host_cut(c: Cluster) -> None:
    """The host of a canary with weight 0 is cut off for 25 s. It also has one of the two old instances."""
    hosts = on_hosts("a1", "a2")
    release_first(c, instances=2, constraints=hosts)
    old = c.client.tasks("shop").keys()
    release(c, "second", instances=2, constraints=hosts, upgradeStrategy={"canary": {"instances": 1, "weight": 0}})
    require("the canary is healthy", lambda: c.client.tasks("shop").keys() - old)
    [host] = [host for task, host in c.client.tasks("shop").items() if task not in old]
    seen: Counter[str] = Counter()

    def ask_until(deadline: float) -> None:
        while now() < deadline:
            seen.update(answers(1))
            sleep(0.05)

    ask_until(c.network.cut([host]) + 25)
    ask_until(c.heal() + 15)
    c.report.check(not seen["second"] and seen.total() - seen["first"] <= 1, f"the old version answers: {dict(seen)}")
    since = now()
    c.client.cli("service", "promote", "shop", check=True)
    c.report.recovers(40, "the new version serves after its promotion", lambda: is_released(c, "second"), since)
