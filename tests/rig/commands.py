"""Runs commands on this machine, alone or in parallel."""

import subprocess
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TypeVar

# Seconds after which a command counts as hung.
TIMEOUT = 1800
# How much of a failed command's output its error shows.
SHOWN_CHARACTERS = 4000

Item = TypeVar("Item")
Result = TypeVar("Result")


class CommandError(Exception):
    """A command exited with a status other than 0."""

    def __init__(self, command: str, done: subprocess.CompletedProcess[str]) -> None:
        output = done.stdout[-SHOWN_CHARACTERS:] + done.stderr[-SHOWN_CHARACTERS:]
        super().__init__(f"{command} exited with {done.returncode}:\n{output}")


def attempt(*command: str | Path, stdin: str = "") -> subprocess.CompletedProcess[str]:
    """Runs a command that may fail."""
    return subprocess.run(
        command, input=stdin, capture_output=True, text=True, errors="replace", timeout=TIMEOUT, check=False
    )


def run(*command: str | Path, stdin: str = "") -> str:
    """Runs a command that must succeed, and returns its standard output without the surrounding white space."""
    done = attempt(*command, stdin=stdin)
    if done.returncode:
        raise CommandError(" ".join(map(str, command)), done)
    return done.stdout.strip()


def each(function: Callable[[Item], Result], items: Iterable[Item]) -> list[Result]:
    """Calls a function for all items in parallel, and returns the results in their order."""
    with ThreadPoolExecutor() as pool:
        return list(pool.map(function, items))
