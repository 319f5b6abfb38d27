"""What a host has besides its network: processes, a disk, a clock and a boot ID."""

import contextlib
import os
import re
import shutil
import signal
import uuid
from collections import defaultdict
from collections.abc import Iterable
from pathlib import Path

from .network import AGENTS, NODES
from .report import Report
from .system import now, read, run, send_signal, sleep, write

CGROUPS = Path("/sys/fs/cgroup")
SHARED_MEMORY = Path("/dev/shm")
SMALL_DISK = "size=400m"


def faketime_library() -> Path:
    for pattern in "lib*/faketime", "lib/*/faketime":
        for library in Path("/usr").glob(f"{pattern}/libfaketimeMT.so.1"):
            return library
    raise RuntimeError("libfaketime is missing; run scripts/setup.sh chaos")


def remove_faketime_files(pid: int) -> None:
    """Removes what libfaketime leaves behind when its process is killed."""
    for path in SHARED_MEMORY.glob(f"*faketime_*_{pid}"):
        path.unlink(missing_ok=True)


class Hosts:
    def __init__(self, directory: Path, report: Report) -> None:
        self.dir = directory
        self.report = report
        self._small_disks: list[str] = []
        self._full_disks: set[str] = set()

    def disk(self, host: str) -> Path:
        path = self.dir / host
        path.mkdir(exist_ok=True)
        return path

    def work_dir(self, host: str) -> Path:
        return self.disk(host) / "work"

    def registry(self, host: str) -> Path:
        """Returns the directory from which a host's agent pulls images. It is not on the host's disk."""
        path = self.dir / f"{host}.images"
        path.mkdir(exist_ok=True)
        return path

    # Processes

    def cgroup(self, host: str) -> str:
        """Returns the root of the cgroups of a host's tasks. Cgroups are shared with the rest of the machine."""
        return f"{self.dir.name}-{host}"

    def _cgroup_dirs(self, host: str) -> list[Path]:
        """Returns the host's cgroups in all hierarchies, children first."""
        roots = [*CGROUPS.glob(f"*/{self.cgroup(host)}"), *CGROUPS.glob(self.cgroup(host))]
        return [Path(path) for root in roots for path, _, _ in os.walk(root, topdown=False)]

    def pids(self, host: str) -> set[int]:
        """Returns the processes in a host's network namespace, and those of its Docker containers."""
        pids = run("ip", "netns", "pids", host).split()
        for cgroup in self._cgroup_dirs(host):
            pids += read(cgroup / "cgroup.procs").split()
        return set(map(int, pids))

    def task_pids(self, app: str, hosts: Iterable[str] = (*AGENTS, *NODES)) -> dict[str, list[int]]:
        """Returns the processes of an app by task ID, as the kernel reports them."""
        found = defaultdict(list)
        for host in hosts:
            for pid in self.pids(host):
                task = re.search(rf"MESOS_TASK_ID=({app}\.[^\0]*)", read(f"/proc/{pid}/environ"))
                if task and "tepui" not in read(f"/proc/{pid}/comm"):
                    found[task[1]].append(pid)
        return dict(found)

    def crash_tasks(self, app: str, hosts: Iterable[str]) -> float:
        self.report.note(f"crash /{app} on {hosts}")
        for pids in self.task_pids(app, hosts).values():
            for pid in pids:
                send_signal(pid)
        return now()

    def reset(self, host: str) -> None:
        """Ends a host's processes, and discards what a reboot does: cgroups, files in memory and the boot ID."""
        for _ in range(50):
            pids = self.pids(host)
            if not pids:
                break
            # All are stopped first, so that none reacts to the end of another.
            for number in signal.SIGSTOP, signal.SIGKILL:
                for pid in pids:
                    send_signal(pid, number)
            sleep(0.1)
        for cgroup in self._cgroup_dirs(host):
            # An agent names its cgroup and its directory in memory alike.
            if cgroup.parent.name == self.cgroup(host):
                shutil.rmtree(SHARED_MEMORY / f"tepui-{cgroup.name}", ignore_errors=True)
            with contextlib.suppress(OSError):
                cgroup.rmdir()
        (self.dir / f"{host}.boot").write_text(f"{uuid.uuid4()}\n")

    def own_mounts(self, host: str) -> list[str]:
        """Returns the prefix that runs a command with the host's own boot ID, and its own addresses of tasks."""
        boot_id = write(self.dir / f"{host}.boot", f"{uuid.uuid4()}\n")
        script = f"""set -e; mkdir -p /run/{host} /run/tepui-networks; mount --bind /run/{host} /run/tepui-networks
            mount --bind "$0" /proc/sys/kernel/random/boot_id; exec "$@" """
        return ["unshare", "--mount", "sh", "-c", script, str(boot_id)]

    # Disks

    def mount_small_disk(self, host: str) -> None:
        run("mount", "-t", "tmpfs", "-o", f"{SMALL_DISK},mode=755", "tmpfs", self.disk(host))
        self._small_disks.append(host)
        self.report.every(1, lambda: self._top_up(host))

    def fill_disk(self, host: str) -> float:
        """Fills a small disk, and takes any space that is freed later, like a program that keeps writing."""
        if host not in self._small_disks:
            raise RuntimeError(f"{host} is not among the scenario's small_disks")
        self.report.note(f"fill the disk of {host}")
        disk = self.disk(host)
        run("mount", "-o", f"remount,size={shutil.disk_usage(disk).used + (4 << 20)}", disk)
        (disk / "filler").touch()
        self._full_disks.add(host)
        self._top_up(host)
        return now()

    def _top_up(self, host: str) -> None:
        # Ends when the disk is full, and does nothing once the filler is deleted.
        with contextlib.suppress(OSError), (self.disk(host) / "filler").open("r+b", buffering=0) as filler:
            filler.seek(0, os.SEEK_END)
            while host in self._full_disks:
                filler.write(bytes(4096))

    def free_disks(self) -> None:
        while self._full_disks:
            disk = self.disk(self._full_disks.pop())
            (disk / "filler").unlink()
            run("mount", "-o", f"remount,{SMALL_DISK}", disk)

    def set_sync_delay(self, hosts: Iterable[str], seconds: float) -> None:
        """Makes every sync take longer. It must have been set once before the host's daemons were added."""
        for host in hosts:
            self.report.note(f"syncs on {host} take {seconds} s more")
            write(self.dir / f"{host}.sync-delay", "." * round(seconds * 1000))

    def discard_unsynced(self, host: str, path: Path) -> None:
        """Cuts off what a host with a slow disk has appended to a file since its last completed sync."""
        sizes = dict(line.split() for line in read(self.dir / f"{host}.syncs").splitlines())
        status = path.stat()
        synced = int(sizes[str(status.st_ino)])
        self.report.note(f"{path} loses {status.st_size - synced} bytes")
        os.truncate(path, synced)

    def _slow_sync_library(self) -> Path:
        library = self.dir / "slow_sync.so"
        if not library.exists():
            run("cc", "-std=c23", "-shared", "-fPIC", "-o", library, Path(__file__).with_name("slow_sync.c"), "-ldl")
        return library

    # Clocks

    def set_clock(self, hosts: Iterable[str], offset: int) -> None:
        """Sets the wall clock's offset in seconds. It must have been set once before the host's daemons were added."""
        self.report.note(f"clock of {hosts} {offset:+}")
        for host in hosts:
            write(self.dir / f"{host}.clock", f"{offset:+}\n")

    def environment(self, host: str) -> dict[str, str]:
        variables = {"PATH": os.environ["PATH"], "HOME": str(self.dir)}
        clock = self.dir / f"{host}.clock"
        if clock.exists():
            variables |= {
                "LD_PRELOAD": str(faketime_library()),
                "FAKETIME_TIMESTAMP_FILE": str(clock),
                "FAKETIME_CACHE_DURATION": "1",
                "FAKETIME_DONT_FAKE_MONOTONIC": "1",
                "FAKETIME_FORCE_MONOTONIC_FIX": "0",
                "NO_FAKE_STAT": "1",
            }
        delay = self.dir / f"{host}.sync-delay"
        if delay.exists():
            libraries = f"{self._slow_sync_library()} {variables.get('LD_PRELOAD', '')}"
            variables |= {"LD_PRELOAD": libraries.strip(), "SYNC_DELAY_FILE": str(delay)}
            variables["SYNC_LOG_FILE"] = str(self.dir / f"{host}.syncs")
        return variables
