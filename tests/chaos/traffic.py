"""Clients that keep requesting /web, one for each way to reach it. They never retry."""

import socket
import struct
from collections import Counter
from collections.abc import Sequence
from functools import partial
from typing import NamedTuple

from .client import consul_addresses, request
from .network import BALANCERS, IP, VIRTUAL_IP
from .report import Report
from .stack import Setup
from .system import now

WEB_PORT = 10001
SLOW_SECONDS = 2.5


class Sample(NamedTuple):
    start: float
    end: float
    error: str | None


def request_page(address: str) -> str | None:
    status, body = request(address, WEB_PORT, "/", timeout=10)
    if status == 200:
        return None if body == "web\n" else "another service"
    return str(status or body)


def resolve_name() -> str | None:
    query = struct.pack(">6H", 1, 0, 1, 0, 0, 0) + b"\3web\10marathon\5mesos\0" + struct.pack(">2H", 1, 1)
    with socket.socket(type=socket.SOCK_DGRAM) as udp:
        udp.settimeout(5)
        try:
            udp.connect((IP["dns"], 53))
            udp.send(query)
            _, flags, _, answers = struct.unpack_from(">4H", udp.recv(512))
        except OSError as error:
            return type(error).__name__
    return None if answers else {2: "SERVFAIL", 3: "NXDOMAIN"}.get(flags & 15, "empty")


class Traffic:
    def __init__(self, setup: Setup, report: Report) -> None:
        self.report = report
        self.targets = [*BALANCERS, "dns"] + ["vip"] * setup.virtual_ip + ["consul"] * setup.consul
        self._samples: dict[str, list[Sample]] = {target: [] for target in self.targets}

    def start(self) -> None:
        for target in self.targets:
            self.report.every(0.5 if target in ("dns", "consul") else 0.2, partial(self._sample, target))

    def _sample(self, target: str) -> None:
        start = now()
        if target == "dns":
            error = resolve_name()
        elif target == "consul":
            error = None if consul_addresses() else "no instances"
        else:
            error = request_page(VIRTUAL_IP if target == "vip" else IP[target])
        samples = self._samples[target]
        if samples and samples[-1].error != error:
            self.report.note(f"{target}: {error or 'serves'}")
        samples.append(Sample(start, now(), error))

    def serves(self, targets: Sequence[str] = (), since: float = 0) -> bool:
        """Returns whether the last three requests to each target (default: all) began after `since` and succeeded."""
        return all(
            sum(it.start > since and not it.error for it in self._samples[target][-3:]) == 3
            for target in targets or self.targets
        )

    def count(self, since: float, targets: Sequence[str] = ()) -> tuple[int, int]:
        """Returns the numbers of failed requests and of all requests."""
        samples = [it for target in targets or self.targets for it in self._samples[target] if it.end >= since]
        return sum(bool(it.error) for it in samples), len(samples)

    def check(self, since: float, when: str = "", targets: Sequence[str] = (), allowed: int = 0) -> None:
        """Checks that at most `allowed` requests to each target (default: all) have failed."""
        parts, passed = [], True
        for target in targets or self.targets:
            samples = [it for it in self._samples[target] if it.end >= since]
            failed = [it for it in samples if it.error]
            part = f"{target} {len(failed)}/{len(samples)}"
            if slow := sum(it.end - it.start > SLOW_SECONDS and not it.error for it in samples):
                part += f" ({slow} slow)"
            if failed:
                errors = dict(Counter(it.error for it in failed))
                part += f" from {failed[0].start - since:.0f} to {failed[-1].end - since:.0f} s {errors}"
            parts.append(part)
            passed &= bool(samples) and len(failed) <= allowed
        self.report.check(passed, f"failed requests{when and ' ' + when} (allowed {allowed}): {', '.join(parts)}")
