"""A shell on this machine that reaches test hosts over SSH, like the Ansible controller of docs/operate/deploy.md."""

import ipaddress
import os
import re
import shlex
import shutil
import subprocess
import time
from pathlib import Path

from rig import CHECKOUT
from rig.commands import TIMEOUT, CommandError, run
from rig.hosts import HOSTS_SCRIPT, Host, Network

VIRTUAL_IP = "10.0.0.100"
# All hosts share this machine's cores. By default, Ansible polls 1,000 times a second and compresses each package again.
ANSIBLE_CONFIG = """
[defaults]
internal_poll_interval = 0.02
[ssh_connection]
ssh_args = -o ControlMaster=auto -o ControlPersist=60s
"""


def short_name(address: str) -> str:
    return address.split(".")[-1]


class Controller:
    """Callers use the guide's addresses, 10.0.0.N, which are translated to the test network's and back."""

    def __init__(self, network: str, home: Path) -> None:
        self.network = Network(network)
        self.home = home
        self.addresses: dict[str, str] = {}
        # The commands that changed the shell's state.
        self.session = ["shopt -s expand_aliases", "set -eo pipefail", f"cd {shlex.quote(str(CHECKOUT))}"]
        ssh = home / "bin/ssh"
        ssh.parent.mkdir(exist_ok=True)
        ssh.write_text(f'#!/bin/sh\nexec {shutil.which("ssh")} -F {shlex.quote(run(HOSTS_SCRIPT, "ssh-config"))} "$@"\n')
        ssh.chmod(0o755)
        self.environment = {"HOME": str(home), "PATH": f"{ssh.parent}:{os.environ['PATH']}", "LC_ALL": "C.UTF-8"}
        (home / ".ansible.cfg").write_text(ANSIBLE_CONFIG)

    def host(self, address: str) -> Host:
        return self.network[short_name(address)]

    def boot(self, *addresses: str) -> None:
        self.network.boot(*map(short_name, addresses))
        for address in addresses:
            self.addresses[address] = self.host(address).address
        self.addresses[VIRTUAL_IP] = self.network.spare_address()

    def power_off(self, *addresses: str) -> None:
        run("docker", "kill", *(self.host(address).name for address in addresses))

    def power_on(self, *addresses: str) -> None:
        for host in sorted(map(self.host, addresses), key=lambda host: ipaddress.ip_address(host.address)):
            host.power_on()

    def translate(self, text: str, back: bool = False) -> str:
        table = {real: host for host, real in self.addresses.items()} if back else self.addresses
        return re.sub(r"\d+\.\d+\.\d+\.\d+", lambda found: table.get(found[0], found[0]), text)

    def shell(self, command: str) -> str:
        """Runs a command on the controller, and returns its standard output."""
        script = "\n".join([*self.session, self.translate(command)])
        done = subprocess.run(
            ["bash", "-c", script],
            env=self.environment,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=TIMEOUT,
            check=False,
        )
        with (self.home / "log").open("a") as log:
            log.write(f"{time.strftime('%T')} $ {self.translate(command)}\n{done.stdout}{done.stderr}")
        if done.returncode:
            raise CommandError(command, done)
        if command.startswith(("cd ", "export ", "alias ")):
            self.session.append(command)
        return self.translate(done.stdout, back=True)

    def on(self, host: str, command: str) -> str:
        return self.shell(f"ssh {host} {shlex.quote(command)}").strip()

    def remove(self) -> None:
        self.network.remove()
