"""Follows the tutorial under load: `test_shop.py WORK_DIR PROGRAMS LOGS [--images-only]`, in the namespaces that run.sh makes."""

import contextlib
import json
import re
import shutil
import subprocess
import sys
from pathlib import Path

from chaos.report import Report
from chaos.system import ROOT, read, require, write
from shop_clients import HOSTS, Answer, Customer, EtcdClient, ask_etcd, etcd_keys
from tutorial import TIMEOUT, Command, Tutorial

WORK_DIR, PROGRAMS, LOGS = map(Path, sys.argv[1:4])
REGISTRY = "127.0.0.1:5000"
report = Report(LOGS)
tutorial = Tutorial(ROOT / "docs/start/shop.md", shutil.copytree(ROOT / "examples/shop", WORK_DIR / "shop"), report)


def shell(line):
    return tutorial.run(Command(line))


@contextlib.contextmanager
def daemon(name, line, is_ready):
    path = LOGS / f"{name}.log"
    with path.open("w") as log:
        process = subprocess.Popen(["sh", "-c", f"exec {line}"], stdout=log, stderr=log, start_new_session=True)
    try:
        require(f"{name} has started", lambda: process.poll() is not None or is_ready(read(path)), TIMEOUT)
        if process.poll() is not None:
            raise RuntimeError(f"{name} has ended:\n{read(path)}")
        yield
    finally:
        process.terminate()
        process.wait(TIMEOUT)


def docker_engine():
    config = {
        "data-root": str(WORK_DIR / "docker"),
        "bridge": "none",
        "iptables": False,
        "exec-opts": ["native.cgroupdriver=cgroupfs"],
    }
    path = write(WORK_DIR / "docker.json", json.dumps(config))
    return daemon("dockerd", f"dockerd --config-file={path}", lambda log: "API listen on" in log)


def cluster(page=tutorial):
    [command] = page.take("Start a cluster")
    return daemon("cluster", command.line.removeprefix("sudo "), command.prints)


def save_diagnostics():
    with (LOGS / "diagnostics.log").open("w") as log:
        script = 'tepui service list; tepui ps --all; tepui events; find "$0" -name "std???" -exec tail -v -n 40 {} +'
        for directory in WORK_DIR.glob("tepui-local-*"):
            subprocess.run(["sh", "-c", script, directory], stdout=log, stderr=log, timeout=TIMEOUT, check=False)


def check_answers(answers, what, releases, failures=()):
    """Checks that exactly these releases answered, and that exactly these kinds of failure occurred."""
    failed = {it for it in answers if it.status not in (200, 201)}
    counts = ", ".join(f"{count} x {it.status} from release {it.release}" for it, count in answers.items())
    report.check(failed == set(failures) and {it.release for it in answers} == releases, f"{what}: {counts}")


def check_orders(customer):
    ordered = set(customer.ordered)
    missing = ordered - set(shell("tepui exec shop/db -- psql -U postgres -Atc 'SELECT item FROM orders'").split())
    report.check(ordered and not missing, f"{len(missing)} of {len(ordered)} acknowledged orders are missing")


def database_memory():
    """Returns the memory limit of the database's container in MB, as the engine reports it."""
    limit = shell("docker inspect --format '{{.HostConfig.Memory}}' $(docker ps -q --filter ancestor=postgres:17)")
    return int(limit) >> 20


def release(customer):
    tutorial.follow("Release a broken migration", apply_status=1)
    check_answers(customer.take(1), "only the old version serves", {1})

    tutorial.follow("Release a bug", apply_status=1)
    answers = customer.take(1)
    check_answers(answers, "only the canary fails, and the old version stays", {1, 3}, [Answer(500, 3)])
    events = shell("tepui events --where event=service_rolled_back --columns text")
    errors, requests = map(int, re.search(r"canaries failed (\d+) of (\d+)", events).groups())
    report.check(
        0 < errors <= answers[Answer(500, 3)] and 20 <= requests <= answers[Answer(500, 3)] + answers[Answer(201, 3)],
        f"the event's {errors} errors in {requests} requests are among those that the customer saw",
    )

    tutorial.follow("Release the fix")
    check_answers(customer.take(4), "no request fails", {1, 4})


def change_database(customer):
    before = database_memory()
    tutorial.follow("Give the database more memory")
    customer.take(4)
    after = database_memory()
    report.check((before, after) == (256, 512), f"the memory limit went from {before} to {after} MB")
    check_orders(customer)

    tutorial.follow("Delete the database")
    dump = shell("cat /var/backups/shop/*.dump | docker run --rm -i --entrypoint pg_restore postgres:17 -f -")
    report.check("teapot" in dump, "the backup has the first order")
    running = shell("docker ps -q --filter ancestor=postgres:17")
    report.check(not running, "the database has stopped")

    tutorial.follow("Restore the database")
    customer.take(4)
    check_orders(customer)


def upgrade_etcd(customer):
    before = {ask_etcd(host, "/version")["etcdserver"] for host in HOSTS}
    client = EtcdClient(report)
    tutorial.follow("Upgrade etcd")
    after = {ask_etcd(host, "/version")["etcdserver"] for host in HOSTS}
    report.check(not before & after, f"all members went from {before} to {after}")
    report.check(client.outages == {(it,) for it in HOSTS}, f"each member was down alone: {sorted(client.outages)}")
    written = set(client.written)
    report.check(written and not client.failed_writes, f"{client.failed_writes} writes failed, {len(written)} did not")
    report.check(all(written <= etcd_keys(host) for host in HOSTS), "every member has every acknowledged key")
    check_answers(customer.take(4), "the shop is not disturbed", {4})


def registry():
    storage = {"filesystem": {"rootdirectory": str(LOGS.parent / "registry")}}
    path = write(WORK_DIR / "registry.yml", json.dumps({"version": "0.1", "storage": storage, "http": {"addr": REGISTRY}}))
    return daemon("registry", f"docker-registry serve {path}", lambda log: "listening on" in log)


def push_images():
    """Moves the images of the original file to the registry."""
    text = read(ROOT / "examples/shop/shop.yaml")
    for image in set(re.findall(r'image: "(.*?)"', text)):
        shell(f"docker tag {image} {REGISTRY}/{image} && docker push -q {REGISTRY}/{image}")
    write(tutorial.directory / "shop.yaml", text.replace('image: "', f'image: "{REGISTRY}/'))


def run_without_docker():
    shell("mount --bind /dev/null $(command -v dockerd) && rm -rf /run/docker.sock /var/backups/shop")
    again = Tutorial(ROOT / "docs/start/shop.md", tutorial.directory, report)
    again.remaining["Deploy the shop"].remove(Command("./build.sh"))
    with cluster(again):
        try:
            again.follow("Deploy the shop")
            shell("tepui service restart shop/db --wait && tepui job run shop-backup --wait")
            dump = shell("cat /var/backups/shop/*.dump | tepui exec -i shop/db -- pg_restore -f -")
            report.check("teapot" in dump, "without Docker, an order outlives a restart and is backed up")
        finally:
            save_diagnostics()


with docker_engine():
    shell(f"'{ROOT}/tests/shop/images.sh' '{PROGRAMS}'")
    if sys.argv[4:] == ["--images-only"]:
        shell("./build.sh")
        with registry():
            push_images()
        sys.exit()
    # hosts.sh follows it.
    del tutorial.remaining["On a virtual network"]
    with cluster():
        try:
            tutorial.follow("Deploy the shop")
            customer = Customer(report)
            release(customer)
            change_database(customer)
            upgrade_etcd(customer)
            report.check(not tutorial.remaining, f"sections that were not followed: {list(tutorial.remaining)}", True)
        finally:
            report.finished.set()
            save_diagnostics()
    with registry():
        push_images()
with registry():
    run_without_docker()
print(f"{'FAILED' if report.failed else 'passed'}; the logs are in {LOGS}")
sys.exit(report.failed)
