"""Test hosts, and a controller's shell, that stand in for those of docs/operate/deploy.md."""

import ipaddress
import os
import re
import shlex
import shutil
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

CHECKOUT = Path(__file__).resolve().parents[3]
HOSTS = CHECKOUT / "tests/deploy/hosts.sh"
VIRTUAL_IP = "10.0.0.100"
# All hosts share this machine's cores. By default, Ansible polls 1,000 times a second and compresses each package again.
ANSIBLE_CONFIG = """
[defaults]
internal_poll_interval = 0.02
[ssh_connection]
ssh_args = -o ControlMaster=auto -o ControlPersist=60s
"""


def run(*command: str | Path) -> str:
    return subprocess.run(command, check=True, text=True, stdout=subprocess.PIPE).stdout.strip()


def wait_until(what: str, condition: Callable[[], object]) -> None:
    """Waits until a condition is true. One whose command fails is false."""
    deadline = time.monotonic() + 120
    while True:
        try:
            if condition():
                return
            reason = ""
        except CommandError as error:
            reason = f": {error}"
        if time.monotonic() > deadline:
            raise TimeoutError(f"timed out waiting until {what}{reason}")
        time.sleep(0.5)


class CommandError(Exception):
    """A command on the controller failed."""


class Rig:
    """Callers use the guide's addresses, 10.0.0.N, which the rig translates to the test network's and back."""

    def __init__(self, network: str, home: Path) -> None:
        self.network, self.home = network, home
        self.addresses: dict[str, str] = {}
        # The commands that changed the shell's state.
        self.session = ["shopt -s expand_aliases", "set -eo pipefail", f"cd {shlex.quote(str(CHECKOUT))}"]
        ssh = home / "bin/ssh"
        ssh.parent.mkdir(exist_ok=True)
        ssh.write_text(f'#!/bin/sh\nexec {shutil.which("ssh")} -F {shlex.quote(run(HOSTS, "ssh-config"))} "$@"\n')
        ssh.chmod(0o755)
        self.environment = {"HOME": str(home), "PATH": f"{ssh.parent}:{os.environ['PATH']}", "LC_ALL": "C.UTF-8"}
        (home / ".ansible.cfg").write_text(ANSIBLE_CONFIG)

    def container(self, host: str) -> str:
        return f"{self.network}-{host.split('.')[-1]}"

    def boot(self, *hosts: str) -> None:
        lines = run(HOSTS, "up", self.network, *map(self.container, hosts)).splitlines()
        self.addresses.update(zip(hosts, (line.split()[1] for line in lines), strict=True))
        subnet = run("docker", "network", "inspect", "-f", "{{(index .IPAM.Config 0).Subnet}}", self.network)
        self.addresses[VIRTUAL_IP] = str(ipaddress.ip_network(subnet)[100])

    def power_off(self, *hosts: str) -> None:
        run("docker", "kill", *map(self.container, hosts))

    def power_on(self, *hosts: str) -> None:
        # Docker assigns the lowest free address, so in this order each host gets its own back.
        for host in sorted(hosts, key=lambda it: ipaddress.ip_address(self.addresses[it])):
            run("docker", "start", self.container(host))

    def translate(self, text: str, back: bool = False) -> str:
        table = {real: host for host, real in self.addresses.items()} if back else self.addresses
        return re.sub(r"\d+\.\d+\.\d+\.\d+", lambda it: table.get(it[0], it[0]), text)

    def shell(self, command: str) -> str:
        """Runs a command on the controller, and returns its standard output."""
        script = "\n".join([*self.session, self.translate(command)])
        done = subprocess.run(
            ["bash", "-c", script],
            env=self.environment,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=1800,
            check=False,
        )
        with (self.home / "log").open("a") as log:
            log.write(f"{time.strftime('%T')} $ {self.translate(command)}\n{done.stdout}{done.stderr}")
        if done.returncode:
            raise CommandError(f"{command} exited with {done.returncode}:\n{done.stdout[-4000:]}{done.stderr[-2000:]}")
        if command.startswith(("cd ", "export ", "alias ")):
            self.session.append(command)
        return self.translate(done.stdout, back=True)

    def on(self, host: str, command: str) -> str:
        return self.shell(f"ssh {host} {shlex.quote(command)}").strip()

    def remove(self) -> None:
        run(HOSTS, "down", self.network)
