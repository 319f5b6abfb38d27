"""Runs the commands of docs/operate/deploy.md on bare hosts, and checks what the guide says about them. tests/deploy/run.sh starts it."""

import json
import os
import re
import shlex
import shutil
import sys
import tempfile
import time
from pathlib import Path

from rig import CHECKOUT
from rig.commands import CommandError
from rig.controller import VIRTUAL_IP, Controller
from rig.traffic import requesting
from rig.waiting import wait_until

GUIDE = (CHECKOUT / "docs/operate/deploy.md").read_text()
INVENTORY, SPARK_INVENTORY = re.findall(r"```ini\n(.*?)```", GUIDE, re.DOTALL)
MASTERS = ["10.0.0.11", "10.0.0.12", "10.0.0.13"]
AGENTS = ["10.0.0.21", "10.0.0.22"]
BALANCERS = ["10.0.0.31", "10.0.0.32"]
PAGE = "Hello from TOSCA\n"


def compare_with_guide():
    documented = set(re.findall(r"^\$ (.*)", GUIDE.split("## Test the deployment")[0], re.MULTILINE))
    tested = {command for _, command in re.findall(r"""\bguide\(\s*(["'])(.*?)\1""", Path(__file__).read_text())}
    assert documented == tested, f"only in the guide: {documented - tested}; only in the test: {tested - documented}"


def guide(command):
    print(f"  $ {command}")
    began = time.monotonic()
    output = rig.shell(command)
    if command.startswith("ansible-playbook"):
        print(f"    took {time.monotonic() - began:.0f} s, and changed {changes(output)} things")
    return output


def changes(output):
    counts = re.findall(r": ok=\d+ +changed=(\d+)", output)
    assert counts, output
    return sum(map(int, counts))


def tepui(arguments):
    return json.loads(rig.shell(f"tepui {arguments} --json"))


def edit_inventory(old, new):
    path = rig.home / "cluster/inventory.ini"
    text = path.read_text()
    assert rig.translate(old) in text, old
    path.write_text(text.replace(rig.translate(old), rig.translate(new), 1))


def masters(*roles):
    """The addresses of the connected masters that have one of the roles."""
    members = tepui("master list")["masters"]
    return sorted(it["raft_address"].split(":")[0] for it in members if it["connected"] and it["role"] in roles)


def agents():
    return {it["host"]: it["state"] for it in tepui("agent list")}


def instances():
    return sorted(
        it["id"] for it in tepui("task list") if it["state"] == "running" and it["id"].startswith("hello_web")
    )


def holders(balancers):
    return [it for it in balancers if rig.on(it, f"ip -o address show to {VIRTUAL_IP}")]


def is_healthy(balancer):
    return rig.shell(f"curl -fsS -m 5 -o /dev/null -w ok http://{balancer}:9090/_haproxy_health_check")


def load():
    return requesting(rig.addresses[VIRTUAL_IP], 10000, PAGE.encode())


def assert_no_failure(requests):
    assert requests.durations and not requests.failures, "requests failed"


def assert_refused(arguments, reason):
    try:
        rig.shell(f"ansible-playbook -i inventory.ini {arguments}")
    except CommandError as error:
        assert reason in str(error), error
    else:
        raise AssertionError(f"{arguments} was not refused")


def boot(*hosts):
    rig.boot(*hosts)
    # The network reaches no registry.
    for agent in (it for it in hosts if it.startswith("10.0.0.2")):
        rig.shell(f"docker save tepui-test:1 | ssh {agent} 'docker load && docker tag tepui-test:1 busybox:stable'")


def install():
    boot(*MASTERS, *AGENTS, *BALANCERS)
    guide("ansible-galaxy collection install deploy/ansible")
    guide('export PATH="$PWD/target/dist/tepui-0.3.0-linux-x86_64/bin:$PATH"')
    guide("mkdir ~/cluster")
    guide(
        "cp target/dist/tepui_0.3.0-1_amd64.deb deploy/tosca/examples/app.yaml deploy/tosca/examples/jobs.yaml ~/cluster"
    )
    guide("cd ~/cluster")
    consul = json.dumps(os.path.realpath(os.environ["CONSUL"]))
    (rig.home / "cluster/inventory.ini").write_text(f"{rig.translate(INVENTORY)}consul_binary={consul}\n")
    assert changes(guide("ansible-playbook -i inventory.ini --forks 10 tepui.cluster.cluster")) > 0
    assert changes(guide("ansible-playbook -i inventory.ini --forks 10 tepui.cluster.cluster")) == 0
    guide("alias tepui='XDG_CONFIG_HOME=~/cluster/.tepui-secrets tepui'")
    assert guide("tepui master list").count("connected") == 3
    assert guide("tepui agent list").count("active") == 2
    grants = {it["name"]: it["grants"] for it in tepui("user list")}
    assert (grants["lb"], grants["autoscaler"]) == ({"components": ["balancer"]}, {"components": ["autoscaler"]})
    curl = "curl -sS -L --cacert .tepui-secrets/ca.pem -o /dev/null -w '%{http_code}' https://10.0.0.100"
    assert rig.shell(f"{curl}:5050/ui/") == "200"
    for path in ["5050/state", "8443/v2/apps", "4443/v1/scheduler/jobs"]:
        assert rig.shell(f"{curl}:{path}") == "401", path


def reach_by_consul_name(count):
    records = rig.shell("ssh 10.0.0.21 host -t SRV web-hello.service.consul")
    targets = set(re.findall(r"SRV record \d+ \d+ (\d+) (\S+)\.", records))
    return len(targets) == count and all(
        rig.on(AGENTS[0], f"curl -sS -m 5 {name}:{port}") == PAGE.strip() for port, name in targets
    )


def workloads():
    assert "http://10.0.0.100:10000" in guide("tepui apply -f app.yaml --name hello --wait")
    guide("tepui apply -f jobs.yaml --name report --wait")
    assert "the sum is 5050" in rig.shell("tepui job logs report.compute")
    assert "added 100 numbers" in rig.shell("tepui job logs report.publish")
    assert guide("curl -sS http://10.0.0.100:10000") == PAGE
    rig.on(AGENTS[0], "apt-get install -y --no-install-recommends bind9-host")
    wait_until("Consul's name leads to both instances", lambda: reach_by_consul_name(2))
    assert "SRV record" in guide("ssh 10.0.0.21 host -t SRV web-hello.service.consul")
    assert guide("ssh 10.0.0.21 curl -sS http://marathon-lb-external.service.consul:10000") == PAGE


def failover():
    [leader], [holder], before = masters("leader"), holders(BALANCERS), instances()
    print(f"  powering off the leader {leader}")
    with load() as requests:
        rig.power_off(leader)
        wait_until("another master leads", lambda: masters("leader") not in ([], [leader]))
        wait_until("the agents are back", lambda: agents() == dict.fromkeys(AGENTS, "active"))
        wait_until("a scheduler leads", lambda: tepui("service list"))
    assert_no_failure(requests)
    print(f"  powering off the balancer {holder}, which has the virtual IP")
    # Requests fail until the address has moved. They are only counted.
    with load():
        rig.power_off(holder)
        wait_until("the address has moved", lambda: holders(set(BALANCERS) - {holder}))
    with load() as requests:
        guide("tepui service scale hello/web 3 --wait")
    assert_no_failure(requests)
    assert set(before) < set(instances())
    wait_until("Consul's name leads to all three instances", lambda: reach_by_consul_name(3))
    print("  powering both on")
    with load() as requests:
        rig.power_on(leader, holder)
        wait_until("the master is back", lambda: masters("leader", "voter") == MASTERS)
        wait_until("the balancer is back", lambda: is_healthy(holder))
    assert_no_failure(requests)


def upgrade():
    shutil.copy(CHECKOUT / "target/dist-next/tepui_0.3.0-2_amd64.deb", rig.home / "cluster")
    edit_inventory("0.3.0-1", "0.3.0-2")
    [leader], before = masters("leader"), instances()
    with load() as requests:
        guide("ansible-playbook -i inventory.ini --forks 10 tepui.cluster.upgrade")
    assert_no_failure(requests)
    assert instances() == before
    for host in MASTERS + AGENTS + BALANCERS:
        assert rig.on(host, "dpkg-query -W tepui") == "tepui\t0.3.0-2"
        # A process of the old package would show "/usr/bin/tepui (deleted)".
        programs = rig.on(
            host, "for pid in $(systemctl show -P MainPID 'tepui-*.service'); do readlink /proc/$pid/exe; done"
        ).splitlines()
        assert "/usr/bin/tepui" in programs and not any("deleted" in it for it in programs), (host, programs)
    started = {it: int(rig.on(it, "systemctl show -P ExecMainStartTimestampMonotonic tepui-master")) for it in MASTERS}
    assert max(started, key=started.get) == leader, started
    assert rig.on(MASTERS[0], "ls /var/backups/tepui").endswith(".backup")


def hosts():
    boot("10.0.0.14", "10.0.0.23")
    edit_inventory("10.0.0.13\n", "10.0.0.13\n10.0.0.14\n")
    edit_inventory("10.0.0.22\n", "10.0.0.22\n10.0.0.23\n")
    assert_refused("tepui.cluster.add_hosts --limit 10.0.0.14", "reaches a leader")
    with load() as requests:
        guide("ansible-playbook -i inventory.ini --forks 10 tepui.cluster.add_hosts")
    assert_no_failure(requests)
    assert masters("leader", "voter") == [*MASTERS, "10.0.0.14"]
    assert agents() == dict.fromkeys([*AGENTS, "10.0.0.23"], "active")

    assert_refused("tepui.cluster.remove_hosts", "Name the hosts")
    assert_refused("tepui.cluster.remove_hosts -e remove_hosts=typo", "which the inventory lacks")
    assert_refused("tepui.cluster.remove_hosts -e remove_hosts=mesos_masters", "every master")
    # The hardest case: the leader, and an agent that runs an instance.
    if masters("leader") != ["10.0.0.11"]:
        rig.shell("tepui master transfer --to 10.0.0.11:5052")
    rig.shell("tepui service scale hello/web 3 --wait")
    wait_until("the agent runs an instance", lambda: rig.on("10.0.0.22", "docker ps -q"))
    with load() as requests:
        guide("ansible-playbook -i inventory.ini tepui.cluster.remove_hosts -e remove_hosts=10.0.0.11,10.0.0.22")
        edit_inventory("10.0.0.11\n", "")
        edit_inventory("10.0.0.22\n", "")
        guide("ansible-playbook -i inventory.ini --forks 10 tepui.cluster.cluster")
    assert_no_failure(requests)
    assert len(tepui("master list")["masters"]) == 3 and masters("leader", "voter") == [
        "10.0.0.12",
        "10.0.0.13",
        "10.0.0.14",
    ]
    assert agents() == dict.fromkeys(["10.0.0.21", "10.0.0.23"], "active")
    wait_until("Consul's name leads to the three instances", lambda: reach_by_consul_name(3))
    for host in ["10.0.0.11", "10.0.0.22"]:
        assert not rig.on(host, "pgrep -l '^(tepui|consul|httpd)'; find /etc/tepui -type f")


def spark():
    # PyPI's archive, laid out like a Spark distribution.
    pack = f"tar -C {shlex.quote(os.environ['PYSPARK'])} -c --transform 's,^deps/,,;s,^lib,python/lib,;s,^examples,&/src/main/python,'"
    for host in ["10.0.0.12", *agents()]:
        rig.shell(
            f"{pack} deps/bin deps/jars deps/examples lib | ssh {host} 'mkdir /opt/spark && tar -x -C /opt/spark'"
        )
    guide("tepui team create data --cpus 8")
    guide("tepui auth grant spark deployer --team data")
    guide("ansible -i inventory.ini mesos_slaves --become -m user -a name=tepui-team-data")
    edit_inventory("[all:vars]", f"{SPARK_INVENTORY}\n[all:vars]")
    assert changes(guide("ansible-playbook -i inventory.ini tepui.cluster.spark")) > 0
    assert changes(guide("ansible-playbook -i inventory.ini tepui.cluster.spark")) == 0
    output = guide(
        "ssh 10.0.0.12 /opt/spark/bin/spark-submit --total-executor-cores 1 /opt/spark/examples/src/main/python/pi.py"
    )
    assert re.search(r"Pi is roughly 3\.1", output), output
    assert [it["principal"] for it in tepui("framework list --all") if it["name"] == "PythonPi"] == ["spark"]
    assert not rig.on(AGENTS[0], "find /etc/tepui -path '*spark*'")


if __name__ == "__main__":
    compare_with_guide()
    if sys.argv[1:] == ["--compare"]:
        sys.exit()
    rig = Controller(f"deploy-test-{os.getpid()}", Path(tempfile.mkdtemp(prefix="deploy-test-")))
    print(f"The output of all commands goes to {rig.home}/log")
    try:
        for stage in [install, workloads, *(it for it in [failover, upgrade, hosts, spark] if it.__name__ in sys.argv)]:
            print(f"==> {stage.__name__}")
            stage()
        print("==> passed")
    finally:
        if os.environ.get("KEEP"):
            print(f"To remove the hosts, run: tests/deploy/hosts.sh down {rig.network.name}")
        else:
            rig.remove()
    if not os.environ.get("KEEP"):
        shutil.rmtree(rig.home)
