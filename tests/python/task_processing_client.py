"""Runs tasks with Yelp's task_processing, unmodified from PyPI.

Usage: task_processing_client.py HOST:PORT IMAGE

The library sends a port mapping with every task, also for MESOS containers on the host network.
Exits with status 0 if every task finishes.
"""

import signal
import sys

from task_processing.runners.sync import Sync  # type: ignore[import-not-found]
from task_processing.task_processor import TaskProcessor  # type: ignore[import-not-found]

TIMEOUT_SECONDS = 120


def main(master: str, image: str) -> None:
    # The runner has no timeout of its own.
    signal.alarm(TIMEOUT_SECONDS)
    processor = TaskProcessor()
    processor.load_plugin("task_processing.plugins.mesos")
    executor = processor.executor_from_config(
        "mesos_task", {"mesos_address": master, "role": "*", "initial_decline_delay": 0}
    )
    runner = Sync(executor)
    cases: list[dict[str, str]] = [
        {"containerizer": "MESOS", "cmd": "echo process"},
        {"containerizer": "MESOS", "cmd": "echo image", "image": image},
        {"containerizer": "DOCKER", "cmd": "echo docker", "image": image},
    ]
    try:
        for config in cases:
            event = runner.run(executor.TASK_CONFIG_INTERFACE(**config))
            if event.platform_type != "finished":
                sys.exit(f"{config}: {event.raw}")
    finally:
        runner.stop()


if __name__ == "__main__":
    main(*sys.argv[1:])
