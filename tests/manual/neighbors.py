"""A team's deployer runs the project of docs/run/compose.md, while another team exhausts each shared pool in turn."""

import json
import shlex
from collections.abc import Callable, Iterable
from contextlib import ExitStack
from dataclasses import dataclass
from typing import Any

from rig.commands import CommandError
from rig.hosts import Host
from rig.traffic import requesting
from rig.waiting import wait_until

from manual import application
from manual.session import ExampleError
from manual.setting import Setting
from manual.workloads import delete_jobs, delete_services

DIRECTORY = "/root/neighbors"
HOST = "blog.shop.example.com"
CLUSTER_CA = "/etc/tepui/ca.pem"
EVENT_STREAM = "-H 'Accept: text/event-stream'"
# The options of curl that give each request of a batch its own connection.
OWN_CONNECTIONS = "--http1.1 --parallel-immediate"
PAGE = b"Hello from v2\n"
# A pool that is taken in large pieces counts as exhausted from this part of the share on.
NEARLY_ALL = 0.8
MAX_SERVICES = 60
PID_MAX = "/proc/sys/kernel/pid_max"


@dataclass(frozen=True)
class Deployer:
    host: Host
    all_hosts: list[Host]
    team: str
    token: str

    @staticmethod
    def of_new_team(hosts: list[Host], team: str, options: str) -> Deployer:
        host = hosts[0]
        host.run(f"tepui team create {team} {options} --hosts '*.{team}.example.com'")
        return Deployer(host, hosts, team, host.run(f"tepui token create {team}/ci"))

    def run(self, script: str, stdin: str = "") -> str:
        return self.host.run(f"cd {DIRECTORY}; export TEPUI_SECRET={shlex.quote(self.token)}; {script}", stdin)

    def apply(self, name: str, **fields: Any) -> None:
        service = {"id": f"/{self.team}/{name}", "cmd": "sleep 3000", "cpus": 0.01, "mem": 16, "portDefinitions": []}
        self.run("cat >service.json; tepui service apply -f service.json", json.dumps(service | fields))

    def wait_for_share(self, pool: str) -> None:
        def is_used_up() -> bool:
            # As the operator, because the team may have no request left.
            shares = json.loads(self.host.run(f"tepui --json team show {self.team}"))["shares"]
            return any(share["pool"] == pool and share["used"] >= NEARLY_ALL * share["limit"] for share in shares)

        wait_until(f"{self.team} has its share of {pool}", is_used_up)

    def keep_running(self, cleanup: ExitStack, unit: str, script: str) -> None:
        self.run(f"cat >{unit}.sh", script)
        self.run(f"systemd-run --collect --unit {unit} sh {DIRECTORY}/{unit}.sh")
        cleanup.callback(self.run, f"systemctl stop {unit}")

    def curl(self, path: str, options: str = "") -> str:
        """Returns the command for a request to the masters."""
        login = f"--location-trusted --cacert {CLUSTER_CA} -u ci:{self.token}"
        return f"curl -s {login} {options} 'https://{self.host.address}:5050{path}'"

    def subscription(self, **fields: str) -> str:
        """Returns the options of curl that subscribe a framework of the team."""
        framework = {"user": "", "role": self.team} | fields
        return "--json " + shlex.quote(json.dumps({"type": "SUBSCRIBE", "subscribe": {"framework_info": framework}}))

    def keep_open(self, cleanup: ExitStack, count: int, path: str, options: str = "") -> None:
        """Keeps this many requests open, in batches of 100 that start again when they have ended."""
        # By default a batch shares one HTTP/2 connection, since hundreds of handshakes time out on a busy host.
        request = self.curl(f"{path}#[1-100]", f"--parallel --parallel-max 100 {options}")
        script = f"for i in $(seq {count // 100}); do while sleep 1; do {request} >/dev/null; done & done; wait"
        self.keep_running(cleanup, "requests", script)

    def wait_for_tasks(self, count: int) -> None:
        running = "tepui task list -q --where state=running"
        wait_until(f"{self.team} has {count} tasks", lambda: len(self.run(running).split()) == count)

    def wait_for_end(self, name: str, reason: str) -> None:
        def is_stopped() -> bool:
            tasks = json.loads(self.run(f"tepui --json task list --all --where service=/{self.team}/{name}"))
            return any(reason in (task.get("message") or "").lower() for task in tasks)

        wait_until(f"{name} is stopped for its {reason}", is_stopped)


def until_refused(attempt: Callable[[int], object], numbers: Iterable[int]) -> None:
    try:
        for number in numbers:
            attempt(number)
    except CommandError as error:
        if "its share is" in str(error):
            return
        raise
    raise ExampleError("nothing was refused")


def cpus(lab: Deployer, _cleanup: ExitStack) -> None:
    lab.apply("cpus", cpus=0.25, instances=40)
    lab.wait_for_tasks(4)


def memory(lab: Deployer, _cleanup: ExitStack) -> None:
    lab.apply("memory", mem=128, instances=40)
    lab.wait_for_tasks(4)


def memory_limits(lab: Deployer, _cleanup: ExitStack) -> None:
    lab.apply("greedy", cmd="head -c 1000000000 /dev/zero | tail", resourceLimits={"mem": "unlimited"})
    lab.wait_for_end("greedy", "memory")


def disk(lab: Deployer, _cleanup: ExitStack) -> None:
    # The test hosts share this machine's disk, so it only exceeds the team's limit.
    lab.apply("filler", cmd="fallocate -l 400M data; sleep 3000")
    lab.wait_for_end("filler", "disk")


def disk_requests(lab: Deployer, cleanup: ExitStack) -> None:
    lab.host.run("tepui team update lab --disk none")
    cleanup.callback(lab.host.run, "tepui team update lab --disk 200 --force")
    shares = json.loads(lab.host.run("tepui --json team show lab"))["shares"]
    [limit] = [share["limit"] for share in shares if share["pool"] == "disk_requests"]
    # Two of them fit into the share of each agent, and nearly fill it.
    lab.apply("requests", instances=9, disk=int(limit * 0.45))
    lab.wait_for_share("disk_requests")


def processes(lab: Deployer, cleanup: ExitStack) -> None:
    # The test hosts share this machine's table of processes, so their agents are shown a smaller one.
    for host in lab.all_hosts:
        host.run("echo $(($(cut -d' ' -f4 /proc/loadavg | cut -d/ -f2) + 6000)) >/run/pid_max")
        host.run(f"mount --bind /run/pid_max {PID_MAX}")
        cleanup.callback(host.run, f"umount {PID_MAX}")
    # Zombie processes count as processes, and need almost no memory.
    forks = "for (1 .. 5000) { sleep 1 until defined($child = fork); exit unless $child; sleep 1 unless $_ % 200 }"
    lab.apply("forks", cmd=f"perl -e '{forks}; sleep 3000'", cpus=0.5, mem=256)
    lab.wait_for_share("processes")


def networks(lab: Deployer, _cleanup: ExitStack) -> None:
    for number in range(8):
        network = {"mode": "container", "name": f"lab.{number}", "labels": {"tepui.automatic": "true"}}
        lab.apply(f"network{number}", networks=[network])
    lab.wait_for_share("networks")


def host_ports(lab: Deployer, _cleanup: ExitStack) -> None:
    lab.apply("ports", instances=30, portDefinitions=[{"port": 0}] * 100)
    lab.wait_for_share("host_ports")


def service_ports(lab: Deployer, _cleanup: ExitStack) -> None:
    ports = [{"port": 0}] * 1000
    until_refused(lambda number: lab.apply(f"ports{number}", instances=0, portDefinitions=ports), range(11))


def services(lab: Deployer, _cleanup: ExitStack) -> None:
    until_refused(lambda number: lab.apply(f"service{number}", instances=0), range(MAX_SERVICES))


def instances(lab: Deployer, _cleanup: ExitStack) -> None:
    until_refused(lambda count: lab.apply("many", instances=count), [99_000])


def routes(lab: Deployer, _cleanup: ExitStack) -> None:
    def add(number: int) -> None:
        names = ",".join(f"{number}-{index}.lab.example.com" for index in range(2000))
        lab.apply(f"routes{number}", instances=0, portDefinitions=[{"port": 0}], labels={"HAPROXY_0_VHOST": names})

    until_refused(add, range(11))


def service_state(lab: Deployer, cleanup: ExitStack) -> None:
    def store(number: int) -> None:
        lab.run(f"tepui secret set lab/{number}", "x" * 200_000)
        cleanup.callback(lab.run, f"tepui secret delete lab/{number}")

    until_refused(store, range(300))


def define_job_that_waits(lab: Deployer) -> None:
    job = {"name": "lab.queue", "schedule": "manual", "command": "true", "cpus": 5, "concurrent": True}
    lab.run("cat >job.json; tepui job apply -f job.json", json.dumps(job))


def queued_runs(lab: Deployer, _cleanup: ExitStack) -> None:
    define_job_that_waits(lab)
    runs = "for i in $(seq 100); do INPUT=$batch-$i tepui job run lab.queue -e INPUT || exit; done"
    until_refused(lambda batch: lab.run(f"batch={batch}; {runs}"), range(9))
    lab.wait_for_share("queued_runs")


def job_state(lab: Deployer, _cleanup: ExitStack) -> None:
    define_job_that_waits(lab)
    # Waiting runs with the same input would count as one.
    run = "INPUT=$(cat) tepui job run lab.queue -e INPUT"
    until_refused(lambda number: lab.run(run, str(number) + "x" * 90_000), range(20))


def readers(lab: Deployer, cleanup: ExitStack) -> None:
    lab.apply("quiet")
    lab.wait_for_tasks(1)
    [task] = json.loads(lab.run("tepui --json task list --where state=running"))
    # `tepui logs` would ask the agent itself, and not the masters.
    query = f"framework={task['framework']}&executor={task['id']}&stream=stderr&offset=0&wait=25"
    read = lab.curl(f"/tepui/v1/agents/{task['agent']}/tepui/v1/output?{query}")
    lab.keep_running(cleanup, "readers", f"for i in $(seq 70); do while sleep 0.5; do {read}; echo; done & done; wait")
    wait_until("a reader is refused", lambda: "its share is" in lab.run("journalctl -u readers"))


def sessions(lab: Deployer, cleanup: ExitStack) -> None:
    headers = ["Connection: upgrade", "Upgrade: websocket", "Sec-WebSocket-Version: 13", f"Sec-WebSocket-Key: {'A' * 22}=="]
    upgrade = " ".join(f"-H '{header}'" for header in headers)
    lab.keep_open(cleanup, 300, "/tepui/v1/exec", f"{OWN_CONNECTIONS} {upgrade}")
    lab.wait_for_share("sessions")


def event_streams(lab: Deployer, cleanup: ExitStack) -> None:
    lab.keep_open(cleanup, 500, "/api/v1", """--json '{"type": "SUBSCRIBE"}'""")
    lab.wait_for_share("event_streams")


def service_requests(lab: Deployer, cleanup: ExitStack) -> None:
    lab.keep_open(cleanup, 600, "/service/marathon/v2/events", EVENT_STREAM)
    lab.wait_for_share("service_requests")


def job_requests(lab: Deployer, cleanup: ExitStack) -> None:
    lab.keep_open(cleanup, 600, "/service/chronos/tepui/v1/jobs", EVENT_STREAM)
    lab.wait_for_share("job_requests")


def gateway_requests(lab: Deployer, cleanup: ExitStack) -> None:
    never_answers = "$socket = IO::Socket::INET->new(LocalPort => 7070, Listen => 1000, ReuseAddr => 1); sleep 3000"
    lab.keep_running(cleanup, "web", f"perl -MIO::Socket::INET -e '{never_answers}'")
    subscription = lab.subscription(name="slow", webui_url=f"http://{lab.host.address}:7070")
    lab.keep_running(cleanup, "framework", lab.curl("/api/v1/scheduler", subscription) + " >/dev/null")
    lab.keep_open(cleanup, 200, "/service/slow/", OWN_CONNECTIONS)
    lab.wait_for_share("gateway_requests")


def events(lab: Deployer, cleanup: ExitStack) -> None:
    # Each request registers a framework for five seconds. Its arrival and its removal are events.
    lab.keep_open(cleanup, 200, "/api/v1/scheduler", "--max-time 5 " + lab.subscription(name="brief"))
    lab.wait_for_share("events")


def addresses(lab: Deployer, _cleanup: ExitStack) -> None:
    # Each host has 5 addresses in it.
    lab.host.run("tepui network create common --subnet 10.99.0.0/24 --host_prefix 29")
    lab.host.run("tepui team update lab --networks common")
    lab.apply("addresses", instances=12, networks=[{"mode": "container", "name": "common"}])
    lab.wait_for_share("addresses")


def job_roles(lab: Deployer, _cleanup: ExitStack) -> None:
    def define(number: int) -> None:
        # It counts as 40 roles.
        role = f"lab/{number}" + "/a" * 398
        job = {"name": f"lab.role{number}", "schedule": "manual", "command": "true", "role": role}
        lab.run("cat >job.json; tepui job apply -f job.json", json.dumps(job))

    until_refused(define, range(51))


def finished_frameworks(lab: Deployer, _cleanup: ExitStack) -> None:
    lab.run("for i in $(seq 55); do tepui run --cpus 0.01 --mem 32 -- true; done")


def finished_tasks(lab: Deployer, _cleanup: ExitStack) -> None:
    array = {"count": 1000, "parallelism": 16}
    job = {"name": "lab.sweep", "schedule": "manual", "command": "true", "cpus": 0.05, "mem": 32, "disk": 8, "array": array}
    lab.run("cat >job.json; tepui job apply -f job.json; tepui job run lab.sweep --wait", json.dumps(job))
    lab.wait_for_share("finished_tasks")


POOLS = (
    cpus,
    memory,
    memory_limits,
    disk,
    disk_requests,
    processes,
    networks,
    host_ports,
    service_ports,
    services,
    instances,
    routes,
    service_state,
    queued_runs,
    job_state,
    readers,
    sessions,
    event_streams,
    service_requests,
    job_requests,
    gateway_requests,
    events,
    addresses,
    job_roles,
    finished_frameworks,
    finished_tasks,
)


def work(shop: Deployer, release: str) -> None:
    """Replaces the backends, reads logs and opens a shell."""
    shop.run(f"echo 'services: {{backend: {{environment: [NEXT={release}]}}}}' >next.yaml")
    shop.run(f"{application.APPLY} -f next.yaml")
    if "ready to accept connections" not in shop.run("tepui logs shop/blog/db 2>&1"):
        raise ExampleError("the database's log is missing")
    if shop.run("tepui exec shop/blog/db -- sh -c 'head -1 /proc/self/uid_map'").split()[:2] == ["0", "0"]:
        raise ExampleError("the database has the host's root")


def check(setting: Setting) -> None:
    first = setting.place("cluster")
    first.run(f"rm -rf {DIRECTORY}; cp -r {application.DIRECTORY} {DIRECTORY}")
    first.run(f"sed -i s/{application.HOST}/{HOST}/ {DIRECTORY}/cluster.yaml")
    # Eight networks, few services and 800 queued runs, so that a team soon reaches its share.
    small_pools = f"master.network_pool=10.255.0.0/16 marathon.max_apps={MAX_SERVICES} chronos.state_quota=1MB"
    first.run(f"tepui host settings set {small_pools} master.gateway_networks={first.address}/32; tepui host upgrade")
    shop = Deployer.of_new_team(setting.cluster.masters, "shop", "--cpus 2 --mem 2G")
    lab = Deployer.of_new_team(setting.cluster.masters, "lab", "--cpus 1 --mem 512 --disk 200")
    with ExitStack() as afterwards:
        afterwards.callback(delete_services, setting.cluster)
        shop.run(application.APPLY)
        wait_until("the page is served", lambda: first.succeeds(f"curl -fsS -H 'Host: {HOST}' {first.address} | grep v2"))
        with requesting(first.address, 80, PAGE, host=HOST) as requests:
            failed = [pool.__name__ for pool in POOLS if not survives(setting, pool, shop, lab)]
    if failed or requests.failures:
        raise ExampleError(f"{len(requests.failures)} requests failed, and these pools: {failed}")


def survives(setting: Setting, exhaust: Callable[[Deployer, ExitStack], None], shop: Deployer, lab: Deployer) -> bool:
    """Returns whether `shop` can work while `lab` has all that it can get of a pool."""
    try:
        with ExitStack() as cleanup:
            cleanup.callback(delete_jobs, setting.cluster)
            cleanup.callback(delete_services_of, lab)
            exhaust(lab, cleanup)
            work(shop, exhaust.__name__)
    except (ExampleError, CommandError, TimeoutError) as error:
        print(f"    FAILED while lab exhausts {exhaust.__name__}: {str(error)[:2000]}")
        return False
    print(f"    shop works while lab exhausts {exhaust.__name__}")
    return True


def delete_services_of(deployer: Deployer) -> None:
    """Acts as the operator, because the team's requests may not have ended yet."""
    for service in json.loads(deployer.host.run("tepui --json service list")):
        if service["id"].startswith(f"/{deployer.team}/"):
            deployer.host.run(f"tepui service delete {service['id']} --force --wait")
