"""A framework on the v1 scheduler API that resubscribes after every leader change."""

import contextlib
import json
import socket
import threading
import time
from collections import Counter
from typing import Any

from cluster import TRANSIENT_ERRORS, Cluster, Server, authorization, require

ROLE = "storage"
TERMINAL_STATES = {
    f"TASK_{state}" for state in ("FINISHED", "FAILED", "KILLED", "LOST", "ERROR", "DROPPED", "GONE", "UNKNOWN")
}
# The master rejects a launch for these reasons if it races with a rescinded offer or an agent restart.
RETRYABLE_REASONS = {"REASON_INVALID_OFFERS", "REASON_AGENT_DISCONNECTED"}


def amounts(resources: list[Any]) -> Counter[str]:
    """Returns the thousandths of each unreserved scalar and persistent volume."""
    total: Counter[str] = Counter()
    for resource in resources:
        if "scalar" in resource and ("disk" in resource or not resource.get("reservations")):
            name = resource["disk"]["persistence"]["id"] if "disk" in resource else resource["name"]
            total[name] += round(1000 * resource["scalar"]["value"])
    return total


class Framework:
    def __init__(self, cluster: Cluster, name: str, framework_id: str | None = None) -> None:
        self.cluster = cluster
        self.id = framework_id
        self.info = {
            "name": name,
            "user": "root",
            "principal": "framework",
            "failover_timeout": 2_000_000_000,
            "checkpoint": True,
            "roles": [ROLE],
            "capabilities": [{"type": kind} for kind in ("MULTI_ROLE", "RESERVATION_REFINEMENT", "PARTITION_AWARE")],
            "labels": {"labels": [{"key": "owner", "value": "Zoë"}]},
        }
        # The leader and the stream id, while subscribed.
        self.subscription: tuple[Server, str] | None = None
        self.updates: dict[str, list[Any]] = {}
        # Tasks whose terminal update is not acknowledged.
        self.unacknowledged: set[str] = set()
        # Tasks whose ACCEPT failed, so that they may or may not have been launched.
        self.unconfirmed: set[str] = set()
        # Tasks that wait for an offer, and tasks that wait for their first update.
        self.pending: list[Any] = []
        self.launching: dict[str, Any] = {}
        self.socket: socket.socket | None = None
        self.closed = False
        threading.Thread(target=self.run, daemon=True).start()
        cluster.wait_for(f"{name} to subscribe", lambda: self.subscription)

    def run(self) -> None:
        while not self.closed:
            for master in self.cluster.masters:
                with contextlib.suppress(*TRANSIENT_ERRORS):
                    self.subscribe(master)
                self.subscription = None
                if self.closed:
                    return
            time.sleep(0.1)

    def subscribe(self, master: Server) -> None:
        identity = {"value": self.id} if self.id else None
        call = {
            "type": "SUBSCRIBE",
            "framework_id": identity,
            "subscribe": {"framework_info": self.info | {"id": identity}},
        }
        connection, response = self.cluster.open(master, "POST", "/api/v1/scheduler", call, authorization("framework"))
        self.socket = connection.sock
        with contextlib.closing(connection):
            while response.status == 200:
                event = json.loads(response.read(int(response.readline())))
                try:
                    self.handle_event(event, master, response.headers["Mesos-Stream-Id"])
                except TRANSIENT_ERRORS:
                    # A call failed. Read the rest of the stream before subscribing again: it may hold the rejection
                    # of an earlier launch, which no master repeats.
                    self.subscription = None
                    if self.socket:
                        self.socket.settimeout(1)

    def handle_event(self, event: Any, master: Server, stream_id: str) -> None:
        if event["type"] == "SUBSCRIBED":
            self.id = event["subscribed"]["framework_id"]["value"]
            self.subscription = (master, stream_id)
            if self.launching:
                self.call("RECONCILE", {"tasks": [{"task_id": {"value": name}} for name in self.launching]})
        elif event["type"] == "OFFERS":
            for offer in event["offers"]["offers"]:
                self.handle_offer(offer)
        elif event["type"] == "UPDATE":
            self.handle_update(event["update"]["status"])

    def handle_offer(self, offer: Any) -> None:
        available = amounts(offer["resources"])
        tasks = []
        for task in list(self.pending):
            needed = amounts(task["resources"])
            if task["agent_id"] == offer["agent_id"] and needed <= available:
                available -= needed
                tasks.append(task)
                self.pending.remove(task)
                self.launching[task["name"]] = task
        names = {task["name"] for task in tasks}
        self.unconfirmed |= names
        operations = [{"type": "LAUNCH", "launch": {"task_infos": tasks}}] if tasks else []
        self.call("ACCEPT", {"offer_ids": [offer["id"]], "operations": operations, "filters": {"refuse_seconds": 0.5}})
        self.unconfirmed -= names

    def handle_update(self, status: Any) -> None:
        task_id = status["task_id"]["value"]
        if task := self.launching.pop(task_id, None):
            never_arrived = status["state"] == "TASK_UNKNOWN" and task_id in self.unconfirmed
            if never_arrived or status.get("reason") in RETRYABLE_REASONS:
                self.pending.append(task)
                return
        withheld = task_id in self.unacknowledged and status["state"] in TERMINAL_STATES
        try:
            if "uuid" in status and not withheld:
                self.call("ACKNOWLEDGE", {key: status[key] for key in ("agent_id", "task_id", "uuid")})
        finally:
            self.updates.setdefault(task_id, []).append(status)

    def call(self, call_type: str, body: Any = None) -> None:
        subscription = self.subscription
        if not subscription:
            raise ConnectionError("the framework is not subscribed")
        call = {"type": call_type, "framework_id": {"value": self.id}} | ({call_type.lower(): body} if body else {})
        headers = authorization("framework") | {"Mesos-Stream-Id": subscription[1]}
        self.cluster.request(subscription[0], "POST", "/api/v1/scheduler", call, headers)

    def launch(self, task: Any) -> None:
        self.pending.append(task)

    def wait_for_state(self, task_id: str, state: str) -> Any:
        """Returns the task's first status in `state`. Fails if the task ends in another state."""
        wanted = TERMINAL_STATES | {state}
        status = self.cluster.wait_for(
            f"{task_id} to reach {state}",
            lambda: next((status for status in self.updates.get(task_id, []) if status["state"] in wanted), None),
        )
        require(status["state"] == state, f"expected {state} for {task_id}, got {status}")
        return status

    def close(self) -> None:
        self.closed = True
        if self.socket:
            with contextlib.suppress(OSError):
                self.socket.shutdown(socket.SHUT_RDWR)
