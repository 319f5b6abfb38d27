"""What the stages share: a cluster without agents, whose servers run as nobody on their default ports.

run.sh starts each stage in namespaces of its own, which also end the processes that a stage leaves behind.
"""

import json
import os
import subprocess
import sys
import time
import unittest
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeVar

T = TypeVar("T")
WORK = Path(os.environ["WORK"])
TOOLS = Path(os.environ["TOOLS"])
BIN = WORK.parent / "bin"
EXAMPLES = Path(__file__).resolve().parents[2] / "deploy/autoscaler"
MASTER, SERVICES, JOBS = "127.0.0.1:5050", "127.0.0.1:8080", "127.0.0.1:4400"
AS_NOBODY = ["setpriv", "--reuid=nobody", "--regid=nogroup", "--clear-groups"]
PATIENCE = 240


def run(*argv: str | Path, stdin: str = "") -> str:
    done = subprocess.run(argv, input=stdin, capture_output=True, text=True, timeout=PATIENCE, cwd=WORK, check=False)
    assert done.returncode == 0, f"{argv} exited with {done.returncode}: {done.stdout}{done.stderr}"
    return done.stdout


def start(name: str, *argv: str | Path) -> subprocess.Popen[bytes]:
    with (WORK / f"{name}.log").open("a") as log:
        return subprocess.Popen(argv, stdout=log, stderr=log, cwd=WORK)


def http(address: str, path: str, body: Any = None) -> Any:
    """Sends a GET, or a POST if there is a body, and returns the JSON of the response."""
    data = None if body is None else json.dumps(body).encode()
    headers = {"Content-Type": "application/json", "Accept": "application/json"}
    with urllib.request.urlopen(
        urllib.request.Request(f"http://{address}{path}", data, headers), timeout=30
    ) as response:
        return json.loads(response.read() or "null")


def wait_for(what: str, condition: Callable[[], T]) -> T:
    """Returns the condition's first true value. It may fail with OSError while a server starts."""
    started, last = time.monotonic(), ""
    while time.monotonic() < started + PATIENCE:
        try:
            if value := condition():
                print(f"{time.monotonic() - started:5.1f} s  {what}", file=sys.stderr)
                return value
        except OSError as error:
            last = f" ({error})"
        time.sleep(0.25)
    raise AssertionError(f"timed out waiting for: {what}{last}")


def agents() -> list[Any]:
    return list(http(MASTER, "/slaves")["slaves"])


def nodes() -> set[str]:
    """Returns the node names of the registered agents."""
    return {it["attributes"].get("autoscaler_node", "") for it in agents()}


def tasks() -> list[Any]:
    return list(http(MASTER, "/tasks?limit=1000")["tasks"])


def running() -> list[Any]:
    return [it for it in tasks() if it["state"] == "TASK_RUNNING"]


def until_exists(gate: Path) -> str:
    """Returns a shell command that ends when the test creates a file."""
    return f"until [ -e {gate} ]; do sleep 0.5; done"


def submit_jobs(prefix: str, count: int, command: str) -> None:
    for index in range(count):
        job = {
            "name": f"{prefix}-{index}",
            "command": command,
            "cpus": 1,
            "mem": 64,
            "retries": 0,
            "runAsUser": "nobody",
        }
        http(JOBS, "/v1/scheduler/iso8601", job | {"schedule": "R1//PT1H"})


def succeeded_jobs(prefix: str) -> int:
    return sum(it["successCount"] for it in http(JOBS, "/v1/scheduler/jobs") if it["name"].startswith(prefix))


class ClusterTest(unittest.TestCase):
    """Starts a master and both schedulers for each test."""

    def setUp(self) -> None:
        self.directory = WORK / self.id().rpartition(".")[2]
        run("install", "-d", "-o", "nobody", self.directory)
        self.tepui("master", "server", "master", f"--work_dir={self.directory}/master", "--hostname=127.0.0.1")
        for name in ["marathon", "chronos"]:
            self.tepui(name, "server", name, f"--master={MASTER}", "--http_address=127.0.0.1", "--hostname=127.0.0.1")
        wait_for("the schedulers answer", lambda: http(SERVICES, "/v2/apps") and http(JOBS, "/v1/scheduler/jobs") == [])

    def tepui(self, name: str, *arguments: str) -> subprocess.Popen[bytes]:
        process = start(name, *AS_NOBODY, BIN / "tepui", *arguments)
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)
        return process

    def start_autoscaler(self, configuration: str) -> subprocess.Popen[bytes]:
        file = self.directory / "autoscaler.toml"
        file.write_text(configuration)
        run("tepui", "autoscaler", f"--config={file}", "--check")
        return self.tepui("autoscaler", "autoscaler", f"--master={MASTER}", f"--config={file}")

    def autoscaler_nodes(self) -> list[Any]:
        status = http(MASTER, "/tepui/v1/autoscaler")["status"]
        return [node for pool in status["pools"] for node in pool["nodes"]]


def main() -> None:
    """Runs a stage's tests, and prints the end of each log if one fails."""
    if not unittest.main(exit=False, warnings="ignore").result.wasSuccessful():
        for log in sorted(WORK.glob("*.log")):
            print(f"--- {log.name}", *log.read_text(errors="replace").splitlines()[-20:], sep="\n")
        sys.exit(1)
