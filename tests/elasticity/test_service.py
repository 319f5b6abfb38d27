"""A service that scales with its request rate behind `tepui lb`, on nodes of the local provider."""

import threading
import time
import urllib.request
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPException

import harness
from harness import MASTER, SERVICES, WORK, agents, http, running, wait_for

URL = "http://127.0.0.1:10000/"
APP = {
    "id": "web",
    "cmd": "echo hello >index.html && exec busybox httpd -f -p $PORT0",
    "user": "nobody",
    "cpus": 1,
    "mem": 64,
    "portDefinitions": [{"port": 10000}],
    "labels": {"HAPROXY_GROUP": "external"},
    "healthChecks": [
        {"protocol": "MESOS_HTTP", "path": "/", "delaySeconds": 0, "intervalSeconds": 1, "maxConsecutiveFailures": 30}
    ],
    # The four youngest of five instances are on three nodes, so one has to move when only they remain.
    "killSelection": "OLDEST_FIRST",
    "autoscale": {"min": 1, "max": 5, "requestsPerSecond": 10, "stabilizationSeconds": 15},
}
AUTOSCALER = f"""
[[pools]]
name = "local"
resources = "cpus:2;mem:400"
max = 4
idle_timeout = "10s"
[pools.provider]
type = "local"
work_dir = "{WORK}/agents"
agent_flags = ["--containerizers=mesos"]
"""


class Load(threading.Thread):
    """Sends `rate` requests a second, without retries, until the rate is 0."""

    def __init__(self, rate: float) -> None:
        super().__init__(daemon=True)
        self.rate = rate
        self.outcomes: list[str] = []

    def send(self) -> None:
        try:
            with urllib.request.urlopen(URL, timeout=30) as response:
                self.outcomes.append(response.read().decode().strip())
        except (OSError, HTTPException) as error:
            self.outcomes.append(repr(error))

    def run(self) -> None:
        due = time.monotonic()
        with ThreadPoolExecutor(16) as pool:
            while rate := self.rate:
                pool.submit(self.send)
                due += 1 / rate
                time.sleep(max(0, due - time.monotonic()))

    def finish(self) -> Counter[str]:
        self.rate = 0
        self.join()
        return Counter(self.outcomes)


class Service(harness.ClusterTest):
    def wait_for_size(self, instances: int, nodes: int) -> None:
        def has_size() -> bool:
            app = http(SERVICES, "/v2/apps/web")["app"]
            counts = {app["instances"], app["tasksHealthy"], len(running())}
            return (
                counts == {instances}
                and not app["deployments"]
                and len(agents()) == len(self.autoscaler_nodes()) == nodes
            )

        wait_for(f"instances: {instances}, nodes: {nodes}", has_size)

    def test_it_follows_the_load_without_a_failed_request(self) -> None:
        self.start_autoscaler(AUTOSCALER)
        self.tepui(
            "lb", "lb", f"--master={MASTER}", f"--work_dir={WORK}/lb", "--bind=127.0.0.1", "--dont_bind_http_https"
        )
        http(SERVICES, "/v2/apps", APP)
        wait_for("the balancer routes", lambda: urllib.request.urlopen(URL, timeout=30).read())
        self.wait_for_size(instances=1, nodes=1)

        load = Load(35)
        load.start()
        self.addCleanup(load.finish)
        self.wait_for_size(instances=4, nodes=2)
        load.rate = 50
        self.wait_for_size(instances=5, nodes=3)
        at_peak = {it["id"] for it in running()}

        load.rate = 35
        self.wait_for_size(instances=4, nodes=2)
        moved = {it["id"] for it in running()} - at_peak
        load.rate = 14
        self.wait_for_size(instances=2, nodes=1)
        load.rate = 4
        self.wait_for_size(instances=1, nodes=1)

        outcomes = load.finish()
        for decision in http(SERVICES, "/tepui/v1/autoscale/web")["decisions"]:
            print(f"{decision['from']} -> {decision['to']}: {decision['text']}")
        print(
            f"{outcomes.total()} requests, {outcomes.total() - outcomes['hello']} failed; {len(moved)} instances moved"
        )
        self.assertEqual(list(outcomes), ["hello"], outcomes)
        self.assertTrue(moved, "no node was consolidated")
        self.assertEqual({it["state"] for it in harness.tasks()}, {"TASK_RUNNING", "TASK_KILLED"})


if __name__ == "__main__":
    harness.main()
