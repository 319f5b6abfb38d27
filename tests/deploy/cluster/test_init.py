"""Starts a cluster with the README's commands on bare hosts, and takes it through docs/operate/hosts.md. tests/deploy/init.sh starts it."""

import json
import os
import re
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from rig import CHECKOUT
from rig.cluster import Cluster, join_commands
from rig.commands import each, run
from rig.hosts import Network, package_under_test
from rig.stages import run_stages
from rig.traffic import requesting
from rig.waiting import wait_until

README_SERVICE = re.search(r"```yaml\n(# web.yaml.*?)```", (CHECKOUT / "README.md").read_text(), re.DOTALL)[1]
# The clients ask for a service port, since they send no host name.
SERVICE = README_SERVICE + "portDefinitions: [{port: 10001}]\nlabels: {HAPROXY_GROUP: external, HAPROXY_0_MODE: http}\n"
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
hosts = Network(f"init-{os.getpid()}")
cluster = Cluster()
masters, tepui, listed = cluster.masters, cluster.tepui, cluster.listed


def boot(*names, docker=True):
    booted = hosts.boot(*names, docker=docker)
    each(lambda host: host.install(package_under_test(), "haproxy", "busybox"), booted)
    return booted


def voters():
    return sorted(it["address"].split(":")[0] for it in listed("master list")["masters"] if it["votes"])


def have_voters(expected):
    return voters() == sorted(host.address for host in expected)


def instances():
    return {it["id"] for it in listed("task list") if it["state"] == "running" and it["id"].startswith("web.")}


def agent_of(name):
    return next(it for it in listed("agent list") if it["host"] == hosts[name].address)


def curl(certificate, path):
    """A command that prints the status of a request to the leader with one of a host's certificates."""
    return (
        f"curl -sL -o /dev/null -w '%{{http_code}}' --cacert /etc/tepui/ca.pem --cert {certificate}.pem --key {certificate}.key "
        f"https://{masters[0].address}:5050{path}"
    )


@contextmanager
def no_request_fails():
    with requesting(hosts["edge"].address, PORT, PAGE) as requests:
        yield
        time.sleep(1)
    assert requests.durations and not requests.failures


def install():
    *first_masters, _ = boot("m1", "m2", "m3", "edge")
    hosts["m1"].run("mkdir /etc/tepui-agent")
    hosts["m1"].refuses("tepui init", "/etc/tepui-agent is of another installation")
    hosts["m1"].refuses("tepui init --flag agent.atributes=rack:r1", "did you mean --attributes?")
    hosts["m1"].run("rmdir /etc/tepui-agent; test ! -e /etc/tepui")

    began = time.monotonic()
    printed = cluster.start(first_masters, f"--certificate_lifetime {CERTIFICATE_SECONDS}s")
    commands = join_commands(printed)
    tepui("service apply -f - --wait", SERVICE)
    for host in masters:
        wait_until("each balancer serves the service", lambda host=host: "Hello from web" in host.run(f"curl -sS 127.0.0.1:{PORT}"))
    print(f"    three hosts serve the README's service after {time.monotonic() - began:.0f} s")
    assert have_voters(masters)
    assert all(it["encryption_key"] for it in listed("master list")["masters"])
    password = re.search(r"Password +(\w+)", printed)[1]
    console = f"curl -s -o /dev/null -w '%{{http_code}}' --cacert /etc/tepui/ca.pem https://{hosts['m2'].address}:5050/service/marathon/v2/apps"
    assert [hosts["m3"].run(console), hosts["m3"].run(f"{console} -u operator:{password}")] == ["401", "200"]
    for port in [5051, 8080, 4400]:
        assert hosts["m3"].run(f"curl -s -o /dev/null -w '%{{http_code}}' --cacert /etc/tepui/ca.pem https://{hosts['m2'].address}:{port}/metrics") == "401"
    for port in [8080, 4400]:
        metrics = hosts["m3"].run(f"curl -sSL --cacert /etc/tepui/ca.pem -u operator:{password} https://{hosts['m1'].address}:{port}/metrics/prometheus")
        assert float(re.search(r"^tepui_certificate_expiry_timestamp_seconds (.*)", metrics, re.MULTILINE)[1]) > time.time()
    assert hosts["m2"].run("tepui run -- echo hello") == "hello"

    hosts["edge"].refuses(f"{commands['agent']} --components master", "the token allows only agent")
    hosts["edge"].refuses(re.sub(r"\.[0-9a-f]{32}\.", f".{'0' * 32}.", commands["agent"]), "not reachable as a master of the token's cluster")
    hosts["edge"].run(f"{commands['agent']} --flag agent.attributes=rack:r1")
    hosts["edge"].run(commands["balancer"])
    assert hosts["edge"].run(curl("/etc/tepui/host/agent", "/tepui/v1/backup")) == "403"
    hosts["edge"].run("test ! -e /etc/tepui/encryption.keys; test ! -e /etc/tepui/host/authority.json; test ! -e /etc/tepui/host/peer.pem")
    tepui("service apply -f - --wait", STEADY_SERVICE)
    wait_until("the new balancer serves the service", lambda: hosts["edge"].run(f"curl -sS 127.0.0.1:{PORT}") == "Hello")
    with no_request_fails():
        before = instances()
        assert "as before" in hosts["m1"].run("tepui init")
        hosts["m2"].run(commands["master"])
        assert instances() == before
    cluster.wait_until_healthy()
    # A context like one on an operator's own machine, which knows one master and the first CA.
    hosts["edge"].run("cp /etc/tepui/ca.pem /root/ca.pem")
    hosts["edge"].run(f"tepui context add mine --master {hosts['m1'].address} --tls_ca_file /root/ca.pem --principal operator --secret_command 'echo {password}'")
    hosts["edge"].run("tepui agent list")


def outage():
    """The servers of the other hosts have started with only the first host's address."""
    with hosts["m1"].frozen():
        wait_until("other schedulers lead", lambda: hosts["m2"].run("tepui service list; tepui job list; echo yes"))
        assert hosts["m2"].run("tepui run -- echo hello") == "hello"
    cluster.wait_until_healthy()


def certificates():
    def certificate():
        return hosts["edge"].run("cat /etc/tepui/host/lb.pem")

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
    cluster.wait_until_healthy()


def rotation():
    with no_request_fails():
        old = hosts["edge"].run("cat /etc/tepui/ca.pem")
        tepui("host rotate-ca")
        for host in [*masters, hosts["edge"]]:
            wait_until("the old CA is gone", lambda host=host: old not in host.run("cat /etc/tepui/ca.pem"))
        masters[1].run("systemctl restart tepui-master tepui-marathon tepui-agent")
        tepui("master transfer")
        wait_until("the scheduler is back", lambda: tepui("service list"))
        tepui("service restart web --wait")
    hosts["edge"].run("tepui agent list")
    cluster.wait_until_healthy()


def attribute():
    tepui("service scale web 4 --wait")
    with no_request_fails():
        before, agent = instances(), agent_of("edge")["id"]
        tepui(f"agent set {agent} --attribute rack=r2")
        assert agent_of("edge")["attributes"] == {"rack": "r2"}
        hosts["edge"].refuses("tepui-agent --check --port=0 --reconfiguration_policy=equal --attributes=rack:r3", "attributes changed")
        hosts["edge"].run("echo rack:r3 >/etc/tepui-agent/attributes; systemctl restart tepui-agent")
        wait_until("the flag applies", lambda: agent_of("edge")["attributes"] == {"rack": "r3"})
        assert (instances(), agent_of("edge")["id"]) == (before, agent)


def autoscaler():
    def user_data():
        return hosts["m1"].run("cat /var/lib/tepui/autoscaler/big-*")

    def nodes():
        return [it["name"] for it in listed("host list") if it["name"].startswith("big-")]

    boot("spare")
    manual = (CHECKOUT / "docs/operate/autoscaler.md").read_text().split("## Nodes that join by token")[1].split("\n## ")[0]
    hosts["m1"].run("cat >/usr/share/tepui/autoscaler/spare.py", PROVIDER)
    hosts["m1"].run("install -D -m 644 /dev/stdin /etc/tepui/autoscaler/autoscaler.toml", POOL)
    for command in re.findall(r"^\$ (.*)", manual, re.MULTILINE):
        hosts["m1"].run(command)
    # The second node has the address of the first.
    for _ in range(2):
        with ThreadPoolExecutor() as pool:
            task = pool.submit(tepui, "run --cpus 64 -- hostname")
            wait_until("a node is requested", user_data)
            script = user_data()
            hosts["spare"].run(script)
            assert len(nodes()) == 1
            assert task.result() == hosts["spare"].name
        wait_until("the idle node loses its identity", lambda: not nodes() and hosts["spare"].run("test ! -e /etc/tepui/host && echo yes"))
        hosts["spare"].refuses(script, "token: it is unknown, expired or revoked")
        wait_until("its agent is gone", lambda: all(it["host"] != hosts["spare"].address for it in listed("agent list")))
    cluster.wait_until_healthy()
    hosts["m1"].run("systemctl disable --now tepui-autoscaler")
    hosts["spare"].power_off()
    del hosts.hosts["spare"]


def replacement():
    successors = boot("n1", "n2", "n3")
    hosts["m1"].run("cp /etc/tepui/host/operator.* /root")
    with no_request_fails():
        for old, new in zip(list(masters), successors, strict=True):
            cluster.join(new, "master")
            masters[:] = [it for it in masters if it != old] + [new]
            tepui(f"host remove {old.name}")
            assert have_voters(masters)
            if old == hosts["m1"]:
                assert old.run(curl("/root/operator", "/tepui/v1/masters")) == "403"
            wait_until("the removed host forgets the cluster", lambda old=old: old.run("test ! -e /etc/tepui/host && echo yes"))
            assert old.attempt("pgrep tepui").returncode == 1
            hosts["edge"].run("tepui agent list")
            wait_until("the scheduler is back", lambda: tepui("service list"))
        tepui("service restart web --wait")
    cluster.wait_until_healthy()

    with no_request_fails():
        dead = masters.pop()
        dead.power_off()
        wait_until("the cluster has a leader", voters)
        cluster.join(hosts["m1"], "master")
        masters.append(hosts["m1"])
        # The next leader goes on with the wait.
        survivors = [host.address for host in masters[:2]]
        successor = next(it for it in listed("master list")["masters"] if it["address"].split(":")[0] in survivors and it["role"] != "leader")
        tepui(f"master transfer --to {successor['id']}")
        wait_until("the dead master is removed", lambda: have_voters(masters))
        wait_until("the doctor names its host", lambda: dead.name in masters[0].attempt("tepui doctor").stdout)
        tepui(f"host remove {dead.name}")
    cluster.wait_until_healthy()


def take_backup():
    first = masters[0]
    first.run("echo 2secs >/etc/tepui-master/backup_interval; systemctl restart tepui-master; sleep 10")
    first.run("rm /etc/tepui-master/backup_interval; cp $(ls /var/lib/tepui/backups/*.backup | tail -n 1) /root/backup")
    wait_until("the scheduler is back", lambda: tepui("service list"))


def restore():
    restore_after("team create later --cpus 1")
    restore_after("host rotate-ca")


def restore_after(change):
    first = masters[0]
    take_backup()
    tepui(change)
    first.refuses("tepui init --restore /root/backup", "would go on as a second cluster")
    with no_request_fails():
        before = instances()
        each(lambda host: host.run("systemctl stop tepui-master"), masters)
        printed = first.run("tepui init --restore /root/backup")
        for host in masters[1:]:
            host.run(join_commands(printed)["master"] + " --components master")
        assert have_voters(masters)
        wait_until("the instances are known again", lambda: instances() == before)
        assert "later" not in tepui("team list")
        wait_until("the scheduler is back", lambda: tepui("service list"))
        tepui("service restart web --wait")
    cluster.wait_until_healthy()


def reinstall():
    """All masters lose their disks, and are installed again at their addresses."""
    take_backup()
    masters[0].run("cp /etc/tepui/encryption.keys /root/keys")
    each(lambda host: host.run(f"systemctl disable --now {UNITS}; rm -rf /etc/tepui* /etc/default/tepui-* /var/lib/tepui/*"), masters)
    printed = tepui("init --restore /root/backup --encryption_key_file /root/keys")
    for host in masters[1:]:
        host.run(join_commands(printed)["master"])
    assert have_voters(masters)
    tepui("service restart web --wait")
    cluster.wait_until_healthy()


def alone():
    """A single host keeps its last free space from backups, and can start over."""
    boot("solo")
    hosts["solo"].run("mkdir -p /var/lib/tepui; mount -t tmpfs -o size=500m,mode=755 tmpfs /var/lib/tepui; tepui init")
    wait_until("the backup fails", lambda: "kept for --work_dir" in hosts["solo"].run("journalctl -u tepui-master"))
    hosts["solo"].refuses("tepui doctor", "the last backup of master")
    hosts["solo"].run(f"tepui host remove {hosts['solo'].name}")
    assert "shown only once" in hosts["solo"].run("tepui init")


def expiry():
    """Every host is down until all certificates have expired, and the agent also misses a rotation."""
    agent = agent_of("edge")["id"]
    hosts["edge"].run(f"systemctl stop {UNITS}")
    masters[0].refuses("tepui host rotate-ca --timeout 25s", f"still waits for {hosts['edge'].name}")
    tepui("host rotate-ca --finish")
    time.sleep(10)
    running = [host for host in hosts.hosts.values() if host.succeeds("test -e /etc/tepui/host")]
    each(lambda host: host.run(f"systemctl stop {UNITS}"), running)
    time.sleep(CERTIFICATE_SECONDS + 5)
    each(lambda host: host.run(f"systemctl start {UNITS}"), running)
    wait_until("the agent is back", lambda: (agent_of("edge")["id"], agent_of("edge")["state"]) == (agent, "active"))
    cluster.wait_until_healthy()
    wait_until("the service answers", lambda: hosts["edge"].run(f"curl -sS 127.0.0.1:{PORT}") == "Hello")


def images():
    """A host without Docker runs an image, with its check, through a restart of the agent."""
    boot("bare", docker=False)
    run(CHECKOUT / "scripts/test-image.sh")
    run("sh", "-c", f"docker save tepui-test:1 | docker exec -i {hosts['bare'].name} dd of=/srv/tepui-test.tar")
    cluster.join(hosts["bare"], "agent", "--flag agent.docker_registry=/srv")
    service = {
        "id": "/boxed",
        "cmd": "echo kept >/mark; exec sleep 3600",
        "cpus": 0.1,
        "container": {"type": "MESOS", "docker": {"image": "tepui-test:1"}},
        "constraints": [["hostname", "IS", hosts["bare"].address]],
        "healthChecks": [{"protocol": "COMMAND", "command": {"value": "test ! -e /srv"}, "intervalSeconds": 2}],
    }
    tepui("apply --wait -f -", json.dumps(service))
    tepui("exec boxed -- mv /mark /moved")
    hosts["bare"].run("systemctl restart tepui-agent")
    wait_until("a file is copied", lambda: tepui("cp boxed:/moved /tmp/moved >&2; cat /tmp/moved") == "kept")
    tepui("service delete boxed")
    tepui(f"host remove {hosts['bare'].name}")


def gone():
    tepui(f"agent drain {agent_of('edge')['id']} --gone")
    wait_until("the agent's unit gives up", lambda: hosts["edge"].attempt("systemctl is-failed tepui-agent").returncode == 0)
    assert "was marked gone" in hosts["edge"].run("journalctl -u tepui-agent -n 20")
    assert all(it["host"] != hosts["edge"].address for it in listed("agent list"))


def main():
    stages = [outage, certificates, rotation, attribute, images, autoscaler, replacement, restore, reinstall, expiry, gone, alone]
    with hosts:
        try:
            run_stages([install], stages, sys.argv[1:])
        except Exception:
            for host in masters[:1]:
                done = host.attempt("tepui doctor")
                print(done.stdout, done.stderr)
            raise
    print("test-init: all stages passed")


if __name__ == "__main__":
    main()
