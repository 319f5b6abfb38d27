"""Checks that tokens and networks reach old and new agents of old and new leaders, under load, and outlast the migration.

Usage: mixed_directory.py OLD_BINARIES NEW_BINARIES
Run it in a network namespace of its own, in which the agents create their links.
"""

import contextlib
import json
import subprocess
import sys
import threading
from pathlib import Path

from cluster import TRANSIENT_ERRORS, CheckError, Cluster, Server, require


class Load:
    """Runs short tasks in the team's role, and reads from every server with the team's token."""

    def __init__(self, cluster: Cluster, binaries: Path, token: str) -> None:
        self.cluster, self.binaries, self.token = cluster, binaries, token
        self.runs, self.reads = 0, 0
        self.refusals: list[str] = []
        self.is_stopped = threading.Event()
        self.threads = [threading.Thread(target=work, daemon=True) for work in (self.run_tasks, self.read)]
        for thread in self.threads:
            thread.start()

    def run_tasks(self) -> None:
        while not self.is_stopped.wait(0.1):
            # A run fails if its master or agent stops. Each stage requires some that succeed.
            with contextlib.suppress(CheckError, subprocess.TimeoutExpired):
                self.cluster.cli(self.binaries, "run", "--role=shop", "--instances=4", "--patience=10", "--", "true")
                self.runs += 1

    def read(self) -> None:
        while not self.is_stopped.wait(0.05):
            for server in self.cluster.servers:
                with contextlib.suppress(*TRANSIENT_ERRORS):
                    headers = {"Authorization": f"Bearer {self.token}"}
                    connection, response = self.cluster.open(server, "GET", "/state", None, headers)
                    connection.close()
                    self.reads += 1
                    if response.status in (401, 403) and server in self.cluster.agents:
                        self.refusals.append(f"{server.name}: {response.status}")

    def expect_progress(self) -> None:
        before = self.runs
        self.cluster.wait_for("tasks of the team", lambda: self.runs > before)
        require(not self.refusals, f"a valid token was refused: {self.refusals[:5]}")

    def stop(self) -> None:
        self.is_stopped.set()
        for thread in self.threads:
            thread.join()


class Upgrade:
    def __init__(self, cluster: Cluster, old: Path, new: Path) -> None:
        self.cluster, self.old, self.new = cluster, old, new
        self.changes = 0
        cluster.add_masters(3)
        for _ in range(2):
            cluster.add_agent("--containerizers=mesos")
        for server in cluster.servers:
            server.start(old)
        cluster.wait_for_agents()
        self.tepui("--yes auth enable")
        self.tepui("team create shop")
        self.tepui("network create shop.back --subnet 10.64.0.0/16")
        self.first_token = self.tepui("token create shop/first")
        self.expect_status(self.first_token, 200)
        self.load = Load(cluster, old, self.first_token)

    def tepui(self, line: str) -> str:
        return self.cluster.cli(self.old, *line.split()).decode().strip()

    def expect_status(self, token: str, status: int) -> None:
        def status_at(server: Server) -> int:
            connection, response = self.cluster.open(server, "GET", "/state", None, {"Authorization": f"Bearer {token}"})
            connection.close()
            return response.status

        servers = [self.cluster.leader(), *self.cluster.agents]
        self.cluster.wait_for(f"status {status}", lambda: all(status_at(server) == status for server in servers))

    def expect_ready(self, network: str) -> None:
        def is_ready() -> bool:
            agents = json.loads(self.tepui(f"--json network show {network}"))["agents"]
            return [agent["state"] for agent in agents] == ["ready", "ready"]

        self.cluster.wait_for(f"the network {network} on both agents", is_ready)

    def verify(self) -> None:
        self.expect_status(self.first_token, 200)
        self.expect_ready("shop.back")
        self.changes += 1
        token = self.tepui(f"token create shop/t{self.changes}")
        self.expect_status(token, 200)
        self.tepui(f"--yes token revoke shop/t{self.changes}")
        self.expect_status(token, 401)
        self.tepui(f"network create n{self.changes} --subnet 10.{64 + self.changes}.0.0/16")
        self.expect_ready(f"n{self.changes}")
        self.tepui(f"--yes network remove n{self.changes}")
        self.load.expect_progress()

    def stage(self, description: str) -> None:
        for label, binaries in (("new", self.new), ("old", self.old)):
            for master in [master for master in self.cluster.masters if master.binaries == binaries][-1:]:
                print(f"==> teams and networks: {description}, {label} leader", flush=True)
                self.cluster.elect(master)
                self.verify()

    def run(self) -> None:
        cluster = self.cluster
        for server in (cluster.masters[0], cluster.agents[0], *cluster.masters[1:]):
            server.stop()
            server.start(self.new)
            self.stage(f"{server.name} upgraded")
        # The last agent stays old while the directory moves into records.
        before = [cluster.get_from_leader(path) for path in ("/tepui/v1/teams", "/tepui/v1/networks")]
        cluster.cli(self.new, "--yes", "master", "upgrade")
        after = [cluster.get_from_leader(path) for path in ("/tepui/v1/teams", "/tepui/v1/networks")]
        require(before == after, f"the migration changed {before} into {after}")
        self.stage("cluster version raised")
        for server in cluster.servers:
            server.stop()
        for server in cluster.servers:
            server.start(self.new)
        self.stage("everything restarted")
        self.load.stop()
        print(f"==> teams and networks: {self.load.runs} runs and {self.load.reads} reads in between")


if __name__ == "__main__":
    try:
        with Cluster() as started:
            Upgrade(started, Path(sys.argv[1]).resolve(), Path(sys.argv[2]).resolve()).run()
    except CheckError as error:
        sys.exit(f"mixed_directory: {error}")
