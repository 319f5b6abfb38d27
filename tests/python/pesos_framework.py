"""A framework on pesos' v0 drivers, for Python 2.7. It has the commands and events of tests/v0/scheduler.go.

pesos lacks ZooKeeper, authentication and working calls to decline and reconcile.
"""

import getpass
import json
import logging
import os
import sys
import threading
import time

from mesos.interface import Executor, Scheduler
from pesos.executor import PesosExecutorDriver
from pesos.scheduler import PesosSchedulerDriver
from pesos.vendor.mesos import mesos_pb2 as pb


def emit(event, **details):
    sys.stdout.write(json.dumps(dict(details, event=event)) + "\n")
    sys.stdout.flush()


class ReportingScheduler(Scheduler):
    def registered(self, driver, framework_id, master):
        emit("registered", id=framework_id.value, port=master.port)

    def resourceOffers(self, driver, offers):
        for offer in offers:
            cpus = sum(it.scalar.value for it in offer.resources if it.name == "cpus")
            emit("offer", offer=offer.id.value, agent=offer.slave_id.value, cpus=cpus)

    def offerRescinded(self, driver, offer_id):
        emit("rescinded", offer=offer_id.value)

    def statusUpdate(self, driver, status):
        emit("update", task=status.task_id.value, state=pb.TaskState.Name(status.state), message=status.message)

    def frameworkMessage(self, driver, executor_id, agent_id, data):
        emit("message", data=data)

    def error(self, driver, message):
        emit("error", message=message)


class WaitingExecutor(Executor):
    def registered(self, driver, executor, framework, agent):
        emit("registered", framework=framework.name, pid=os.getpid())

    def reregistered(self, driver, agent):
        emit("reregistered", pid=os.getpid())

    def launchTask(self, driver, task):
        def run():
            driver.sendStatusUpdate(pb.TaskStatus(task_id=task.task_id, state=pb.TASK_RUNNING))
            while not os.path.exists(task.data):
                time.sleep(0.05)
            driver.sendStatusUpdate(pb.TaskStatus(task_id=task.task_id, state=pb.TASK_FINISHED))

        threading.Thread(target=run).start()

    def killTask(self, driver, task_id):
        driver.sendStatusUpdate(pb.TaskStatus(task_id=task_id, state=pb.TASK_KILLED))

    def frameworkMessage(self, driver, data):
        driver.sendFrameworkMessage("echo " + data)

    def shutdown(self, driver):
        emit("shutdown")
        os._exit(0)


def task_info(command):
    task = pb.TaskInfo(name=command["task"], data=str(command["data"]))
    task.task_id.value = command["task"]
    task.slave_id.value = command["agent"]
    task.executor.executor_id.value = "executor"
    task.executor.command.value = command["executor"]
    for resources in [task.resources, task.executor.resources]:
        for name, amount in [("cpus", 0.25), ("mem", 128)]:
            resources.add(name=name, type=pb.Value.SCALAR).scalar.value = amount
    return task


def start(driver):
    """Starts a driver on the thread of its event loop. From another thread, it races with the loop for its sockets."""
    driver.context.loop.add_callback(driver.start)


def run_scheduler(master):
    framework = pb.FrameworkInfo(name="v0", user=getpass.getuser(), checkpoint=True, failover_timeout=600)
    driver = PesosSchedulerDriver(ReportingScheduler(), framework, master)
    start(driver)
    for line in iter(sys.stdin.readline, ""):
        command = json.loads(line)
        if command["call"] == "launch":
            driver.launchTasks([command["offer"]], [task_info(command)], pb.Filters(refuse_seconds=0))
        elif command["call"] == "kill":
            driver.killTask(pb.TaskID(value=command["task"]))
        elif command["call"] == "message":
            agent = pb.SlaveID(value=command["agent"])
            driver.sendFrameworkMessage(pb.ExecutorID(value="executor"), agent, str(command["data"]))
        else:
            assert command["call"] == "teardown", command
            driver.stop()


logging.basicConfig(level=logging.INFO)
os.environ["LIBPROCESS_IP"] = "127.0.0.1"
if sys.argv[1] == "executor":
    start(PesosExecutorDriver(WaitingExecutor()))
    threading.Event().wait()
else:
    run_scheduler(sys.argv[1].partition("=")[2])
