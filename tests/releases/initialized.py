"""The masters' data of a cluster that `tepui init` started: teams, hosts, a network, and a team's workloads.

`record` installs a release's deb on two test hosts, and packs the encrypted store, an encrypted backup and their key.
`read` opens both with one master on loopback, on the day of the recording. The keys and passwords in a fixture belong to no other cluster.
"""

import base64
import json
import os
import shutil
import subprocess
import tarfile
import time
from pathlib import Path
from typing import Any

from cluster import SECRET, Cluster, Server, require
from snapshot import Snapshot, without

ARCHIVE = "initialized.tar.gz"
PASSWORD = "password-of-dana"
TOKEN_DAYS = 3650
DEFINITIONS = """
id: /shop/db
stateful: true
cmd: exec sleep 3600
cpus: 0.1
mem: 32
priority: 3
networks: [{mode: container, name: shop.back}]
env: {PASSWORD: {secret: password}}
secrets: {password: {source: shop/password}}
files: [{path: db.conf, template: true, content: "password={{ secrets.password }}"}]
container:
  type: MESOS
  volumes: [{containerPath: data, mode: RW, persistent: {size: 16}}]
---
id: /shop/web
cmd: exec sleep 3600
cpus: 0.1
mem: 32
routes: [{host: www.shop.example.org, path: /api}]
preDeploy: {cmd: "true"}
upgradeStrategy: {canary: {instances: 1, weight: 10}}
---
{name: shop.render, schedule: manual, command: "true", mem: 32, array: {count: 3, parallelism: 2}}
---
{name: shop.train, schedule: manual, command: "true", mem: 32, gang: {count: 2}}
"""
COMMANDS = [
    "team create shop --cpus 4 --mem 1G --hosts '*.shop.example.org'",
    "team create lab --cpus 1",
    "team update lab --allow_root true --networks shop.back",
    "user create dana",
    "auth grant dana deployer --team shop",
    "network create shop.back --subnet 10.64.0.0/16",
    "secret set shop/password hush",
]


def record(fixture: Path, package: Path) -> None:
    # Only recording needs Docker, and the package tests/rig on the path.
    from rig.cluster import Cluster as HostCluster
    from rig.commands import each, run
    from rig.hosts import Network

    with Network(f"record-{os.getpid()}") as hosts:
        master, agent = hosts.boot("master", "agent", docker=False)
        each(lambda host: host.install(package, "iptables", "containernetworking-plugins"), [master, agent])
        cluster = HostCluster()
        cluster.start([master], "--components master,agent --flag marathon.enable_features=secrets")
        cluster.join(agent, "agent")
        for command in COMMANDS:
            cluster.tepui(command)
        cluster.tepui("user password dana --password_stdin", PASSWORD)
        cluster.tepui("apply -f - --wait", DEFINITIONS)
        cluster.tepui("job run shop.render --wait")
        secrets = {
            "token": cluster.tepui(f"token create shop/ci --expires {TOKEN_DAYS}d"),
            "token_expires": time.time() + TOKEN_DAYS * 86400,
            "host_secret": json.loads(agent.run("cat /etc/tepui/host/host.json"))["secret"],
            "host_key": agent.run("cat /etc/tepui/host/agent.key"),
        }
        master.write("/srv/fixture/secrets.json", json.dumps(secrets))
        master.run("systemctl stop tepui-marathon tepui-chronos; tepui master backup --output /srv/fixture/backup")
        master.run("systemctl stop tepui-master; cp -r /var/lib/tepui/master /srv/fixture/master0")
        master.run("cp /etc/tepui/encryption.keys /etc/tepui/ca.pem /srv/fixture")
        master.run("cd /srv/fixture; tar --exclude='LOG*' --exclude=reserve --mtime=@0 -czf ../fixture.tar.gz *")
        run("docker", "cp", f"{master.name}:/srv/fixture.tar.gz", fixture / ARCHIVE)


def status_for(cluster: Cluster, server: Server, path: str, credentials: str) -> int:
    header = {"Authorization": "Basic " + base64.b64encode(credentials.encode()).decode()}
    connection, response = cluster.open(server, "GET", path, headers=header)
    connection.close()
    return response.status


def require_access(cluster: Cluster, master: Server, secrets: Any) -> None:
    """Signs in with the stored password and token."""
    bearer = {"Authorization": f"Bearer {secrets['token']}"}
    grants = json.loads(cluster.request(master, "GET", "/tepui/v1/whoami", headers=bearer))["grants"]
    require("shop" in json.dumps(grants), f"the token has lost its team: {grants}")
    statuses = [
        status_for(cluster, master, "/tasks", f"dana:{PASSWORD}"),
        status_for(cluster, master, "/tepui/v1/backup", f"dana:{PASSWORD}"),
        status_for(cluster, master, "/tasks", "dana:another-password"),
    ]
    require(statuses == [200, 403, 401], f"a deployer's read, backup and wrong password got {statuses}")


def read_renewal(cluster: Cluster, master: Server, secrets: Any) -> Snapshot:
    """Renews a host's certificate with its stored secret, and checks that the stored CA has signed it."""
    key = cluster.write("host.key", secrets["host_key"])
    pem_lines = cluster.openssl("pkey", "-in", key, "-pubout").splitlines()
    # The masters expect the curve's point, with which the key's encoding ends.
    public_key = base64.b64decode("".join(pem_lines[1:-1]))[-65:].hex()
    renewal = {"secret": secrets["host_secret"], "keys": {"agent": public_key}, "report": {}}
    files = json.loads(cluster.request(master, "POST", "/tepui/v1/hosts/renew", renewal))
    certificate = cluster.write("host.pem", files["issued"]["certificates"]["agent"])
    cluster.openssl("verify", "-no_check_time", "-CAfile", "ca.pem", "-untrusted", certificate, certificate)
    return {"cluster_id": files["cluster_id"], "trusted": files["trusted"]}


def read_state(cluster: Cluster, binaries: Path, schedulers: dict[str, Server], secrets: Any) -> Snapshot:
    [master] = cluster.masters
    master.start(binaries)
    paths = ("/tepui/v1/teams", "/tepui/v1/hosts", "/tepui/v1/networks", "/quota")
    snapshot = {path: cluster.get_from_leader(path) for path in paths}
    # These describe the hosts' reports since the master's start.
    snapshot["/tepui/v1/hosts"] = without(snapshot["/tepui/v1/hosts"], {"findings", "state"})
    require_access(cluster, master, secrets)
    snapshot["renewal"] = read_renewal(cluster, master, secrets)
    for name, path in [("marathon", "/v2/apps"), ("chronos", "/v1/scheduler/jobs")]:
        schedulers[name].start(binaries)
        snapshot[path] = cluster.get(schedulers[name], path)
    snapshot["secrets"] = cluster.get(schedulers["marathon"], "/v2/secrets")
    snapshot["runs of the array"] = cluster.get(schedulers["chronos"], "/v1/scheduler/job/shop.render/runs")
    for server in reversed(cluster.servers):
        server.stop()
    return snapshot


def clock_set_to(moment: float) -> dict[str, str]:
    """Returns the variables that make a process believe that it is now `moment`."""
    library = subprocess.check_output(["faketime", "-m", "-f", "+0", "printenv", "LD_PRELOAD"], text=True).strip()
    return {
        "LD_PRELOAD": library,
        "FAKETIME": f"{round(moment - time.time()):+}",
        "FAKETIME_DONT_FAKE_MONOTONIC": "1",
        "FAKETIME_FORCE_MONOTONIC_FIX": "0",
        "NO_FAKE_STAT": "1",
    }


def read(binaries: Path, fixture: Path) -> Snapshot:
    with Cluster() as cluster:
        with tarfile.open(fixture / ARCHIVE) as archive:
            cluster.extract(archive)
        secrets = json.loads((cluster.directory / "secrets.json").read_text())
        for name in ("backup", "master0"):
            files = [cluster.directory / name, *(cluster.directory / name).rglob("*")]
            is_plain = any(b"exec sleep 3600" in path.read_bytes() for path in files if path.is_file())
            require(not is_plain, f"{name} is not encrypted")
        # In place of their certificates, the stored accounts get passwords from a file.
        accounts = [{"principal": name, "secret": SECRET} for name in ("operator", "marathon", "chronos")]
        cluster.write("credentials.json", json.dumps({"credentials": accounts}))
        key_flag = f"--encryption_key_file={cluster.directory}/encryption.keys"
        [master] = cluster.add_masters(1)
        master.flags.append(key_flag)
        schedulers = {
            "marathon": cluster.add_scheduler("marathon", "--enable_features=secrets", principal="marathon"),
            "chronos": cluster.add_scheduler("chronos", principal="chronos"),
        }
        # Join tokens expire after a day, and certificates after some months.
        recorded_at = secrets["token_expires"] - TOKEN_DAYS * 86400
        for server in cluster.servers:
            server.variables |= clock_set_to(recorded_at + 600)
        snapshot = {"store": read_state(cluster, binaries, schedulers, secrets)}

        work_dir = cluster.directory / master.name
        shutil.rmtree(work_dir)
        backup = f"--input={cluster.directory}/backup"
        cluster.cli(binaries, "master", "restore", backup, f"--work-dir={work_dir}", key_flag.replace("_", "-", 2))
        snapshot["backup"] = read_state(cluster, binaries, schedulers, secrets)
    return cluster.without_ports(snapshot)
