"""Samples the memory, descriptors, threads and disk of every daemon, and checks that they level off."""

import re
import subprocess
from pathlib import Path

from rig.growth import INTERVAL_SECONDS, Growth

from .cluster import Cluster
from .network import NODES
from .system import read

# Caches and histories are still filling in a shorter run.
MINUTES_TO_LEVEL_OFF = 100


def disk_megabytes(path: Path) -> float:
    # `du` fails if a file disappears meanwhile, and still prints the sum.
    output = subprocess.run(["du", "-sxk", path], capture_output=True, text=True, check=False).stdout
    return int(output.split()[0]) / 1024 if output else 0


class Usage:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self._growth = Growth(cluster.report.logs)
        self._sample()
        cluster.report.every(INTERVAL_SECONDS, self._sample)

    def _sample(self) -> None:
        for name in set(self.cluster.daemons.names()) - set(NODES):
            process = Path(f"/proc/{self.cluster.daemons.pid(name)}")
            status = dict(re.findall(r"(\w+):\s+(\d+)", read(process / "status")))
            if "RssAnon" not in status or "tepui" not in read(process / "comm"):
                continue
            disk = disk_megabytes(self.cluster.hosts.work_dir(name))
            values = [int(status["RssAnon"]) / 1024, len(list(process.glob("fd/*"))), int(status["Threads"]), disk]
            self._growth.add(name, values)

    def check(self) -> None:
        self._growth.plot()
        for passed, changes in self._growth.verdicts(MINUTES_TO_LEVEL_OFF):
            self.cluster.report.check(passed, changes)
