"""A scenario's checks, measurements and timeline, and the background threads whose errors fail it."""

import contextlib
import threading
import time
import traceback
from collections.abc import Callable, Iterator
from pathlib import Path

from .system import Condition, now, wait


class Report:
    def __init__(self, logs: Path) -> None:
        self.logs = logs
        self.failed = False
        # The longest measured time for each kind of recovery, in seconds.
        self.recoveries: dict[str, float] = {}
        self.finished = threading.Event()
        self._start = now()

    def note(self, text: str) -> None:
        """Adds a line to the timeline, whose clock is that of the daemons' logs."""
        with (self.logs / "timeline.log").open("a") as file:
            print(f"{time.strftime('%T', time.gmtime())} {now() - self._start:6.1f} {text}", file=file)

    def say(self, text: str, mark: str = "") -> None:
        print(f"  {mark:4} {text}", flush=True)
        self.note(f"{mark:4} {text}")

    def check(self, passed: object, text: str, quiet: bool = False) -> bool:
        """Records a check. The scenario goes on after a failure."""
        if not passed:
            self.failed = True
        if not (passed and quiet):
            self.say(text, "ok" if passed else "FAIL")
        return bool(passed)

    def within(self, limit: float, what: str, condition: Condition, since: float | None = None) -> float:
        """Checks that the condition holds within `limit` seconds, and returns the time that it took.

        It waits up to a minute longer, so that a failure tells a late recovery from none.
        """
        since = since or now()
        held = wait(condition, since + limit + min(limit, 60) - now())
        took = now() - since
        self.check(held and took <= limit, f"{what} within {limit} s: {'took' if held else 'not after'} {took:.0f} s")
        return took

    def recovers(self, limit: float, what: str, condition: Condition, since: float | None = None) -> None:
        """Like `within`, and records the time for the manual, where `what` follows the word "until"."""
        self.record(what, self.within(limit, what, condition, since))

    def record(self, what: str, seconds: float) -> None:
        self.recoveries[what] = max(seconds, self.recoveries.get(what, 0))

    def spawn(self, action: Callable[[], object]) -> threading.Thread:
        def guarded() -> None:
            try:
                action()
            except Exception:  # noqa: BLE001 (every error must fail the scenario)
                self.check(self.finished.is_set(), traceback.format_exc(), quiet=True)

        thread = threading.Thread(target=guarded, daemon=True)
        thread.start()
        return thread

    def every(self, seconds: float, action: Callable[[], object]) -> None:
        """Repeats an action in the background until the scenario has finished."""

        def repeat() -> None:
            while not self.finished.wait(seconds):
                action()

        self.spawn(repeat)

    @contextlib.contextmanager
    def meanwhile(self, action: Callable[[], object]) -> Iterator[None]:
        """Runs an action, such as a timed check, beside the block."""
        thread = self.spawn(action)
        yield
        thread.join()
