"""Runs examples/shop on a virtual network of three hosts without Docker. tests/shop/hosts.sh starts it."""

import json
import os
import re
import sys

from rig import CHECKOUT, HOSTS, run, wait_until
from test_init import NETWORK, addresses, boot, container, each, is_healthy, listed, masters, on, remove_docker, tepui

REGISTRY_PROGRAM, REGISTRY_DATA = sys.argv[1:]
MANUAL = (CHECKOUT / "docs/start/shop.md").read_text().split("## On a virtual network")[1]


def start_registry():
    run("docker", "cp", REGISTRY_PROGRAM, f"{container('h1')}:/usr/bin/")
    run("docker", "cp", REGISTRY_DATA, f"{container('h1')}:/srv/registry")
    address = f"{addresses['h1']}:5000"
    request = "openssl req -x509 -newkey rsa:2048 -nodes"
    authority = on("h1", f"{request} -subj /CN=authority -keyout /srv/ca.key -out /srv/ca.crt 2>/dev/null; cat /srv/ca.crt")
    extensions = f"-addext subjectAltName=IP:{addresses['h1']} -addext basicConstraints=CA:FALSE"
    on("h1", f"cd /srv; {request} -subj /CN=registry {extensions} -CA ca.crt -CAkey ca.key -keyout tls.key -out tls.crt")
    each(lambda host: on(host, "cat >/usr/local/share/ca-certificates/registry.crt; update-ca-certificates", authority), masters)
    http = {"addr": address, "tls": {"certificate": "/srv/tls.crt", "key": "/srv/tls.key"}}
    config = {"version": "0.1", "storage": {"filesystem": {"rootdirectory": "/srv/registry"}}, "http": http}
    on("h1", "cat >/srv/registry.yml; systemd-run docker-registry serve /srv/registry.yml", json.dumps(config))
    return address


def install():
    masters.extend(["h1", "h2", "h3"])
    boot(*masters)
    each(remove_docker, masters)
    each(lambda host: on(host, "apt-get install -y -qq ca-certificates containernetworking-plugins"), masters)
    registry = start_registry()
    # Tasks on a virtual network need no such setting.
    dns = json.dumps({"mesos": [{"network_mode": "HOST", "dns": {"nameservers": list(addresses.values())}}]})
    flags = f"--flag agent.default_container_dns='{dns}' --flag marathon.enable_features=secrets"
    join = re.search(r"# master\n +(tepui join .*)", tepui(f"init {flags}"))[1]
    each(lambda host: on(host, f"{join} {flags}"), masters[1:])
    run("docker", "cp", CHECKOUT / "examples/shop", f"{container('h1')}:/root/shop")
    on("h1", f"""sed -i 's|image: "|&{registry}/|' /root/shop/shop.yaml""")


def order(host):
    return json.loads(on(host, "curl -fsS -m 30 -H 'Host: shop.localhost' -d item=teapot 127.0.0.1/api/orders"))["order"]


def hosts_of(service):
    return {it["host"] for it in listed(f"task list --where 'service=/shop/{service} state=running'")}


def deploy():
    for name in ["db", "redis"]:
        tepui(f"secret set shop/{name}-password secret-of-{name}")
    for command in re.findall(r"^\$ (.*)", MANUAL, re.MULTILINE):
        print(on("h1", f"cd /root/shop; {command}"))
    assert hosts_of("web") - hosts_of("db"), "no instance is on another host than the database"
    assert tepui("exec shop/web -- sh -c 'echo $PGHOST:$PGPORT'") == "db.shop.marathon.mesos:5432"
    # Each balancer takes the three instances in turn.
    assert [order(host) for host in masters * 3] == list(range(1, 10))
    assert "<h1>Shop</h1>" in on("h2", "curl -fsS -H 'Host: shop.localhost' 127.0.0.1")
    tepui("job run shop-backup --wait")
    wait_until("the doctor finds nothing", is_healthy)


def run_images_from_the_command_line():
    image = re.search(r'image: "(.*postgres.*?)"', on("h1", "cat /root/shop/shop.yaml"))[1]
    network = listed("network list")[0]["name"]
    answer = tepui(f"run --containerizer mesos --network {network} {image} -- pg_isready -h db.shop.marathon.mesos")
    assert ":5432 - accepting connections" in answer, answer
    tepui(f"job create version --containerizer mesos --image {image} -- psql --version")
    tepui("job run version --wait")


def stop_the_servers():
    each(lambda host: on(host, "systemctl stop tepui-master tepui-agent"), masters)
    assert [order(host) for host in masters * 3] == list(range(10, 19))
    each(lambda host: on(host, "systemctl start tepui-master tepui-agent"), masters)
    wait_until("the doctor finds nothing", is_healthy)


def move_the_database_to_a_new_address():
    tepui("service restart shop/db --wait")
    wait_until("orders are taken again", lambda: min(order(host) for host in masters * 3) > 18)


try:
    for step in [install, deploy, run_images_from_the_command_line, stop_the_servers, move_the_database_to_a_new_address]:
        print(f"==> {step.__name__}")
        step()
    print("the shop runs on three hosts without Docker")
finally:
    if os.environ.get("KEEP"):
        print(f"the hosts keep running; remove them with: {HOSTS} down {NETWORK}")
    else:
        run(HOSTS, "down", NETWORK)
