"""A framework that states its demand gets new nodes, and preempts."""

import contextlib
import json
import os
import signal
import subprocess
import sys
from pathlib import Path

from local_cluster import BIN, EXAMPLE, PORTS, TIMEOUT, ClusterTest, wait_for
from tepui_scheduler import Resources, Subscribed, Update, framework, task
from test_session import Framework

POOL = """
[[pools]]
name = "w"
resources = "cpus:2;mem:2048;disk:1024"
max = 1
idle_timeout = "2s"
provider = {{ type = "local", work_dir = "{nodes}", agent_flags = ["--containerizers=process"] }}
"""


def stop_agents(nodes):
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            if f"--work_dir={nodes}/".encode() in (process / "cmdline").read_bytes():
                os.kill(int(process.name), signal.SIGTERM)


class DemandTest(ClusterTest):
    def tepui(self, *arguments):
        return [BIN / "tepui", f"--master={self.addresses}", *arguments]

    def subscribe(self, role):
        session = Framework(self, framework(role, roles=[role]))
        session.expect(Subscribed)
        return session

    def fill_agent(self, session):
        """Runs a task on both CPUs, as soon as they are offered."""
        while not (resources := Resources(offer := session.offer()).take(cpus=2, mem=32)):
            session.decline(offer, refuse_seconds=0.1)
        session.launch(offer, [task("large", "sleep 300", resources)])
        session.expect(Update, state="TASK_RUNNING")

    def start_elastic_cluster(self):
        """Starts a cluster without agents, and returns the directory of the autoscaler's nodes."""
        self.start_masters()
        nodes = self.dir / "nodes"
        self.addCleanup(stop_agents, nodes)
        config = self.write("autoscaler.toml", POOL.format(nodes=nodes))
        self.start("autoscaler", self.tepui("autoscaler", f"--config={config}", f"--port={next(PORTS)}"))
        return nodes

    def run_tutorial(self):
        example = self.start("example", [sys.executable, EXAMPLE, self.addresses, "1", "true"])
        self.assertEqual(example.wait(TIMEOUT), 0)

    def test_the_tutorial_gets_a_node(self):
        nodes = self.start_elastic_cluster()
        self.run_tutorial()
        wait_for("the removal of the node", lambda: not any(nodes.iterdir()))

    def test_the_tutorial_preempts(self):
        self.start_cluster()
        batch = self.subscribe("batch")
        self.fill_agent(batch)
        batch.suppress()
        allow = self.tepui("preemption", "set", "--preempts", "*", "--preemptible", "batch")
        subprocess.run(allow, check=True, capture_output=True)
        self.run_tutorial()
        batch.expect(Update, state="TASK_KILLED")

    def test_only_a_request_that_wants_nodes_gets_them(self):
        nodes = self.start_elastic_cluster()
        batch = self.subscribe("batch")
        large = {"role": "batch", "cpus": 2, "mem": 32, "pending": 1}
        batch.request(large | {"name": "patient"}, large | {"name": "eager", "wants_nodes": True})
        stated = wait_for("the demand", lambda: json.loads(self.http("/tepui/v1/demand"))["frameworks"])
        self.assertEqual([workload["name"] for own in stated.values() for workload in own], ["eager"])
        self.fill_agent(batch)
        batch.teardown()
        wait_for("the removal of the node", lambda: not any(nodes.iterdir()))
