"""The events that a session delivers. It consumes heartbeats, and raises errors."""

from collections.abc import Sequence
from dataclasses import dataclass

from .proto import mesos_pb2 as mesos
from .proto import scheduler_pb2 as scheduler

_NOT_TERMINAL = {
    mesos.TASK_STAGING,
    mesos.TASK_STARTING,
    mesos.TASK_RUNNING,
    mesos.TASK_KILLING,
    mesos.TASK_UNREACHABLE,
}


@dataclass(frozen=True)
class Subscribed:
    """The framework has subscribed or resubscribed. An instance that starts with this ID takes over its tasks."""

    framework_id: str
    master: str


@dataclass(frozen=True)
class Disconnected:
    """The subscription ended, and all offers are void. Tasks keep running while the session resubscribes."""

    cause: str


@dataclass(frozen=True)
class Offers:
    """Resource offers, each to be used or declined."""

    offers: Sequence[mesos.Offer]


@dataclass(frozen=True)
class Rescind:
    """The master has withdrawn an offer."""

    offer_id: str


@dataclass(frozen=True)
class Update:
    """A task's status. A session delivers one terminal update for a task, and none after it. Others can repeat."""

    status: mesos.TaskStatus

    @property
    def task_id(self) -> str:
        return self.status.task_id.value

    @property
    def state(self) -> str:
        """The name of the state, such as "TASK_RUNNING"."""
        return str(mesos.TaskState.Name(self.status.state))

    @property
    def terminal(self) -> bool:
        """Whether the task has ended, or the master no longer knows it."""
        return self.status.state not in _NOT_TERMINAL


@dataclass(frozen=True)
class Rejected:
    """The master rejected a call, which had no effect. `call` is None if the session cannot tell which one it was."""

    reason: str
    call: scheduler.Call | None


@dataclass(frozen=True)
class Other:
    """Any other event, as it was received: inverse offers, operation statuses, executor messages and failures."""

    event: scheduler.Event


Event = Subscribed | Disconnected | Offers | Rescind | Update | Rejected | Other
