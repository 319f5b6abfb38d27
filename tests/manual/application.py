"""The project of docs/run/compose.md behind HTTPS, through a release and the loss of a host. It comes last, since it ends that host."""

import time

from rig.traffic import requesting
from rig.waiting import wait_until

from manual.session import ExampleError
from manual.setting import Setting

PAGE = "docs/run/compose.md"
# The page has left its files here.
DIRECTORY = "/root/pages/docs-run-compose"
HOST = "blog.example.com"
APPLY = "tepui apply -f compose.yaml -f cluster.yaml --wait"
MAX_ERROR_SECONDS = 15
WATCH_SECONDS = 30


def check(setting: Setting) -> None:
    first = setting.place("cluster")
    first.run("tepui certificate acme letsencrypt --accept-terms")
    first.run(f"cd {DIRECTORY}; sed -i 's/{HOST}/{HOST}, https: true/' cluster.yaml; {APPLY}")
    wait_until("the page is served over HTTPS", lambda: first.succeeds(f"curl -fsS https://{HOST} | grep v2"))

    page, site = b"Hello from v2\n", setting.client_settings(HOST)
    with requesting(first.address, 443, page, site) as requests:
        # Another comment and another variable replace the proxies and the backends, and leave the page as it is.
        first.run(f"cd {DIRECTORY}; echo '# next' >>site.conf; sed -i 's/stop_grace_period: 2s/environment: [NEXT=1]/' compose.yaml; {APPLY}")
        first.run("tepui service restart blog/backend --wait")
    if requests.failures:
        raise ExampleError(f"{len(requests.failures)} requests failed in a release")

    def hosts_of(service: str) -> set[str]:
        return {task["host"] for task in setting.cluster.listed(f"service show blog/{service}")["tasks"]}

    candidates = hosts_of("backend") - hosts_of("db")
    victim = next(host for host in reversed(setting.cluster.masters) if {host.address, host.name} & candidates)
    survivor = next(host for host in setting.cluster.masters if host is not victim)
    with requesting(survivor.address, 443, page, site) as requests:
        lost_at = time.monotonic()
        victim.power_off()
        time.sleep(WATCH_SECONDS)
    seconds = max(requests.last_failure_at - lost_at, 0)
    print(f"    errors ended {seconds:.1f} s after a host lost power")
    if seconds > MAX_ERROR_SECONDS:
        raise ExampleError(f"requests failed for {seconds:.0f} s after a host lost power")
    victim.power_on()
