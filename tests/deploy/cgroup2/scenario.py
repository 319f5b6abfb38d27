#!/usr/bin/python3 -u
"""Runs inside the guest of run.sh: tests process and Docker tasks under systemd with cgroup v2."""

import json
import os
import select
import subprocess
import sys
import time
import traceback
import urllib.request
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any, TypeVar

T = TypeVar("T")
MB = 1 << 20
ROOT = Path("/sys/fs/cgroup")
SLICE = ROOT / "tepui.slice"
FLAGS = Path("/etc/tepui-agent")
MASTER, AGENT, MARATHON = 5050, 5051, 8080
IMAGE = "tepui-test:1"
IDLE = "exec sleep 100000"
KINDS = ("process", "docker")


def sh(command: str) -> str:
    return subprocess.check_output(command, shell=True, text=True, timeout=600).strip()


def http(port: int, path: str, body: Any = None, method: str | None = None) -> Any:
    data = None if body is None else json.dumps(body).encode()
    headers = {"Content-Type": "application/json", "Accept": "application/json"}
    if token := os.environ.get("TEPUI_SECRET"):
        headers["Authorization"] = f"Bearer {token}"
    request = urllib.request.Request(f"http://127.0.0.1:{port}{path}", data, headers, method=method)
    with urllib.request.urlopen(request, timeout=120) as response:
        return json.loads(response.read() or "null")


def wait_for(what: str, condition: Callable[[], T | None]) -> T:
    deadline, error = time.monotonic() + 90, None
    while time.monotonic() < deadline:
        try:
            if result := condition():
                return result
        except OSError as caught:
            error = caught
        time.sleep(0.5)
    raise AssertionError(f"timed out waiting for {what} (last error: {error})")


def number(file: Path, key: str | None = None) -> int:
    text = file.read_text()
    return int(text if key is None else dict(line.split() for line in text.splitlines())[key])


def master_task(name: str, state: str | None = None) -> Any:
    """Returns the task if it is in this state or has ended."""
    tasks = http(MASTER, "/api/v1", {"type": "GET_TASKS"})["get_tasks"]
    found = [it for it in tasks.get("tasks", []) if it["state"] == state] + tasks.get("completed_tasks", [])
    return next((it for it in found if it["name"] == name), None)


class Task:
    """A running task, found by the variable MARK in its environment."""

    def __init__(self, name: str) -> None:
        self.name = name
        task = wait_for(f"{name} to start", lambda: master_task(name, "TASK_RUNNING"))
        assert task["state"] == "TASK_RUNNING", task["statuses"]
        self.id = task["task_id"]["value"]
        self.process = wait_for(f"the process of {name}", self.find_process)
        self.cgroup = ROOT / (self.process / "cgroup").read_text().strip().removeprefix("0::/")

    def find_process(self) -> Path | None:
        for process in sorted(Path("/proc").glob("[0-9]*"), key=lambda it: int(it.name)):
            with suppress(OSError):
                if f"MARK={self.name}".encode() in (process / "environ").read_bytes().split(b"\0"):
                    return process
        return None

    def exec(self, command: str) -> str:
        return subprocess.check_output(["tepui", "exec", self.id, "--", "sh", "-c", command], text=True, timeout=300)

    def limits(self) -> tuple[int, ...]:
        return tuple(number(self.cgroup / it) for it in ("cpu.weight", "memory.low", "memory.max"))

    def statistics(self) -> Any:
        return next((it["statistics"] for it in http(AGENT, "/monitor/statistics") if it["executor_id"] == self.id), None)

    def expect_oom(self) -> None:
        task = wait_for(f"the end of {self.name}", lambda: master_task(self.name))
        status = task["statuses"][-1]
        assert (status["state"], status.get("reason")) == ("TASK_FAILED", "REASON_CONTAINER_LIMITATION_MEMORY"), status


def launch(name: str, kind: str, cmd: str = IDLE, cpus: float = 0.5, **fields: Any) -> Task:
    app = {"id": name, "cmd": cmd, "cpus": cpus, "mem": 64, "env": {"MARK": name}, "backoffSeconds": 3600, **fields}
    app["maxLaunchDelaySeconds"] = 3600
    if kind != "process":
        volume = {"hostPath": "/srv", "containerPath": "/srv", "mode": "RO"}
        app["container"] = {"type": kind.upper(), "docker": {"image": IMAGE}, "volumes": [volume]}
    http(MARATHON, "/v2/apps", app)
    return Task(name)


def after(signal: str, command: str) -> str:
    """Returns a command that first waits until the file /srv/SIGNAL exists."""
    return f"until [ -e /srv/{signal} ]; do sleep 1; done; {command}"


def delete_all() -> None:
    for kind, items in (("apps", http(MARATHON, "/v2/apps")["apps"]), ("pods", http(MARATHON, "/v2/pods"))):
        for item in items:
            http(MARATHON, f"/v2/{kind}{item['id']}?force=true", method="DELETE")
    wait_for("an empty slice", lambda: [it.name for it in SLICE.iterdir() if it.is_dir()] == ["controllers"])
    wait_for("the removal of all containers", lambda: not sh("docker ps -aq"))
    wait_for("an unprotected slice", lambda: number(SLICE / "memory.low") == 0)


def test_tasks_in_the_old_place() -> None:
    """An explicit root is where older releases put tasks. They stay there, managed, once the slice is used."""
    override = Path("/run/systemd/system/tepui-agent.service.d/old.conf")
    override.parent.mkdir()
    old = "[Service]\nType=simple\nExecStart=\nExecStart=/opt/old/tepui-agent\n"
    is_old_release = Path("/opt/old").exists()
    override.write_text(old if is_old_release else "[Service]\nEnvironment=TEPUI_CGROUPS_ROOT=tepui\n")
    sh("systemctl daemon-reload && systemctl start tepui-agent")
    process = launch("old-process", "process", after("old", "exec tail /dev/zero"), resourceLimits={"mem": 96})
    docker = launch("old-docker", "docker")
    assert process.cgroup.parent.parent == ROOT / "tepui", process.cgroup
    assert docker.cgroup.parent == ROOT / "system.slice", docker.cgroup
    if not is_old_release:
        wait_for("protected parents", lambda: number(ROOT / "tepui/memory.low") == 64 * MB)
    override.unlink()
    sh("systemctl daemon-reload && systemctl restart tepui-agent")
    assert launch("new-process", "process").cgroup.parent == SLICE
    assert process.limits() == (20, 64 * MB, 96 * MB), process.limits()
    assert [number(it / "memory.low") for it in process.cgroup.parents[:2]] == [64 * MB] * 2
    # The command is in the task's cgroup, which it sees as the root.
    assert process.exec("cat /proc/self/cgroup /sys/fs/cgroup/memory.max").split() == ["0::/", str(96 * MB)]
    assert process.statistics()["mem_limit_bytes"] == 96 * MB
    assert docker.statistics()["mem_rss_bytes"] > 0
    Path("/srv/old").touch()
    process.expect_oom()
    delete_all()
    wait_for("the removal of the old root", lambda: not (ROOT / "tepui").exists())


def test_limits_survive_systemd(driver: str) -> None:
    """Placement, limits, statistics and exec, before and after everything that systemd may do to the agent."""
    tasks = [launch(f"idle-{kind}-{driver}", kind, cpus=1) for kind in KINDS]
    tasks += [launch(f"burst-{kind}-{driver}", kind, resourceLimits={"mem": 128, "cpus": 0.75}) for kind in KINDS]
    wait_for("a protected slice", lambda: sh("systemctl show -P MemoryLow tepui.slice") == str(256 * MB))

    def check_cgroups() -> None:
        assert [it.cgroup.parent for it in tasks] == [SLICE] * 4, [it.cgroup for it in tasks]
        limits = [it.limits() for it in tasks]
        assert limits == [(39, 64 * MB, 64 * MB)] * 2 + [(20, 64 * MB, 128 * MB)] * 2, limits
        assert [(it.cgroup / "cpu.max").read_text() for it in tasks[2:]] == ["75000 100000\n"] * 2
        assert number(SLICE / "memory.low") == 256 * MB
        assert all(it.process.exists() for it in tasks)

    check_cgroups()
    assert tasks[1].cgroup.name.endswith(".scope") == (driver == "systemd")
    for command in ("restart tepui-agent", "daemon-reload", "stop tepui-agent", "daemon-reload", "daemon-reexec"):
        sh(f"systemctl {command}")
        # systemd applies the settings of units in the background, before it starts another unit in their slice.
        sh("systemd-run --quiet --wait --slice=tepui.slice true")
        check_cgroups()
    sh("systemctl start tepui-agent")
    for task in tasks[:2]:
        statistics = wait_for("statistics", task.statistics)
        assert statistics["mem_limit_bytes"] == 64 * MB and statistics["mem_rss_bytes"] > 0, statistics
        assert statistics["processes"] == 1, statistics
        assert statistics["cpus_user_time_secs"] + statistics["cpus_system_time_secs"] > 0, statistics
        assert b"NOTIFY_SOCKET" not in (task.process / "environ").read_bytes()
        output = task.exec("env; cat /proc/self/cgroup")
        # A Docker container's cgroup is the root of its cgroup namespace.
        assert output.endswith((f"/{task.cgroup.name}\n", "0::/\n")) and "NOTIFY_SOCKET" not in output, output
    check_cgroups()


def test_cpu_competition(driver: str) -> None:
    """Busy tasks share the CPU by their requests. The weight of idle tasks benefits neither kind."""
    requests = [("process", 0.25), ("docker", 0.5), ("process", 1), ("docker", 2)]
    busy = after(f"cpu-{driver}", "while :; do :; done")
    launch(f"cpu-idle-{driver}", "process", cpus=4)
    tasks = [launch(f"cpu-{i}-{driver}", kind, busy, cpus) for i, (kind, cpus) in enumerate(requests)]

    def usage(since: list[int]) -> list[int]:
        return [number(task.cgroup / "cpu.stat", "usage_usec") - it for task, it in zip(tasks, since, strict=True)]

    Path(f"/srv/cpu-{driver}").touch()
    start = usage([0] * 4)
    wait_for("all tasks to be busy", lambda: min(usage(start)) > 50_000)
    start = usage([0] * 4)
    wait_for("three seconds of CPU time", lambda: sum(usage(start)) > 3_000_000)
    used = usage(start)
    shares = [round(it / sum(used) * 3.75, 2) for it in used]
    print(f"    requested {[it for _, it in requests]}, received {shares}")
    assert all(0.75 < share / cpus < 1.33 for share, (_, cpus) in zip(shares, requests, strict=True))


def test_out_of_memory(driver: str) -> None:
    hog = after(f"oom-{driver}", "exec tail /dev/zero")
    tasks = [launch(f"oom-{i}-{kind}-{driver}", kind, hog) for i, kind in enumerate(["process"] + ["docker"] * 4)]
    Path(f"/srv/oom-{driver}").touch()
    for task in tasks:
        task.expect_oom()


def test_memory_protection(driver: str) -> None:
    """Under memory pressure, a task keeps the page cache within its request and loses the rest."""
    # In a guest that is full of earlier tests' cache, reclaim would start before these caches are full.
    sh("sync && echo 1 >/proc/sys/vm/drop_caches")
    tasks = []
    for kind, size in (("process", 40), ("docker", 40), ("process", 200)):
        name = f"cache-{kind}-{size}-{driver}"
        sh(f"truncate -s {size}M /srv/{name}")
        task = launch(name, kind, f"cat /srv/{name} >/dev/null; {IDLE}", resourceLimits={"mem": 256})
        tasks.append(task)
    caches = [it.cgroup / "memory.stat" for it in tasks]
    wait_for("full caches", lambda: sum(number(it, "file") for it in caches) >= 280 * MB)
    wait_for("a protected slice", lambda: number(SLICE / "memory.low") == 192 * MB)
    sh("truncate -s 2G /srv/pressure && cat /srv/pressure >/dev/null && rm /srv/pressure")
    cached = [number(it, "file") // MB for it in caches]
    print(f"    cached [40, 40, 200] MB with requests of 64 MB, kept {cached}")
    assert min(cached) >= 36 and cached[2] < 160


def test_pod(driver: str) -> None:
    names = [f"pod-{kind}-{driver}" for kind in KINDS]
    containers: list[dict[str, Any]] = [
        {"name": it, "resources": {"cpus": 0.5, "mem": 48}, "exec": {"command": {"shell": IDLE}}, "environment": {"MARK": it}}
        for it in names
    ]
    containers[1]["image"] = {"kind": "DOCKER", "id": IMAGE}
    http(MARATHON, "/v2/pods", {"id": f"/pod-{driver}", "containers": containers, "networks": [{"mode": "container/bridge"}]})
    tasks = [Task(it) for it in names]
    assert [(it.cgroup.parent, it.limits()) for it in tasks] == [(SLICE, (20, 48 * MB, 48 * MB))] * 2
    assert len({(it.process / "ns/net").readlink() for it in tasks}) == 1
    # The task's container and the pause container.
    parents = sh("docker inspect -f '{{.HostConfig.CgroupParent}}' $(docker ps -q)").split()
    assert [it.lstrip("/") for it in parents] == ["tepui.slice"] * 2, parents


def test_native_image() -> None:
    """Limits, devices, exec and a restart of the agent, for an image that runs without the engine."""
    sh(f"mkdir /srv/images && docker save -o /srv/images/{IMAGE}.tar {IMAGE}")
    (FLAGS / "image_runtime").write_text("native")
    (FLAGS / "docker_registry").write_text("/srv/images")
    sh("systemctl restart tepui-agent")
    task = launch("native", "mesos", after("native", "exec tail /dev/zero"), user="root")
    assert not sh("docker ps -q")
    sh("systemctl daemon-reload && systemctl restart tepui-agent")
    assert (task.cgroup.parent, task.limits()) == (SLICE, (20, 64 * MB, 64 * MB)), task.limits()
    assert wait_for("statistics", task.statistics)["mem_rss_bytes"] > 0
    assert task.exec("test ! -e /payload && cat /sys/fs/cgroup/memory.max").split() == [str(64 * MB)]
    assert task.exec("mknod /dev/disk b 259 0 && head -c 1 /dev/disk || echo refused").split() == ["refused"]
    Path("/srv/native").touch()
    task.expect_oom()


def test_gpus() -> None:
    """With and without an image, a task opens its own GPU and no other. Opening a fake one fails with ENXIO."""
    sh("/payload/fake-gpus.sh /payload/libfake_nvml.so ''")
    (FLAGS / "manage_gpus").write_text("true")
    sh("systemctl restart tepui-agent")
    script = 'for n in 0 1; do cat /dev/nvidia$n 2>&1 | grep -q "No such device" && echo $n; done; true'
    first = launch("gpu-image", "mesos", gpus=1, user="root")
    second = launch("gpu-process", "process", gpus=1, user="nobody")
    others = [launch(f"no-gpu-{user}", "process", user=user) for user in ("root", "nobody")]
    sh("systemctl daemon-reload && systemctl restart tepui-agent")
    wait_for("the agent", lambda: subprocess.call(["tepui", "exec", first.id, "--", "true"]) == 0)
    opened = [task.exec(script).split() for task in (first, second, *others)]
    assert opened == [["0"], ["1"], [], []], opened


def test_cores() -> None:
    """A reserved core is taken from running tasks of both kinds, and returned to them."""
    Path("/sys/devices/system/cpu/cpu1/online").write_text("1")
    (FLAGS / "pin_cores").write_text("true")
    start_docker("systemd")
    sh("systemctl restart tepui-agent")
    others = [launch(f"beside-{kind}", kind) for kind in KINDS]
    solver = launch("solver", "process", cpus=1, cores=1)

    def cpus(tasks: list[Task]) -> list[str]:
        return [(task.cgroup / "cpuset.cpus.effective").read_text().strip() for task in tasks]

    sh("systemctl daemon-reload && systemctl restart tepui-agent")
    assert cpus([solver, *others]) == ["1", "0", "0"], cpus([solver, *others])
    http(MARATHON, "/v2/apps/solver?force=true", method="DELETE")
    wait_for("the core's return", lambda: cpus(others) == ["0-1", "0-1"])


def enable_teams() -> None:
    """Gives the servers accounts and turns teams on. All later requests are an operator's."""
    accounts = "".join(f"{name} secret-of-{name}\n" for name in ("ops", "agent", "marathon"))
    secrets = Path("/etc/tepui")
    secrets.mkdir(exist_ok=True)
    files = {"accounts": accounts, "agent": "agent secret-of-agent", "marathon": "secret-of-marathon", "keys": "ab" * 32}
    for name, content in files.items():
        (secrets / name).touch(0o600)
        (secrets / name).write_text(content)
    settings = {
        "master": {"credentials": secrets / "accounts", "operators": "ops", "encryption_key_file": secrets / "keys"},
        "agent": {"credential": secrets / "agent", "confine_team_images": "true"},
        "marathon": {"mesos_authentication_principal": "marathon", "mesos_authentication_secret_file": secrets / "marathon"},
    }
    for server, flags in settings.items():
        lines = [f"TEPUI_{name.upper()}={value}\n" for name, value in flags.items()]
        Path(f"/etc/default/tepui-{server}").write_text("".join(lines))
    sh("systemctl restart tepui-master tepui-agent tepui-marathon")
    tepui = "TEPUI_PRINCIPAL=ops TEPUI_SECRET=secret-of-ops tepui"
    wait_for("the scheduler and the agent", lambda: subprocess.call(f"{tepui} service list && {tepui} run -- true", shell=True) == 0)
    sh(f"{tepui} auth enable --force && {tepui} team create shop")
    os.environ["TEPUI_SECRET"] = sh(f"{tepui} token create guest --level operator")


def test_user_namespace() -> None:
    """A team's image starts as root, takes its volume, and serves it as an account of its own, within its limits."""
    enable_teams()
    volumes = [
        {"containerPath": "data", "mode": "RW", "persistent": {"size": 8}},
        {"containerPath": "/www", "hostPath": "data", "mode": "RW"},
    ]
    app = {
        "id": "/shop/web",
        "cmd": "chown 1:1 /www && su daemon -c 'id -u >/www/index.html && httpd -p 8000 -h /www' && exec sleep 100000",
        "cpus": 0.5,
        "mem": 64,
        "env": {"MARK": "web.shop"},
        "container": {"docker": {"image": IMAGE}, "volumes": volumes},
    }
    wait_for("the team's service", lambda: http(MARATHON, "/v2/apps", app))
    task = Task("web.shop")
    assert not sh("docker ps -q")
    assert task.process.stat().st_uid == json.loads(sh("tepui --json team show shop"))["uid"]
    sh("systemctl restart tepui-agent")
    assert (task.cgroup.parent, task.limits()) == (SLICE, (20, 64 * MB, 64 * MB)), task.limits()
    wait_for("the agent", lambda: subprocess.call(["tepui", "exec", task.id, "--", "true"]) == 0)
    output = task.exec("until wget -qO- http://127.0.0.1:8000/; do sleep 1; done; id -u; cat /sys/fs/cgroup/memory.max")
    assert output.split() == ["1", "0", str(64 * MB)], output
    assert not list(Path("/var/lib/tepui/agent/images/layers").glob("*.*")), "the layers were copied"


def test_backup_freezes_a_task() -> None:
    """The last pass of a volume's backup freezes the task's cgroup, and thaws it."""
    sh("install -d -o tepui-master /var/lib/tepui/master/archive && tepui archive set /var/lib/tepui/master/archive --yes")
    app = {
        "id": "/shop/counter",
        "cmd": "while :; do echo tick >>data/ticks; sleep 1; done",
        "cpus": 0.5,
        "mem": 64,
        "env": {"MARK": "counter.shop"},
        "container": {"type": "MESOS", "volumes": [{"containerPath": "data", "mode": "RW", "persistent": {"size": 8}}]},
    }
    http(MARATHON, "/v2/apps", app)
    task = Task("counter.shop")
    with (task.cgroup / "cgroup.events").open() as events:
        assert "frozen 0" in events.read()
        changes = select.poll()
        changes.register(events, select.POLLPRI)
        assert not changes.poll(0)
        sh("tepui volume backup shop/counter")
        assert changes.poll(0), "the cgroup was never frozen"
    assert (task.cgroup / "cgroup.events").read_text() == "populated 1\nfrozen 0\n"
    ticks = task.exec("cat data/ticks")
    wait_for("the task to go on", lambda: task.exec("cat data/ticks") != ticks)


def start_docker(driver: str) -> None:
    # No task needs NAT, and iptables is slow in an emulator.
    settings = {"exec-opts": [f"native.cgroupdriver={driver}"], "iptables": False, "ip6tables": False}
    Path("/etc/docker").mkdir(exist_ok=True)
    Path("/etc/docker/daemon.json").write_text(json.dumps(settings))
    sh("systemctl restart docker")


def run(test: Callable[..., None], *arguments: str) -> bool:
    """Runs a test and removes its tasks. A failure does not stop the other tests, because a boot is slow."""
    print(f"[{time.monotonic():4.0f} s] {test.__name__}", *arguments)
    try:
        test(*arguments)
        return True
    except (AssertionError, OSError, LookupError, subprocess.SubprocessError):
        traceback.print_exc(file=sys.stdout)
        print(sh("journalctl --no-pager -n 20 -u tepui-agent -u docker; systemd-cgls --no-pager /tepui.slice || true"))
        return False
    finally:
        sh("systemctl start tepui-agent")
        delete_all()


def main() -> None:
    print(sh("uname -r; systemctl --version | head -n 1; dockerd --version; runc --version | head -n 1"))
    FLAGS.mkdir(exist_ok=True)
    (FLAGS / "resources").write_text("cpus:16;mem:1024")
    Path("/etc/default/tepui-marathon").write_text("TEPUI_ENABLE_FEATURES=gpu_resources\n")
    sh("systemctl daemon-reload && systemctl start dbus tepui-master tepui-marathon")
    start_docker("systemd")
    sh("/payload/test-image.sh")
    wait_for("Marathon", lambda: http(MARATHON, "/v2/leader"))
    results = [run(test_tasks_in_the_old_place)]
    for driver in ("systemd", "cgroupfs"):
        if driver != "systemd":
            start_docker(driver)
        tests = (test_limits_survive_systemd, test_out_of_memory, test_cpu_competition, test_pod, test_memory_protection)
        results += [run(it, driver) for it in tests]
    results += [run(test) for test in (test_native_image, test_gpus, test_cores, test_user_namespace, test_backup_freezes_a_task)]
    print("all checks passed" if all(results) else f"{results.count(False)} of {len(results)} tests failed")


if __name__ == "__main__":
    try:
        main()
    except (AssertionError, OSError, LookupError, subprocess.SubprocessError):
        traceback.print_exc(file=sys.stdout)
        print(sh("journalctl --no-pager -n 40"))
    # The guest powers off as soon as this process exits.
    sh("stty -F /dev/ttyS0 drain sane")
