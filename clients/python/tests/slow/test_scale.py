"""The tutorial's framework, installed as a user would install it, under failures and in a large cluster."""

import json
import os
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

from local_cluster import BIN, EXAMPLE, ROOT, TIMEOUT, ClusterTest, wait_for
from stock_client import Connection
from tepui_scheduler import framework
from test_session import Framework

AGENTS = 20_000
# The allocator makes at most 4,000 offers at a time. They exceed 4 MiB only with a long role, which each resource repeats.
ROLES = ["r" * 250]
LONG = 5 * TIMEOUT


def pip(environment, *arguments):
    subprocess.run([environment / "bin/pip", "install", "--quiet", *arguments], cwd=ROOT, check=True)


class ScaleTest(ClusterTest):
    @classmethod
    def setUpClass(cls):
        directory = tempfile.TemporaryDirectory()
        cls.addClassCleanup(directory.cleanup)
        cls.environment = Path(directory.name)
        subprocess.run([sys.executable, "-m", "venv", cls.environment], check=True)
        pip(cls.environment, "./clients/python")

    def start_example(self, count, command):
        return self.start("example", [self.environment / "bin/python", EXAMPLE, self.addresses, str(count), command])

    def test_1000_tasks_through_a_killed_and_a_frozen_leader(self):
        self.start_cluster(masters=3)
        # Tasks beyond the limit wait, so the framework cannot finish before a fault.
        ran, limit = self.dir / "ran", self.write("limit", "400")
        command = f"echo >>{ran}; n=$(wc -l <{ran}); while [ $n -gt $(cat {limit}) ]; do sleep 0.5; done"
        example = self.start_example(1000, command)

        def leaders():
            return self.log("example", r"subscribed at (\S+)")

        def fail_leader(after, fault):
            wait_for(f"{after} tasks", lambda: self.log("example", f"finished {after} of"), LONG)
            leader = leaders()[-1]
            self.masters[leader].send_signal(fault)
            wait_for("another leader", lambda: leaders()[-1] != leader)
            return leader

        killed = fail_leader(200, signal.SIGKILL)
        # The next election needs this master's vote.
        self.masters[killed].wait()
        self.masters[killed] = self.start("restarted-master", self.masters[killed].args)
        self.write("limit", "800")
        fail_leader(600, signal.SIGSTOP)
        self.write("limit", "2000")
        self.assertEqual(example.wait(LONG), 0)
        self.assertEqual(self.log("example", r"finished (\d+) of"), [str(it + 1) for it in range(1000)])
        self.assertEqual(ran.read_text().count("\n"), 1000)

    def start_large_cluster(self):
        self.start_masters()
        bench = os.environ.get("TEPUI_BENCH", BIN / "tepui-bench")
        flags = ["--first=0", f"--count={AGENTS}", "--agents-per-connection=100"]
        self.start("agents", [bench, "noop-agents", *flags, self.addresses])
        wait_for(
            "the agents", lambda: json.loads(self.http("/metrics/snapshot"))["master/slaves_active"] == AGENTS, LONG
        )

    def test_the_offers_of_20000_agents(self):
        self.start_large_cluster()
        with Framework(self, framework("test", roles=ROLES)) as session:
            session.until(lambda: len({it.agent_id.value for it in session.offers}) == AGENTS)
            self.assertGreater(4000 * session.offers[0].ByteSize(), 4 << 20)
            session.teardown(TIMEOUT)

        # Tasks on no-op agents never end. The second round of offers shows that the first one was answered.
        self.start_example(1000, "true")
        wait_for("the offers", lambda: sum(map(int, self.log("example", r"offers: (\d+)\n"))) >= 2 * AGENTS, LONG)
        wait_for("the tasks", lambda: json.loads(self.http("/metrics/snapshot"))["master/tasks_running"] == 1000)
        self.assertEqual(self.log("example", "RESOURCE_EXHAUSTED"), [])

    def test_the_offers_of_20000_agents_fit_a_stock_client(self):
        self.start_large_cluster()
        connection = Connection(self, self.addresses, roles=ROLES, capabilities=[{"type": "MULTI_ROLE"}]).subscribed()
        agents = set()
        while len(agents) < AGENTS:
            agents.update(it.agent_id.value for it in connection.expect("OFFERS").offers.offers)
        self.assertEqual(len(agents), AGENTS)

    def test_a_source_distribution_builds_outside_the_checkout(self):
        subprocess.run([sys.executable, "-m", "venv", self.dir / "venv"], check=True)
        python = self.dir / "venv/bin/python"
        pip(self.dir / "venv", "build")
        build = [python, "-m", "build", "--sdist", "--outdir", self.dir / "dist", ROOT / "clients/python"]
        subprocess.run(build, check=True, stdout=subprocess.DEVNULL)
        # With the oldest gRPC that the package allows, and beside the package that owns `mesos`.
        pip(self.dir / "venv", *(self.dir / "dist").iterdir(), "grpcio==1.86.1")
        pip(self.dir / "venv", "--no-deps", "mesos.interface")
        subprocess.run([python, "-c", "import mesos.interface, tepui_scheduler"], cwd=self.dir, check=True)
        self.start_cluster()
        self.assertEqual(self.start("example", [python, EXAMPLE, self.addresses, "1", "true"]).wait(TIMEOUT), 0)
