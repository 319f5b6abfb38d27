"""The cluster of tests/v0, on the standard ports, which are free in a stage's network namespace."""

import os
import subprocess
from pathlib import Path
from unittest import mock

from test_v0 import BIN, TIMEOUT, ClusterTest, wait_for

CLIENT = Path(os.environ["CLIENT"])
# msh assumes this port.
AGENT_PORT = 5051
ZOOKEEPER_PORT = 2181
MASTER_PORTS = [5050, 5060, 5070]
RAFT_PORTS = [5052, 5062, 5072]


class ClientTest(ClusterTest):
    def start_cluster(self, **options):
        with mock.patch("test_v0.free_ports", return_value=[AGENT_PORT, ZOOKEEPER_PORT, *MASTER_PORTS, *RAFT_PORTS]):
            super().start_cluster(**options)

    def framework(self):
        """Returns the only framework, or nothing."""
        return next(iter(self.state()["frameworks"]), {})

    def running_tasks(self):
        return {it["id"] for it in self.framework().get("tasks", []) if it["state"] == "TASK_RUNNING"}

    def transfer_leadership(self, *flags):
        leader = self.state()["leader"]
        masters = ",".join(f"127.0.0.1:{it}" for it in self.masters)
        command = [BIN / "tepui", f"--master={masters}", *flags, "--yes", "master", "transfer"]
        self.finish("transfer", self.start("transfer", command))
        wait_for("another leader", lambda: self.state()["leader"] != leader)

    def log(self, name):
        return (self.dir / f"{name}.log").read_text(errors="replace")

    def finish(self, name, process, status=0):
        """Waits for a process to exit with a status."""
        try:
            self.assertEqual(process.wait(TIMEOUT), status, f"the exit status of {name}")
        except subprocess.TimeoutExpired:
            self.fail(f"{name} did not exit")
