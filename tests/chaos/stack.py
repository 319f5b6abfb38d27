"""Which daemons run on which host, and with which flags. All timeouts have their defaults."""

import json
import os
import secrets
import shutil
import subprocess
from collections.abc import Sequence
from dataclasses import dataclass

from .daemons import Daemons
from .hosts import Hosts
from .network import AGENTS, BALANCERS, IP, MASTER_LIST, MASTERS, NODES, RAFT_PORT, SCHEDULERS, VIRTUAL_IP
from .security import Security
from .system import ROOT, read, require, run, tepui, write

DOCKER_IMAGE = "tepui-test:1"
CONSUL_PORT = 8500

# The autoscaler's provider. A node is a file in nodes/, for which `Stack.sync_nodes` runs an agent.
PROVIDER = r"""
cd "$(dirname "$0")/nodes"
request=$(cat)
node=$(echo "$request" | sed -n 's/.*"node": *"\([^"]*\)".*/\1/p')
case $1 in
create) echo "create $node" >>../provider.log; echo "$request" >".$node"; mv ".$node" "$node";;
delete) echo "delete $node" >>../provider.log; rm -f "$node";;
list) echo "{\"nodes\": [$(ls | sed 's/.*/{"name": "&"}/' | paste -sd,)]}";;
esac
"""
POOL = """
[[pools]]
name = "pool"
resources = "cpus:8;mem:256;disk:100"
max = 2
idle_timeout = "20s"
[pools.provider]
type = "command"
create = ["/bin/sh", "{provider}", "create"]
delete = ["/bin/sh", "{provider}", "delete"]
list = ["/bin/sh", "{provider}", "list"]
"""


@dataclass(frozen=True)
class Setup:
    """What a scenario needs beyond the plain cluster."""

    # Hosts whose disks it fills.
    small_disks: Sequence[str] = ()
    # Hosts whose syncs it delays.
    slow_disks: Sequence[str] = ()
    # Hosts whose clocks it sets.
    clocks: Sequence[str] = ()
    # Each agent has its own Docker engine, and /web runs in containers on a bridge network.
    docker: bool = False
    # TLS and accounts everywhere.
    tls: bool = False
    # The balancers run keepalived.
    virtual_ip: bool = False
    # A Consul server and `tepui consul`.
    consul: bool = False
    # The agents run the images in `Hosts.registry` themselves. With `docker`, the test image is there.
    native_images: bool = False
    # Events, backups, sandboxes and released volumes expire within minutes.
    short_retention: bool = False


class Stack:
    def __init__(self, setup: Setup, hosts: Hosts, daemons: Daemons, security: Security | None) -> None:
        self.setup = setup
        self.hosts = hosts
        self.daemons = daemons
        self.security = security
        # The host of each node of the autoscaler's pool.
        self.nodes: dict[str, str] = {}

    def _add(self, name: str, host: str, command: str, *flags: str, prefix: Sequence[str] = ()) -> None:
        words = command.split()
        security = self.security.flags(words[-1]) if self.security else []
        masters = [] if host in MASTERS else [f"--master={MASTER_LIST}"]
        self.daemons.add(name, host, *prefix, tepui(), *words, *masters, *flags, *security)

    def _host_flags(self, host: str) -> list[str]:
        return [f"--ip={IP[host]}", f"--hostname={IP[host]}", f"--work_dir={self.hosts.work_dir(host)}"]

    def start_masters(self) -> None:
        flags = ["--peers=" + ",".join(f"{IP[host]}:{RAFT_PORT}" for host in MASTERS)]
        if not self.security:
            flags.append(f"--cluster_key_file={write(self.hosts.dir / 'cluster.key', secrets.token_hex(32), 0o600)}")
        if self.setup.short_retention:
            flags += ["--history_keep=10mins", "--backup_interval=5mins", "--backup_keep=2"]
        for host in MASTERS:
            backups = [f"--backup_dir={self.hosts.disk(host)}/backups"] * self.setup.short_retention
            self._add(host, host, "server master", *self._host_flags(host), *flags, *backups)

    def start_agents(self) -> None:
        for host in AGENTS:
            flags = self._start_dockerd(host) if self.setup.docker else ["--containerizers=process"]
            if self.setup.native_images:
                flags += ["--image_runtime=native", f"--docker_registry={self.hosts.registry(host)}"]
            if self.setup.short_retention:
                flags += ["--gc_delay=5mins", "--volume_retention=2mins"]
            self._start_agent(host, "--resources=cpus:4;mem:1024;disk:200;ports:[31000-32000]", *flags)

    def _start_agent(self, host: str, *flags: str) -> None:
        flags += (*self._host_flags(host), f"--cgroups_root={self.hosts.cgroup(host)}")
        self._add(host, host, "server agent", *flags, prefix=self.hosts.own_mounts(host))

    def _start_dockerd(self, host: str) -> list[str]:
        """Starts a host's own engine with the test image, and returns the agent's flags for it."""
        disk = self.hosts.disk(host)
        socket = disk / "docker.sock"
        config = {
            "hosts": [f"unix://{socket}"],
            "data-root": str(disk / "docker"),
            "exec-root": str(disk / "docker-run"),
            "pidfile": str(disk / "docker.pid"),
            "live-restore": True,
            "storage-driver": "vfs",
            "exec-opts": ["native.cgroupdriver=cgroupfs"],
            "cgroup-parent": f"/{self.hosts.cgroup(host)}/docker",
        }
        path = write(disk / "docker.json", json.dumps(config))
        self.daemons.add(f"dockerd-{host}", host, "dockerd", f"--config-file={path}")
        require(f"dockerd answers on {host}", lambda: self.docker_answers(host))
        run("env", f"DOCKER_HOST=unix://{socket}", ROOT / "scripts/test-image.sh", DOCKER_IMAGE)
        if self.setup.native_images:
            archive = self.hosts.registry(host) / f"{DOCKER_IMAGE}.tar"
            run("docker", f"--host=unix://{socket}", "save", "-o", archive, DOCKER_IMAGE)
        return ["--containerizers=docker,process", f"--docker_socket={socket}"]

    def docker_answers(self, host: str) -> bool:
        command = ["docker", f"--host=unix://{self.hosts.disk(host)}/docker.sock", "version"]
        return subprocess.run(command, capture_output=True, timeout=120, check=False).returncode == 0

    def start_schedulers(self) -> None:
        (self.hosts.dir / "nodes").mkdir()
        pools = write(self.hosts.dir / "pools.toml", POOL.format(provider=write(self.hosts.dir / "provider", PROVIDER)))
        for host in SCHEDULERS:
            address = f"--http_address={IP[host]}", f"--hostname={IP[host]}"
            self._add(f"marathon-{host}", host, "server marathon", *address, "--mesos_role=services")
            self._add(f"chronos-{host}", host, "server chronos", *address, "--kept_runs=150")
            self._add(f"autoscaler-{host}", host, "autoscaler", f"--ip={IP[host]}", f"--config={pools}")

    def start_discovery(self) -> None:
        virtual_ip = [f"--vip={VIRTUAL_IP}/24"] if self.setup.virtual_ip else []
        for host in BALANCERS:
            self._add(host, host, "lb", f"--work_dir={self.hosts.work_dir(host)}", f"--name={host}", *virtual_ip)
        self._add("dns", "dns", "dns", "--resolvers=none")
        if self.setup.consul:
            self._start_consul()

    def _start_consul(self) -> None:
        config = {
            "server": True,
            "bootstrap": True,
            "node_name": "consul",
            "bind_addr": IP["consul"],
            "client_addr": IP["consul"],
            "data_dir": str(self.hosts.work_dir("consul")),
            "disable_update_check": True,
            "connect": {"enabled": False},
            "performance": {"raft_multiplier": 1},
            "ports": {"http": CONSUL_PORT, "grpc": -1},
        }
        path = write(self.hosts.dir / "consul.json", json.dumps(config))
        self.daemons.add("consul", "consul", os.environ["CONSUL"], "agent", f"-config-file={path}")
        self._add("bridge", "consul", "consul", f"--consul=http://{IP['consul']}:{CONSUL_PORT}", "--catalog_only")

    def provider_calls(self, action: str) -> int:
        return read(self.hosts.dir / "provider.log").count(action)

    def sync_nodes(self) -> None:
        """Boots the nodes that the provider has created, and erases those that it has deleted."""
        with self.daemons.lock:
            wanted = {path.name for path in self.hosts.dir.glob("nodes/[!.]*")}
            for node in self.nodes.keys() - wanted:
                host = self.nodes.pop(node)
                self.daemons.remove(host)
                self.hosts.reset(host)
                shutil.rmtree(self.hosts.work_dir(host), ignore_errors=True)
            free_hosts = [host for host in NODES if host not in self.nodes.values()]
            for node, host in zip(wanted - self.nodes.keys(), free_hosts, strict=False):
                request = json.loads(read(self.hosts.dir / "nodes" / node))
                self.nodes[node] = host
                flags = [f"--{key}={request[key]}" for key in ("resources", "attributes")]
                self._start_agent(host, "--ephemeral", "--containerizers=process", *flags)
