"""Runs the playbooks on small clusters: one with tepui_join, one with plugins, and one of the previous release. tests/deploy/playbooks.sh starts it."""

import json
import os
import re
import shlex
import shutil
import sys
import tempfile
import time
from contextlib import contextmanager
from pathlib import Path

from rig import CHECKOUT
from rig.commands import CommandError
from rig.controller import VIRTUAL_IP, Controller
from rig.traffic import requesting
from rig.waiting import wait_until

A, B, C, D = "10.0.0.11", "10.0.0.12", "10.0.0.13", "10.0.0.14"
PAGE = "Hello from TOSCA\n"
JOIN = {"tepui_join": True, "mesos_slave_flags": {"attributes": "rack:r1"}, "docker_bridge_mtu": 1400}


def package(checkout):
    return str(checkout / "target/dist" / re.search(r"\S+\.deb", (checkout / "target/dist/SHA256SUMS").read_text())[0])


def inventory(masters, agents, balancers, **variables):
    groups = {"mesos_masters": masters, "mesos_slaves": agents, "load_balancers": balancers}
    shared = {"ansible_pipelining": True, "ansible_python_interpreter": "/usr/bin/python3", "tepui_package": package(CHECKOUT)}
    shared |= {"keepalived_virtual_ip": VIRTUAL_IP, "keepalived_unicast": True}
    content = {name: {"hosts": dict.fromkeys(hosts)} for name, hosts in groups.items()} | {"all": {"vars": shared | variables}}
    (rig.home / "inventory.yml").write_text(rig.translate(json.dumps(content)))


def use_collection(checkout):
    rig.shell(f"ansible-galaxy collection install --force {shlex.quote(str(checkout))}/deploy/ansible")


def play(arguments, **variables):
    """Runs a playbook, and returns the tasks that changed something."""
    began = time.monotonic()
    output = rig.shell(f"ansible-playbook -i ~/inventory.yml -v tepui.cluster.{arguments} -e {shlex.quote(json.dumps(variables))}")
    print(f"    {arguments} took {time.monotonic() - began:.0f} s")
    return re.findall(r"^TASK (.*)\n(?:(?!TASK).*\n)*?changed:", output, re.MULTILINE)


def refused(reason, arguments, **variables):
    log = rig.home / "log"
    start = len(log.read_text())
    try:
        play(arguments, **variables)
    except CommandError as error:
        assert re.search(f"fatal: .*{reason}", log.read_text()[start:]), error
    else:
        raise AssertionError(f"{arguments} was not refused")


def tepui(arguments):
    return json.loads(rig.on(B, f"tepui {arguments} --json"))


def state():
    """The masters' state, read as the controller's operator from a master whose certificate must name the virtual IP."""
    account = '--cacert ~/.tepui-secrets/tepui/ca.pem -u "operator:$(cat ~/.tepui-secrets/operator.secret)"'
    target = f"--connect-to {VIRTUAL_IP}::{B}: https://{VIRTUAL_IP}:5050/state"
    return json.loads(rig.shell(f"curl -fsS --location-trusted {account} {target}"))


def racks():
    return {it["hostname"]: it["attributes"]["rack"] for it in state()["slaves"]}


def instances():
    return {it["id"] for it in tepui("task list") if it["state"] == "running"}


def boot(*hosts):
    rig.boot(*hosts)
    for host in hosts:
        rig.shell(f"docker save tepui-test:1 | ssh {host} 'docker load && docker tag tepui-test:1 busybox:stable'")


def serve():
    rig.shell(f"ssh {B} 'cat >app.yaml && tepui apply -f app.yaml --name hello --wait' <deploy/tosca/examples/app.yaml")
    wait_until("the app is routed", lambda: rig.shell(f"curl -fsS -m 5 http://{VIRTUAL_IP}:10000") == PAGE)


@contextmanager
def no_request_fails():
    with requesting(rig.addresses[VIRTUAL_IP], 10000, PAGE.encode()) as requests:
        yield
    assert requests.durations and not requests.failures


def upgrade(*hosts):
    before = instances()
    with no_request_fails():
        play("upgrade")
    assert before and instances() == before
    for host in hosts:
        # A process of the old package would show "/usr/bin/tepui (deleted)".
        programs = rig.on(host, "for pid in $(systemctl show -P MainPID 'tepui-*.service'); do readlink /proc/$pid/exe || :; done")
        assert "/usr/bin/tepui" in programs and "deleted" not in programs, (host, programs)


def refuse_settings():
    boot(A, B, C)
    use_collection(CHECKOUT)
    inventory([A, B], [A, C], [B, C], **JOIN)
    settings = {"tepui_cluster_key": "k", "tepui_teams": False, "mesos_slave_flags": {"work_dir": "/srv"}, "service_discovery": "consul"}
    refused(".*".join(settings), "cluster", **settings)
    refused("has not joined", "upgrade")
    rig.on(A, "test ! -e /etc/tepui")


def install_by_joining():
    play("cluster")
    assert not (changed := play("cluster")), changed


def check_joined_hosts():
    components = {it["address"]: it["components"] for it in tepui("host list")}
    assert components == {A: ["master", "agent"], B: ["master", "balancer"], C: ["agent", "balancer"]}, components
    assert racks() == {A: "r1", C: "r1"}
    assert {it["name"]: it["grants"] for it in tepui("user list")}["autoscaler"] == {"components": ["autoscaler"]}
    serve()
    assert "hello/web" in rig.shell("XDG_CONFIG_HOME=~/.tepui-secrets target/dist/tepui-*/bin/tepui service list")
    rig.shell(f"ssh {A} cat /etc/tepui/encryption.keys | cmp - ~/.tepui-secrets/encryption.keys")
    rig.on(C, "grep 1400 /etc/docker/daemon.json && getent hosts web.hello.marathon.mesos")
    for master in [A, B]:
        assert "--allow_clients=cluster" in rig.on(master, "cat /proc/$(systemctl show -P MainPID tepui-dns)/cmdline")
    assert re.search("^ok +names$", rig.on(B, "tepui doctor"), re.MULTILINE)
    assert "tepui-join." not in (rig.home / "log").read_text() + rig.on(C, "journalctl")
    for arguments in ["cluster", "upgrade", f"remove_hosts -e remove_hosts={C}"]:
        refused("Set tepui_join=true", arguments, tepui_join=False)


def stop_at_the_first_agent():
    # No check of the flags finds this fault.
    drop_in = "/etc/systemd/system/tepui-agent.service.d/fault.conf"
    rig.on(A, f"printf '[Service]\\nExecStartPre=/bin/false\\n' >{drop_in}")
    started = "systemctl show -P InvocationID tepui-agent"
    before = rig.on(C, started)
    refused("tepui-agent does not start", "cluster --limit mesos_slaves", mesos_slave_flags={"attributes": "rack:r2"})
    assert rig.on(C, started) == before
    rig.on(A, f"rm {drop_in} && systemctl daemon-reload && systemctl restart tepui-agent")
    wait_until("the agent has its new attribute", lambda: racks() == {A: "r2", C: "r1"})


def refuse_a_second_cluster():
    boot(D)
    inventory([D], [A, C], [B, C], **JOIN)
    refused("belong to a cluster or were not checked", f"cluster --limit {D}")
    rig.on(D, "test ! -e /etc/tepui/host")


def add_a_first_master():
    inventory([D, A, B], [A, C, D], [B, C], **JOIN)
    with no_request_fails():
        play("add_hosts")
    assert [it["votes"] for it in tepui("master list")["masters"]] == [True] * 3
    assert racks() == {A: "r1", C: "r1", D: "r1"}


def upgrade_joined_hosts():
    inventory([D, B], [C, D], [B, C], **JOIN)
    # Installing the package again replaces the program, as a new release does.
    for host in [B, C, D]:
        rig.on(host, "dpkg -i /var/cache/tepui.deb")
    upgrade(B, C, D)


def remove_a_host():
    with no_request_fails():
        play("remove_hosts", remove_hosts=A)
    assert sorted(it["address"] for it in tepui("host list")) == [B, C, D]
    assert not rig.on(A, "pgrep -l '^(tepui|httpd)'; find /etc/tepui -mindepth 2 -type f")
    assert not (changed := play("remove_hosts", remove_hosts=A)), changed


def install_previous_release():
    previous = Path(os.environ["PREVIOUS_DEB"])
    boot(A, B, C, D)
    # The deb is named after the release's commit.
    rig.shell(f"mkdir ~/previous && git archive {previous.stem} deploy/ansible | tar -x -C ~/previous")
    use_collection(rig.home / "previous")
    inventory([A, B, C], [A, D], [C, D], consul_binary=os.environ["CONSUL"], tepui_package=str(previous))
    play("cluster")
    serve()


def upgrade_and_turn_teams_on():
    use_collection(CHECKOUT)
    inventory([A, B, C], [A, D], [C, D], consul_binary=os.environ["CONSUL"], tepui_teams=True)
    refused("installed without tepui_join", "upgrade", tepui_join=True)
    version = rig.on(D, "dpkg-query -W tepui")
    upgrade(A, B, C, D)
    assert rig.on(D, "dpkg-query -W tepui") != version
    assert rig.on(B, "tepui auth whoami") == "operator (cluster: operator)"
    with no_request_fails():
        rig.on(B, "tepui service scale hello/web 3 --wait")
        assert not (changed := play("cluster")), changed
    rig.on(D, "getent hosts web-hello.service.consul && getent hosts web.hello.marathon.mesos")


def install_plugins():
    boot(A, B)
    use_collection(CHECKOUT)
    ipam = {"type": "host-local", "subnet": "10.88.{{ tepui_address.split('.')[3] }}.0/24"}
    (rig.home / "site.conf").write_text(json.dumps({"cniVersion": "1.0.0", "name": "site", "type": "site-ptp", "ipam": ipam}))
    (rig.home / "rclone.conf").write_text("[store]\ntype = alias\nremote = /srv\n")
    shutil.copy("/usr/lib/cni/ptp", rig.home / "site-ptp")
    config = "/etc/rclone/100% $mine.conf"
    plugins = {
        "mesos_standard_cni_plugins": True,
        "mesos_cni_plugins": ["~/site-ptp"],
        "mesos_cni_configs": ["~/site.conf"],
        "mesos_install_rexray": True,
        "mesos_volume_plugin": shutil.which("rclone"),
        "mesos_volume_plugin_arguments": ["serve", "docker", "--config", config, "--cache-dir", "/var/cache/rclone"],
        "mesos_volume_plugin_files": {config: "~/rclone.conf"},
    }
    for host in [A, B]:
        rig.on(host, "apt-get install -y -qq fuse3")
    inventory([B], [A, B], [B], service_discovery="dns", **plugins)
    play("cluster")
    assert not (changed := play("cluster")), changed


def use_plugins():
    assert re.fullmatch(r"10\.88\.\d+\.2", rig.on(B, "tepui run --network site -- hostname -i"))
    for host in [A, B]:
        rig.on(host, "echo stored >/srv/file; docker volume create -d rclone -o remote=store: data")
    assert rig.on(B, "tepui run -v data:/data busybox:stable -- cat /data/file") == "stored"

    assert tepui("network create apps --subnet 10.64.0.0/16")["ready"] == 2
    app = {
        "id": "/far",
        "cmd": "echo far >index.html; exec busybox httpd -f",
        "cpus": 0.1,
        "constraints": [["hostname", "IS", A]],
        "networks": [{"mode": "container", "name": "apps"}],
        "container": {"docker": {"image": "busybox:stable"}, "portMappings": [{"containerPort": 80, "servicePort": 10000}]},
        "healthChecks": [{"protocol": "HTTP", "intervalSeconds": 2}],
        "labels": {"HAPROXY_GROUP": "external"},
    }
    rig.on(B, f"echo '{json.dumps(app)}' | tepui apply --wait -f -")
    wait_until("the balancer reaches the other host", lambda: rig.shell(f"curl -fsS -m 5 http://{VIRTUAL_IP}:10000") == "far\n")
    assert rig.on(B, "tepui run --network apps busybox:stable -- busybox wget -qO- far.marathon.mesos") == "far"


STAGES = {
    "join": [
        refuse_settings,
        install_by_joining,
        check_joined_hosts,
        stop_at_the_first_agent,
        refuse_a_second_cluster,
        add_a_first_master,
        remove_a_host,
        upgrade_joined_hosts,
    ],
    "plugins": [install_plugins, use_plugins],
    "previous": [install_previous_release, upgrade_and_turn_teams_on],
}

if __name__ == "__main__":
    for stage in sys.argv[1:]:
        rig = Controller(f"{stage}-{os.getpid()}", Path(tempfile.mkdtemp(prefix="playbooks-test-")))
        print(f"The output of all commands goes to {rig.home}/log")
        try:
            for step in STAGES[stage]:
                print(f"==> {step.__name__}")
                step()
        finally:
            if os.environ.get("KEEP"):
                print(f"To remove the hosts, run: tests/deploy/hosts.sh down {rig.network.name}")
            else:
                rig.remove()
        if not os.environ.get("KEEP"):
            shutil.rmtree(rig.home)
    print("==> passed")
