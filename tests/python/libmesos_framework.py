"""A scheduler on Apache's C++ driver, for Python 2.7. It has commands and events of tests/v0/scheduler.go, and `burst`."""

import argparse
import fcntl
import json
import os
import sys
import termios
import time

from mesos.interface import Scheduler
from mesos.interface import mesos_pb2 as pb
from mesos.scheduler import MesosSchedulerDriver


def emit(event, **details):
    sys.stdout.write(json.dumps(dict(details, event=event)) + "\n")
    sys.stdout.flush()


class ReportingScheduler(Scheduler):
    def registered(self, driver, framework_id, master):
        emit("registered", id=framework_id.value, port=master.port)

    def reregistered(self, driver, master):
        emit("reregistered", port=master.port)

    def resourceOffers(self, driver, offers):
        for offer in offers:
            cpus = sum(it.scalar.value for it in offer.resources if it.name == "cpus")
            emit("offer", offer=offer.id.value, agent=offer.slave_id.value, cpus=cpus)

    def offerRescinded(self, driver, offer_id):
        emit("rescinded", offer=offer_id.value)

    def statusUpdate(self, driver, status):
        emit("update", task=status.task_id.value, state=pb.TaskState.Name(status.state), message=status.message)

    def error(self, driver, message):
        emit("error", message=message)


def task_info(command):
    task = pb.TaskInfo(name=command["task"])
    task.task_id.value = command["task"]
    task.slave_id.value = command["agent"]
    task.command.value = command["shell"]
    for name, amount in [("cpus", 0.25), ("mem", 64)]:
        task.resources.add(name=name, type=pb.Value.SCALAR).scalar.value = amount
    return task


def driver_threads():
    """Returns the state and the counts of context switches of each thread but this one."""
    lines = []
    for thread in sorted(set(os.listdir("/proc/self/task")) - {str(os.getpid())}):
        with open(os.path.join("/proc/self/task", thread, "status")) as status:
            lines += [it for it in status if it.startswith("State") or "ctxt_switches" in it]
    return lines


def has_unacknowledged_bytes(fd):
    try:
        is_socket = os.readlink("/proc/self/fd/" + fd).startswith("socket:")
        return is_socket and fcntl.ioctl(int(fd), termios.TIOCOUTQ, b"\0" * 4) != b"\0" * 4
    except (IOError, OSError):  # noqa: UP024 - These differ in Python 2.
        # Closed, or listening.
        return False


def exit_when_sent():
    """Exits as soon as the master's kernel has every message. The driver sends in the background, and has no flush."""
    while True:
        before = driver_threads()
        is_idle = all("sleeping" in it for it in before if it.startswith("State"))
        if is_idle and not any(map(has_unacknowledged_bytes, os.listdir("/proc/self/fd"))) and driver_threads() == before:
            os._exit(0)
        time.sleep(0.001)


parser = argparse.ArgumentParser()
for flag in ["--master", "--principal", "--secret"]:
    parser.add_argument(flag)
flags = parser.parse_args()
framework = pb.FrameworkInfo(name="libmesos", user="", checkpoint=True, failover_timeout=3600, principal=flags.principal)
credential = [pb.Credential(principal=flags.principal, secret=flags.secret)] if flags.secret else []
driver = MesosSchedulerDriver(ReportingScheduler(), framework, flags.master, True, *credential)
driver.start()
for line in iter(sys.stdin.readline, ""):
    command = json.loads(line)
    if command["call"] == "launch":
        driver.launchTasks([pb.OfferID(value=command["offer"])], [task_info(command)], pb.Filters(refuse_seconds=0))
    elif command["call"] == "kill":
        driver.killTask(pb.TaskID(value=command["task"]))
    else:
        assert command["call"] == "burst", command
        for task in command["kills"]:
            driver.killTask(pb.TaskID(value=task))
        driver.stop()
        exit_when_sent()
