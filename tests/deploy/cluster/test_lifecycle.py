"""Takes hosts through `tepui host upgrade`, `settings` and `reset`. tests/deploy/lifecycle.sh starts it."""

import json
import os
import re
import sys
import time
from pathlib import Path

from rig.cluster import Cluster, join_commands
from rig.commands import each
from rig.hosts import Network, package_under_test
from rig.stages import run_stages
from rig.traffic import requesting
from rig.waiting import wait_until

PAGE, PORT = b"Hello\n", 10001
WEB = {
    "id": "/web",
    "cmd": "echo Hello >index.html && busybox httpd -f -p $HOST:$PORT0",
    "instances": 2,
    "cpus": 0.1,
    "mem": 32,
    "healthChecks": [{"protocol": "HTTP", "path": "/", "intervalSeconds": 2}],
    "portDefinitions": [{"port": PORT}],
    "labels": {"HAPROXY_GROUP": "external", "HAPROXY_0_MODE": "http"},
}
# It needs what only a new cluster has: secrets and the network.
VAULT = {
    "id": "/data/vault",
    "role": "data",
    "cmd": "echo $PASSWORD >data/password && exec sleep 7001",
    "cpus": 0.1,
    "mem": 32,
    "env": {"PASSWORD": {"secret": "password"}},
    "secrets": {"password": {"source": "password"}},
    "networks": [{"mode": "container", "name": "default"}],
    "container": {"type": "MESOS", "volumes": [{"containerPath": "data", "mode": "RW", "persistent": {"size": 16}}]},
}
# It needs two seconds and its network to end in order.
LEDGER = {
    "id": "/shop/ledger",
    "stateful": True,
    "cmd": "trap 'sleep 2; echo ended $(ip -br link show eth0) >>data/log; exit' TERM; "
    "echo started $(hostname) >>data/log; while :; do sleep 1 & wait; done",
    "cpus": 0.1,
    "mem": 32,
    "taskKillGracePeriodSeconds": 30,
    "networks": [{"mode": "container", "name": "default"}],
    "container": {"type": "MESOS", "volumes": [{"containerPath": "data", "mode": "RW", "persistent": {"size": 16}}]},
}
FAKE_CLOCK = (
    "LD_PRELOAD=/usr/lib/libfaketime.so FAKETIME_TIMESTAMP_FILE=/etc/clock-offset FAKETIME_NO_CACHE=1 "
    "FAKETIME_DONT_FAKE_MONOTONIC=1 FAKETIME_FORCE_MONOTONIC_FIX=0 NO_FAKE_STAT=1"
)
FEATURES = "/etc/tepui-marathon/enable_features"
STORED_PASSWORD = "cat /var/lib/tepui/agent/volumes/roles/*/*/password"


def deploy(cluster, service):
    cluster.tepui("service apply -f - --wait", json.dumps(service))


def deploy_vault(cluster, host):
    cluster.tepui("secret set password sesame")
    deploy(cluster, {**VAULT, "constraints": [["hostname", "IS", host.address]]})
    assert wait_until("the task has written its secret", lambda: host.run(STORED_PASSWORD)) == "sesame"


def running_tasks(cluster):
    return {task["id"] for task in cluster.listed("task list") if task["state"] == "running"}


def main_pid(host, unit):
    return host.run(f"systemctl show -P MainPID {unit}")


def replaced_programs(host):
    programs = host.run("for pid in $(systemctl show -P MainPID 'tepui-*.service'); do readlink /proc/$pid/exe || :; done")
    return [program for program in programs.splitlines() if program.endswith("(deleted)")]


def install_new_package(host):
    host.copy(package_under_test(), "/root/new.deb")
    return host.run("DEBIAN_FRONTEND=noninteractive apt-get install -y -qq /root/new.deb")


def restarted(outcome):
    return [(step["host"], step["servers"]) for step in outcome["restarted"]]


def problems(cluster):
    findings = json.loads(cluster.masters[0].attempt("tepui --json doctor").stdout)["findings"]
    return "\n".join(finding["problem"] for finding in findings)


def upgrade():
    """A cluster of the previous release is upgraded under load, keeps its settings, and then takes the new defaults."""
    with Network(f"upgrade-{os.getpid()}") as network:
        hosts = network.boot("m1", "m2", "m3", "edge", docker=False)
        *masters, edge = hosts
        each(lambda host: host.install(Path(os.environ["OLD_DEB"]), "haproxy", "keepalived", "busybox"), hosts)
        cluster, virtual_ip = Cluster(), network.spare_address()
        # The test network passes no multicast.
        flag = f"--flag lb.vip={virtual_ip} --flag lb.vip_peers={','.join(host.address for host in masters)}"
        cluster.start(masters, flag, flag)
        cluster.join(edge, "agent")
        deploy(cluster, WEB)
        wait_until("the virtual IP serves the service", lambda: edge.run(f"curl -sS -m 2 {virtual_ip}:{PORT}") == "Hello")
        upgrade_under_load(cluster, edge, virtual_ip)
        adopt_defaults(cluster, edge)


def upgrade_under_load(cluster, edge, virtual_ip):
    masters, tasks = cluster.masters, running_tasks(cluster)
    hosts = [*masters, edge]
    before = main_pid(masters[0], "tepui-master")
    assert "run: tepui host upgrade" in install_new_package(masters[0])
    masters[0].refuses("tepui host upgrade", "does not report its servers: install the new package there")
    each(install_new_package, hosts[1:])
    assert main_pid(masters[0], "tepui-master") == before
    assert [len(replaced_programs(host)) for host in hosts] == [6, 6, 6, 1]

    wait_until("one host has the virtual IP", lambda: sum(bool(host.run(f"ip address show to {virtual_ip}")) for host in masters) == 1)
    members = cluster.listed("master list")["masters"]
    leader_address = next(member["address"] for member in members if member["role"] == "leader")
    leader = next(host for host in masters if leader_address.startswith(f"{host.address}:"))
    with requesting(virtual_ip, PORT, PAGE) as requests:
        outcome = cluster.listed("host upgrade")
        time.sleep(1)
    assert requests.durations and not requests.failures

    steps = restarted(outcome)
    schedulers = ["marathon", "chronos", "dns"]
    assert [servers for _, servers in steps] == [["master"]] * 3 + [["agent"]] * 4 + [schedulers] * 3 + [["lb"]] * 3
    assert steps[2] == (leader.name, ["master"])
    assert not any(replaced_programs(host) for host in hosts)
    assert not any("HANDOVER" in host.run("iptables -S") for host in hosts)
    assert running_tasks(cluster) == tasks

    assert outcome["cluster_version"] == 4
    masters[0].refuses("tepui host settings defaults --apply", "need cluster version 5")
    outcome = cluster.listed("host upgrade --raise_version")
    assert restarted(outcome) == [] and outcome["cluster_version"] > 4
    cluster.wait_until_healthy()


def adopt_defaults(cluster, edge):
    first = cluster.masters[0]
    assert cluster.listed("host settings") == [] and cluster.listed("network list") == []
    assert all(row["value"] is None for row in cluster.listed("host settings defaults"))
    first.run(f"test ! -e {FEATURES}")
    # A host that joins now gets this cluster's settings, which are none.
    cluster.tepui(f"host remove {edge.name} --deadline 5s")
    edge.run("tepui host reset")
    cluster.join(edge, "agent")
    flag_files = edge.run("ls /etc/tepui-agent")

    unset = [row for row in cluster.listed("host settings defaults --apply") if not row["value"]]
    assert [row["name"] for row in unset] == ["agent.image_runtime", "agent.confine_team_images"]
    cluster.tepui("host settings set " + " ".join(f"{row['name']}={row['default']}" for row in unset))
    # Only the job scheduler has no new default.
    servers = {server for _, servers in restarted(cluster.listed("host upgrade")) for server in servers}
    assert servers == {"master", "agent", "marathon", "dns", "lb"}, servers
    assert "cluster_dns" not in flag_files and "cluster_dns" in edge.run("ls /etc/tepui-agent")
    deploy_vault(cluster, edge)
    cluster.wait_until_healthy()


def fresh():
    """A new cluster on hosts that have only the package: its settings, a firewall, and the way back."""
    with Network(f"fresh-{os.getpid()}") as network:
        first, second = network.boot("first", "second", docker=False)
        each(lambda host: host.install(package_under_test()), [first, second])
        cluster = Cluster([first])
        start_behind_firewall(first, second)
        deploy_vault(cluster, second)
        change_settings(cluster, second)
        stop_at_first_problem(cluster, second)
        uninstall(first, second)


def start_behind_firewall(first, second):
    first.run("iptables -A INPUT -i lo -j ACCEPT; iptables -A INPUT -m conntrack --ctstate ESTABLISHED -j ACCEPT; iptables -A INPUT -j REJECT")
    first.refuses("tepui init --flag agent.gc_delay=soon", "is not a duration")
    started = first.attempt("tepui init --flag agent.gc_delay=3days --flag agent.attributes=rack:r1")
    assert started.returncode == 0 and "default (10.52.0.0/16) is ready on 1 of 1" in started.stderr, started
    join = join_commands(started.stdout)["master"]
    second.refuses(join, "the master's firewall")
    first.run("\n".join(re.findall(r"^  (iptables .*)", started.stderr, re.MULTILINE)))
    assert "firewall" not in first.run("tepui init 2>&1")
    assert "firewall" not in second.run(f"{join} 2>&1")
    assert second.run("cat /etc/tepui-agent/gc_delay") == "3days"
    second.run(f"grep secrets {FEATURES}; test ! -e /etc/tepui-agent/attributes")


def change_settings(cluster, second):
    first = cluster.masters[0]
    first.refuses("tepui host settings set agent.attributes=rack:r2", "describes one host")
    first.refuses("tepui host settings set lb.vipp=1", "unexpected argument")

    second.run("echo 9days >/etc/tepui-agent/gc_delay; echo '# ours' >>/etc/default/tepui-lb")
    cluster.tepui("host settings set agent.gc_delay=5days lb.group=inner")
    assert restarted(cluster.listed("host upgrade")) == [(first.name, ["agent"]), (first.name, ["lb"]), (second.name, ["lb"])]
    assert [host.run("cat /etc/tepui-agent/gc_delay") for host in [first, second]] == ["5days", "9days"]
    ending = second.run("tail -n 2 /etc/default/tepui-lb")
    assert ending == 'TEPUI_FLAGS="--private_status=true --group=inner"\n# ours', ending
    assert f"differ from the cluster's agent.gc_delay: {second.name}" in problems(cluster)
    assert [row["overridden_on"] for row in cluster.listed("host settings") if row["name"] == "agent.gc_delay"] == [[second.name]]

    second.run("rm /etc/tepui-agent/gc_delay")
    cluster.tepui("host settings unset lb.group")
    wait_until("the host follows the cluster", lambda: second.run("cat /etc/tepui-agent/gc_delay") == "5days")
    wait_until("the first value is back", lambda: "--group=external" in second.run("cat /etc/default/tepui-lb"))
    wait_until("the doctor names the outdated hosts", lambda: "their servers do not use yet" in problems(cluster))
    assert "for the others, run `tepui host upgrade`" in first.run("tepui init --flag marathon.default_network_name=default 2>&1")
    assert {host for host, _ in restarted(cluster.listed("host upgrade"))} == {second.name}
    assert second.run("cat /etc/tepui-marathon/default_network_name") == "default"
    assert "differ" not in problems(cluster) and "do not use yet" not in problems(cluster)


def stop_at_first_problem(cluster, second):
    first, before = cluster.masters[0], main_pid(second, "tepui-chronos")
    cluster.tepui("host settings set chronos.mail_password=file:///missing")
    first.refuses("tepui host upgrade", f"stopped at {first.name}: tepui-chronos does not start")
    first.refuses("tepui host upgrade", f"tepui-chronos does not run on {first.name}")
    assert main_pid(second, "tepui-chronos") == before
    cluster.tepui("host settings unset chronos.mail_password")
    wait_until("the upgrade goes on", lambda: cluster.tepui("host upgrade"))


def uninstall(first, second):
    removal = second.run("apt-get remove -y -qq tepui")
    assert re.search(r"these tasks keep running:\n +data_vault\.", removal) and "tepui host reset" in removal, removal
    second.run("pgrep -fx 'sleep 7001'")
    second.install(package_under_test())

    # The cluster has ended by the time of the second reset.
    first.run("tepui host reset --delete_data")
    assert "kept /var/lib/tepui/agent/volumes" in second.run("tepui host reset")
    for host in [first, second]:
        assert not host.succeeds("pgrep -f '^sleep 7001|^/usr/bin/tepui|tepui-[s]him'")
        assert not host.succeeds("ip -o link | grep -E 'tpnet|tpbridge'")
        assert not host.succeeds("iptables-save | grep TEPUI")
        assert not host.succeeds("grep /var/lib/tepui /proc/mounts")
        assert host.run("find /etc -name '*tepui*'") == ""
        assert "tepui-host" not in host.run("tepui context list")
    first.run("test ! -e /var/lib/tepui")
    assert second.run(STORED_PASSWORD) == "sesame"

    printed = second.run("tepui init")
    assert "shown only once" in printed
    first.run(join_commands(printed)["agent"])
    assert second.run(STORED_PASSWORD) == "sesame"


def routine():
    """A team moves its volume to another host, whose shutdown gives the instance its grace period.

    The instance waits while that host is removed, and has its data when the host joins again.
    """
    with Network(f"routine-{os.getpid()}") as network:
        first, second = network.boot("first", "second", docker=False)
        each(lambda host: host.install(package_under_test()), [first, second])
        cluster = Cluster()
        cluster.start([first])
        cluster.tepui("team create shop --cpus 1 --mem 1G")
        cluster.tepui("team update shop --networks default")
        token = cluster.tepui("token create shop/ci").splitlines()[-1]
        as_team = f"TEPUI_SECRET={token} tepui"
        first.run(f"{as_team} service apply -f - --wait", json.dumps(LEDGER))
        cluster.join(second, "agent")

        def wait_for_starts(count):
            def read():
                lines = first.run(f"{as_team} exec /shop/ledger -- cat data/log").splitlines()
                return lines.count("started ledger-0") == count and lines

            return wait_until(f"the instance has started {count} times", read)

        wait_for_starts(1)
        first.run(f"{as_team} volume move /shop/ledger --to {second.name}")
        wait_for_starts(2)
        second.shut_down()
        second.power_on()
        endings = wait_for_starts(3)[1::2]
        assert len(endings) == 2 and all(re.match(r"ended eth0\S* UP ", line) for line in endings), endings

        removal = first.run(f"tepui host remove {second.name} --deadline 5s 2>&1")
        assert "strands volume" in removal and "/shop/ledger" in removal, removal
        explain = f"{as_team} service explain /shop/ledger"
        reason = f"the volume of index 0 is on {second.name}"
        wait_until("the instance waits for its volume", lambda: reason in first.attempt(explain).stdout)
        second.run("tepui host reset")
        cluster.join(second, "agent")
        wait_for_starts(4)


def wrong_clock():
    """The clock is eight hours ahead during `tepui init`, as one that keeps local time is, and is then corrected."""
    with Network(f"clock-{os.getpid()}") as network:
        [host] = network.boot("first", docker=False)
        host.install(package_under_test())
        host.copy(next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1")), "/usr/lib/libfaketime.so")
        host.write("/etc/clock-offset", "+8h")
        host.run(f"systemctl set-environment {FAKE_CLOCK}; {FAKE_CLOCK} tepui init")
        host.write("/etc/clock-offset", "+0")

        health = f"curl -sf --cacert /etc/tepui/ca.pem https://{host.address}:5050/health"
        wait_until("curl trusts the master", lambda: host.succeeds(health))
        cluster = Cluster([host])
        deploy(cluster, {"id": "/idle", "cmd": "exec sleep 7002", "cpus": 0.1, "mem": 32})
        cluster.tepui("host rotate-ca --yes --timeout=60s")
        assert host.succeeds(health)


if __name__ == "__main__":
    run_stages([], [upgrade, fresh, routine, wrong_clock], sys.argv[1:])
    print("test-host-lifecycle: all stages passed")
