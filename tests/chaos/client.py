"""The scenario's view of the cluster: the HTTP APIs and the `tepui` command."""

import http.client
import json
import subprocess
from typing import Any

from .network import HOST, IP, MASTER_LIST, MASTERS, SCHEDULERS, Network
from .report import Report
from .security import Security
from .stack import CONSUL_PORT
from .system import now, sleep, tepui

MASTER, MARATHON, CHRONOS, AUTOSCALER = 5050, 8080, 4400, 4500

# The status and the body, which is decoded if it is JSON. Without a response, 0 and the name of the error.
Response = tuple[int, Any]


def request(
    address: str,
    port: int,
    path: str,
    method: str = "GET",
    body: object = None,
    timeout: float = 4,
    security: Security | None = None,
) -> Response:
    headers = {"Content-Type": "application/json"}
    connection = http.client.HTTPConnection(address, port, timeout=timeout)
    if security:
        headers["Authorization"] = security.authorization
        connection = http.client.HTTPSConnection(address, port, timeout=timeout, context=security.context)
    try:
        connection.request(method, path, None if body is None else json.dumps(body), headers)
        response = connection.getresponse()
        text = response.read().decode(errors="replace")
        return response.status, json.loads(text) if text[:1] in ("{", "[") else text
    except (OSError, ValueError, http.client.HTTPException) as error:
        return 0, type(error).__name__
    finally:
        connection.close()


def consul_addresses() -> set[str]:
    """Returns the healthy instances of /web in Consul, as ADDRESS:PORT."""
    status, body = request(IP["consul"], CONSUL_PORT, "/v1/health/service/web?passing")
    return {f"{it['Service']['Address']}:{it['Service']['Port']}" for it in body} if status == 200 else set()


class Client:
    def __init__(self, network: Network, report: Report, security: Security | None) -> None:
        self.network = network
        self.report = report
        self.security = security
        self._last_answered: dict[int, str] = {}

    # Masters

    def ask_master(self, host: str, path: str) -> Response:
        return request(IP[host], MASTER, path, security=self.security)

    def leader(self) -> str:
        deadline = now() + 60
        while now() < deadline:
            for host in self.network.reachable(MASTERS):
                status, body = self.ask_master(host, "/metrics/snapshot")
                if status == 200 and body.get("master/elected"):
                    return host
            sleep(0.5)
        raise RuntimeError("no master leads")

    def followers(self) -> list[str]:
        leader = self.leader()
        return [host for host in MASTERS if host != leader]

    def active_agents(self) -> dict[str, str]:
        """Returns the IDs of the active agents by host."""
        status, body = self.ask_master(self.leader(), "/slaves")
        return {HOST[it["hostname"]]: it["id"] for it in body["slaves"] if it["active"]} if status == 200 else {}

    # Schedulers

    def call(self, port: int, path: str, method: str = "GET", body: object = None) -> Response:
        """Asks the scheduler process that answered last, and then the other one."""
        response: Response = 0, "no scheduler is reachable"
        for host in sorted(self.network.reachable(SCHEDULERS), key=lambda it: it != self._last_answered.get(port)):
            response = request(IP[host], port, path, method, body, security=self.security)
            if 0 < response[0] < 500:
                self._last_answered[port] = host
                break
        return response

    def get(self, port: int, path: str) -> Any:
        status, body = self.call(port, path)
        return body if status == 200 else None

    def must(self, port: int, path: str, method: str = "GET", body: object = None) -> Any:
        """Repeats a call for up to a minute until it succeeds."""
        deadline = now() + 60
        while True:
            status, result = self.call(port, path, method, body)
            if 200 <= status < 300:
                return result
            if now() > deadline:
                raise RuntimeError(f"{method} {path}: {status} {result}")
            sleep(0.5)

    def leading(self, scheduler: str) -> str:
        """Returns the host of the leading marathon, chronos or autoscaler."""
        if scheduler == "autoscaler":
            for _ in range(60):
                for host in self.network.reachable(SCHEDULERS):
                    if "\ntepui_autoscaler_leader 1" in request(IP[host], AUTOSCALER, "/metrics")[1]:
                        return host
                sleep(0.5)
            raise RuntimeError("no autoscaler leads")
        port, path = (MARATHON, "/v2/leader") if scheduler == "marathon" else (CHRONOS, "/v1/scheduler/leader")
        return HOST[self.must(port, path)["leader"].split(":")[0]]

    def _healthy_tasks(self, app: str) -> list[Any]:
        body = (self.get(MARATHON, f"/v2/apps/{app}") or {}).get("app", {})
        return [
            task
            for task in body.get("tasks", [])
            if task["state"] == "TASK_RUNNING"
            and (not body.get("healthChecks") or any(it["alive"] for it in task.get("healthCheckResults", [])))
        ]

    def tasks(self, app: str = "web") -> dict[str, str]:
        """Returns the hosts of the running, healthy tasks by task ID, as the scheduler reports them."""
        return {task["id"]: HOST[task["host"]] for task in self._healthy_tasks(app)}

    def addresses(self, app: str = "web") -> set[str]:
        return {f"{task['host']}:{task['ports'][0]}" for task in self._healthy_tasks(app)}

    def is_replicated(self, without: str = "") -> bool:
        """Returns whether /web has its three healthy instances, not counting those on one host."""
        return sum(host != without for host in self.tasks().values()) >= 3

    def is_deployed(self) -> bool:
        return bool(self.get(MARATHON, "/v2/deployments") == [])

    def is_deployed_without(self, cut_off: str) -> bool:
        """Asks the other scheduler, because one that knows no leader answers reads from its last view."""
        host = next(it for it in SCHEDULERS if it != cut_off)
        return request(IP[host], MARATHON, "/v2/deployments", security=self.security) == (200, [])

    # The command line

    def cli(self, *args: str, account: str = "operator", check: bool = False) -> str:
        """Runs `tepui`, and returns its output, which also goes to the timeline."""
        flags = self.security.flags(account) if self.security else []
        result = subprocess.run(
            [tepui(), *flags, *args],
            env={"HOME": str(self.report.logs), "TEPUI_MASTER": MASTER_LIST},
            stdin=subprocess.DEVNULL,
            text=True,
            capture_output=True,
            timeout=90,
            check=False,
        )
        output = result.stdout + result.stderr
        self.report.note(f"$ tepui {' '.join(args)}\n{output}")
        if check and result.returncode:
            raise RuntimeError(f"tepui {' '.join(args)}: {output}")
        return output

    def alerts(self) -> str:
        """Returns the part of `tepui status` below the summary."""
        return self.cli("status").partition("\n\n")[2]
