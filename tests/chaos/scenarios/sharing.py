"""Faults while teams compete for the cluster."""

from ..client import CHRONOS, MARATHON
from ..cluster import Cluster
from ..registry import scenario
from ..stack import DOCKER_IMAGE, Setup
from ..system import now, require
from ..teams import NETWORK, Teams, array, stateful_service

ARRAY_TASKS = 8


@scenario("The service keeps its data, and the array completes.", Setup(docker=True, tls=True, native_images=True))
def preemption_failover(c: Cluster) -> None:
    """The leader is killed while a team's stateful service, an image on a virtual network, preempts another team's array, and again in its upgrade."""
    teams, since, done = Teams(c), now(), c.hosts.dir / "done"
    c.daemons.kill("autoscaler-s1", "autoscaler-s2", restart=False)
    teams.apply("lab", array("fill", f"until [ -e {done} ]; do sleep 1; done", ARRAY_TASKS, 1.5), check=True)

    def array_tasks() -> int:
        listed = c.client.cli("task", "list", "--where=state=running", account="lab")
        return sum("lab.fill" in line for line in listed.splitlines())

    require("the array fills the agents", lambda: array_tasks() == 6)
    started: list[str] = []
    for version in "1", "2":
        teams.apply("shop", stateful_service("store", cpus=2, env={"VERSION": version}), check=True)
        c.daemons.kill(c.client.leader())
        c.report.recovers(60, "the service is healthy", lambda: c.client.tasks("shop/store").keys() - started)
        require("the deployment ends", c.client.is_deployed)
        [task] = c.client.must(MARATHON, "/v2/apps/shop/store/tasks")["tasks"]
        started.append(task["id"])
        fetch = "wget", "-qO-", f"http://{task['ipAddresses'][0]['ipAddress']}:8000"
        page = c.client.cli("run", f"--network={NETWORK['name']}", DOCKER_IMAGE, "--", *fetch, account="shop")
        c.report.check(all(start in page for start in started), f"version {version} serves the data of all versions")
        c.report.check(array_tasks() == 5, "the array has lost one task")
    done.touch()

    def has_succeeded() -> bool:
        return [run["status"] for run in c.client.get(CHRONOS, "/v1/scheduler/job/lab.fill/runs") or []] == ["succeeded"]

    c.report.within(60, "the array succeeds", has_succeeded)
    c.traffic.check(since)
