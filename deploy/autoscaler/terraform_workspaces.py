"""A provider that applies a Terraform module once for each node. See terraform.toml.

Each node has its own workspace, and so its own state and lock. Calls can therefore run in parallel.
"""

import json

from protocol import Request, parameter, run, serve, user_data


def terraform(request: Request, workspace: str, arguments: list[str], script: str = "") -> str:
    inputs = {**parameter(request, "variables", {}), "name": workspace, "user_data": script}
    variables = {f"TF_VAR_{name}": it if isinstance(it, str) else json.dumps(it) for name, it in inputs.items()}
    # `terraform workspace select` would change a file that all calls share.
    variables |= {"TF_WORKSPACE": workspace, "TF_CLI_ARGS": "-no-color", "CHECKPOINT_DISABLE": "1"}
    return run(["terraform", f"-chdir={parameter(request, 'directory')}", *arguments], variables=variables)


def names(request: Request) -> list[str]:
    return terraform(request, "default", ["workspace", "list"]).split()


def create(request: Request) -> None:
    terraform(request, request["node"], ["apply", "-input=false", "-auto-approve"], user_data(request))


def delete(request: Request) -> None:
    if request["node"] in names(request):
        terraform(request, request["node"], ["destroy", "-input=false", "-auto-approve"])
        terraform(request, "default", ["workspace", "delete", request["node"]])


serve(create, delete, names)
