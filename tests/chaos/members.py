"""A stateful service, observed through the kernel and through files that its members write."""

import re

from .cluster import Cluster
from .network import AGENTS, IP
from .system import read, require

VOLUME = {"containerPath": "data", "mode": "RW", "persistent": {"size": 5}}


def on_hosts(*hosts: str) -> list[list[str]]:
    """Returns the constraints that allow only these hosts."""
    return [["hostname", "LIKE", "|".join(IP[host] for host in hosts)]]


class Members:
    """The service /members. It starts with one member on each of `hosts`."""

    def __init__(self, cluster: Cluster, hosts: list[str] = AGENTS, volumes: bool = False, stop_delay: int = 0) -> None:
        self.cluster = cluster
        self.count = len(hosts)
        self._journal = cluster.hosts.dir / "members.journal"
        # A volume is known by the first task that used it.
        script = f"""
            mkdir -p data; test -s data/owner || echo $MESOS_TASK_ID >data/owner
            record() {{ echo $1 $TEPUI_TASK_INDEX $(cat data/owner) >>{self._journal}; }}
            trap 'record stop; sleep {stop_delay}; exit' TERM
            record start; sleep 86400 & wait"""
        self.fields: dict[str, object] = {
            "cmd": cluster.workload.exclusive("member$TEPUI_TASK_INDEX", script.strip()),
            "stateful": True,
            "instances": self.count,
            "taskKillGracePeriodSeconds": stop_delay + 20,
            "constraints": on_hosts(*hosts),
        }
        if volumes:
            self.fields["container"] = {"type": "MESOS", "volumes": [VOLUME]}
        self.apply()
        require("the members run", lambda: self.is_complete() and len(self.journal()) >= self.count)
        require("each host has a member", lambda: sorted(host for _, host in self.running()) == hosts, 0)

    def apply(self, **changes: object) -> None:
        self.cluster.workload.put_app("members", **(self.fields | changes))

    def running(self) -> list[tuple[int, str]]:
        """Returns the index and the host of each task that has a process."""
        found = []
        for host in AGENTS:
            for pids in self.cluster.hosts.task_pids("members", [host]).values():
                environments = "".join(read(f"/proc/{pid}/environ") for pid in pids)
                if index := re.search(r"TEPUI_TASK_INDEX=(\d+)", environments):
                    found.append((int(index[1]), host))
        return sorted(found)

    def journal(self) -> list[list[str]]:
        """Returns a row for each `start` and `stop`: that word, the index, and the identity of the volume."""
        return [line.split() for line in read(self._journal).splitlines()]

    def is_complete(self) -> bool:
        return [index for index, _ in self.running()] == list(range(self.count)) and self.cluster.client.is_deployed()

    def check_never_doubled(self) -> None:
        doubled = [index for index in range(self.count) if self.cluster.workload.ran_twice(f"member{index}")]
        self.cluster.report.check(not doubled, f"no index ever ran twice at once {doubled or ''}")

    def check_kept_data(self) -> None:
        """Checks that every member has started again, and always with its first volume."""
        for index in map(str, range(self.count)):
            volumes = [row[2] for row in self.journal() if row[:2] == ["start", index]]
            text = f"index {index} has started {len(volumes)} times, on {len(set(volumes))} volume"
            self.cluster.report.check(len(volumes) > 1 and len(set(volumes)) == 1, text)

    def delete(self) -> None:
        """Deletes the service, and waits until its volumes are released."""
        cli = self.cluster.client.cli
        cli("service", "delete", "members", "--wait", check=True)
        require("the volumes are released", lambda: cli("volume", "list", "members").count("released") >= self.count)

    def check_restore(self) -> None:
        """Restores the released volumes, and checks that the members have their data."""
        rows = len(self.journal())
        self.cluster.client.cli("volume", "restore", "members", check=True)
        self.cluster.report.recovers(
            30,
            "the members run after the command",
            lambda: self.is_complete() and len(self.journal()) >= rows + self.count,
        )
        self.check_kept_data()
