"""Waits for a condition."""

import time
from collections.abc import Callable
from typing import TypeVar

from rig.commands import CommandError

Value = TypeVar("Value")


def wait_until(what: str, condition: Callable[[], Value | None], seconds: float = 120, interval: float = 0.5) -> Value:
    """Returns the condition's first true value. A condition whose command fails is false."""
    deadline = time.monotonic() + seconds
    while True:
        reason = ""
        try:
            if value := condition():
                return value
        except CommandError as error:
            reason = f": {error}"
        if time.monotonic() > deadline:
            raise TimeoutError(f"timed out waiting until {what}{reason}")
        time.sleep(interval)
