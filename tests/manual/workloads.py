"""Keeps pages apart that share a cluster. Their examples reuse names, so only one page at a time has each kind of workload."""

import re
import shlex
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from rig.cluster import Cluster
from rig.waiting import wait_until

from manual.pages import Page


def delete_services(cluster: Cluster) -> None:
    for service in cluster.listed("service list"):
        cluster.tepui(f"service delete {shlex.quote(service['id'])} --force")
    wait_until("the services are gone", lambda: not cluster.listed("service deployments"))


def delete_jobs(cluster: Cluster) -> None:
    for job in cluster.listed("job list"):
        cluster.tepui(f"job delete {shlex.quote(job['name'])} --children detach")


def kill_detached_tasks(cluster: Cluster) -> None:
    for framework in cluster.tepui("framework list -q --where state=detached").split():
        cluster.tepui(f"framework teardown {framework}")


@dataclass(frozen=True)
class Kind:
    # Matches the commands that create such workloads.
    pattern: str
    remove_all: Callable[[Cluster], None]


KINDS = (
    Kind(r"tepui (service|apply)\b", delete_services),
    Kind(r"tepui (job|apply|submit)\b", delete_jobs),
    Kind(r"tepui run -d\b", kill_detached_tasks),
    # The pages share two GPUs.
    Kind(r"--gpus\b", lambda _cluster: None),
    # A local cluster ends with its page.
    Kind(r"tepui local\b", lambda _cluster: None),
)


class Workloads:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.in_use: set[Kind] = set()
        self.changed = threading.Condition()

    @contextmanager
    def reserved_for(self, page: Page) -> Iterator[None]:
        """Waits until the page can have its kinds of workloads to itself. Those of a failed page stay until the next."""
        kinds = {kind for kind in KINDS if any(re.search(kind.pattern, command.text) for command in page.commands)}
        with self.changed:
            self.changed.wait_for(lambda: not kinds & self.in_use)
            self.in_use |= kinds
        try:
            self.remove(kinds)
            yield
            self.remove(kinds)
        finally:
            with self.changed:
                self.in_use -= kinds
                self.changed.notify_all()

    def remove(self, kinds: set[Kind]) -> None:
        for kind in kinds:
            kind.remove_all(self.cluster)
