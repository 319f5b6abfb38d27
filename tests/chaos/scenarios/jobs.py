"""Gangs and arrays."""

import json

from ..cluster import Cluster
from ..members import on_hosts
from ..network import HOST
from ..registry import scenario
from ..system import read, require, write
from .agents import PING_TIMEOUT_LIMIT


@scenario("The other member is stopped after the ping timeout, and the gang starts again.")
def gang_host_dead(c: Cluster) -> None:
    """The host of one member of a gang loses power."""
    starts = c.hosts.dir / "gang.starts"
    command = c.workload.exclusive("rank$TEPUI_TASK_INDEX", f"echo $HOST >>{starts}; exec sleep 86400")
    # An agent has room for one member, and the autoscaler's nodes take no part.
    placement = {"cpus": 2.5, "gang": {"count": 2}, "constraints": on_hosts("a1", "a2", "a3")}
    c.workload.put_job("gang", command=command, schedule="R1//PT24H", retries=1, retryDelay=1, **placement)
    require("the gang runs", lambda: len(read(starts).split()) == 2)
    since = c.power_off(HOST[min(read(starts).split())])
    c.report.recovers(PING_TIMEOUT_LIMIT, "the gang runs again", lambda: len(read(starts).split()) == 4, since)
    c.report.check(not any(c.workload.ran_twice(f"rank{index}") for index in range(2)), "no member ran twice at once")
    c.client.cli("job", "delete", "gang", check=True)


@scenario("`tepui job apply` warns that the remaining indexes use the new command. Each index runs once.")
def array_changed_in_run(c: Cluster) -> None:
    """An array's command is changed during a run, and the scheduler is killed."""
    done, gate = c.hosts.dir / "sweep.done", c.hosts.dir / "sweep.gate"

    def apply(version: str) -> str:
        command = f"echo $TEPUI_TASK_INDEX {version} >>{done}; until [ -e {gate} ]; do sleep 0.2; done"
        job = {"name": "sweep", "schedule": "manual", "command": command, "cpus": 0.1, "mem": 32, "disk": 1}
        path = write(c.hosts.dir / "sweep.json", json.dumps(job | {"array": {"count": 8, "parallelism": 4}}))
        return c.client.cli("job", "apply", "-f", str(path), check=True)

    apply("old")
    c.client.cli("job", "run", "sweep", check=True)
    require("the first indexes run", lambda: read(done).count("old") == 4)
    c.report.check("a run is in progress" in apply("new"), "the change gets a warning")
    since = c.daemons.kill(f"chronos-{c.client.leading('chronos')}")
    gate.touch()
    c.report.recovers(45, "the run succeeds", lambda: c.workload.statuses("sweep") == ["succeeded"], since)
    expected = [f"{index} {'old' if index < 4 else 'new'}" for index in range(8)]
    c.report.check(sorted(read(done).splitlines()) == expected, "only the remaining indexes use the new command")
