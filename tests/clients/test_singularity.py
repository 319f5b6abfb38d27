"""HubSpot's Singularity, a scheduler on the v1 HTTP API that reconnects only if its subscription breaks."""

import json
import unittest
import urllib.request

from test_base import CLIENT, ZOOKEEPER_PORT, ClientTest
from test_v0 import HTTP, TIMEOUT, wait_for

PORT = 7099
URL = f"http://127.0.0.1:{PORT}/singularity"


def api(path, body=None, method=None):
    data = body and json.dumps(body).encode()
    request = urllib.request.Request(f"{URL}/api/{path}", data, {"Content-Type": "application/json"}, method=method)
    with HTTP.open(request, timeout=TIMEOUT) as response:
        return json.load(response)


class Singularity(ClientTest):
    def start_singularity(self):
        self.start_zookeeper(ZOOKEEPER_PORT)
        config = {
            "server": {
                "type": "simple",
                "applicationContextPath": "/singularity",
                "connector": {"type": "http", "bindHost": "127.0.0.1", "port": PORT},
                "requestLog": {"appenders": []},
            },
            "hostname": "127.0.0.1",
            "ui": {"title": "Singularity", "baseUrl": URL},
            "mesos": {
                "master": self.address,
                "frameworkName": "Singularity",
                "frameworkId": "Singularity",
                "frameworkFailoverTimeout": 3600,
                # By default it launches nothing on a busy machine.
                "omitOverloadedHosts": False,
            },
            "checkUsageEveryMillis": 10_000,
            "zookeeper": {"quorum": f"127.0.0.1:{ZOOKEEPER_PORT}", "zkNamespace": "singularity"},
            "zookeeperAsyncTimeout": 90_000,
        }
        java = [CLIENT / "bin/java", "-Xmx512m", "-XX:TieredStopAtLevel=1", "-jar", CLIENT / "SingularityService-shaded.jar"]
        self.start("singularity", [*java, "server", self.write("singularity.yaml", json.dumps(config))])
        wait_for("Singularity's subscription", lambda: self.framework().get("active"))
        wait_for("Singularity's API", lambda: api("requests") == [])

    def expect_instances(self, count):
        """Waits until Singularity and the master agree on the running instances, and returns them."""

        def agreed():
            tasks = {it["taskId"]["id"] for it in api("tasks/active")}
            return len(tasks) == count and tasks == self.running_tasks() and tasks

        return wait_for(f"{count} instances", agreed)

    def test_service_through_a_leader_transfer(self):
        self.start_cluster(replicated=True, accounts=False, v0=[])
        self.start_singularity()
        api("requests", {"id": "web", "requestType": "SERVICE", "instances": 1})
        resources = {"cpus": 0.1, "memoryMb": 32, "numPorts": 0}
        api("deploys", {"deploy": {"requestId": "web", "id": "1", "command": "sleep 3600", "resources": resources}})
        first = self.expect_instances(1)
        wait_for("the deploy", lambda: api("requests/request/web?useWebCache=false").get("activeDeploy"))

        self.transfer_leadership()
        wait_for("Singularity's subscription at the new leader", lambda: self.framework().get("active"))
        wait_for("the request to scale", lambda: api("requests/request/web/scale", {"instances": 2}, "PUT"))
        self.assertLess(first, self.expect_instances(2))


if __name__ == "__main__":
    unittest.main()
