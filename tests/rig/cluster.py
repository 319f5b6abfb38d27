"""A cluster that `tepui init` and `tepui join` start on test hosts."""

import json
import re
from collections.abc import Sequence
from typing import Any

from rig.commands import each
from rig.hosts import Host
from rig.waiting import wait_until


def join_commands(printed: str) -> dict[str, str]:
    """Returns the commands that `tepui init` printed, by the kind of host: master, agent or balancer."""
    return dict(re.findall(r"# (\w+)\n +(tepui join .*)", printed))


class Cluster:
    def __init__(self, masters: Sequence[Host] = ()) -> None:
        # Commands run on the first.
        self.masters = list(masters)

    def start(self, masters: Sequence[Host], init_flags: str = "", join_flags: str = "") -> str:
        """Starts the cluster on hosts that have the package, and returns what `tepui init` printed."""
        self.masters[:] = masters
        printed = self.tepui(f"init {init_flags}")
        join = join_commands(printed)["master"]
        each(lambda host: host.run(f"{join} {join_flags}"), masters[1:])
        return printed

    def join(self, host: Host, components: str, flags: str = "") -> None:
        """Adds a host with a new token. The caller appends a new master to `masters`."""
        command = self.tepui(f"host token create {components}")
        host.run(f"{command} {flags}")

    def tepui(self, arguments: str, stdin: str = "") -> str:
        return self.masters[0].run(f"tepui {arguments}", stdin)

    def listed(self, arguments: str) -> Any:
        """Returns the JSON that a command prints."""
        return json.loads(self.tepui(f"--json {arguments}"))

    def wait_until_healthy(self) -> None:
        # It fails while there are findings, even warnings, so that a timeout shows them.
        check = """--json doctor | tee /dev/stderr | grep -F '"findings": []'"""
        wait_until("the doctor finds nothing", lambda: self.tepui(check))
