"""Starts a cluster with the README's commands on bare hosts, and takes it through docs/operate/hosts.md. tests/deploy/init.sh starts it."""

import json
import os
import re
import shutil
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from rig import CHECKOUT, HOSTS, CommandError, run, wait_until
from traffic import requesting

NETWORK = f"init-{os.getpid()}"
SERVICE = re.search(r"```yaml\n(# web.yaml.*?)```", (CHECKOUT / "README.md").read_text(), re.DOTALL)[1]
# The README's page names its instance, so the clients could not compare it.
STEADY_SERVICE = SERVICE.replace(" from $MESOS_TASK_ID", "")
PAGE, PORT = b"Hello\n", 10001
CERTIFICATE_SECONDS = 120
# A node is a file with its user data, which the test runs on a spare host.
PROVIDER = """
from pathlib import Path
from protocol import serve, user_data
NODES = Path("/var/lib/tepui/autoscaler")
serve(
    lambda request: (NODES / request["node"]).write_text(user_data(request)),
    lambda request: (NODES / request["node"]).unlink(missing_ok=True),
    lambda _: [it.name for it in NODES.iterdir()],
)
"""
POOL = """
[[pools]]
name = "big"
resources = "cpus:64;mem:1024"
max = 1
idle_timeout = "20s"
[pools.provider]
type = "command"
join = true
""" + "".join(f'{it} = ["python3", "/usr/share/tepui/autoscaler/spare.py"]\n' for it in ["create", "delete", "list"])
UNITS = "$(cd /etc/systemd/system/multi-user.target.wants && ls -d tepui-*)"
addresses, masters, commands = {}, [], {}


def container(host):
    return f"{NETWORK}-{host}"


def attempt(host, command, text=""):
    line = ["docker", "exec", "-i", "-e", "HOME=/root", container(host), "sh", "-ec", command]
    return subprocess.run(line, input=text, capture_output=True, text=True, timeout=900, check=False)


def on(host, command, text=""):
    done = attempt(host, command, text)
    if done.returncode:
        raise CommandError(f"{host}: {command} exited with {done.returncode}:\n{done.stdout[-3000:]}{done.stderr[-3000:]}")
    return done.stdout.strip()


def refused(host, command, reason):
    done = attempt(host, command)
    assert done.returncode and reason in done.stdout + done.stderr, (command, done)


def tepui(arguments, text=""):
    return on(masters[0], f"tepui {arguments}", text)


def listed(arguments):
    return json.loads(tepui(f"--json {arguments}"))


def each(function, hosts):
    with ThreadPoolExecutor() as pool:
        return list(pool.map(function, hosts))


def boot(*hosts):
    def install(host):
        run("docker", "cp", os.environ["DEB"], f"{container(host)}:/root/tepui.deb")
        run("docker", "cp", "-L", shutil.which("busybox"), f"{container(host)}:/usr/bin/busybox")
        on(host, "apt-get install -y -qq /root/tepui.deb haproxy")

    lines = run(HOSTS, "up", NETWORK, *map(container, hosts)).splitlines()
    addresses.update(zip(hosts, (line.split()[1] for line in lines), strict=True))
    each(install, hosts)


def remove_docker(host):
    on(host, "systemctl stop docker.socket docker; rm -f /run/docker.sock $(command -v dockerd)")
    # A test host's root is an overlay, which cannot hold another.
    on(host, "mkdir -p /var/lib/tepui /var/lib/docker/own; mount --bind /var/lib/docker/own /var/lib/tepui")


def voters():
    return sorted(it["address"].split(":")[0] for it in listed("master list")["masters"] if it["votes"])


def have_voters(hosts):
    return voters() == sorted(addresses[it] for it in hosts)


def instances():
    return {it["id"] for it in listed("task list") if it["state"] == "running" and it["id"].startswith("web.")}


def agent_of(host):
    return next(it for it in listed("agent list") if it["host"] == addresses[host])


def is_healthy():
    return listed("doctor")["findings"] == []


def join_command(components):
    return tepui(f"host token create {components}")


def curl(certificate, path):
    """A command that prints the status of a request to the leader with one of a host's certificates."""
    return (
        f"curl -sL -o /dev/null -w '%{{http_code}}' --cacert /etc/tepui/ca.pem --cert {certificate}.pem --key {certificate}.key "
        f"https://{addresses[masters[0]]}:5050{path}"
    )


@contextmanager
def no_request_fails():
    with requesting(addresses["edge"], PORT, PAGE) as requests:
        yield
        time.sleep(1)
    assert requests.durations and not requests.failures


def install():
    boot("m1", "m2", "m3", "edge")
    masters.extend(["m1", "m2", "m3"])
    on("m1", "mkdir /etc/tepui-agent")
    refused("m1", "tepui init", "/etc/tepui-agent is of another installation")
    refused("m1", "tepui init --flag agent.atributes=rack:r1", "did you mean --attributes?")
    on("m1", "rmdir /etc/tepui-agent; test ! -e /etc/tepui")

    began = time.monotonic()
    printed = on("m1", f"tepui init --certificate_lifetime {CERTIFICATE_SECONDS}s")
    commands.update(re.findall(r"# (\w+)\n +(tepui join .*)", printed))
    each(lambda host: on(host, commands["master"]), masters[1:])
    tepui("service apply -f - --wait", SERVICE)
    for host in masters:
        wait_until("each balancer serves the service", lambda host=host: "Hello from web" in on(host, f"curl -sS 127.0.0.1:{PORT}"))
    print(f"    three hosts serve the README's service after {time.monotonic() - began:.0f} s")
    assert have_voters(masters)
    assert all(it["encryption_key"] for it in listed("master list")["masters"])
    password = re.search(r"Password +(\w+)", printed)[1]
    console = f"curl -s -o /dev/null -w '%{{http_code}}' --cacert /etc/tepui/ca.pem https://{addresses['m2']}:5050/service/marathon/v2/apps"
    assert [on("m3", console), on("m3", f"{console} -u operator:{password}")] == ["401", "200"]
    for port in [5051, 8080, 4400]:
        assert on("m3", f"curl -s -o /dev/null -w '%{{http_code}}' --cacert /etc/tepui/ca.pem https://{addresses['m2']}:{port}/metrics") == "401"
    for port in [8080, 4400]:
        metrics = on("m3", f"curl -sSL --cacert /etc/tepui/ca.pem -u operator:{password} https://{addresses['m1']}:{port}/metrics/prometheus")
        assert float(re.search(r"^tepui_certificate_expiry_timestamp_seconds (.*)", metrics, re.MULTILINE)[1]) > time.time()
    assert on("m2", "tepui run -- echo hello") == "hello"

    refused("edge", f"{commands['agent']} --components master", "the token allows only agent")
    refused("edge", re.sub(r"\.[0-9a-f]{32}\.", f".{'0' * 32}.", commands["agent"]), "not reachable as a master of the token's cluster")
    on("edge", f"{commands['agent']} --flag agent.attributes=rack:r1")
    on("edge", commands["balancer"])
    assert on("edge", curl("/etc/tepui/host/agent", "/tepui/v1/backup")) == "403"
    on("edge", "test ! -e /etc/tepui/encryption.keys; test ! -e /etc/tepui/host/authority.json; test ! -e /etc/tepui/host/peer.pem")
    tepui("service apply -f - --wait", STEADY_SERVICE)
    wait_until("the new balancer serves the service", lambda: on("edge", f"curl -sS 127.0.0.1:{PORT}") == "Hello")
    with no_request_fails():
        before = instances()
        assert "as before" in on("m1", "tepui init")
        on("m2", commands["master"])
        assert instances() == before
    wait_until("the doctor finds nothing", is_healthy)
    # A context like one on an operator's own machine, which knows one master and the first CA.
    on("edge", "cp /etc/tepui/ca.pem /root/ca.pem")
    on("edge", f"tepui context add mine --master {addresses['m1']} --tls_ca_file /root/ca.pem --principal operator --secret_command 'echo {password}'")
    on("edge", "tepui agent list")


def outage():
    """The servers of the other hosts have started with only the first host's address."""
    run("docker", "pause", container("m1"))
    try:
        wait_until("other schedulers lead", lambda: on("m2", "tepui service list; tepui job list; echo yes"))
        assert on("m2", "tepui run -- echo hello") == "hello"
    finally:
        run("docker", "unpause", container("m1"))
    wait_until("the doctor finds nothing", is_healthy)


def certificates():
    def certificate():
        return on("edge", "cat /etc/tepui/host/lb.pem")

    with no_request_fails():
        end, seen = time.monotonic() + 60 * float(os.environ.get("MINUTES", "10")), {certificate()}
        while time.monotonic() < end:
            # Each of these makes new connections between the components.
            tepui("master transfer")
            wait_until("the scheduler is back", lambda: tepui("service list"))
            tepui("service restart web --wait")
            time.sleep(20)
            seen.add(certificate())
    assert len(seen) > 1
    wait_until("the doctor finds nothing", is_healthy)


def rotation():
    with no_request_fails():
        old = on("edge", "cat /etc/tepui/ca.pem")
        tepui("host rotate-ca")
        for host in [*masters, "edge"]:
            wait_until("the old CA is gone", lambda host=host: old not in on(host, "cat /etc/tepui/ca.pem"))
        on(masters[1], "systemctl restart tepui-master tepui-marathon tepui-agent")
        tepui("master transfer")
        wait_until("the scheduler is back", lambda: tepui("service list"))
        tepui("service restart web --wait")
    on("edge", "tepui agent list")
    wait_until("the doctor finds nothing", is_healthy)


def attribute():
    tepui("service scale web 4 --wait")
    with no_request_fails():
        before, agent = instances(), agent_of("edge")["id"]
        tepui(f"agent set {agent} --attribute rack=r2")
        assert agent_of("edge")["attributes"] == {"rack": "r2"}
        refused("edge", "tepui-agent --check --port=0 --reconfiguration_policy=equal --attributes=rack:r3", "attributes changed")
        on("edge", "echo rack:r3 >/etc/tepui-agent/attributes; systemctl restart tepui-agent")
        wait_until("the flag applies", lambda: agent_of("edge")["attributes"] == {"rack": "r3"})
        assert (instances(), agent_of("edge")["id"]) == (before, agent)


def autoscaler():
    def user_data():
        return on("m1", "cat /var/lib/tepui/autoscaler/big-*")

    def nodes():
        return [it["name"] for it in listed("host list") if it["name"].startswith("big-")]

    boot("spare")
    manual = (CHECKOUT / "docs/operate/autoscaler.md").read_text().split("## Nodes that join by token")[1].split("\n## ")[0]
    on("m1", "cat >/usr/share/tepui/autoscaler/spare.py", PROVIDER)
    on("m1", "install -D -m 644 /dev/stdin /etc/tepui/autoscaler/autoscaler.toml", POOL)
    for command in re.findall(r"^\$ (.*)", manual, re.MULTILINE):
        on("m1", command)
    # The second node has the address of the first.
    for _ in range(2):
        with ThreadPoolExecutor() as pool:
            task = pool.submit(tepui, "run --cpus 64 -- hostname")
            wait_until("a node is requested", user_data)
            script = user_data()
            on("spare", script)
            assert len(nodes()) == 1
            assert task.result() == container("spare")
        wait_until("the idle node loses its identity", lambda: not nodes() and on("spare", "test ! -e /etc/tepui/host && echo yes"))
        refused("spare", script, "token: it is unknown, expired or revoked")
        wait_until("its agent is gone", lambda: all(it["host"] != addresses["spare"] for it in listed("agent list")))
    wait_until("the doctor finds nothing", is_healthy)
    on("m1", "systemctl disable --now tepui-autoscaler")
    run("docker", "kill", container("spare"))
    del addresses["spare"]


def replacement():
    boot("n1", "n2", "n3")
    on("m1", "cp /etc/tepui/host/operator.* /root")
    with no_request_fails():
        for old, new in zip(list(masters), ["n1", "n2", "n3"], strict=True):
            on(new, join_command("master"))
            masters[:] = [it for it in masters if it != old] + [new]
            tepui(f"host remove {container(old)}")
            assert have_voters(masters)
            if old == "m1":
                assert on(old, curl("/root/operator", "/tepui/v1/masters")) == "403"
            wait_until("the removed host forgets the cluster", lambda old=old: on(old, "test ! -e /etc/tepui/host && echo yes"))
            assert attempt(old, "pgrep tepui").returncode == 1
            on("edge", "tepui agent list")
            wait_until("the scheduler is back", lambda: tepui("service list"))
        tepui("service restart web --wait")
    wait_until("the doctor finds nothing", is_healthy)

    with no_request_fails():
        dead = masters.pop()
        run("docker", "kill", container(dead))
        wait_until("the cluster has a leader", voters)
        on("m1", join_command("master"))
        masters.append("m1")
        # The next leader goes on with the wait.
        successor = next(it for it in listed("master list")["masters"] if it["address"].split(":")[0] in map(addresses.get, masters[:2]) and it["role"] != "leader")
        tepui(f"master transfer --to {successor['id']}")
        wait_until("the dead master is removed", lambda: have_voters(masters))
        wait_until("the doctor names its host", lambda: container(dead) in attempt(masters[0], "tepui doctor").stdout)
        tepui(f"host remove {container(dead)}")
    wait_until("the doctor finds nothing", is_healthy)


def take_backup():
    first = masters[0]
    on(first, "echo 2secs >/etc/tepui-master/backup_interval; systemctl restart tepui-master; sleep 10")
    on(first, "rm /etc/tepui-master/backup_interval; cp $(ls /var/lib/tepui/backups/*.backup | tail -n 1) /root/backup")
    wait_until("the scheduler is back", lambda: tepui("service list"))


def restore():
    restore_after("team create later --cpus 1")
    restore_after("host rotate-ca")


def restore_after(change):
    first = masters[0]
    take_backup()
    tepui(change)
    refused(first, "tepui init --restore /root/backup", "would go on as a second cluster")
    with no_request_fails():
        before = instances()
        each(lambda host: on(host, "systemctl stop tepui-master"), masters)
        printed = on(first, "tepui init --restore /root/backup")
        for host in masters[1:]:
            on(host, re.search(r"# master\n +(tepui join .*)", printed)[1] + " --components master")
        assert have_voters(masters)
        wait_until("the instances are known again", lambda: instances() == before)
        assert "later" not in tepui("team list")
        wait_until("the scheduler is back", lambda: tepui("service list"))
        tepui("service restart web --wait")
    wait_until("the doctor finds nothing", is_healthy)


def reinstall():
    """All masters lose their disks, and are installed again at their addresses."""
    take_backup()
    on(masters[0], "cp /etc/tepui/encryption.keys /root/keys")
    each(lambda host: on(host, f"systemctl disable --now {UNITS}; rm -rf /etc/tepui* /etc/default/tepui-* /var/lib/tepui/*"), masters)
    printed = tepui("init --restore /root/backup --encryption_key_file /root/keys")
    for host in masters[1:]:
        on(host, re.search(r"# master\n +(tepui join .*)", printed)[1])
    assert have_voters(masters)
    tepui("service restart web --wait")
    wait_until("the doctor finds nothing", is_healthy)


def alone():
    """A single host keeps its last free space from backups, and can start over."""
    boot("solo")
    on("solo", "mkdir -p /var/lib/tepui; mount -t tmpfs -o size=500m,mode=755 tmpfs /var/lib/tepui; tepui init")
    wait_until("the backup fails", lambda: "kept for --work_dir" in on("solo", "journalctl -u tepui-master"))
    refused("solo", "tepui doctor", "the last backup of master")
    on("solo", f"tepui host remove {container('solo')}")
    assert "shown only once" in on("solo", "tepui init")


def expiry():
    """Every host is down until all certificates have expired, and the agent also misses a rotation."""
    agent = agent_of("edge")["id"]
    on("edge", f"systemctl stop {UNITS}")
    refused(masters[0], "tepui host rotate-ca --timeout 25s", f"still waits for {container('edge')}")
    tepui("host rotate-ca --finish")
    time.sleep(10)
    running = [it for it in addresses if attempt(it, "test -e /etc/tepui/host").returncode == 0]
    each(lambda host: on(host, f"systemctl stop {UNITS}"), running)
    time.sleep(CERTIFICATE_SECONDS + 5)
    each(lambda host: on(host, f"systemctl start {UNITS}"), running)
    wait_until("the agent is back", lambda: (agent_of("edge")["id"], agent_of("edge")["state"]) == (agent, "active"))
    wait_until("the doctor finds nothing", is_healthy)
    wait_until("the service answers", lambda: on("edge", f"curl -sS 127.0.0.1:{PORT}") == "Hello")


def images():
    """A host without Docker runs an image, with its check, through a restart of the agent."""
    boot("bare")
    remove_docker("bare")
    run(CHECKOUT / "scripts/test-image.sh")
    run("sh", "-c", f"docker save tepui-test:1 | docker exec -i {container('bare')} dd of=/srv/tepui-test.tar")
    on("bare", join_command("agent") + " --flag agent.docker_registry=/srv")
    service = {
        "id": "/boxed",
        "cmd": "echo kept >/mark; exec sleep 3600",
        "cpus": 0.1,
        "container": {"type": "MESOS", "docker": {"image": "tepui-test:1"}},
        "constraints": [["hostname", "IS", addresses["bare"]]],
        "healthChecks": [{"protocol": "COMMAND", "command": {"value": "test ! -e /srv"}, "intervalSeconds": 2}],
    }
    tepui("apply --wait -f -", json.dumps(service))
    tepui("exec boxed -- mv /mark /moved")
    on("bare", "systemctl restart tepui-agent")
    wait_until("a file is copied", lambda: tepui("cp boxed:/moved /tmp/moved >&2; cat /tmp/moved") == "kept")
    tepui("service delete boxed")
    tepui(f"host remove {container('bare')}")


def gone():
    tepui(f"agent drain {agent_of('edge')['id']} --gone")
    wait_until("the agent's unit gives up", lambda: attempt("edge", "systemctl is-failed tepui-agent").returncode == 0)
    assert "was marked gone" in on("edge", "journalctl -u tepui-agent -n 20")
    assert all(it["host"] != addresses["edge"] for it in listed("agent list"))


def main():
    stages = {it.__name__: it for it in [outage, certificates, rotation, attribute, images, autoscaler, replacement, restore, reinstall, expiry, gone, alone]}
    unknown = set(sys.argv[1:]) - set(stages)
    assert not unknown, f"unknown stages {unknown}; expected {list(stages)}"
    try:
        for stage in [install, *(it for name, it in stages.items() if name in (sys.argv[1:] or stages))]:
            print(f"==> {stage.__name__}")
            stage()
        print("test-init: all stages passed")
    except Exception:
        for host in masters[:1]:
            done = attempt(host, "tepui doctor")
            print(done.stdout, done.stderr)
        raise
    finally:
        if os.environ.get("KEEP"):
            print(f"the hosts keep running; remove them with: {HOSTS} down {NETWORK}")
        else:
            run(HOSTS, "down", NETWORK)


if __name__ == "__main__":
    main()
