"""Runs TASKS `true` tasks on SLOTS slots of a new HyperQueue worker, and prints their nanoseconds."""

import sys
import time
from pathlib import Path

from hyperqueue import Job, LocalCluster  # type: ignore[import-not-found]
from hyperqueue.cluster import WorkerConfig  # type: ignore[import-not-found]


def main(tasks: int, slots: int) -> None:
    with LocalCluster(str(Path.cwd()), WorkerConfig(cores=slots)) as cluster:
        client = cluster.client()
        # The first job waits for the worker.
        for count in (1, tasks):
            job = Job()
            for _ in range(count):
                job.program(["true"])
            start = time.monotonic_ns()
            client.wait_for_jobs([client.submit(job)])
        print(time.monotonic_ns() - start)


if __name__ == "__main__":
    main(int(sys.argv[1]), int(sys.argv[2]))
