"""Two teams work for a long time under faults, and every daemon's use of its host must level off.

`shop` serves the project of docs/run/compose.md over HTTPS, and moves and backs up its database. `lab` runs arrays in chunks, whose
results go to the archive. Faults spare the first host, so that no restart hides the growth of its daemons.
"""

import itertools
import json
import os
import random
import shutil
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from rig.bucket import SECRET_KEY, SECRET_KEY_FILE, start_bucket
from rig.growth import INTERVAL_SECONDS, Growth
from rig.hosts import Host
from rig.traffic import requesting
from rig.waiting import wait_until

from manual import application
from manual.neighbors import DIRECTORY, HOST, PAGE, Deployer
from manual.session import ExampleError
from manual.setting import BUCKET_NAME, Setting

DAEMONS = ("master", "agent", "marathon", "chronos", "dns", "lb")
# With the defaults, finished tasks and released volumes would stay on the disks for days.
SHORT_RETENTION = "agent.gc_delay=5mins agent.volume_retention=5mins"
MINUTES_TO_LEVEL_OFF = 55
SECONDS_BETWEEN_FAULTS = 75
OUTAGE_SECONDS = 25
SECONDS_BETWEEN_ROUNDS = 30
# How long a command may be repeated because of faults.
PATIENCE_SECONDS = 600
INDEXES = 300
SWEEP = {
    "name": "lab.sweep",
    "schedule": "manual",
    "command": "echo $TEPUI_TASK_INDEX >index.txt",
    "cpus": 0.1,
    "mem": 32,
    "retries": 5,
    "array": {"count": INDEXES, "parallelism": 4, "chunk": "auto"},
    "outputs": ["index.txt"],
}
# Prints a line for each daemon that runs: its name, kB of memory, descriptors, threads and kB of disk.
SAMPLE = f"""for name in {" ".join(DAEMONS)}; do
    cd /proc/$(systemctl show -P MainPID tepui-$name) || continue
    field() {{ awk "/^$1:/ {{ print \\$2 }}" status; }}
    echo $name $(field RssAnon) $(ls fd | wc -l) $(field Threads) $(du -sxck /var/lib/tepui/$name | tail -n 1 | cut -f 1)
done"""


def persist(deployer: Deployer, script: str) -> str:
    """Repeats commands that a fault may interrupt, and returns their output."""
    return wait_until(f"`{script}` succeeds", lambda: deployer.run(f"{script}; echo done"), PATIENCE_SECONDS, 5).removesuffix("done")


def look_after_database(shop: Deployer, number: int) -> None:
    psql = "tepui exec shop/blog/db -- psql -U postgres -Atc"
    persist(shop, f"""{psql} "INSERT INTO posts VALUES ('{number}')" """)
    persist(shop, "tepui --yes volume move shop/blog/db")
    persist(shop, "tepui volume backup shop/blog/db")
    posts = int(persist(shop, f"{psql} 'SELECT count(DISTINCT title) FROM posts'"))
    if posts != number:
        raise ExampleError(f"the database has {posts} of {number} posts")


def sweep(lab: Deployer, number: int) -> None:
    persist(lab, "tepui job run lab.sweep --wait")
    fetched = persist(lab, "rm -rf results; tepui job fetch lab.sweep results >&2; cat results/*/index.txt")
    if sorted(map(int, fetched.split())) != list(range(INDEXES)):
        raise ExampleError(f"sweep {number} has {len(fetched.split())} results instead of one for each of {INDEXES} indexes")


def kill_daemon(host: Host) -> None:
    host.run(f"systemctl kill --signal KILL --kill-whom main tepui-{random.choice(DAEMONS)}")


def freeze(host: Host) -> None:
    with host.frozen():
        time.sleep(OUTAGE_SECONDS)


def cut_power(host: Host) -> None:
    # Docker writes this file anew at each start.
    names = host.run("cat /etc/hosts")
    host.power_off()
    time.sleep(OUTAGE_SECONDS)
    host.power_on()
    host.run("cat >/etc/hosts", names + "\n")


def inject_fault(hosts: list[Host]) -> None:
    fault, host = random.choice([kill_daemon, kill_daemon, freeze, cut_power]), random.choice(hosts)
    print(f"    {time.strftime('%T')} {fault.__name__} on {host.name}")
    fault(host)


def sample(growth: Growth, hosts: list[Host]) -> None:
    for number, host in enumerate(hosts, 1):
        for line in host.attempt(SAMPLE).stdout.splitlines():
            # A daemon that has just ended leaves out fields.
            match line.split():
                case [name, memory, descriptors, threads, disk]:
                    growth.add(f"{name}{number}", [int(memory) / 1024, int(descriptors), int(threads), int(disk) / 1024])


def deploy(setting: Setting) -> tuple[Deployer, Deployer]:
    first, hosts = setting.place("cluster"), setting.cluster.masters
    first.run(f"tepui host settings set {SHORT_RETENTION}; tepui host upgrade")
    first.write(SECRET_KEY_FILE, SECRET_KEY)
    first.run(f"tepui archive set {start_bucket(setting.place('laptop'), os.environ['SEAWEEDFS'], BUCKET_NAME)}")
    first.run("tepui certificate acme letsencrypt --accept-terms")
    first.run(f"cp -r {application.DIRECTORY} {DIRECTORY}")
    first.run(f"sed -i 's/{application.HOST}/{HOST}, https: true/' {DIRECTORY}/cluster.yaml")
    shop = Deployer.of_new_team(hosts, "shop", "--cpus 3 --mem 4G")
    lab = Deployer.of_new_team(hosts, "lab", "--cpus 1 --mem 512")
    shop.run(application.APPLY)
    lab.run("cat >job.json; tepui job apply -f job.json", json.dumps(SWEEP))
    return shop, lab


def check(setting: Setting, minutes: float) -> None:
    first, *others = hosts = setting.cluster.masters
    shop, lab = deploy(setting)

    def wait_until_served() -> None:
        wait_until("the page is served", lambda: first.succeeds(f"curl -fsS --connect-to ::{first.address}: https://{HOST} | grep v2"))

    wait_until_served()
    logs = Path(os.environ["LOGS"]) / "soak"
    shutil.rmtree(logs, ignore_errors=True)
    logs.mkdir()
    growth, failed = Growth(logs), threading.Event()

    def repeat(what: str, seconds: float, action: Callable[[int], None]) -> None:
        for number in itertools.count(1):
            if failed.wait(seconds) or growth.minutes() > minutes:
                print(f"    {number - 1} {what}")
                return
            try:
                action(number)
            except Exception:
                failed.set()
                raise

    with requesting(first.address, 443, PAGE, setting.client_settings(HOST)), ThreadPoolExecutor(4) as pool:
        loops = [
            pool.submit(repeat, "samples", INTERVAL_SECONDS, lambda _: sample(growth, hosts)),
            pool.submit(repeat, "faults", SECONDS_BETWEEN_FAULTS, lambda _: inject_fault(others)),
            pool.submit(repeat, "moves and backups", SECONDS_BETWEEN_ROUNDS, lambda number: look_after_database(shop, number)),
            pool.submit(repeat, "sweeps", SECONDS_BETWEEN_ROUNDS, lambda number: sweep(lab, number)),
        ]
    growth.plot()
    for loop in loops:
        loop.result()
    wait_until_served()
    verdicts = list(growth.verdicts(MINUTES_TO_LEVEL_OFF))
    for passed, changes in verdicts:
        print(f"    {'passed' if passed else 'FAILED'} {changes}")
    if not all(passed for passed, _ in verdicts):
        raise ExampleError(f"some daemons keep growing; see {logs}/usage.svg")
