"""What the example providers share: the command provider's protocol, and the configuration of a new agent."""

from __future__ import annotations

import json
import os
import re
import shlex
import subprocess
import sys
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any

Request = dict[str, Any]

# An ephemeral agent exits with status 0 when it is marked gone. If systemd restarted it, it would join as a new agent.
USER_DATA_START = """\
#!/bin/sh
set -e
mkdir -p /etc/systemd/system/tepui-agent.service.d
printf '[Service]\\nRestart=on-failure\\n' >/etc/systemd/system/tepui-agent.service.d/autoscaler.conf"""


def serve(
    create: Callable[[Request], None], delete: Callable[[Request], None], names: Callable[[Request], Iterable[str]]
) -> None:
    """Handles the request on stdin. `names` may return more than the pool's nodes."""
    request = json.load(sys.stdin)
    try:
        if request["action"] == "list":
            pattern = re.escape(request["pool"]) + "-[a-z0-9]{12}"
            print(json.dumps({"nodes": [{"name": it} for it in sorted(names(request)) if re.fullmatch(pattern, it)]}))
        else:
            {"create": create, "delete": delete}[request["action"]](request)
    except OSError as error:
        sys.exit(str(error))


def parameter(request: Request, name: str, default: Any = None) -> Any:
    """Returns a value of `[pools.provider.parameters]`. Without a default, it is required."""
    value = request["parameters"].get(name, default)
    if value is None:
        sys.exit(f"pool {request['pool']}: set {name} in provider.parameters")
    return value


def run(argv: list[str], stdin: str = "", variables: dict[str, str] | None = None) -> str:
    """Returns a program's output, or exits with it if the program fails."""
    environment = {**os.environ, **(variables or {})}
    result = subprocess.run(argv, input=stdin, env=environment, stdout=subprocess.PIPE, text=True, check=False)
    if result.returncode != 0:
        sys.exit(f"{result.stdout}{argv[0]} exited with status {result.returncode}")
    return result.stdout


def agent_flags(request: Request) -> dict[str, str]:
    """Returns the flags of the new node's agent: those of the request, and the table `agent_flags`."""
    flags = {"ephemeral": True, **parameter(request, "agent_flags", {})}
    flags |= {it: request[it] for it in ["master", "resources", "attributes"]}
    if "region" in request:
        flags["domain"] = {"fault_domain": {it: {"name": request[it]} for it in ["region", "zone"]}}
    return {name: value if isinstance(value, str) else json.dumps(value) for name, value in flags.items()}


def user_data(request: Request) -> str:
    """Returns a script for cloud-init that configures the agent, and runs the script in the file `setup`."""
    flags, setup = agent_flags(request), parameter(request, "setup", "")
    if "join_token" in request:
        join = ["tepui", "join", flags.pop("master"), *(f"--flag=agent.{name}={value}" for name, value in flags.items())]
        command = f"TEPUI_JOIN_TOKEN={shlex.quote(request['join_token'])} {shlex.join(join)}\n"
        return "\n".join([USER_DATA_START, Path(setup).read_text() if setup else "", command])
    lines = [USER_DATA_START, "mkdir -p /etc/tepui-agent"]
    for name, value in flags.items():
        lines.append(f"printf '%s\\n' {shlex.quote(value)} >/etc/tepui-agent/{shlex.quote(name)}")
    lines.append(Path(setup).read_text() if setup else "systemctl daemon-reload\nsystemctl enable --now tepui-agent\n")
    return "\n".join(lines)
