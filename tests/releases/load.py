"""Continuous load during an upgrade: short tasks on every agent, and writes to the replicated log."""

import contextlib
import itertools
import threading
import time
from typing import Any

import workload
from cluster import TRANSIENT_ERRORS, CheckError, Cluster, require
from framework import TERMINAL_STATES, Framework

TASK_KINDS: dict[str, dict[str, Any]] = {"process": {}, "docker": {"container": workload.DOCKER_CONTAINER}}


class Load:
    def __init__(self, cluster: Cluster, agent_ids: list[str]) -> None:
        self.cluster = cluster
        self.framework = Framework(cluster, "load")
        self.stopping = threading.Event()
        # Roles whose weight a leader has confirmed.
        self.written_roles: list[str] = []
        # For each agent and kind of task, the tasks that were launched one after another.
        self.launched: dict[str, list[str]] = {}
        self.threads = [threading.Thread(target=self.write_weights, daemon=True)]
        for (index, agent_id), kind in itertools.product(enumerate(agent_ids), TASK_KINDS):
            series = f"short-{kind}-agent{index}"
            self.launched[series] = []
            self.threads.append(threading.Thread(target=self.launch_tasks, args=(series, agent_id, kind), daemon=True))
        for thread in self.threads:
            thread.start()

    def write_weights(self) -> None:
        for number in itertools.count():
            if self.stopping.wait(0.3):
                return
            with contextlib.suppress(CheckError, *TRANSIENT_ERRORS):
                self.cluster.operator_call(
                    "UPDATE_WEIGHTS", {"weight_infos": [{"role": f"load-{number}", "weight": 2}]}
                )
                self.written_roles.append(f"load-{number}")

    def launch_tasks(self, series: str, agent_id: str, kind: str) -> None:
        while not self.stopping.wait(0.3):
            name = f"{series}-{len(self.launched[series])}"
            self.launched[series].append(name)
            self.framework.launch(workload.task(name, agent_id, 'echo "$COLOR"', **TASK_KINDS[kind]))
            while not self.outcome(name):
                time.sleep(0.5)

    def outcome(self, name: str) -> Any:
        updates = self.framework.updates.get(name, [])
        return next((status for status in updates if status["state"] in TERMINAL_STATES), None)

    def count_finished(self) -> list[int]:
        """Returns the number of finished tasks in each series. Fails if a task was lost or has failed."""
        outcomes = [
            [status for name in list(names) if (status := self.outcome(name))] for names in self.launched.values()
        ]
        for status in itertools.chain(*outcomes):
            require(status["state"] == "TASK_FINISHED", f"a task was lost or has failed: {status}")
        return [len(series) for series in outcomes]

    def require_progress(self) -> None:
        """Waits for new tasks of every series, and for enough writes that the followers compare their state hashes."""
        finished, written = self.count_finished(), len(self.written_roles)
        self.cluster.wait_for(
            "new tasks to finish on every agent",
            lambda: all(now > before for now, before in zip(self.count_finished(), finished, strict=True)),
        )
        self.cluster.wait_for("new writes", lambda: len(self.written_roles) >= written + 8)
        confirmed = set(self.written_roles)
        lost = confirmed - {weight["role"] for weight in self.cluster.get_from_leader("/weights")}
        require(not lost, f"confirmed writes were lost: {sorted(lost)}")

    def stop(self) -> int:
        """Waits for the last tasks, and returns how many have finished in all."""
        self.stopping.set()
        self.cluster.wait_for("the last short tasks", lambda: not any(thread.is_alive() for thread in self.threads))
        self.framework.close()
        for name in itertools.chain(*self.launched.values()):
            require(len(self.cluster.sandboxes(name)) == 1, f"{name} was not started exactly once")
        return sum(self.count_finished())
