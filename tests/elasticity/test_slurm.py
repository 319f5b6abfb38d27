"""Agents as jobs of a real Slurm: the Slurm provider, `scancel`, and the job's limits."""

import os
import subprocess
import unittest
from pathlib import Path
from typing import Any

import harness
from harness import AS_NOBODY, BIN, MASTER, WORK, agents, nodes, run, running, start, until_exists, wait_for
from pymesos import MesosSchedulerDriver, Scheduler

SLURM = f"""
ClusterName=test
SlurmctldHost=testhost(127.0.0.1)
SlurmUser=root
AuthInfo=socket={WORK}/munge.sock
StateSaveLocation={WORK}/state
SlurmdSpoolDir={WORK}/spool
SlurmctldPidFile={WORK}/slurmctld.pid
SlurmdPidFile={WORK}/slurmd.pid
ProctrackType=proctrack/cgroup
TaskPlugin=task/cgroup
SelectType=select/cons_tres
SelectTypeParameters=CR_Core_Memory
SchedulerParameters=batch_sched_delay=0
MailProg=/bin/true
SlurmdParameters=config_overrides
NodeName=testhost NodeAddr=127.0.0.1 CPUs=32 RealMemory=8000
PartitionName=batch Nodes=ALL Default=YES State=UP
"""

AUTOSCALER = f"""
[[pools]]
name = "batch"
resources = "cpus:2;mem:400;disk:1000"
max = 8
idle_timeout = "10s"
[pools.provider]
type = "slurm"
work_dir = "{WORK}/agents"
partition = "batch"
time = "1h"
program = "{BIN}/tepui"

[[spare]]
count = 1
cpus = 1
mem = 64
"""


def setUpModule() -> None:
    os.environ["SLURM_CONF"] = str(WORK / "slurm.conf")
    (WORK / "slurm.conf").write_text(SLURM)
    (WORK / "cgroup.conf").write_text("ConstrainRAMSpace=yes\nIgnoreSystemd=yes\n")
    (WORK / "munge.key").write_bytes(os.urandom(128))
    run("install", "-d", "-o", "nobody", "agents")
    run("mkdir", "state", "spool")
    unittest.addModuleCleanup(remove_cgroups)
    files = [f"--{it}-file={WORK}/munge.{it}" for it in ["key", "pid", "seed"]]
    start("munged", "munged", "--foreground", "--force", f"--socket={WORK}/munge.sock", *files)
    wait_for("munged listens", (WORK / "munge.sock").exists)
    for daemon in ["slurmctld", "slurmd"]:
        process = start(daemon, daemon, "-D")
        unittest.addModuleCleanup(process.wait)
        unittest.addModuleCleanup(process.terminate)
    wait_for("Slurm's node is idle", lambda: subprocess.getoutput("sinfo --noheader --format=%t") == "idle")


def remove_cgroups() -> None:
    for root in Path("/sys/fs/cgroup").glob("*/slurm_testhost"):
        subprocess.run(["find", root, "-depth", "-type", "d", "-delete"], stderr=subprocess.DEVNULL, check=False)


def queue() -> dict[str, str]:
    """Returns the ID of each job by name."""
    return dict(line.split() for line in run("squeue", "--noheader", "--format=%j %i").splitlines())


class Framework(Scheduler):
    """Runs a command several times. It tells the autoscaler nothing."""

    def __init__(self, command: str, count: int) -> None:
        self.command = command
        self.waiting = [f"task-{it}" for it in range(count)]
        self.states: dict[str, str] = {}

    def resourceOffers(self, driver: Any, offers: list[Any]) -> None:
        needs = {"cpus": 1, "mem": 64}
        resources = [{"name": name, "type": "SCALAR", "scalar": {"value": it}} for name, it in needs.items()]
        for offer in offers:
            offered = {it["name"]: it["scalar"]["value"] for it in offer["resources"] if "scalar" in it}
            count = int(min(offered.get(name, 0) // it for name, it in needs.items()))
            names, self.waiting = self.waiting[:count], self.waiting[count:]
            task = {"agent_id": offer["agent_id"], "resources": resources, "command": {"value": self.command}}
            launched = [task | {"name": it, "task_id": {"value": it}} for it in names]
            driver.launchTasks(offer["id"], launched, {"refuse_seconds": 1})

    def statusUpdate(self, driver: Any, update: Any) -> None:
        self.states[update["task_id"]["value"]] = update["state"]

    def count(self, state: str) -> int:
        return list(self.states.values()).count(state)


class Slurm(harness.ClusterTest):
    def setUp(self) -> None:
        self.addCleanup(wait_for, "the queue is empty", lambda: not queue())
        self.addCleanup(run, "scancel", "--user=nobody")
        super().setUp()

    def start_framework(self, command: str, count: int) -> Framework:
        framework = Framework(command, count)
        info = {"user": "nobody", "name": "pymesos", "hostname": "localhost"}
        driver = MesosSchedulerDriver(framework, info, MASTER, use_addict=False)
        driver.start()
        self.addCleanup(driver.stop)
        return framework

    def test_work_gets_nodes_and_only_the_spare_remains(self) -> None:
        self.assertEqual((agents(), queue()), ([], {}))
        self.start_autoscaler(AUTOSCALER)

        # All tasks must run at once, on three nodes. Each time they take the spare capacity, another node comes.
        framework = self.start_framework(until_exists(self.directory / "tasks"), 5)
        wait_for("five tasks of pymesos run", lambda: framework.count("TASK_RUNNING") == 5)
        self.assertGreaterEqual(len(agents()), 3)
        (self.directory / "tasks").touch()
        wait_for("they have finished", lambda: framework.count("TASK_FINISHED") == 5)

        harness.submit_jobs("queued", 10, until_exists(self.directory / "jobs"))
        wait_for("ten jobs run", lambda: len(running()) == 10)
        wait_for("there is room for the spare too", lambda: len(agents()) >= 6)
        print(f"{len(agents())} agents in {len(queue())} Slurm jobs")
        (self.directory / "jobs").touch()
        wait_for("they have succeeded", lambda: harness.succeeded_jobs("queued") == 10)

        wait_for("one node remains", lambda: len(self.autoscaler_nodes()) == len(queue()) == len(agents()) == 1)
        [spare] = self.autoscaler_nodes()
        self.assertEqual((spare["state"], nodes()), ("running", {spare["name"]}))
        self.assertEqual(list(queue()), [spare["name"]])
        self.assertEqual({it["state"] for it in harness.tasks()}, {"TASK_FINISHED"})

    def test_scancel_ends_the_tasks_and_the_node_is_replaced(self) -> None:
        self.start_autoscaler(AUTOSCALER)
        framework = self.start_framework("exec sleep 7043", 1)
        wait_for("a task runs", lambda: framework.count("TASK_RUNNING"))
        [node], [job] = nodes(), queue().values()
        # A job that ends before the autoscaler has seen its agent counts as a failed start, and the pool backs off.
        wait_for("the autoscaler sees it", lambda: [it["state"] for it in self.autoscaler_nodes()] == ["running"])
        run("scancel", job)
        wait_for("the framework sees the task end", lambda: not framework.count("TASK_RUNNING"))
        self.assertIn(framework.states["task-0"], ["TASK_KILLED", "TASK_GONE", "TASK_LOST", "TASK_FAILED"])
        self.assertEqual(running(), [])
        wait_for(
            "another node has replaced it", lambda: nodes() and node not in nodes() and job not in queue().values()
        )
        self.assertNotIn("sleep 7043", run("ps", "-eo", "args"))

    def test_an_agent_offers_no_more_than_its_job_has(self) -> None:
        agent = f"exec tepui server agent --master={MASTER} --ephemeral --containerizers=mesos --work_dir=agent"
        run(*AS_NOBODY, "sbatch", "--mem=400", "--time=10", f"--chdir={self.directory}", f"--wrap={agent}")
        [registered] = wait_for("the agent has registered", agents)
        print(f"it offers {registered['resources']}")
        self.assertTrue(100 <= registered["resources"]["mem"] <= 400, registered["resources"])


if __name__ == "__main__":
    harness.main()
