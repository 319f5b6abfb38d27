"""A scenario's cluster: its parts, and the faults and checks that involve several of them."""

import re
import shutil
import signal
from collections.abc import Collection
from pathlib import Path

from .client import MARATHON, Client, consul_addresses, request
from .daemons import Daemons
from .hosts import Hosts
from .network import AGENTS, BALANCERS, IP, MASTERS, Network
from .report import Report
from .security import Security
from .stack import Setup, Stack
from .system import now, read, require, sleep, wait
from .traffic import Traffic
from .workload import Workload


class Cluster:
    def __init__(self, setup: Setup, directory: Path, report: Report) -> None:
        self.setup = setup
        self.report = report
        self.network = Network(report)
        self.hosts = Hosts(directory, report)
        self.daemons = Daemons(self.hosts, report)
        self.security = Security(directory / "security") if setup.tls else None
        self.stack = Stack(setup, self.hosts, self.daemons, self.security)
        self.client = Client(self.network, report, self.security)
        self.workload = Workload(setup, directory, self.client, report)
        self.traffic = Traffic(setup, report)

    def start(self) -> None:
        self.network.create()
        for host in self.setup.small_disks:
            self.hosts.mount_small_disk(host)
        self.hosts.set_clock(self.setup.clocks, 0)
        self.hosts.set_sync_delay(self.setup.slow_disks, 0)
        self.report.every(0.25, self.daemons.supervise)
        self.report.every(0.25, self.stack.sync_nodes)
        self.stack.start_masters()
        self.client.leader()
        self.stack.start_agents()
        self.stack.start_schedulers()
        self.stack.start_discovery()
        require("the agents are active", lambda: self.client.active_agents().keys() >= set(AGENTS))
        self.workload.start()
        self.traffic.start()
        require("/web is served", self.traffic.serves)
        self.report.note("ready")

    def close(self) -> None:
        with self.daemons.lock:
            self.report.finished.set()
            self.daemons.kill(*self.daemons.names(), restart=False)
            self.daemons.supervise()
        for host in self.network.hosts:
            self.hosts.reset(host)

    # Faults

    def power_off(self, *hosts: str) -> float:
        """Ends every process of the hosts without a packet leaving them, and returns the time."""
        since = self.network.cut(hosts)
        self.daemons.kill(*self.daemons.names(hosts), restart=False)
        for host in hosts:
            self.hosts.reset(host)
            self.network.drop_virtual_ip(host)
        return since

    def heal(self) -> float:
        """Ends all partitions, pauses, outages, and full or slow disks, and returns the time."""
        self.network.heal()
        self.hosts.free_disks()
        self.hosts.set_sync_delay(self.setup.slow_disks, 0)
        return self.daemons.resume(*self.daemons.names())

    def back_up(self) -> None:
        """Stops the writer, because writes after a backup are lost by design, and saves the masters' state."""
        self.workload.set_writing(False)
        self.client.cli("master", "backup", "--output", str(self.hosts.dir / "cluster.backup"), check=True)

    def restore(self, stopped: Collection[str], downtime: float = 0) -> float:
        """Stops daemons, replaces the masters' state with the backup, and starts them. Returns when they stopped."""
        since = self.daemons.kill(*stopped, restart=False, number=signal.SIGTERM)
        sleep(downtime)
        for host in MASTERS:
            shutil.rmtree(self.hosts.work_dir(host))
        paths = f"--input={self.hosts.dir}/cluster.backup", f"--work-dir={self.hosts.work_dir('m2')}"
        self.client.cli("master", "restore", *paths, check=True)
        # All masters keep their flags, including --peers.
        self.daemons.resume("m2")
        self.client.leader()
        self.daemons.resume(*stopped)
        return since

    def haproxy_pids(self, host: str) -> list[int]:
        """Returns HAProxy's processes, its master first."""
        parent = f"PPid:\t{self.daemons.pid(host)}\n"
        pids = [pid for pid in self.hosts.pids(host) if read(f"/proc/{pid}/comm") == "haproxy\n"]
        return sorted(pids, key=lambda pid: parent not in read(f"/proc/{pid}/status"))

    # Checks

    def is_balancer_healthy(self, host: str) -> bool:
        return request(IP[host], 9090, "/_haproxy_health_check")[0] == 200

    def divergence(self) -> str | None:
        """Returns the first way in which the cluster differs from its fault-free state."""
        if missing := set(AGENTS) - self.client.active_agents().keys():
            return f"inactive agents: {missing}"
        for host in MASTERS:
            if self.client.ask_master(host, "/slaves?stale=true")[0] != 200:
                return f"{host} does not serve: {self.daemons.last_line(host)}"
        if not self.client.is_deployed():
            return f"deployments: {[it['affectedApps'] for it in self.client.get(MARATHON, '/v2/deployments') or []]}"
        for app, count in ("web", 3), ("db", 1):
            listed, running = set(self.client.tasks(app)), set(self.hosts.task_pids(app))
            if listed != running or len(running) != count:
                return f"/{app}: {len(listed)} listed, {len(running)} running, {len(listed & running)} both"
        if self.setup.consul and consul_addresses() != self.client.addresses():
            return f"Consul lists {consul_addresses()}"
        if self.setup.virtual_ip and len(holders := self.network.virtual_ip_holders()) != 1:
            return f"holders of the virtual IP: {holders}"
        if unhealthy := [host for host in BALANCERS if not self.is_balancer_healthy(host)]:
            return f"unhealthy balancers: {unhealthy}"
        return None if self.traffic.serves() else "requests fail"

    def heal_and_converge(self, limit: int = 60) -> float:
        """Ends the faults, and measures the time to convergence. Returns when they ended."""
        since = self.heal()
        self.report.recovers(limit, "the cluster has converged after the fault", lambda: not self.divergence(), since)
        return since

    def check_upgrade(self, limit: int = 30, delay: int = 0) -> float:
        """Upgrades /web and waits for the deployment. Returns when it began."""
        since = self.workload.upgrade(delay)
        self.report.within(limit, "an upgrade completes", self.client.is_deployed)
        return since

    def check_still_running(self, tasks: Collection[str], app: str = "web") -> None:
        kept = set(tasks) & set(self.hosts.task_pids(app))
        text = f"healthy instances of /{app} keep running: {len(kept)}/{len(tasks)}"
        self.report.check(tasks and len(kept) == len(tasks), text)

    def check_alert(self, subject: str, pattern: str, limit: int = 15) -> float:
        """Waits for an alert that matches the pattern, and returns the time that it took."""
        since = now()
        found = wait(lambda: re.search(pattern, self.client.alerts(), re.IGNORECASE), limit, step=2)
        details = "" if found else f"; expected /{pattern}/ in: {self.client.alerts().strip()}"
        self.report.check(found, f"`tepui status` has an alert for {subject}{details}")
        return now() - since

    def measure_write_pause(self, since: float, limit: int) -> None:
        self.report.record("writes resume", self.workload.check_pauses(since, limit))

    def measure_replacement(self, host: str, since: float) -> None:
        """Checks the promised 30 s for the instances of a stateless service on a host that is lost."""
        self.report.recovers(30, "the instance is replaced", lambda: self.client.is_replicated(host), since)
