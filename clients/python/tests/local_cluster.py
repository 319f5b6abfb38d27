"""Real masters and agents on loopback, for the tests of the Python and Go clients."""

import base64
import json
import os
import re
import shutil
import socket
import ssl
import subprocess
import sys
import tempfile
import time
import unittest
import urllib.request
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[3]
BIN = Path(os.environ["TEPUI_BIN"])
EXAMPLE = ROOT / "clients/python/examples/run_copies.py"
TIMEOUT = float(os.environ.get("TIMEOUT", "120"))


def _free_ports() -> Iterator[int]:
    """Reserves ports for the life of this process, with the same locks as util/test-support."""
    locks = []
    for first in range(21_000, 31_000, 25):
        locks.append(socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM))
        try:
            locks[-1].bind(f"\0tepui-test-ports-{first}")
        except OSError:
            locks.pop().close()
            continue
        for port in range(first, first + 25):
            try:
                socket.create_server(("127.0.0.1", port)).close()
            except OSError:
                continue
            yield port


PORTS = _free_ports()


def wait_for[T](description: str, probe: Callable[[], T | None], timeout: float = TIMEOUT) -> T:
    """Returns the first true result of `probe`. Connection and HTTP errors count as false."""
    deadline, last_error = time.monotonic() + timeout, None
    while time.monotonic() < deadline:
        try:
            if result := probe():
                return result
        except OSError as error:
            last_error = error
        time.sleep(0.1)
    raise AssertionError(f"timed out waiting for {description}; last error: {last_error}")


def code_blocks(page: str, language: str) -> list[str]:
    """Returns the fenced code blocks of a page in docs/frameworks."""
    return re.findall(rf"(?ms)^```{language}\n(.*?)^```$", (ROOT / "docs/frameworks" / page).read_text("utf-8"))


def run_protoc_command(flag: str, directory: Path) -> None:
    """Runs the manual's command that has this flag."""
    [command] = [it for it in code_blocks("grpc.md", "sh") if flag in it]
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    environment = os.environ | {"PROTO": str(ROOT / "proto/proto"), "PATH": path}
    subprocess.run(["sh", "-ec", command], cwd=directory, env=environment, check=True)


class ClusterTest(unittest.TestCase):
    def run(self, result: unittest.TestResult | None = None) -> None:
        """Gives the test a directory, and prints the end of its logs if it fails."""
        assert result is not None
        self.dir = Path(tempfile.mkdtemp(prefix="tepui-python-"))
        self.masters: dict[str, subprocess.Popen[bytes]] = {}
        self.tls: ssl.SSLContext | None = None
        problems = len(result.failures + result.errors)
        try:
            super().run(result)
            if len(result.failures + result.errors) > problems:
                for log in sorted(self.dir.glob("*.log")):
                    lines = log.read_text(errors="replace").splitlines()[-20:]
                    print(f"--- {log.name}", *(it[:400] for it in lines), sep="\n", file=sys.stderr)
        finally:
            if os.environ.get("KEEP"):
                print(f"the logs are in {self.dir}", file=sys.stderr)
            else:
                shutil.rmtree(self.dir)

    @property
    def addresses(self) -> str:
        return ",".join(self.masters)

    def start(self, name: str, command: Sequence[str | Path]) -> subprocess.Popen[bytes]:
        with (self.dir / f"{name}.log").open("a") as log:
            environment = os.environ | {"no_proxy": "*", "PYTHONUNBUFFERED": "1"}
            process = subprocess.Popen(command, env=environment, stdin=subprocess.PIPE, stdout=log, stderr=log)
        self.addCleanup(process.communicate)
        self.addCleanup(process.kill)
        return process

    def log(self, name: str, pattern: str) -> list[str]:
        """Returns the matches in the output of a process."""
        return re.findall(pattern, (self.dir / f"{name}.log").read_text(errors="replace"))

    def write(self, name: str, text: str) -> Path:
        """Writes a private file atomically."""
        temporary = self.dir / f"{name}.new"
        temporary.touch(0o600)
        temporary.write_text(text)
        return temporary.rename(self.dir / name)

    def start_masters(self, count: int = 1, flags: Sequence[str] = ()) -> None:
        command = [str(BIN / "tepui-master"), "--ip=127.0.0.1", "--hostname=127.0.0.1", "--allocation_interval=100ms"]
        raft_ports = [next(PORTS) for _ in range(count)]
        if count > 1:
            command += ["--election_timeout=3secs", "--peers=" + ",".join(f"127.0.0.1:{it}" for it in raft_ports)]
        for raft_port in raft_ports:
            port = next(PORTS)
            own = [f"--port={port}", f"--raft_port={raft_port}", f"--work_dir={self.dir}/master-{port}"]
            self.masters[f"127.0.0.1:{port}"] = self.start(f"master-{port}", [*command, *own, *flags])
        wait_for("a leader", self.state)

    def start_agent(self, flags: Sequence[str] = ()) -> None:
        command = [str(BIN / "tepui-agent"), "--ip=127.0.0.1", "--hostname=127.0.0.1", f"--master={self.addresses}"]
        command += [f"--port={next(PORTS)}", f"--work_dir={self.dir}/agent", "--containerizers=process"]
        command += ["--resources=cpus:2;mem:4096;disk:4096", *flags]
        # Tasks outlive their agent, so a second start kills them.
        self.addCleanup(subprocess.run, [*command, "--recover=cleanup"], capture_output=True, timeout=TIMEOUT)
        self.start("agent", command)
        wait_for("the agent", lambda: self.state()["slaves"])

    def start_cluster(self, masters: int = 1) -> None:
        self.start_masters(masters)
        self.start_agent()

    def http(self, path: str, body: bytes | None = None) -> bytes:
        """Asks the first master. With TLS, it logs in as `ops`."""
        request = urllib.request.Request(f"{'https' if self.tls else 'http'}://{next(iter(self.masters))}{path}", body)
        if self.tls:
            request.add_header("Authorization", "Basic " + base64.b64encode(b"ops:secret").decode())
        handlers = [urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=self.tls)]
        with urllib.request.build_opener(*handlers).open(request, timeout=TIMEOUT) as response:
            return bytes(response.read())

    def state(self) -> Any:
        return json.loads(self.http("/state"))

    def tasks(self, key: str = "tasks") -> dict[str, str]:
        """Returns the states of the frameworks' `tasks` or `completed_tasks`, by ID."""
        return {task["id"]: task["state"] for it in self.state()["frameworks"] for task in it[key]}

    def tear_down(self, framework_id: str) -> None:
        self.http("/teardown", f"frameworkId={framework_id}".encode())
