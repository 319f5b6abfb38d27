"""Keeps samples of each daemon's memory, descriptors, threads and disk, plots them, and judges whether they level off."""

import csv
import time
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from statistics import median
from typing import NamedTuple

from rig.commands import run

INTERVAL_SECONDS = 20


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


class Growth:
    def __init__(self, logs: Path) -> None:
        self.logs = logs
        (logs / "usage").mkdir()
        self._start = time.monotonic()
        self._samples: dict[str, list[list[float]]] = defaultdict(list)

    def minutes(self) -> float:
        return (time.monotonic() - self._start) / 60

    def add(self, daemon: str, values: list[float]) -> None:
        """Takes one value for each of QUANTITIES."""
        self._samples[daemon].append(values)
        with self._file(daemon).open("a") as file:
            csv.writer(file).writerow(round(value, 2) for value in [self.minutes(), *values])

    def _file(self, daemon: str) -> Path:
        return self.logs / "usage" / f"{daemon}.csv"

    def plot(self) -> None:
        """Writes usage.svg, with a row of charts for the daemons whose names differ only in a last digit."""
        kinds = defaultdict(list)
        for name in sorted(self._samples):
            kinds[name.rstrip("123")].append(name)
        script = [
            f"set terminal svg size 1600,{240 * len(kinds)} background 'white'; set output '{self.logs}/usage.svg'",
            "set datafile separator ','; set key bottom; set xlabel 'minutes'; set yrange [0:1<*]",
            f"set multiplot layout {len(kinds)},{len(QUANTITIES)}",
        ]
        for names in kinds.values():
            for column, quantity in enumerate(QUANTITIES, 2):
                lines = ", ".join(f"'{self._file(name)}' using 1:{column} with lines title '{name}'" for name in names)
                script.append(f"set ylabel '{quantity.name}'; plot {lines}")
        run("gnuplot", stdin="\n".join([*script, "unset multiplot"]))

    def verdicts(self, minutes_to_level_off: float) -> Iterator[tuple[bool, str]]:
        """Yields for each daemon whether it has passed, and how it has changed. A shorter run may still warm up."""
        is_long = self.minutes() > minutes_to_level_off
        for name, samples in sorted(self._samples.items()):
            quarter, changes, passed = max(1, len(samples) // 4), [], True
            for quantity, values in zip(QUANTITIES, zip(*samples, strict=True), strict=True):
                before = median(values[-2 * quarter : -quarter]) if is_long else values[0]
                after = median(values[-quarter:])
                passed &= after - before <= (before * 0.05 + quantity.noise if is_long else quantity.warm_up)
                changes.append(f"{before:.0f} to {after:.0f} {quantity.name}")
            yield passed, f"{name}: {', '.join(changes)}"
