"""Commands, files, signals and waiting."""

import contextlib
import os
import signal
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]

Condition = Callable[[], object]
now = time.monotonic
sleep = time.sleep


def run(*argv: str | Path, stdin: str = "", cwd: Path | None = None) -> str:
    """Runs a command that must succeed, and returns its output."""
    result = subprocess.run(argv, input=stdin, cwd=cwd, text=True, capture_output=True, timeout=120, check=False)
    if result.returncode:
        raise RuntimeError(f"{' '.join(map(str, argv))}: {result.stderr.strip()}")
    return result.stdout


def read(path: str | Path) -> str:
    """Returns a file's text, or nothing if it cannot be read."""
    try:
        return Path(path).read_text(errors="replace")
    except OSError:
        return ""


def write(path: Path, text: str, mode: int = 0o644) -> Path:
    """Replaces a file atomically."""
    staged = path.with_name(path.name + ".new")
    staged.write_text(text)
    staged.chmod(mode)
    return staged.rename(path)


def send_signal(pid: int, number: signal.Signals = signal.SIGKILL) -> None:
    with contextlib.suppress(ProcessLookupError):
        os.kill(pid, number)


def sleep_until(deadline: float) -> None:
    sleep(max(0, deadline - now()))


def wait(condition: Condition, limit: float, step: float = 0.5) -> bool:
    """Returns whether the condition came to hold within `limit` seconds."""
    deadline = now() + limit
    while not condition():
        if now() > deadline:
            return False
        sleep(step)
    return True


def require(what: str, condition: Condition, limit: float = 120) -> None:
    """Waits for something without which the scenario cannot go on."""
    if not wait(condition, limit):
        raise RuntimeError(f"timed out after {limit} s waiting until {what}")


def tepui() -> Path:
    return Path(os.environ["TEPUI_BIN"]).absolute() / "tepui"
