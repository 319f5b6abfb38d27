"""Checks that tokens and networks reach old and new agents under old and new leaders, and outlast the migration.

Usage: mixed_directory.py OLD_BINARIES NEW_BINARIES
Run it in a network namespace of its own, in which the agents create their links.
"""

import json
import sys
from pathlib import Path

from cluster import CheckError, Cluster, Server, require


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


if __name__ == "__main__":
    try:
        with Cluster() as started:
            Upgrade(started, Path(sys.argv[1]).resolve(), Path(sys.argv[2]).resolve()).run()
    except CheckError as error:
        sys.exit(f"mixed_directory: {error}")
