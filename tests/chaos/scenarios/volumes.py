"""Volumes whose host is away, and released volumes, which must stay until their retention ends."""

import json
import signal

from ..client import MARATHON
from ..cluster import Cluster
from ..members import VOLUME, Members
from ..network import IP, MASTERS, SCHEDULERS
from ..registry import scenario
from ..stack import Setup
from ..system import require, sleep, write
from .agents import PING_TIMEOUT_LIMIT


@scenario("The service waits, and is not listed as healthy. `tepui service explain` names the host.")
def volume_host_dead(c: Cluster) -> None:
    """The host with a service's volume loses power, and boots after the ping timeout."""
    members = Members(c, ["a1"], volumes=True)
    members.apply(healthChecks=[{"protocol": "COMMAND", "command": {"value": "true"}, "intervalSeconds": 1}])

    def row() -> str:
        return next((line for line in c.client.cli("service", "list").splitlines() if "/members" in line), "")

    require("the member is healthy", lambda: c.client.is_deployed() and "1 healthy" in row())
    since = c.power_off("a1")
    c.report.within(PING_TIMEOUT_LIMIT, "the instance is listed as missing", lambda: "0/1" in row(), since)
    c.report.check("1 healthy" not in row(), f"it is not counted as healthy: {' '.join(row().split())}")
    explanation = c.client.cli("service", "explain", "members")
    c.report.check(f"{IP['a1']}, which is unreachable" in explanation, f"the host is named: {explanation.strip()}")
    since = c.heal_and_converge()
    c.report.recovers(60, "the service runs after the boot", lambda: "1 healthy" in row(), since)
    members.check_kept_data()


@scenario("`tepui volume restore` refuses until the agent is back. No member starts empty.")
def volume_restore_with_agent_away(c: Cluster) -> None:
    """A deleted stateful service is restored while the agent with one of its volumes is down."""
    members = Members(c, volumes=True)
    members.delete()
    c.daemons.kill("a1", restart=False, number=signal.SIGTERM)
    require("the master misses the agent", lambda: "a1" not in c.client.active_agents())
    refusal = c.client.cli("volume", "restore", "members")
    c.report.check(IP["a1"] in refusal and "--partial" in refusal, f"the command names the agent: {refusal.strip()}")
    c.heal_and_converge()
    members.check_restore()


@scenario("The service returns, and waits until `tepui volume restore` gives it its data.", jobs="none")
def volume_released_after_backup(c: Cluster) -> None:
    """The masters are restored from a backup that predates the deletion of a service with a volume."""
    members = Members(c, ["a1"], volumes=True)
    c.back_up()
    members.delete()
    c.restore(c.daemons.names(MASTERS + SCHEDULERS))
    require("the service is back", lambda: "/members" in c.client.cli("service", "list"))
    require("the volume is listed", lambda: "released" in c.client.cli("volume", "list", "members"))
    sleep(10)
    c.report.check(not members.running(), "the service does not start without its data")
    members.check_restore()


@scenario("The volume is kept, and can be restored.", Setup(clocks=["a1"]))
def clock_released_volume(c: Cluster) -> None:
    """The clock of an agent with a released volume is two days ahead for 10 s."""
    members = Members(c, ["a1"], volumes=True)
    members.delete()
    for offset in 2 * 86400, 0:
        c.hosts.set_clock(["a1"], offset)
        sleep(10)
    members.check_restore()


@scenario("The service restarts on the network, with its data.")
def volume_joins_network(c: Cluster) -> None:
    """The leader is killed while a service with a volume moves from its host's network to a virtual one."""
    members = Members(c, ["a1"], volumes=True)
    c.client.cli("network", "create", "inner", "--subnet=10.64.0.0/16", check=True)
    definition = members.fields | {
        "id": "/members",
        "cpus": 0.1,
        "mem": 32,
        "networks": [{"mode": "container", "name": "inner"}],
        "container": {"type": "MESOS", "volumes": [VOLUME], "portMappings": [{"containerPort": 5432}]},
    }
    c.client.cli("apply", "-f", str(write(c.hosts.dir / "members.json", json.dumps(definition))), check=True)
    since = c.daemons.kill(c.client.leader())

    def has_moved() -> bool:
        tasks = (c.client.get(MARATHON, "/v2/apps/members/tasks") or {}).get("tasks", [])
        addresses = [address["ipAddress"] for task in tasks for address in task.get("ipAddresses", [])]
        has_started = [row[0] for row in members.journal()].count("start") > 1
        return has_started and members.is_complete() and any(address.startswith("10.64.") for address in addresses)

    c.report.recovers(60, "the service runs on the network", has_moved, since)
    members.check_kept_data()
