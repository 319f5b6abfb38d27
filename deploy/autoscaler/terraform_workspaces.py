"""A provider that applies a Terraform module once for each node. See terraform.toml.

Each node has its own workspace, and so its own state and lock. Calls can therefore run in parallel.
"""

import json
import os
import subprocess
import sys
import tempfile

from protocol import Request, parameter, serve, user_data

CHANGE_FLAGS = ["-input=false", "-auto-approve", "-lock-timeout=10m"]


def terraform(request: Request, workspace: str, arguments: list[str], script: str = "") -> str:
    inputs = {**parameter(request, "variables", {}), "name": workspace, "user_data": script}
    variables = {f"TF_VAR_{name}": it if isinstance(it, str) else json.dumps(it) for name, it in inputs.items()}
    # `terraform workspace select` would change a file that all calls share.
    variables |= {"TF_WORKSPACE": workspace, "TF_CLI_ARGS": "-no-color", "CHECKPOINT_DISABLE": "1"}
    argv = ["terraform", f"-chdir={parameter(request, 'directory')}", *arguments]
    # If it were killed with this script, Terraform could forget a server. So it gets its own session, and no pipe.
    with tempfile.TemporaryFile("w+") as log:
        process = subprocess.Popen(argv, env=os.environ | variables, stdout=log, stderr=log, start_new_session=True)
        process.wait()
        log.seek(0)
        if process.returncode != 0:
            sys.exit(log.read())
        return log.read()


def names(request: Request) -> list[str]:
    return terraform(request, "default", ["workspace", "list"]).split()


def create(request: Request) -> None:
    terraform(request, request["node"], ["apply", *CHANGE_FLAGS], user_data(request))


def delete(request: Request) -> None:
    if request["node"] in names(request):
        terraform(request, request["node"], ["destroy", *CHANGE_FLAGS])
        terraform(request, "default", ["workspace", "delete", request["node"]])


serve(create, delete, names)
