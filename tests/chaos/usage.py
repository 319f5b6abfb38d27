"""Samples the memory, descriptors, threads and disk of every daemon, and checks that they level off."""

import csv
import re
import subprocess
from collections import defaultdict
from pathlib import Path
from statistics import median
from typing import NamedTuple

from .cluster import Cluster
from .network import NODES
from .system import now, read, run

INTERVAL_SECONDS = 20
# Caches and histories are still filling in a shorter run.
MINUTES_TO_LEVEL_OFF = 100


class Quantity(NamedTuple):
    name: str
    # The growth that a short run may have.
    warm_up: float
    # The growth from the third quarter of a long run to the last that counts as level, besides 5 %.
    noise: float


QUANTITIES = [
    Quantity("MB of memory", 100, 1),
    Quantity("descriptors", 80, 10),
    Quantity("threads", 20, 4),
    Quantity("MB of disk", 100, 8),
]


def disk_megabytes(path: Path) -> float:
    # `du` fails if a file disappears meanwhile, and still prints the sum.
    output = subprocess.run(["du", "-sxk", path], capture_output=True, text=True, check=False).stdout
    return int(output.split()[0]) / 1024 if output else 0


class Usage:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.dir = cluster.report.logs / "usage"
        self.dir.mkdir()
        self._start = now()
        self._samples: dict[str, list[list[float]]] = defaultdict(list)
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
            self._samples[name].append(values)
            with (self.dir / f"{name}.csv").open("a") as file:
                csv.writer(file).writerow(round(value, 2) for value in [(now() - self._start) / 60, *values])

    def plot(self) -> None:
        """Writes usage.svg, with a row of charts for each kind of daemon."""
        kinds = defaultdict(list)
        for name in sorted(self._samples):
            kinds[name.rstrip("123")].append(name)
        script = [
            f"set terminal svg size 1600,{240 * len(kinds)} background 'white'; set output '../usage.svg'",
            "set datafile separator ','; set key bottom; set xlabel 'minutes'; set yrange [0:1<*]",
            f"set multiplot layout {len(kinds)},{len(QUANTITIES)}",
        ]
        for names in kinds.values():
            for column, quantity in enumerate(QUANTITIES, 2):
                lines = ", ".join(f"'{name}.csv' using 1:{column} with lines title '{name}'" for name in names)
                script.append(f"set ylabel '{quantity.name}'; plot {lines}")
        run("gnuplot", stdin="\n".join([*script, "unset multiplot"]), cwd=self.dir)

    def check(self) -> None:
        is_long = now() - self._start > MINUTES_TO_LEVEL_OFF * 60
        for name, samples in sorted(self._samples.items()):
            quarter, changes, passed = max(1, len(samples) // 4), [], True
            for quantity, values in zip(QUANTITIES, zip(*samples, strict=True), strict=True):
                before = median(values[-2 * quarter : -quarter]) if is_long else values[0]
                after = median(values[-quarter:])
                passed &= after - before <= (before * 0.05 + quantity.noise if is_long else quantity.warm_up)
                changes.append(f"{before:.0f} to {after:.0f} {quantity.name}")
            self.cluster.report.check(passed, f"{name}: {', '.join(changes)}")
