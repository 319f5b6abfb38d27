"""Runs the daemons, and restarts one a second after it has ended, as the systemd units do."""

import signal
import subprocess
import threading
from collections.abc import Collection
from dataclasses import dataclass
from pathlib import Path

from .hosts import Hosts, remove_faketime_files
from .network import NODES, on
from .report import Report
from .system import now, read

RESTART_DELAY = 1


@dataclass
class Daemon:
    host: str
    argv: list[str | Path]
    environment: dict[str, str]
    process: subprocess.Popen[bytes] | None = None
    enabled: bool = True
    ended_at: float | None = None
    starts: int = 0


class Daemons:
    def __init__(self, hosts: Hosts, report: Report) -> None:
        self.hosts = hosts
        self.report = report
        self.lock = threading.RLock()
        self._daemons: dict[str, Daemon] = {}

    def add(self, name: str, host: str, *argv: str | Path) -> None:
        with self.lock:
            self._daemons[name] = Daemon(host, [*on(host), *argv], self.hosts.environment(host))

    def remove(self, name: str) -> None:
        with self.lock:
            self.kill(name)
            del self._daemons[name]

    def names(self, hosts: Collection[str] = ()) -> list[str]:
        """Returns the daemons of some hosts, or of all."""
        with self.lock:
            return [name for name, daemon in self._daemons.items() if not hosts or daemon.host in hosts]

    def pid(self, name: str) -> int:
        process = self._daemons[name].process
        if not process:
            raise RuntimeError(f"{name} has not started")
        return process.pid

    def starts(self, name: str) -> int:
        return self._daemons[name].starts

    def log_path(self, name: str) -> Path:
        return self.report.logs / f"{name}.log"

    def log(self, name: str) -> str:
        return read(self.log_path(name))

    def last_line(self, name: str) -> str:
        return self.log(name).strip().rpartition("\n")[2][-400:]

    def kill(self, *names: str, restart: bool = True, number: signal.Signals = signal.SIGKILL) -> float:
        """Ends daemons, and returns the time. Without `restart`, they stay down until `resume`."""
        with self.lock:
            for name in names:
                self._daemons[name].enabled = restart
            for process in self._signal(names, number):
                process.wait(60)
        return now()

    def pause(self, *names: str) -> float:
        with self.lock:
            self._signal(names, signal.SIGSTOP)
        return now()

    def resume(self, *names: str) -> float:
        """Continues paused daemons, and starts those that are down."""
        with self.lock:
            for name in names:
                self._daemons[name].enabled = True
            self._signal(names, signal.SIGCONT)
        return now()

    def _signal(self, names: Collection[str], number: signal.Signals) -> list[subprocess.Popen[bytes]]:
        self.report.note(f"{number.name} {' '.join(names)}")
        processes = [process for name in names if (process := self._daemons[name].process)]
        for process in processes:
            process.send_signal(number)
        return processes

    def supervise(self) -> None:
        with self.lock:
            for name, daemon in self._daemons.items():
                if daemon.process and daemon.process.poll() is not None and not daemon.ended_at:
                    daemon.ended_at = now()
                    remove_faketime_files(daemon.process.pid)
                    self.report.note(f"{name} ended with {daemon.process.returncode}")
                    # An ephemeral agent exits with 0 when it has left the cluster.
                    if name in NODES and daemon.process.returncode == 0:
                        daemon.enabled = False
                is_due = not daemon.process or (daemon.ended_at and now() - daemon.ended_at > RESTART_DELAY)
                if daemon.enabled and is_due and not self.report.finished.is_set():
                    self._start(name, daemon)

    def _start(self, name: str, daemon: Daemon) -> None:
        with self.log_path(name).open("a") as log:
            daemon.process = subprocess.Popen(
                daemon.argv,
                env=daemon.environment,
                cwd=self.hosts.dir,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        daemon.ended_at = None
        daemon.starts += 1
