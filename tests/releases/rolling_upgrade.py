"""Upgrades three masters, two agents and the schedulers one at a time, under load, with elections at every stage.

Usage: rolling_upgrade.py OLD_BINARIES NEW_BINARIES

Fails if a server exits, a task is lost or restarted, or stored data changes. Needs root, Docker and openssl.
With TEPUI_KEEP=1 the work directories and logs are kept.
"""

import itertools
import json
import signal
import subprocess
import sys
from pathlib import Path

import workload
from cluster import CheckError, Cluster, Server, has_autoscaler, has_schedulers, help_text, require
from framework import Framework
from load import TASK_KINDS, Load
from snapshot import Snapshot, read_jobs, read_pods, read_services, read_settings, require_unchanged, without


class RollingUpgrade:
    def __init__(self, cluster: Cluster, old: Path, new: Path) -> None:
        """Starts the old release and fills it."""
        self.cluster, self.old, self.new = cluster, old, new
        cluster.add_masters(3)
        for _ in range(2):
            cluster.add_agent("--containerizers=docker,mesos")
        for server in cluster.servers:
            server.start(old)
        self.agent_ids = cluster.wait_for_agents()
        workload.create_settings(cluster, old, self.agent_ids[0])
        self.framework = Framework(cluster, "main")
        workload.create_completed_tasks(cluster, self.framework, self.agent_ids[0])
        self.checked_tasks = []
        for (index, agent_id), (kind, fields) in itertools.product(enumerate(self.agent_ids), TASK_KINDS.items()):
            name = f"checked-{kind}-agent{index}"
            self.framework.launch(
                workload.task(name, agent_id, workload.COUNTER, health_check=workload.HEALTH_CHECK, **fields)
            )
            self.checked_tasks.append(name)
        for name in self.checked_tasks:
            self.framework.wait_for_state(name, "TASK_RUNNING")
        self.schedulers: tuple[Server, Server] | None = None
        if has_schedulers(old):
            self.start_schedulers(old)
        self.long_tasks = workload.running_tasks(cluster)
        self.expected = self.read_stored_data(old)
        if self.schedulers:
            workload.create_job(
                cluster, self.schedulers[1], "periodic", "echo tick", schedule="R/2020-01-01T00:00:00Z/PT3S"
            )
        self.load = Load(cluster, self.agent_ids)

    def start_schedulers(self, binaries: Path) -> None:
        self.schedulers = marathon, chronos = workload.add_schedulers(self.cluster)
        marathon.start(binaries)
        chronos.start(binaries)
        container = {"type": "DOCKER", "docker": {"image": workload.IMAGE}}
        workload.create_services(
            self.cluster, marathon, {"id": "/docker", "cmd": workload.COUNTER, "container": container}
        )
        workload.create_jobs(self.cluster, chronos)
        if has_autoscaler(binaries):
            workload.create_pods(self.cluster, marathon)

    def read_stored_data(self, binaries: Path) -> Snapshot:
        """Reads what the load does not change."""
        cluster = self.cluster
        snapshot = read_settings(cluster, binaries)
        snapshot["/weights"] = [weight for weight in snapshot["/weights"] if not weight["role"].startswith("load-")]
        for agent in cluster.get_from_leader("/slaves")["slaves"]:
            keys = ("attributes", "resources", "reserved_resources_full", "registered_time")
            snapshot[f"agent {agent['id']}"] = {key: agent[key] for key in keys}
        for framework in cluster.operator_call("GET_FRAMEWORKS")["get_frameworks"]["frameworks"]:
            info = framework["framework_info"]
            if labels := info.get("labels"):
                # A built-in scheduler states the features of the release that it runs.
                labels["labels"] = [label for label in labels["labels"] if label["key"] != "tepui.features"]
            snapshot[f"framework {info['name']}"] = info
        tasks = cluster.operator_call("GET_TASKS")["get_tasks"]
        for task in tasks["tasks"] + tasks["completed_tasks"]:
            if task["task_id"]["value"] in self.long_tasks or task["framework_id"]["value"] == self.framework.id:
                # Health checks add statuses.
                snapshot[f"task {task['task_id']['value']}"] = without(task, {"statuses", "status_update_uuid"})
        if self.schedulers:
            snapshot |= read_services(cluster, self.schedulers[0]) | read_jobs(cluster, self.schedulers[1])
            if has_autoscaler(self.old):
                snapshot |= read_pods(cluster, self.schedulers[0])
            snapshot["/v1/scheduler/jobs"] = [
                job for job in snapshot["/v1/scheduler/jobs"] if job["name"] != "periodic"
            ]
        return snapshot

    def wait_until_stable(self) -> None:
        def followers_are_current() -> bool:
            members = self.cluster.get_from_leader("/tepui/v1/masters")["masters"]
            return all(member["connected"] and not member.get("entries_behind") for member in members)

        self.cluster.wait_for("the followers to catch up", followers_are_current)
        require(self.cluster.wait_for_agents() == self.agent_ids, "an agent has a new id")

    def read_lines(self, task_id: str, file: str) -> list[str]:
        sandboxes = self.cluster.sandboxes(task_id)
        require(len(sandboxes) == 1, f"{task_id} was started {len(sandboxes)} times")
        path = sandboxes[0] / file
        # The last line may be incomplete.
        return path.read_text().split("\n")[:-1] if path.exists() else []

    def measured_tasks(self) -> set[str]:
        entries = [entry for agent in self.cluster.agents for entry in self.cluster.get(agent, "/monitor/statistics")]
        return {
            entry["executor_id"]
            for entry in entries
            if (usage := entry.get("statistics", {})).get("mem_rss_bytes")
            and (usage.get("cpus_user_time_secs") or usage.get("cpus_system_time_secs"))
        }

    def verify(self) -> None:
        cluster = self.cluster
        files = [(name, "stdout") for name in self.long_tasks] + [(name, "checks") for name in self.checked_tasks]
        lengths = {key: len(self.read_lines(*key)) for key in files}
        job_runs = workload.get_job(cluster, self.schedulers[1], "periodic")["successCount"] if self.schedulers else 0

        def long_tasks_progress() -> bool:
            for name in self.checked_tasks:
                for status in self.framework.updates[name]:
                    is_healthy = status["state"] in ("TASK_STARTING", "TASK_RUNNING") and status.get("healthy", True)
                    require(is_healthy, f"{name} is unhealthy or has ended: {status}")
            ended = set(self.long_tasks) - set(workload.running_tasks(cluster))
            require(not ended, f"no longer running: {sorted(ended)}")
            return all(len(self.read_lines(*key)) > length for key, length in lengths.items())

        self.load.require_progress()
        cluster.wait_for("new output and health checks of the long-running tasks", long_tasks_progress)
        for name in self.long_tasks:
            counts = [line for line in self.read_lines(name, "stdout") if line.startswith("count ")]
            require(counts == [f"count {n + 1}" for n in range(len(counts))], f"{name} has lost or repeated output")
        cluster.wait_for("CPU and memory statistics", lambda: self.measured_tasks() >= set(self.checked_tasks))
        if self.schedulers:
            chronos = self.schedulers[1]
            cluster.wait_for(
                "a periodic job", lambda: workload.get_job(cluster, chronos, "periodic")["successCount"] > job_runs
            )
        # A master repairs a diverged state by itself, which would hide an incompatibility.
        for master in cluster.masters:
            if master.binaries == self.new:
                metrics = cluster.get(master, "/metrics/snapshot")
                diverged = metrics.get("tepui/raft/diverged") or metrics.get("tepui/raft/state_replacements")
                require(not diverged, f"the state of {master.name} differed from the leader's")
        require_unchanged(self.expected, self.read_stored_data(self.new))

    def elect(self, master: Server) -> None:
        self.cluster.elect(master)
        self.wait_until_stable()

    def stage(self, description: str) -> None:
        """Verifies the cluster under a newly elected leader of each release that is present, the new one first."""
        self.wait_until_stable()
        for label, binaries in (("new", self.new), ("old", self.old)):
            candidates = [master for master in self.cluster.masters if master.binaries == binaries]
            if not candidates:
                continue
            print(f"==> {description}, {label} leader", flush=True)
            leader = self.cluster.leader()
            if candidates == [leader]:
                self.elect(next(master for master in self.cluster.masters if master is not leader))
            self.elect(next((master for master in candidates if master is not leader), leader))
            self.verify()

    def upgrade(self, *servers: Server, stop_signal: int = signal.SIGTERM) -> None:
        for server in servers:
            server.stop(stop_signal)
        for server in servers:
            server.start(self.new)

    def end_old_tasks(self) -> None:
        """The new agents must kill the old release's tasks, report their exit status and clean up after them."""
        containers = [self.cluster.sandboxes(name)[0].name for name in self.checked_tasks]
        for name in self.checked_tasks:
            if name.endswith("agent0"):
                self.framework.call("KILL", {"task_id": {"value": name}})
                self.framework.wait_for_state(name, "TASK_KILLED")
            else:
                (self.cluster.sandboxes(name)[0] / "running").unlink()
                status = self.framework.wait_for_state(name, "TASK_FAILED")
                require("7" in status["message"], f"the exit status of {name} is lost: {status}")

        def is_clean() -> bool:
            names = subprocess.check_output(["docker", "ps", "--all", "--format={{.Names}}"], text=True).split()
            patterns = ("tepui/*/*", "*/tepui/*/*", "tepui/*", "*/tepui/*", "tepui.slice/*")
            names += [path.name for pattern in patterns for path in Path("/sys/fs/cgroup").glob(pattern)]
            return not any(container in name for container in containers for name in names)

        self.cluster.wait_for("the removal of their cgroups and Docker containers", is_clean)
        self.framework.launch(workload.task("volume-reader", self.agent_ids[0], "grep precious data/file", volume=True))
        self.framework.wait_for_state("volume-reader", "TASK_FINISHED")

    def run(self) -> None:
        cluster = self.cluster
        self.stage("old release")
        # An agent comes before the last masters, so that both releases of agents meet both releases of leaders.
        for server in (cluster.masters[0], cluster.agents[0], *cluster.masters[1:], cluster.agents[1]):
            self.upgrade(server)
            self.stage(f"{server.name} upgraded")
        if self.schedulers:
            self.upgrade(*self.schedulers)
            self.stage("schedulers upgraded")
        version = json.loads(cluster.cli(self.new, "--json", "master", "upgrade"))["cluster_version"]
        self.stage(f"cluster version {version}")
        self.upgrade(*cluster.masters, stop_signal=signal.SIGKILL)
        self.stage("all masters killed and restarted")
        finished = self.load.stop()
        self.end_old_tasks()
        print(f"==> passed, with {finished} short tasks and {len(self.load.written_roles)} writes")


def main(old: Path, new: Path) -> None:
    tls = "--tls_cert_file" in help_text(old / "tepui-agent")
    if not tls:
        print("==> without TLS, which the old release lacks")
    if not has_schedulers(old):
        print("==> without services and jobs, which the old release lacks")
    with Cluster(tls) as cluster:
        RollingUpgrade(cluster, old, new).run()


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        main(Path(sys.argv[1]).resolve(), Path(sys.argv[2]).resolve())
    except CheckError as error:
        sys.exit(f"rolling upgrade failed: {error}")
