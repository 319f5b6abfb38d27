"""Runs the stages of a test, which its command line selects."""

import sys
import time
from collections.abc import Callable, Sequence

Stage = Callable[[], object]


def run_stages(always: Sequence[Stage], optional: Sequence[Stage] = (), selected: Sequence[str] = ()) -> None:
    """Runs `always`, and then the optional stages whose names are selected, or all of them if none is."""
    names = [stage.__name__ for stage in optional]
    for name in selected:
        if name not in names:
            sys.exit(f"unknown stage '{name}'; expected one of: {', '.join(names)}")
    chosen = [stage for stage in optional if not selected or stage.__name__ in selected]
    for stage in [*always, *chosen]:
        print(f"==> {stage.__name__}")
        began = time.monotonic()
        stage()
        print(f"    passed after {time.monotonic() - began:.0f} s")
