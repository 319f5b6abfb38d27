"""Runs one scenario in a process of its own: `python3 -m chaos.worker NAME DIRECTORY LOGS CONDITIONS`."""

import signal
import sys
import traceback
from pathlib import Path

from . import final_checks
from .cluster import Cluster
from .report import Report
from .results import Result
from .scenarios import SCENARIOS, mixed
from .system import now

STOP_SIGNALS = signal.SIGTERM, signal.SIGINT, signal.SIGALRM
TIME_LIMIT = 1500


def run_scenario(name: str, directory: Path, logs: Path, conditions: str) -> bool:
    scenario, report, result = SCENARIOS[name], Report(logs), Result(conditions)
    for number in STOP_SIGNALS:
        signal.signal(number, signal.default_int_handler)
    signal.alarm(TIME_LIMIT + int(mixed.duration()))
    cluster = Cluster(scenario.setup, directory, report)
    try:
        cluster.start()
        since = now()
        scenario.script(cluster)
        result.failed_requests, result.requests = cluster.traffic.count(since, scenario.counted)
        final_checks.run_all(cluster, scenario.jobs)
    except (Exception, KeyboardInterrupt):  # noqa: BLE001 (every error must fail the scenario)
        report.check(False, "the scenario did not finish: " + traceback.format_exc(limit=-4))
    finally:
        for number in STOP_SIGNALS:
            signal.signal(number, signal.SIG_IGN)
        cluster.close()
    result.passed, result.recoveries = not report.failed, report.recoveries
    result.save(logs)
    return result.passed


if __name__ == "__main__":
    sys.exit(not run_scenario(sys.argv[1], Path(sys.argv[2]), Path(sys.argv[3]), sys.argv[4]))
