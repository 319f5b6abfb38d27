"""Write a Tepui framework: iterate over the events of a `Session`, and answer them with its methods."""

from .builders import Resources, framework, task
from .errors import FailedOver, FrameworkRemoved, SessionClosed, SessionError, SubscriptionRefused
from .events import Disconnected, Event, Offers, Other, Rejected, Rescind, Subscribed, Update
from .proto import mesos_pb2 as mesos
from .proto.scheduler_pb2 import Call
from .session import Session
from .transport import Credentials, Tls

__all__ = [
    "Call",
    "Credentials",
    "Disconnected",
    "Event",
    "FailedOver",
    "FrameworkRemoved",
    "Offers",
    "Other",
    "Rejected",
    "Rescind",
    "Resources",
    "Session",
    "SessionClosed",
    "SessionError",
    "Subscribed",
    "SubscriptionRefused",
    "Tls",
    "Update",
    "framework",
    "mesos",
    "task",
]
