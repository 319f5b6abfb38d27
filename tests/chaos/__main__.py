"""Injects faults into whole clusters of real processes, and checks what their users see. Requires root."""

import argparse
import fnmatch
import os
import platform
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from .results import write_table
from .scenarios import SCENARIOS
from .system import ROOT, now, run, tepui

TARGET = ROOT / os.environ.get("CARGO_TARGET_DIR", "target")
TORTURE = "torture"
DESCRIPTIONS = {name: scenario.fault for name, scenario in SCENARIOS.items()} | {
    TORTURE: "Random faults of masters and agents, under load from frameworks and clients of the state service."
}


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="tests/chaos/run.sh", description=__doc__)
    add = parser.add_argument
    add("patterns", nargs="*", metavar="SCENARIO", help="a name, or a pattern such as 'agent-*' (default: all)")
    add("--list", action="store_true", help="list the selected scenarios, and run nothing")
    add("--jobs", type=int, default=min(os.cpu_count() or 1, 8), help="scenarios to run at once (default: %(default)s)")
    add("--output", type=Path, default=TARGET / "chaos", help="directory for logs and results (default: %(default)s)")
    add("--seed", type=int, help="seed of the random scenarios (default: 1 for mixed*, random for torture)")
    add("--minutes", type=float, default=5, help="duration of the random scenarios (default: %(default)s)")
    add("--write-table", action="store_true", help="write the saved results into the manual, and run nothing")
    options = parser.parse_args()
    if options.jobs < 1:
        parser.error("--jobs must be at least 1")
    selected = []
    for pattern in options.patterns or ["*"]:
        selected += fnmatch.filter(DESCRIPTIONS, pattern) or parser.error(f"no scenario matches {pattern}; see --list")
    options.names = list(dict.fromkeys(selected))
    return options


def prepare(names: list[str]) -> None:
    """Installs and builds what the scenarios need, and sets TEPUI_BIN and CONSUL."""
    if os.geteuid():
        raise SystemExit("chaos: run as root, which the network namespaces require")
    scripts = ROOT / "scripts"
    subprocess.run([scripts / "setup.sh", "chaos"], check=True)
    if not os.environ.get("TEPUI_BIN") or (TORTURE in names and not torture_program().is_relative_to(tepui().parent)):
        subprocess.run([scripts / "build-dev.sh"], check=True)
    os.environ["TEPUI_BIN"] = str(Path(os.environ.get("TEPUI_BIN") or TARGET / "debug").absolute())
    if not tepui().exists() or not tepui().with_name("tepui-shim").exists():
        raise SystemExit(f"chaos: {tepui().parent} lacks tepui or tepui-shim; correct or unset TEPUI_BIN")
    if any(SCENARIOS[name].setup.consul for name in names if name != TORTURE):
        os.environ["CONSUL"] = subprocess.check_output([scripts / "consul.sh"], text=True).strip()


def torture_program() -> Path:
    """Packages do not contain it, but a build directory does."""
    beside_product = tepui().with_name(TORTURE)
    return beside_product if beside_product.exists() else TARGET / "debug" / TORTURE


class Runner:
    def __init__(self, options: argparse.Namespace) -> None:
        self.options = options
        build = ", debug build" if tepui().parent.name == "debug" else ""
        jobs = min(options.jobs, len(options.names))
        machine = f"{os.cpu_count()} {platform.machine()} cores"
        self.conditions = f"{run(tepui(), '--version').strip()}{build}, on {machine}, with `--jobs {jobs}`"
        self._children: list[subprocess.Popen[str]] = []
        self._stopping = threading.Event()

    def stop(self, *_: object) -> None:
        self._stopping.set()
        for child in self._children:
            if child.returncode is None:
                os.killpg(child.pid, signal.SIGTERM)

    def _command(self, name: str, directory: Path, logs: Path) -> list[str | Path]:
        if name != TORTURE:
            return [sys.executable, "-m", "chaos.worker", name, directory, logs, self.conditions]
        seed = [] if self.options.seed is None else [f"--seed={self.options.seed}"]
        return [torture_program(), f"--seconds={round(self.options.minutes * 60)}", *seed]

    def run(self, name: str) -> bool:
        if self._stopping.is_set():
            return False
        start, logs = now(), self.options.output.absolute() / name
        shutil.rmtree(logs, ignore_errors=True)
        logs.mkdir(parents=True)
        seed = 1 if self.options.seed is None else self.options.seed
        environment = os.environ | {"CHAOS_SEED": str(seed), "CHAOS_MINUTES": str(self.options.minutes)}
        # Removed here, outside the scenario's mount namespace, where nothing is mounted in it.
        with tempfile.TemporaryDirectory(prefix="chaos-") as directory, (logs / "checks.log").open("w") as checks:
            os.chmod(directory, 0o755)
            child = subprocess.Popen(
                self._command(name, Path(directory), logs),
                env=environment,
                stdin=subprocess.DEVNULL,
                stdout=checks,
                stderr=checks,
                text=True,
                start_new_session=True,
            )
            self._children.append(child)
            passed = child.wait() == 0
        heading = f"PASS {name}" if passed else f"FAIL {name}, logs in {logs}"
        print(f"{heading} ({now() - start:.0f} s)\n{(logs / 'checks.log').read_text()}", end="", flush=True)
        return passed


def main() -> int:
    options = parse_arguments()
    if options.list:
        print("\n".join(f"{name:30} {DESCRIPTIONS[name]}" for name in options.names))
        return 0
    if options.write_table:
        write_table(options.output)
        return 0
    try:
        prepare(options.names)
    except subprocess.CalledProcessError as error:
        # The script has printed the reason.
        return error.returncode
    runner = Runner(options)
    for number in signal.SIGTERM, signal.SIGINT, signal.SIGHUP:
        signal.signal(number, runner.stop)
    names = [name for name in options.names if name != TORTURE]
    with ThreadPoolExecutor(options.jobs) as pool:
        results = dict(zip(names, pool.map(runner.run, names), strict=True))
    # Alone, because its load would distort the times that the others measure.
    if TORTURE in options.names:
        results[TORTURE] = runner.run(TORTURE)
    failed = [name for name, passed in results.items() if not passed]
    print(
        f"{len(results) - len(failed)} of {len(results)} passed" + (f"; failed: {' '.join(failed)}" if failed else "")
    )
    return int(bool(failed))


if __name__ == "__main__":
    sys.exit(main())
