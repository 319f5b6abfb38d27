"""What a reader has: three hosts that the README's commands make a cluster, a laptop, and a few sites on the internet."""

import json
import os
import re
import ssl
from pathlib import Path

from rig import CHECKOUT
from rig.cluster import Cluster, join_commands
from rig.commands import each, run
from rig.hosts import Host, Network, package_under_test
from rig.traffic import SecureSite
from rig.waiting import wait_until

from manual.pages import Command

# The hosts of the cluster, with their addresses in the manual.
NODES = {"node1": "10.0.0.11", "node2": "10.0.0.12", "node3": "10.0.0.13"}
# The hash of the cluster's CA in the manual.
CA_HASH = "4f1c09a7d2e85b36c1f0a49e7b2d6c83"
# The parts of the checkout that examples name, and where each host has them.
CHECKOUT_PARTS = ("examples", "deploy/tosca/examples")
CHECKOUT_COPY = "/root/checkout"
# Programs that examples use, and that the package does not need.
TOOLS = ("bind9-dnsutils", "fuse3", "jq")
REGISTRY_NAMES = ("registry-1.docker.io", "index.docker.io", "quay.io")
BUCKET_NAME = "s3.example.com"
SITE_NAMES = ("files.example.com", "queue.example.com", "acme-v02.api.letsencrypt.org")
# The names that examples get certificates for. They lead to the second host.
ROUTED_NAMES = ("blog.example.com", "blog.shop.example.com", "notebook.example.com", "secure.example.com", "www.example.com")
# All hosts share this machine. A busy master must not be taken for a dead one, and sandboxes must outlast a disk that
# is nearly full.
SHARED_MACHINE_FLAGS = {"tepui-master": "TEPUI_ELECTION_TIMEOUT=5secs", "tepui-agent": "TEPUI_GC_DISK_HEADROOM=0"}
# The comment of each command of the installation starts with one of these.
INSTALLED_ON = {"on each host": slice(0, 3), "on the first": slice(0, 1), "on the other two": slice(1, 3)}


class Setting:
    def __init__(self, network: Network) -> None:
        self.network = network
        self.cluster = Cluster()

    def place(self, name: str) -> Host:
        return self.network["laptop" if name == "laptop" else "node1"]

    def translate(self, text: str) -> str:
        """Replaces the manual's addresses and CA with those of the test hosts."""
        addresses = {printed: self.network[name].address for name, printed in NODES.items()}
        if CA_HASH in text:
            text = text.replace(CA_HASH, self.cluster.tepui("context share").partition("--ca_hash ")[2].split()[0])
        return re.sub(r"\d+\.\d+\.\d+\.\d+", lambda found: addresses.get(found[0], found[0]), text)

    def take_over_kept_hosts(self) -> bool:
        """Returns false if no earlier run has completed an installation on this network."""
        found = self.network.find_kept_hosts()
        if len(found) != len(NODES) + 1 or not self.place("laptop").succeeds("test -e /root/installed"):
            self.network.remove()
            return False
        self.cluster.masters[:] = [self.network[name] for name in NODES]
        return True

    def create(self, installation: list[Command], docker: bool) -> None:
        *nodes, laptop = hosts = self.network.boot(*NODES, "laptop", docker=docker)
        self.cluster.masters[:] = nodes
        self.start_internet(laptop, hosts)
        each(self.copy_files, hosts)
        self.add_gpus(nodes[-1])
        self.install(installation, laptop)
        each(self.add_tools, nodes)
        laptop.run("touch /root/installed")

    def start_internet(self, server: Host, hosts: list[Host]) -> None:
        """Serves Docker Hub's names and the sites with a certificate that the hosts trust, so that no flag is needed."""
        site_address = self.network.spare_address()
        server.copy(os.environ["REGISTRY_PROGRAM"], "/usr/bin/")
        server.copy(os.environ["REGISTRY_DATA"], "/srv/registry")
        server.copy(CHECKOUT / "tests/manual/site", "/srv/site")
        request = "openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256"
        names = ",".join(f"DNS:{name}" for name in (*REGISTRY_NAMES, BUCKET_NAME, *SITE_NAMES))
        extensions = f"-addext subjectAltName={names} -addext basicConstraints=CA:FALSE"
        server.run(f"cd /srv; {request} -subj /CN=authority -keyout ca.key -out ca.crt")
        server.run(f"cd /srv; {request} -subj /CN=internet {extensions} -CA ca.crt -CAkey ca.key -keyout tls.key -out tls.crt")
        http = {"addr": f"{server.address}:443", "tls": {"certificate": "/srv/tls.crt", "key": "/srv/tls.key"}}
        config = {"version": "0.1", "storage": {"filesystem": {"rootdirectory": "/srv/registry"}}, "http": http}
        server.write("/srv/registry.yml", json.dumps(config))
        server.run("systemd-run docker-registry serve /srv/registry.yml")
        server.run(f"ip address add {site_address}/32 dev eth0; systemd-run python3 /srv/site/serve.py {site_address}")

        self.start_ca(server, site_address)

        authorities = {name: server.run(f"cat /srv/{name}.crt") for name in ("ca", "pebble")}
        entries = f"{server.address} {' '.join(REGISTRY_NAMES)} {BUCKET_NAME}\n{site_address} {' '.join(SITE_NAMES)}\n"
        entries += f"{self.network['node2'].address} {' '.join(ROUTED_NAMES)}\n"

        def connect(host: Host) -> None:
            host.run("cat >>/etc/hosts", entries)
            for name, authority in authorities.items():
                host.write(f"/usr/local/share/ca-certificates/{name}.crt", authority + "\n")
            host.run("update-ca-certificates")

        each(connect, hosts)

    @staticmethod
    def start_ca(server: Host, address: str) -> None:
        """Starts Pebble, whose directory the site serves under Let's Encrypt's name, and saves its root."""
        server.copy(os.environ["PEBBLE_PROGRAM"], "/usr/bin/")
        listeners = {"listenAddress": f"{address}:14000", "managementListenAddress": f"{address}:15000"}
        settings = {"certificate": "/srv/tls.crt", "privateKey": "/srv/tls.key", "httpPort": 80, "tlsPort": 443}
        server.write("/srv/pebble.json", json.dumps({"pebble": listeners | settings | {"retryAfter": {"authz": 1, "order": 1}}}))
        server.run("systemd-run --setenv PEBBLE_VA_NOSLEEP=1 pebble -config /srv/pebble.json")
        fetch = f"curl -fsS --cacert /srv/ca.crt --connect-to ::{address}: -o /srv/pebble.crt https://{SITE_NAMES[0]}:15000/roots/0"
        wait_until("Pebble answers", lambda: server.succeeds(fetch))

    def client_settings(self, name: str) -> SecureSite:
        """Returns how to reach a site whose certificate is from Pebble."""
        return SecureSite(name, ssl.create_default_context(cadata=self.place("laptop").run("cat /srv/pebble.crt")))

    @staticmethod
    def copy_files(host: Host) -> None:
        host.copy(package_under_test(), "/root/")
        for part in CHECKOUT_PARTS:
            host.run(f"mkdir -p {CHECKOUT_COPY}/{Path(part).parent}")
            host.copy(CHECKOUT / part, f"{CHECKOUT_COPY}/{part}")
        # The reader answers apt's question.
        host.write("/etc/apt/apt.conf.d/90yes", 'APT::Get::Assume-Yes "true";\n')
        for unit, variable in SHARED_MACHINE_FLAGS.items():
            host.write(f"/etc/systemd/system/{unit}.service.d/test-host.conf", f"[Service]\nEnvironment={variable}\n")

    @staticmethod
    def add_gpus(host: Host) -> None:
        host.copy(CHECKOUT / "tests/rig/fake-gpus.sh", "/root/")
        host.copy(os.environ["FAKE_NVML"], "/root/nvml.so")
        host.run("/root/fake-gpus.sh /root/nvml.so '' && { ! command -v dockerd || systemctl restart docker; }")

    def install(self, commands: list[Command], laptop: Host) -> None:
        token = "TOKEN"
        for command in commands:
            comment = command.text.partition("# ")[2]
            ranges = [hosts for words, hosts in INSTALLED_ON.items() if comment.startswith(words)]
            if not ranges:
                raise ValueError(f"the comment of `{command.text}` must start with one of {list(INSTALLED_ON)}")
            hosts = self.cluster.masters[ranges[0]]
            # The package stands in for the laptop's build.
            hosts += [laptop] if command is commands[0] else []
            printed = self.run_on(hosts, self.translate(command.text).replace("TOKEN", token))
            if join := join_commands(printed).get("master"):
                token = join.partition("--token ")[2]
        each(lambda host: host.run("rm /root/*.deb"), self.network.hosts.values())

    @staticmethod
    def run_on(hosts: list[Host], command: str) -> str:
        return each(lambda host: host.run(f"cd /root; {command}"), hosts)[0]

    @staticmethod
    def add_tools(host: Host) -> None:
        host.install(*TOOLS)
        host.copy(run("sh", "-c", "command -v rclone"), "/usr/bin/rclone")
