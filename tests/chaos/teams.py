"""The teams `shop` and `lab`, which use images without Docker, a virtual network, volumes and arrays."""

import json
from collections import Counter
from itertools import count

from .client import CHRONOS, MARATHON
from .cluster import Cluster
from .stack import DOCKER_IMAGE
from .system import wait, write

NETWORK = {"mode": "container", "name": "shop.back"}
COMPONENTS = ["lb=balancer", "dns=dns", "consul=dns", "autoscaler=autoscaler"]


def stateful_service(name: str, **fields: object) -> dict[str, object]:
    """Returns a server whose page has a line for each of its starts."""
    return {
        "id": f"/shop/{name}",
        "cpus": 0.1,
        "mem": 32,
        "cmd": "echo $MESOS_TASK_ID >>/data/index.html; exec httpd -f -p 8000 -h /data",
        "networks": [NETWORK],
        "container": {
            "type": "MESOS",
            "docker": {"image": DOCKER_IMAGE},
            "portMappings": [{"containerPort": 8000}],
            "volumes": [{"containerPath": "/data", "mode": "RW", "persistent": {"size": 1}}],
        },
        "healthChecks": [{"protocol": "MESOS_HTTP", "intervalSeconds": 2}],
        **fields,
    }


def array(name: str, command: str, tasks: int, cpus: float) -> dict[str, object]:
    """Returns a job that runs once, now."""
    resources = {"cpus": cpus, "mem": 32, "disk": 1}
    return {"name": f"lab.{name}", "command": command, "schedule": "R1//PT24H", "array": {"count": tasks}, **resources}


class Teams:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.completed: Counter[str] = Counter()
        self._rounds = count()
        cli = cluster.client.cli
        cli("auth", "enable", "--yes", *(f"--grant={grant}" for grant in COMPONENTS), check=True)
        for team in "shop", "lab":
            cli("team", "create", team, check=True)
            token = cli("token", "create", f"{team}/ci", check=True).split()[0]
            write(cluster.hosts.dir / "security" / f"{team}.json", token, 0o600)
        cli("network", "create", NETWORK["name"], "--subnet=10.64.0.0/16", check=True)
        cli("preemption", "set", "--yes", "--preempts=shop", "--preemptible=lab", "--grace=1s", check=True)

    def apply(self, team: str, definition: object, *flags: str, check: bool = False) -> None:
        path = write(self.cluster.hosts.dir / f"{team}-definition.json", json.dumps(definition))
        self.cluster.client.cli("apply", "-f", str(path), *flags, account=team, check=check)

    def turn_over(self) -> None:
        """Creates one object of every kind under a new name, and deletes them. A fault may fail any step."""
        client, number = self.cluster.client, next(self._rounds)
        name = f"r{number}"
        client.cli("token", "create", f"shop/{name}", "--expires=5m")
        client.cli("secret", "set", f"shop/{name}", name, account="shop")
        self.apply("shop", stateful_service(name))
        self.apply("lab", array(name, "true", 20, 0.1))
        member = {"name": "a", "resources": {"cpus": 0.1, "mem": 32}, "exec": {"command": {"shell": "sleep 600"}}}
        self.apply("shop", {"id": f"/shop/pod-{name}", "containers": [member], "networks": [NETWORK]})
        # Only a node of the autoscaler has room for this one.
        if number % 20 == 0:
            self.apply("lab", {"id": f"/lab/{name}", "cmd": "sleep 600", "cpus": 6, "mem": 32})
        self.completed["services"] += wait(lambda: client.tasks(f"shop/{name}"), 20, step=1)
        say = "--", "expr", "1000000", "+", "1"
        self.completed["frameworks"] += "1000001" in client.cli("run", "--patience=10", *say, account="lab")
        self.completed["sessions"] += "1000001" in client.cli("exec", f"shop/{name}", *say, account="shop")
        pod = client.get(MARATHON, f"/v2/pods/shop/pod-{name}::status") or {}
        self.completed["pods"] += pod.get("status") == "STABLE"
        client.cli("logs", f"shop/{name}", account="shop")
        client.cli("secret", "delete", "--yes", f"shop/{name}", account="shop")
        client.cli("token", "revoke", "--yes", f"shop/{name}")
        for team in "shop", "lab":
            client.call(MARATHON, f"/v2/groups/{team}?force=true", "DELETE")
        for job in client.get(CHRONOS, "/v1/scheduler/jobs") or []:
            if job["name"].startswith("lab."):
                self.completed["arrays"] += job["successCount"]
                client.call(CHRONOS, f"/v1/scheduler/job/{job['name']}", "DELETE")
