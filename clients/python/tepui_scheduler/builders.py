"""Builders for the messages that most frameworks need. They return protobuf messages, which callers may extend."""

import math
import uuid
from collections.abc import Iterable, Sequence

from .proto import mesos_pb2 as mesos


def framework(name: str, *, user: str = "", roles: Sequence[str] = (), id: str | None = None) -> mesos.FrameworkInfo:
    """Builds a framework's info. Tasks run as `user`, or as the agent's user. `id` takes over an existing framework."""
    if isinstance(roles, str):
        raise TypeError(f"roles: expected a list, such as [{roles!r}]")
    info = mesos.FrameworkInfo(name=name, user=user, roles=roles, checkpoint=True)
    if roles:
        info.capabilities.add(type=mesos.FrameworkInfo.Capability.MULTI_ROLE)
    if id:
        info.id.value = id
    return info


def task(
    name: str, command: str | Sequence[str], resources: Iterable[mesos.Resource], *, image: str | None = None
) -> mesos.TaskInfo:
    """Builds a task with a unique ID. A string is run by `/bin/sh -c`, and a list without a shell.

    `image` runs it in a Docker container. `Session.launch` fills in the agent.
    """
    if not command:
        raise ValueError("command: expected a shell command, or a program and its arguments")
    info = mesos.TaskInfo(name=name, task_id=mesos.TaskID(value=str(uuid.uuid4())), resources=resources)
    if isinstance(command, str):
        info.command.value = command
    else:
        # A process gets `arguments` as its argv. A container gets them after `value`.
        arguments = command[1:] if image else command
        info.command.CopyFrom(mesos.CommandInfo(shell=False, value=command[0], arguments=arguments))
    if image:
        info.container.type = mesos.ContainerInfo.DOCKER
        info.container.docker.image = image
    return info


class Resources:
    """What is left of an offer while it is divided among tasks.

    Unreserved resources are taken before reserved ones. Revocable resources, volumes and dedicated disks are left out,
    since a task must ask for those deliberately.
    """

    def __init__(self, offer: mesos.Offer) -> None:
        ordinary = [it for it in offer.resources if not it.HasField("revocable") and not it.HasField("disk")]
        self._offered = sorted(ordinary, key=lambda it: it.role != "*" or len(it.reservations) > 0)
        # In thousandths, like the master's arithmetic.
        self._left = [round(it.scalar.value * 1000) for it in self._offered]
        self._taken_ports: set[int] = set()

    def take(self, **amounts: float) -> list[mesos.Resource] | None:
        """Takes scalars, such as `cpus=0.5, mem=64` (megabytes). Takes nothing and returns None if any falls short."""
        left, taken = self._left.copy(), []
        for name, amount in amounts.items():
            if not (math.isfinite(amount) and amount >= 0.001):
                raise ValueError(f"{name}: expected an amount of at least 0.001, got {amount}")
            missing = round(amount * 1000)
            for index, offered in enumerate(self._offered):
                if offered.name == name and (part := min(missing, left[index])):
                    left[index] -= part
                    missing -= part
                    taken.append(_copy(offered))
                    taken[-1].scalar.value = part / 1000
            if missing:
                return None
        self._left = left
        return taken

    def take_port(self) -> tuple[int, mesos.Resource] | None:
        """Takes a port, and returns its number and its resource. Returns None if none is left."""
        for offered in (it for it in self._offered if it.name == "ports"):
            for port in (port for it in offered.ranges.range for port in range(it.begin, it.end + 1)):
                if port not in self._taken_ports:
                    self._taken_ports.add(port)
                    resource = _copy(offered)
                    resource.ranges.CopyFrom(mesos.Value.Ranges(range=[mesos.Value.Range(begin=port, end=port)]))
                    return port, resource
        return None


def _copy(resource: mesos.Resource) -> mesos.Resource:
    copy = mesos.Resource()
    copy.CopyFrom(resource)
    return copy
