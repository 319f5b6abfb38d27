"""A team's database and logs outlive one host, and then all. tests/deploy/archive.sh starts it."""

import json
import os
import re
import shlex
import sys
import time

from rig import CHECKOUT
from rig.bucket import SECRET_KEY, SECRET_KEY_FILE, start_bucket
from rig.cluster import Cluster
from rig.commands import each
from rig.hosts import Network, package_under_test
from rig.registry import start_registry
from rig.stages import run_stages
from rig.waiting import wait_until

REGISTRY_PROGRAM, REGISTRY_DATA, SEAWEEDFS = sys.argv[1:]
MANUAL = (CHECKOUT / "docs/run/volume-backups.md").read_text()
WRITE_FOREVER = "DO 'BEGIN LOOP INSERT INTO orders DEFAULT VALUES; COMMIT; PERFORM pg_sleep(0.005); END LOOP; END'"
MAX_LOST_SECONDS = 30
hosts = Network(f"archive-{os.getpid()}")
cluster = Cluster()
state = {}


def as_team(arguments):
    return f"env TEPUI_SECRET={state['token']} tepui {arguments}"


def team(arguments, stdin=""):
    return cluster.masters[0].run(as_team(arguments), stdin)


def psql(statement):
    return f"exec shop/db -- psql -U postgres -Atc {shlex.quote(statement)}"


def install():
    store, *members = hosts.boot("store", "h1", "h2", "h3", "new", docker=False)
    each(lambda host: host.install(package_under_test(), "haproxy", "iptables", "containernetworking-plugins"), members)
    each(lambda host: host.write(SECRET_KEY_FILE, SECRET_KEY), members)
    state["registry"] = start_registry(store, members, REGISTRY_PROGRAM, REGISTRY_DATA)
    state["archive"] = start_bucket(store, SEAWEEDFS, store.address)
    # The test cannot wait an hour for the masters' next backup, and all hosts share this machine.
    cluster.start(members[:3], "--flag master.backup_interval=1mins --flag master.election_timeout=2secs")
    cluster.tepui(f"archive set {state['archive']}")
    assert cluster.listed("archive check") == {"passed": 6, "problems": []}
    cluster.tepui("team create shop --cpus 2 --mem 2G")
    state["token"] = cluster.tepui("token create shop/ci")


def deploy():
    definition = re.search(r"# db.yaml\n(.*?)```", MANUAL, re.DOTALL)[1].replace("postgres:17", f"{state['registry']}/library/postgres:17")
    team("secret set shop/db-password example")
    team("service apply -f - --wait", definition)
    team(psql("CREATE TABLE orders (id serial)"))
    name = json.loads(team("--json service show shop/db"))["tasks"][0]["host"]
    state["victim"] = victim = next(host for host in cluster.masters if name in (host.name, host.address))
    cluster.masters.sort(key=lambda host: host is victim)
    clock = {"id": "/shop/clock", "cmd": "while sleep 1; do date +%s; done", "cpus": 0.1, "mem": 32}
    team("service apply -f - --wait", json.dumps(clock | {"constraints": [["hostname", "IS", victim.address]]}))


def back_up_under_writes():
    cluster.masters[0].run(f"systemd-run --setenv HOME=/root {as_team(psql(WRITE_FOREVER))}")
    wait_until("orders are written", lambda: int(team(psql("SELECT count(*) FROM orders"))) > 1000)
    state["committed"] = int(team(psql("SELECT max(id) FROM orders")))
    state["backup"] = json.loads(team("--json volume backup shop/db"))[0]["id"]
    assert int(team(psql("SELECT max(id) FROM orders"))) > state["committed"]


def restore_the_database():
    print(team(f"--yes volume restore shop/db --backup {state['backup']}"))
    count = wait_until("PostgreSQL answers", lambda: team(psql(f"SELECT count(*) FROM orders WHERE id <= {state['committed']}")))
    assert int(count) == state["committed"]


def lose_one_host():
    wait_until("the clock has run for longer than logs may lag", lambda: len(team("logs shop/clock").split()) > MAX_LOST_SECONDS)
    state["victim"].power_off()
    lost_at = time.time()
    lines = wait_until("the logs are read from the archive", lambda: team("logs shop/clock").split())
    print(f"    the logs end {lost_at - int(lines[-1]):.0f} s before the loss, and were read {time.time() - lost_at:.0f} s after it")
    assert lost_at - int(lines[-1]) <= MAX_LOST_SECONDS
    status = as_team("status")
    wait_until("an alert names the restore", lambda: "tepui volume restore /shop/db --backup" in cluster.masters[0].attempt(status).stdout, 300)
    restore_the_database()
    cluster.tepui(f"--yes host remove {state['victim'].name}")


def lose_all_hosts():
    restored_at = time.time()
    wait_until("the masters have stored a backup", lambda: cluster.listed("archive status")["masters_backup_at"] > restored_at)
    new, lost = hosts["new"], cluster.masters[:2]
    new.run("umask 077; cat >/root/encryption.keys", lost[0].run("cat /etc/tepui/encryption.keys"))
    each(lambda host: host.power_off(), lost)
    cluster.masters[:] = [new]
    print(cluster.tepui(f"init --restore {state['archive']} --encryption_key_file /root/encryption.keys"))
    for host in lost:
        cluster.tepui(f"--yes host remove {host.name}")
    assert state["backup"] in team("volume backups shop/db")
    restore_the_database()
    task = json.loads(team("--json archive logs /shop/clock"))[0]["task"]
    assert len(team(f"logs {task}").split()) > 1


with hosts:
    run_stages([install, deploy, back_up_under_writes, lose_one_host, lose_all_hosts])
print("the archive and the key have brought the cluster and its database back")
