"""Runs examples/shop on a virtual network of three hosts without Docker. tests/shop/hosts.sh starts it."""

import json
import os
import re
import sys

from rig import CHECKOUT
from rig.cluster import Cluster
from rig.commands import each
from rig.hosts import Network, package_under_test
from rig.registry import start_registry
from rig.stages import run_stages
from rig.waiting import wait_until

REGISTRY_PROGRAM, REGISTRY_DATA = sys.argv[1:]
MANUAL = (CHECKOUT / "docs/start/shop.md").read_text().split("## On a virtual network")[1]
hosts = Network(f"shop-{os.getpid()}")
cluster = Cluster()
masters, tepui, listed = cluster.masters, cluster.tepui, cluster.listed


def install():
    booted = hosts.boot("h1", "h2", "h3", docker=False)
    each(lambda host: host.install(package_under_test(), "haproxy", "busybox", "iptables", "containernetworking-plugins"), booted)
    registry = start_registry(hosts["h1"], booted, REGISTRY_PROGRAM, REGISTRY_DATA)
    cluster.start(booted)
    hosts["h1"].copy(CHECKOUT / "examples/shop", "/root/shop")
    hosts["h1"].run(f"""sed -i 's|image: "|&{registry}/|' /root/shop/shop.yaml""")


def order(host):
    return json.loads(host.run("curl -fsS -m 30 -H 'Host: shop.localhost' -d item=teapot 127.0.0.1/api/orders"))["order"]


def hosts_of(service):
    return {it["host"] for it in listed(f"task list --where 'service=/shop/{service} state=running'")}


def deploy():
    for name in ["db", "redis"]:
        tepui(f"secret set shop/{name}-password secret-of-{name}")
    for command in re.findall(r"^\$ (.*)", MANUAL, re.MULTILINE):
        print(hosts["h1"].run(f"cd /root/shop; {command}"))
    assert hosts_of("web") - hosts_of("db"), "no instance is on another host than the database"
    assert tepui("exec shop/web -- sh -c 'echo $PGHOST:$PGPORT'") == "db.shop.marathon.mesos:5432"
    # Each balancer takes the three instances in turn.
    assert [order(host) for host in masters * 3] == list(range(1, 10))
    assert "<h1>Shop</h1>" in hosts["h2"].run("curl -fsS -H 'Host: shop.localhost' 127.0.0.1")
    tepui("job run shop-backup --wait")
    cluster.wait_until_healthy()


def run_images_from_the_command_line():
    image = re.search(r'image: "(.*postgres.*?)"', hosts["h1"].run("cat /root/shop/shop.yaml"))[1]
    answer = tepui(f"run --containerizer mesos --network shop.back {image} -- pg_isready -h db.shop.marathon.mesos")
    assert ":5432 - accepting connections" in answer, answer
    tepui(f"job create version --containerizer mesos --image {image} -- psql --version")
    tepui("job run version --wait")


def stop_the_servers():
    each(lambda host: host.run("systemctl stop tepui-master tepui-agent"), masters)
    assert [order(host) for host in masters * 3] == list(range(10, 19))
    each(lambda host: host.run("systemctl start tepui-master tepui-agent"), masters)
    cluster.wait_until_healthy()


def move_the_database_to_a_new_address():
    tepui("service restart shop/db --wait")
    wait_until("orders are taken again", lambda: min(order(host) for host in masters * 3) > 18)


with hosts:
    run_stages([install, deploy, run_images_from_the_command_line, stop_the_servers, move_the_database_to_a_new_address])
print("the shop runs on three hosts without Docker")
