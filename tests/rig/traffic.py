"""Requests a page at a bounded rate and without retries, and counts the failures."""

import http.client
import socket
import ssl
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

INTERVAL_SECONDS = 0.05
TIMEOUT_SECONDS = 10


@dataclass
class Requests:
    durations: list[float] = field(default_factory=list)
    failures: list[str] = field(default_factory=list)
    # By time.monotonic().
    last_failure_at: float = 0


@dataclass(frozen=True)
class SecureSite:
    name: str
    context: ssl.SSLContext


class Connection(http.client.HTTPConnection):
    """Connects to an address, with TLS if it stands for a secure site."""

    def __init__(self, address: str, port: int, site: SecureSite | None) -> None:
        super().__init__(site.name if site else address, port)
        self.address, self.site = address, site

    def connect(self) -> None:
        plain = socket.create_connection((self.address, self.port), TIMEOUT_SECONDS)
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.sock = self.site.context.wrap_socket(plain, server_hostname=self.site.name) if self.site else plain


@contextmanager
def requesting(
    address: str, port: int, page: bytes, site: SecureSite | None = None, host: str | None = None
) -> Iterator[Requests]:
    """Runs two clients during a `with` block: one connects for each request, and one keeps its connection."""
    requests, stopping = Requests(), threading.Event()

    def client(mode: str) -> None:
        connection = Connection(address, port, site)
        while not stopping.wait(INTERVAL_SECONDS):
            began = time.monotonic()
            try:
                connection.request("GET", "/", headers={"Connection": mode} | ({"Host": host} if host else {}))
                response = connection.getresponse()
                body = response.read()
                if (response.status, body) != (200, page):
                    raise http.client.HTTPException(response.status, body[:80])
            except (OSError, http.client.HTTPException) as error:
                requests.failures.append(f"{time.strftime('%T')} {mode}: {error!r}")
                requests.last_failure_at = time.monotonic()
                connection.close()
            requests.durations.append(time.monotonic() - began)
        connection.close()

    threads = [threading.Thread(target=client, args=[mode]) for mode in ["close", "keep-alive"]]
    for thread in threads:
        thread.start()
    try:
        yield requests
    finally:
        stopping.set()
        for thread in threads:
            thread.join()
        failed, slowest = len(requests.failures), max(requests.durations, default=0)
        print(f"    {failed} of {len(requests.durations)} requests failed; the slowest took {slowest:.1f} s")
        for failure in requests.failures[:10]:
            print(f"      {failure}")
