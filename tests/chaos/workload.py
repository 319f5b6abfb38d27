"""What runs on every cluster.

/web has three instances behind the balancers, and /db has a persistent volume on a3. The job `tick` runs every five
seconds and triggers `child`. A writer keeps creating and deleting definitions in both schedulers.
"""

import threading
from collections.abc import Sequence
from functools import partial
from itertools import pairwise
from pathlib import Path
from typing import Any

from .client import CHRONOS, MARATHON, Client
from .network import AGENTS, IP
from .report import Report
from .stack import DOCKER_IMAGE, Setup
from .system import now, read, require
from .traffic import WEB_PORT

JOB_PERIOD = 5
TICK_SCHEDULE = f"*/{JOB_PERIOD} * * * * *"
# Per scheduler, so that the state does not grow.
MAX_DEFINITIONS = 60

# A scheduler's port, and the path of a definition.
Definition = tuple[int, str]


class Workload:
    def __init__(self, setup: Setup, directory: Path, client: Client, report: Report) -> None:
        self.setup = setup
        self.dir = directory
        self.client = client
        self.report = report
        self.first_db_data = ""
        # The times of acknowledged writes, and of the runs of `tick`.
        self.progress: dict[str, list[float]] = {"marathon": [], "chronos": [], "job": []}
        self.created: set[Definition] = set()
        self.deleted: set[Definition] = set()
        self.lost: list[Definition] = []
        # The history of `tick` and `child` by run ID. The scheduler keeps only the latest runs.
        self.history: dict[str, Any] = {}
        self._version = 0
        self._writing = True
        self._write_locks = {"marathon": threading.Lock(), "chronos": threading.Lock()}

    def start(self) -> None:
        # /web starts with one instance on each agent, and has no constraint afterwards.
        strategy = {"inPlace": True, "minimumHealthCapacity": 1, "maximumOverCapacity": 1}
        self.put_server("web", WEB_PORT, constraints=[["hostname", "UNIQUE"]], upgradeStrategy=strategy)
        record_start = f"echo $MESOS_TASK_ID >>data/starts && cp data/starts {self.dir}/db.data"
        volume = {"containerPath": "data", "mode": "RW", "persistent": {"size": 10}}
        self.put_app(
            "db",
            cmd=self.exclusive("db", f"{record_start}; exec sleep 86400"),
            constraints=[["hostname", "IS", IP["a3"]]],
            container={"type": "MESOS", "volumes": [volume]},
        )
        require("the services run", lambda: self.client.is_deployed() and self.db_data())
        self.first_db_data = self.db_data()
        self.put_app("web", constraints=[])
        self.put_job("child", parents=["tick"], concurrent=True)
        self.put_job("tick", schedule=TICK_SCHEDULE, misfirePolicy="ALL", concurrent=True)
        self.report.every(0.5, self._watch_ticks)
        self.report.every(30, self.collect_history)
        for scheduler in self._write_locks:
            self.report.every(2, partial(self._write, scheduler))
        require("the jobs run", lambda: self.runs("child") and self.client.is_deployed())
        require("each agent has an instance of /web", lambda: sorted(self.client.tasks().values()) == AGENTS)

    # Services

    def put_app(self, name: str, **fields: object) -> None:
        app = {"id": f"/{name}", "cpus": 0.1, "mem": 32, **fields}
        self.client.must(MARATHON, f"/v2/apps/{name}?force=true", "PUT", app)

    def put_server(self, name: str, port: int, delay: int = 0, **fields: object) -> None:
        """Deploys a web server that answers with its name, `delay` seconds after its start."""
        serve = f"sleep {delay}; echo {name} >index.html; exec busybox httpd -f -p"
        app: dict[str, object] = {
            "instances": 3,
            "labels": {"HAPROXY_GROUP": "external", "HAPROXY_0_MODE": "http"},
            "healthChecks": [{"protocol": "HTTP", "path": "/", "intervalSeconds": 2}],
        }
        if self.setup.docker:
            ports = [{"containerPort": 80, "hostPort": 0, "servicePort": port}]
            app["cmd"] = f"cd /tmp; {serve} 80"
            app["container"] = {"type": "DOCKER", "docker": {"image": DOCKER_IMAGE}, "portMappings": ports}
            app["networks"] = [{"mode": "container/bridge"}]
        else:
            app["cmd"] = f"{serve} $HOST:$PORT0"
            app["portDefinitions"] = [{"port": port}]
        self.put_app(name, **(app | fields))

    def upgrade(self, delay: int = 0) -> float:
        """Starts to replace the instances of /web, and returns the time."""
        self._version += 1
        self.report.note(f"upgrade to version {self._version}")
        self.put_server("web", WEB_PORT, delay, env={"VERSION": str(self._version)})
        return now()

    def exclusive(self, name: str, command: str) -> str:
        """Extends a command, so that `ran_twice` tells whether two copies ever ran at once."""
        path = self.dir / name
        return f"exec 9>>{path}.lock; flock -n 9 || echo $MESOS_TASK_ID >>{path}.twice; {command}"

    def ran_twice(self, name: str) -> bool:
        return (self.dir / f"{name}.twice").exists()

    def db_data(self) -> str:
        """Returns what /db found on its volume at its last start: the IDs of all its tasks."""
        return read(self.dir / "db.data")

    # Jobs

    def put_job(self, name: str, **fields: object) -> None:
        command = f"echo $MESOS_TASK_ID >>{self.dir}/{name}.runs"
        job = {"name": name, "command": command, "cpus": 0.1, "mem": 32, "disk": 1, **fields}
        self.client.must(CHRONOS, "/v1/scheduler/" + ("dependency" if "parents" in fields else "iso8601"), "POST", job)

    def runs(self, job: str) -> list[str]:
        """Returns the task IDs that the job's command has recorded."""
        return read(self.dir / f"{job}.runs").split()

    def statuses(self, job: str) -> list[str]:
        """Returns the status of each run in the job's history."""
        return [run["status"] for run in self.client.get(CHRONOS, f"/v1/scheduler/job/{job}/runs") or []]

    def collect_history(self) -> None:
        for job in "tick", "child":
            for entry in self.client.get(CHRONOS, f"/v1/scheduler/job/{job}/runs") or []:
                self.history[entry["id"]] = entry

    def _watch_ticks(self) -> None:
        self.progress["job"] += [now()] * (len(self.runs("tick")) - len(self.progress["job"]))

    # The writer

    def set_writing(self, writing: bool) -> None:
        """Starts or stops the writer, and waits for its requests in flight."""
        with self._write_locks["marathon"], self._write_locks["chronos"]:
            self._writing = writing

    def _write(self, scheduler: str) -> None:
        with self._write_locks[scheduler]:
            if self._writing:
                self._create_definition(scheduler)

    def _create_definition(self, scheduler: str) -> None:
        name = f"w{int(now() * 1000):014}"
        if scheduler == "marathon":
            definition = MARATHON, f"/v2/apps/{name}"
            status, _ = self.client.call(*definition, "PUT", {"id": f"/{name}", "cmd": "true", "instances": 0})
        else:
            definition = CHRONOS, f"/v1/scheduler/job/{name}"
            job = {"name": name, "command": "true", "schedule": "@yearly", "disabled": True}
            status, _ = self.client.call(CHRONOS, "/v1/scheduler/iso8601", "POST", job)
        if not 200 <= status < 300:
            return
        self.created.add(definition)
        self.progress[scheduler].append(now())
        own = sorted(it for it in self.created.copy() if it[0] == definition[0])
        if len(own) > MAX_DEFINITIONS:
            self._verify_and_delete(own[0])

    def _verify_and_delete(self, definition: Definition) -> None:
        self.created.remove(definition)
        if self.client.call(*definition)[0] in (400, 404):
            self.lost.append(definition)
        elif 200 <= self.client.call(*definition, "DELETE")[0] < 300:
            self.deleted.add(definition)

    def check_pauses(self, since: float, limit: int, kinds: Sequence[str] = ("marathon", "chronos", "job")) -> float:
        """Checks that writes and job runs never paused for longer than `limit`. Returns the longest pause of writes."""
        longest = {}
        for kind in kinds:
            times = [since, *(it for it in self.progress[kind] if it > since), now()]
            longest[kind] = round(max(later - earlier for earlier, later in pairwise(times)))
        self.report.check(max(longest.values()) <= limit, f"writes and job runs pause for at most {limit} s: {longest}")
        return max(longest["marathon"], longest["chronos"])
