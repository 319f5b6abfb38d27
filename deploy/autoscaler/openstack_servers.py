"""A provider whose nodes are OpenStack servers. See openstack.toml."""

import json

from protocol import Request, parameter, run, serve, user_data


def openstack(request: Request, arguments: list[str], stdin: str = "") -> str:
    variables = {"OS_CLIENT_CONFIG_FILE": parameter(request, "clouds_file"), "OS_CLOUD": parameter(request, "cloud")}
    return run(["openstack", "server", *arguments], stdin, variables)


def servers(request: Request) -> dict[str, str]:
    """Returns the servers' names by ID. Servers in state ERROR are included, so that they are deleted."""
    arguments = ["list", f"--name=^{request['pool']}-", "--no-name-lookup", "--format=json"]
    return {it["ID"]: it["Name"] for it in json.loads(openstack(request, arguments))}


def create(request: Request) -> None:
    flags = [*parameter(request, "create_flags"), "--user-data=/dev/stdin", "--wait"]
    openstack(request, ["create", *flags, request["node"]], user_data(request))


def delete(request: Request) -> None:
    for server_id, name in servers(request).items():
        if name == request["node"]:
            openstack(request, ["delete", server_id])


serve(create, delete, lambda request: servers(request).values())
