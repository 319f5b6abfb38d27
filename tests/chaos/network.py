"""The hosts' addresses, their network namespaces, and partitions between them."""

import ctypes
import os
from collections.abc import Collection
from concurrent.futures import ThreadPoolExecutor

from .report import Report
from .system import now, run

MASTERS = ["m1", "m2", "m3"]
SCHEDULERS = ["s1", "s2"]
AGENTS = ["a1", "a2", "a3"]
NODES = ["n1", "n2"]
BALANCERS = ["lb1", "lb2"]
# The scenario itself runs on this host, which also has the bridge.
CLIENT = "client"
IP = {
    host: f"10.77.0.{10 * group + index}"
    for group, hosts in enumerate([MASTERS, SCHEDULERS, AGENTS, NODES, BALANCERS, ["dns", "consul"], [CLIENT]], 1)
    for index, host in enumerate(hosts, 1)
}
HOST = {address: host for host, address in IP.items()}
VIRTUAL_IP = "10.77.0.100"
MASTER_LIST = ",".join(f"{IP[host]}:5050" for host in MASTERS)
RAFT_PORT = 5052

CLONE_NEWNS, CLONE_NEWNET = 0x20000, 0x40000000

# The receiver, the sender, and the destination port or 0 for all traffic.
DropRule = tuple[str, str, int]


def isolate_process() -> None:
    """Moves this process, which must have one thread, into new network and mount namespaces.

    No packet can leave them. The hosts' namespaces and mounts disappear with their last process, and the empty /run
    hides this machine's Docker engine. /dev/shm stays, because agents use only a tmpfs that they share with PID 1.
    """
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNS | CLONE_NEWNET):
        raise OSError(f"cannot create namespaces: {os.strerror(ctypes.get_errno())}")
    run("mount", "--make-rprivate", "/")
    run("mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", "/run")


def on(host: str) -> list[str]:
    """Returns the prefix that runs a command in a host's network namespace."""
    return [] if host == CLIENT else ["nsenter", f"--net=/run/netns/{host}"]


class Network:
    def __init__(self, report: Report) -> None:
        self.report = report
        self.hosts: list[str] = []
        self._rules: set[DropRule] = set()
        self._loss_percent = 0

    def create(self) -> None:
        isolate_process()
        # A bridge without an address of its own changes it when ports are added.
        commands = [
            "link set lo up",
            "link add name br0 type bridge",
            "link set br0 address 02:00:00:00:00:01 up",
            f"addr add {IP[CLIENT]}/24 dev br0",
        ]
        for host in sorted(IP.keys() - {CLIENT}):
            run("ip", "netns", "add", host)
            self.hosts.append(host)
            commands += [
                f"link add name v{host} type veth peer name eth0 netns {host}",
                f"link set v{host} master br0 up",
            ]
        run("ip", "-batch", "-", stdin="\n".join(commands) + "\n")
        for host in self.hosts:
            setup = f"link set lo up\naddr add {IP[host]}/24 dev eth0\nlink set eth0 up\n"
            run(*on(host), "ip", "-batch", "-", stdin=setup)

    def cut(self, hosts: Collection[str], others: Collection[str] = ()) -> float:
        """Silently drops the packets between `hosts` and `others` (default: all), and returns the time."""
        self.report.note(f"cut {hosts} from {others or 'all'}")
        others = others or [it for it in IP if it not in hosts]
        return self._apply(self._rules | {rule for a in hosts for b in others for rule in [(a, b, 0), (b, a, 0)]})

    def cut_one_way(self, senders: Collection[str], receivers: Collection[str], port: int = 0) -> float:
        """Drops packets in one direction. With a port, connections that the receivers open keep working."""
        self.report.note(f"drop packets from {senders} to {receivers}, port {port or 'any'}")
        return self._apply(self._rules | {(receiver, sender, port) for receiver in receivers for sender in senders})

    def lose_packets(self, percent: int) -> float:
        """Drops a random share of the packets between the hosts, but none of the client's. Returns the time."""
        self.report.note(f"lose {percent} % of the packets")
        self._loss_percent = percent
        for host in self.hosts:
            self._load_rules(host)
        return now()

    def set_link(self, host: str, is_up: bool) -> None:
        """Plugs a host's cable in, or pulls it. Unlike a cut, the host notices. `heal` does not undo it."""
        state = "up" if is_up else "down"
        self.report.note(f"link of {host} {state}")
        run("ip", "link", "set", f"v{host}", state)

    def heal(self) -> None:
        if self._loss_percent:
            self.lose_packets(0)
        self._apply(set())

    def reachable(self, hosts: list[str]) -> list[str]:
        """Returns those of the hosts that the client can talk to."""
        return [it for it in hosts if not {(it, CLIENT, 0), (CLIENT, it, 0)} & self._rules]

    def virtual_ip_holders(self) -> list[str]:
        return [host for host in BALANCERS if f" {VIRTUAL_IP}/" in run(*on(host), "ip", "-4", "-brief", "addr")]

    def drop_virtual_ip(self, host: str) -> None:
        run(*on(host), "ip", "addr", "flush", "dev", "eth0", "to", f"{VIRTUAL_IP}/32")

    def _apply(self, rules: set[DropRule]) -> float:
        changed = {receiver for receiver, _, _ in rules ^ self._rules}
        self._rules = rules
        with ThreadPoolExecutor(len(IP)) as pool:
            list(pool.map(self._load_rules, changed))
        return now()

    def _load_rules(self, host: str) -> None:
        drops = [
            f"ip saddr {IP[sender]} {f'tcp dport {port}' if port else ''} drop; "
            for receiver, sender, port in self._rules
            if receiver == host
        ]
        if self._loss_percent:
            sources = ", ".join(IP[other] for other in self.hosts if other != host)
            drops.append(f"ip saddr {{ {sources} }} numgen random mod 100 < {self._loss_percent} drop; ")
        # Packets for Docker containers are forwarded.
        local, forwarded = "".join(drops), "".join(f"iifname eth0 {it}" for it in drops)
        table = f"""
            table ip faults
            delete table ip faults
            table ip faults {{
                chain input {{ type filter hook input priority 0; {local}}}
                chain forward {{ type filter hook forward priority 0; {forwarded}}}
            }}
        """
        run(*on(host), "nft", "-f", "-", stdin=table)
