"""The clients that use the shop and etcd while the tutorial changes them."""

import base64
import http.client
import json
import random
import socket
from collections import Counter
from typing import Any, NamedTuple

from chaos.client import request
from chaos.report import Report
from chaos.system import require
from tutorial import TIMEOUT

# The agents of `tepui local`. Each has one member of etcd.
HOSTS = ["127.0.0.1", "127.0.0.2", "127.0.0.3"]
BALANCER_PORT, ETCD_PORT = 8000, 2379


class Answer(NamedTuple):
    # The HTTP status, or the name of the error.
    status: int | str
    release: int | None = None


class Customer:
    """Sends up to ten requests a second through the balancer, and never retries."""

    def __init__(self, report: Report) -> None:
        # The items of the orders that the shop has acknowledged.
        self.ordered: list[str] = []
        self._answers: list[Answer] = []
        self._taken = 0
        # A fixed pattern could match the balancer's rotation, and send only orders to the canary.
        self._random = random.Random(1)
        report.every(0.1, self._visit)

    def _visit(self) -> None:
        item = f"item-{len(self._answers)}" if self._random.random() < 0.3 else None
        method, body = ("POST", f"item={item}") if item else ("GET", None)
        connection = http.client.HTTPConnection("127.0.0.1", BALANCER_PORT, timeout=TIMEOUT)
        try:
            connection.request(method, "/api/orders", body, {"Host": "shop.localhost"})
            response = connection.getresponse()
            text = response.read()
            answer = Answer(response.status, json.loads(text)["release"] if text.startswith(b"{") else None)
        except (OSError, http.client.HTTPException) as error:
            answer = Answer(type(error).__name__)
        finally:
            connection.close()
        if item and answer.status == 201:
            self.ordered.append(item)
        self._answers.append(answer)

    def take(self, release: int) -> Counter[Answer]:
        """Waits for 20 more successes in a row from a release, and returns the answers since the last call."""
        start, good = len(self._answers), {Answer(200, release), Answer(201, release)}
        require(
            f"release {release} serves all requests",
            lambda: sum(it in good for it in self._answers[start:][-20:]) == 20,
            TIMEOUT / 5,
        )
        answers = self._answers[self._taken :]
        self._taken += len(answers)
        return Counter(answers)


def ask_etcd(host: str, path: str, **fields: str) -> Any:
    """Returns a member's response, or `None` if it fails. The gateway takes keys and values in Base64."""
    body = {name: base64.b64encode(value.encode()).decode() for name, value in fields.items()}
    status, response = request(host, ETCD_PORT, path, "POST" if body else "GET", body or None, timeout=60)
    return response if status == 200 else None


def etcd_keys(host: str) -> set[str]:
    """Returns the keys of `EtcdClient` that a member has."""
    response = ask_etcd(host, "/v3/kv/range", key="key-", range_end="key.") or {}
    return {base64.b64decode(it["key"]).decode() for it in response.get("kvs", [])}


def is_down(host: str) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((host, ETCD_PORT)) != 0


class EtcdClient:
    """Keeps writing to etcd, and watches which members are down."""

    def __init__(self, report: Report) -> None:
        self.written: list[str] = []
        self.failed_writes = 0
        # The sets of members that were down at one time.
        self.outages: set[tuple[str, ...]] = set()
        report.every(0.1, self._write)
        report.every(0.05, self._watch)

    def _write(self) -> None:
        key = f"key-{len(self.written)}"
        # Like etcd's own client, it goes on to the next member. A write can time out in an election.
        if any(ask_etcd(host, "/v3/kv/put", key=key, value="x") for host in HOSTS * 2):
            self.written.append(key)
        else:
            self.failed_writes += 1

    def _watch(self) -> None:
        down = [host for host in HOSTS if is_down(host)]
        # Members that are down in two passes were all down between them, however long a pass takes.
        if down := [host for host in down if is_down(host)]:
            self.outages.add(tuple(down))
