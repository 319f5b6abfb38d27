"""Pulls that fail, on agents without Docker."""

from ..archives import publish
from ..client import MARATHON
from ..cluster import Cluster
from ..members import Members, on_hosts
from ..network import AGENTS
from ..registry import scenario
from ..stack import Setup
from ..system import now, require, sleep


def run_image(c: Cluster, image: str, **fields: object) -> None:
    container = {"type": "MESOS", "docker": {"image": image}}
    c.workload.put_app("packed", cmd="exec sleep 86400", container=container, **fields)


def last_failure(c: Cluster) -> str:
    return str(c.client.must(MARATHON, "/v2/apps/packed")["app"].get("lastTaskFailure", {}).get("message", ""))


@scenario("The upgrade completes on the other agents.", Setup(native_images=True))
def image_one_agent_cannot_pull(c: Cluster) -> None:
    """One agent cannot pull the image of an upgrade."""
    publish(map(c.hosts.registry, AGENTS), "packed:1")
    publish(map(c.hosts.registry, ["a2", "a3"]), "packed:2")
    run_image(c, "packed:1", instances=3)
    require("each agent has an instance", lambda: sorted(c.client.tasks("packed").values()) == AGENTS)
    require("the deployment ends", c.client.is_deployed)
    before = c.client.tasks("packed").keys()
    run_image(c, "packed:2", instances=3)
    c.report.recovers(
        60,
        "the upgrade completes",
        lambda: c.client.is_deployed() and len(c.client.tasks("packed").keys() - before) == 3,
    )
    c.report.check(last_failure(c), f"a pull has failed: {last_failure(c)}")


@scenario("The pull fails. Other tasks and released volumes stay.", Setup(small_disks=["a1"], native_images=True))
def image_fills_disk(c: Cluster) -> None:
    """An agent with a released volume pulls an image that is larger than its disk."""
    # This slow step comes first: the workload's writes push a deleted service out of the history within 100 s.
    publish([c.hosts.registry("a1")], "packed:huge", megabytes=450)
    members = Members(c, ["a1"], volumes=True)
    members.delete()
    since, before = now(), c.client.tasks()
    run_image(c, "packed:huge", constraints=on_hosts("a1"), backoffFactor=1)
    require("the pull fails", lambda: last_failure(c))
    c.report.check("space" in last_failure(c), f"the failure names the cause: {last_failure(c)}")
    # The agent looks at its disk periodically, so it gets several attempts to notice.
    sleep(20)
    c.client.must(MARATHON, "/v2/apps/packed?force=true", "DELETE")
    c.traffic.check(since)
    c.check_still_running(before)
    members.check_restore()
