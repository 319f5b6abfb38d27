"""Test hosts: containers with Debian and systemd on an internal network. tests/deploy/hosts.sh boots them."""

import ipaddress
import os
import shlex
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from rig import CHECKOUT
from rig.commands import CommandError, attempt, run

if TYPE_CHECKING:
    from typing import Self

HOSTS_SCRIPT = CHECKOUT / "tests/deploy/hosts.sh"


@dataclass(frozen=True)
class Host:
    # The host name, which is also the name of its container.
    name: str
    address: str

    def attempt(self, command: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        """Runs a shell command as root. It may fail."""
        return attempt("docker", "exec", "-i", "-e", "HOME=/root", self.name, "sh", "-ec", command, stdin=stdin)

    def run(self, command: str, stdin: str = "") -> str:
        """Runs a shell command as root, and returns its standard output. It must succeed."""
        done = self.attempt(command, stdin)
        if done.returncode:
            raise CommandError(f"{self.name}: {command}", done)
        return done.stdout.strip()

    def succeeds(self, command: str) -> bool:
        return self.attempt(command).returncode == 0

    def refuses(self, command: str, reason: str) -> None:
        """Runs a shell command that must fail and print the reason."""
        done = self.attempt(command)
        if done.returncode == 0 or reason not in done.stdout + done.stderr:
            raise AssertionError(f"expected a failure with '{reason}', but {CommandError(command, done)}")

    def write(self, path: str, text: str) -> None:
        self.run(f"install -D -m 644 /dev/stdin {shlex.quote(path)}", text)

    def copy(self, source: str | Path, path: str) -> None:
        """Copies a file or a directory of this machine to the host. The path must not be on a tmpfs, such as /run."""
        run("docker", "cp", "-L", source, f"{self.name}:{path}")

    def install(self, *packages: str | Path) -> None:
        """Installs or upgrades packages: names from the host's repository, and `Path`s of debs on this machine."""
        arguments = []
        for package in packages:
            if isinstance(package, Path):
                self.copy(package, f"/root/{package.name}")
                arguments.append(f"/root/{package.name}")
            else:
                arguments.append(package)
        self.run(f"DEBIAN_FRONTEND=noninteractive apt-get install -y -qq {shlex.join(arguments)}")

    def power_off(self) -> None:
        run("docker", "kill", self.name)

    def shut_down(self) -> None:
        """Has systemd stop all units in order, and waits until the host is off."""
        run("docker", "kill", "--signal", "SIGRTMIN+4", self.name)
        run("docker", "wait", self.name)

    def power_on(self) -> None:
        """Docker assigns the lowest free address, so start several hosts in the order of their addresses."""
        run("docker", "start", self.name)

    @contextmanager
    def frozen(self) -> Iterator[None]:
        """Suspends all of the host's processes during a `with` block."""
        run("docker", "pause", self.name)
        try:
            yield
        finally:
            run("docker", "unpause", self.name)


class Network:
    """The hosts of one test, by their short names. A `with` block removes them at its end, unless KEEP is set."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.hosts: dict[str, Host] = {}

    def __getitem__(self, name: str) -> Host:
        return self.hosts[name]

    def __enter__(self) -> "Self":
        return self

    def __exit__(self, *_error: object) -> None:
        if os.environ.get("KEEP"):
            print(f"The hosts keep running. To remove them, run: tests/deploy/hosts.sh down {self.name}")
        else:
            self.remove()

    def boot(self, *names: str, docker: bool = True) -> list[Host]:
        """Boots hosts, with or without a Docker engine. Each gets the host name NETWORK-NAME."""
        verb = "up" if docker else "up-bare"
        self._add(run(HOSTS_SCRIPT, verb, self.name, *(f"{self.name}-{name}" for name in names)))
        return [self.hosts[name] for name in names]

    def find_kept_hosts(self) -> list[Host]:
        """Takes over the hosts that an earlier run left on a network of this name."""
        self._add(run(HOSTS_SCRIPT, "list", self.name))
        return list(self.hosts.values())

    def spare_address(self, number: int = 100) -> str:
        """Returns an address of the network that no host has, such as for a virtual IP."""
        subnet = run("docker", "network", "inspect", "-f", "{{(index .IPAM.Config 0).Subnet}}", self.name)
        return str(ipaddress.ip_network(subnet)[number])

    def remove(self) -> None:
        run(HOSTS_SCRIPT, "down", self.name)
        self.hosts.clear()

    def _add(self, listing: str) -> None:
        for line in listing.splitlines():
            name, address = line.split()
            self.hosts[name.removeprefix(f"{self.name}-")] = Host(name, address)


def package_under_test() -> Path:
    """Returns the deb that `need_deb` in scripts/lib.sh chose."""
    return Path(os.environ["DEB"])
