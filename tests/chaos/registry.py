"""The list of scenarios, and the decorator that adds to it."""

import inspect
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from .cluster import Cluster
from .final_checks import JobGuarantee
from .stack import Setup

Script = Callable[[Cluster], None]


@dataclass(frozen=True)
class Scenario:
    script: Script
    # Two cells of the manual's table: the first paragraph of the docstring, and what users notice.
    fault: str
    effect: str
    setup: Setup
    jobs: JobGuarantee
    # The traffic whose failed requests the manual reports (default: all).
    counted: Sequence[str]


SCENARIOS: dict[str, Scenario] = {}


def scenario(
    effect: str, setup: Setup | None = None, jobs: JobGuarantee = "exactly once", counted: Sequence[str] = ()
) -> Callable[[Script], Script]:
    """Registers a function as a scenario. `effect` says what users notice, and the function must check it."""

    def register(script: Script) -> Script:
        fault = " ".join((inspect.getdoc(script) or "").split("\n\n")[0].split())
        SCENARIOS[script.__name__.replace("_", "-")] = Scenario(script, fault, effect, setup or Setup(), jobs, counted)
        return script

    return register
