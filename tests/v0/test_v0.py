"""Runs frameworks on unmodified v0 drivers against real clusters. Start it with `make test-v0`."""

import base64
import json
import os
import shlex
import shutil
import socket
import subprocess
import sys
import tempfile
import time
import unittest
import urllib.request
from pathlib import Path

BIN = Path(os.environ["TEPUI_BIN"])
GO = [os.environ["GO_FRAMEWORK"]]
PESOS = [os.environ["PESOS_PYTHON"], "-B", str(Path(__file__).resolve().parents[1] / "python/pesos_framework.py")]
TIMEOUT = float(os.environ.get("TIMEOUT", "90"))
ACCOUNT = ["--principal=ops", "--secret=secret"]
HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def free_ports(count):
    sockets = [socket.create_server(("127.0.0.1", 0)) for _ in range(count)]
    ports = [it.getsockname()[1] for it in sockets]
    for it in sockets:
        it.close()
    return ports


def wait_for(description, probe):
    """Returns the first true result of `probe`. Connection and HTTP errors count as false."""
    deadline, last_error = time.monotonic() + TIMEOUT, None
    while time.monotonic() < deadline:
        try:
            if result := probe():
                return result
        except OSError as error:
            last_error = error
        time.sleep(0.05)
    raise AssertionError(f"timed out waiting for {description}; last error: {last_error}")


class EventLog:
    """The events that a scheduler or an executor has printed."""

    def __init__(self, path):
        self.path = path

    def events(self, event, **fields):
        """Returns the matching events. Their field `connection` counts the registrations so far."""
        events, connection = [], 0
        for it in map(json.loads, self.path.read_text().split("\n")[:-1]):
            connection += it["event"] in ["registered", "reregistered"]
            events.append(it | {"connection": connection})
        return [it for it in events if (fields | {"event": event}).items() <= it.items()]

    def expect(self, event, **fields):
        return wait_for(f"{event} {fields} in {self.path.name}", lambda: self.events(event, **fields))[-1]


class Scheduler(EventLog):
    """A running scheduler. See scheduler.go for its commands."""

    def __init__(self, test, name, program, flags):
        super().__init__(test.dir / f"{name}.events")
        self.dir, self.log = test.dir, test.dir / f"{name}.log"
        with self.path.open("w") as events:
            self.process = test.start(name, [*program, *flags], stdin=subprocess.PIPE, stdout=events)
        test.addCleanup(self.process.stdin.close)
        self.executor = EventLog(test.dir / "executor.events")
        self.executor_command = (
            f"exec {shlex.join(program)} executor >>{self.executor.path} 2>>{test.dir / 'executor.log'}"
        )
        self.spent_offers = set()
        self.agent = None

    def send(self, call, **fields):
        os.write(self.process.stdin.fileno(), json.dumps({"call": call, **fields}).encode() + b"\n")

    def take_offer(self):
        def usable():
            gone = self.spent_offers | {it["offer"] for it in self.events("rescinded")}
            offers = self.events("offer", connection=len(self.events("registered") + self.events("reregistered")))
            return [it for it in offers if it["offer"] not in gone and it["cpus"] >= 0.5]

        offer = wait_for("an offer", usable)[0]
        self.spent_offers.add(offer["offer"])
        self.agent = offer["agent"]
        return offer

    def launch(self, task):
        """Runs a task on the executor, until `finish` is called."""
        offer = self.take_offer()
        self.send("launch", **offer, task=task, data=str(self.dir / f"{task}.done"), executor=self.executor_command)
        self.expect("update", task=task, state="TASK_RUNNING")

    def finish(self, task):
        (self.dir / f"{task}.done").touch()

    def kill(self, task):
        self.send("kill", task=task)
        self.expect("update", task=task, state="TASK_KILLED")

    def echo(self, data):
        self.send("message", agent=self.agent, data=data)
        self.expect("message", data=f"echo {data}")

    def expect_log(self, text):
        wait_for(f"'{text}' in {self.log.name}", lambda: text in self.log.read_text())


class ClusterTest(unittest.TestCase):
    def run(self, result):
        """Gives the test a directory, and prints the end of its logs if it fails."""
        self.dir = Path(tempfile.mkdtemp(prefix="tepui-v0-"))
        problems = len(result.failures + result.errors)
        try:
            super().run(result)
            if len(result.failures + result.errors) > problems:
                for log in sorted([*self.dir.glob("*.log"), *self.dir.glob("*.events")]):
                    lines = log.read_text(errors="replace").splitlines()[-20:]
                    print(f"--- {log.name}", *(it[:400] for it in lines), sep="\n", file=sys.stderr)
        finally:
            if os.environ.get("KEEP"):
                print(f"the logs are in {self.dir}", file=sys.stderr)
            else:
                shutil.rmtree(self.dir)

    def start(self, name, command, **streams):
        with (self.dir / f"{name}.log").open("a") as log:
            streams = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log} | streams
            process = subprocess.Popen(command, env=os.environ | {"no_proxy": "*"}, **streams)
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)
        return process

    def write(self, name, text):
        path = self.dir / name
        path.touch(0o600)
        path.write_text(text)
        return path

    def start_zookeeper(self, port):
        settings = f"tickTime=1000\ndataDir={self.dir}/zookeeper\nclientPort={port}\nclientPortAddress=127.0.0.1\n"
        config = self.write("zoo.cfg", settings + "admin.enableServer=false\n")
        java = ["java", "-Xmx128m", "-XX:TieredStopAtLevel=1", "-cp", "/usr/share/java/zookeeper.jar"]
        self.start("zookeeper", [*java, "org.apache.zookeeper.server.quorum.QuorumPeerMain", config])
        wait_for("ZooKeeper", lambda: socket.create_connection(("127.0.0.1", port)).close() is None)
        return f"zk://127.0.0.1:{port}/mesos"

    def start_cluster(self, replicated=False, accounts=True, v0=("master", "agent")):
        """Starts an agent and one or three masters.

        With accounts, ZooKeeper runs too: mesos-go would otherwise look for the leader in /state, without credentials.
        """
        agent_port, zookeeper_port, *ports = free_ports(8)
        ports, raft_ports = ports[: 3 if replicated else 1], ports[3:]
        addresses = ",".join(f"127.0.0.1:{it}" for it in ports)
        common = ["--ip=127.0.0.1", "--hostname=127.0.0.1"]
        master = [BIN / "tepui-master", *common, "--allocation_interval=100ms"] + ["--enable_v0_api"] * ("master" in v0)
        self.agent_command = [BIN / "tepui-agent", *common, f"--master={addresses}", f"--port={agent_port}"]
        self.agent_command += ["--containerizers=process", "--resources=cpus:4;mem:4096;disk:4096"]
        self.agent_command += [f"--work_dir={self.dir}/agent"] + ["--enable_v0_api"] * ("agent" in v0)
        self.address, self.headers = addresses, {}
        if accounts:
            file = self.write("accounts", "ops secret\n")
            master += [f"--credentials={file}", f"--cluster_key_file={self.write('key', 'k' * 32)}"]
            self.agent_command += [f"--credential={file}", f"--http_credentials={file}"]
            self.headers = {"Authorization": "Basic " + base64.b64encode(b"ops:secret").decode()}
            self.address = self.start_zookeeper(zookeeper_port)
            master += [f"--zk={self.address}", "--zk_session_timeout=10secs"]
        if replicated:
            master += ["--election_timeout=2secs", "--peers=" + ",".join(f"127.0.0.1:{it}" for it in raft_ports)]
        self.masters = {}
        for port, raft_port in zip(ports, raft_ports, strict=False):
            flags = [f"--port={port}", f"--raft_port={raft_port}", f"--work_dir={self.dir}/master-{port}"]
            self.masters[port] = self.start(f"master-{port}", [*master, *flags])
        # Tasks outlive their agent, so a second start kills them.
        cleanup = [*self.agent_command, "--recover=cleanup"]
        self.addCleanup(subprocess.run, cleanup, capture_output=True, timeout=TIMEOUT)
        self.agent = self.start("agent", self.agent_command)
        wait_for("the agent", lambda: self.state()["slaves"])

    def get(self, path):
        request = urllib.request.Request(f"http://127.0.0.1:{next(iter(self.masters))}{path}", headers=self.headers)
        with HTTP.open(request, timeout=TIMEOUT) as response:
            return json.load(response)

    def state(self):
        return self.get("/state")

    def scheduler(self, *flags, name="scheduler", program=GO):
        return Scheduler(self, name, program, [f"--master={self.address}", *flags])

    def expect_completed(self, **states):
        """Waits until the master has completed exactly these tasks, which requires their acknowledgements."""

        def completed():
            return {it["id"]: it["state"] for it in self.state()["frameworks"][0]["completed_tasks"]}

        wait_for(f"the completed tasks {states}", lambda: completed() == states)

    def restart_agent(self, scheduler, while_down=lambda: None):
        """Kills and starts the agent, and waits until the executor has registered again and offers resume."""
        pid = scheduler.executor.expect("registered")["pid"]
        self.agent.kill()
        self.agent.wait()
        wait_for("the agent's disconnection", lambda: not self.state()["slaves"][0]["active"])
        while_down()
        self.agent = self.start("agent", self.agent_command)
        scheduler.executor.expect("reregistered", pid=pid)
        wait_for("the agent's return", lambda: self.state()["slaves"][0]["active"])

    def tear_down(self, scheduler):
        scheduler.send("teardown")
        scheduler.executor.expect("shutdown")
        wait_for("the teardown", lambda: self.state()["completed_frameworks"])
        self.assertEqual(self.state()["frameworks"], [])


class MesosGo(ClusterTest):
    def test_leader_kill_and_agent_restart(self):
        self.start_cluster(replicated=True)
        scheduler = self.scheduler(*ACCOUNT)
        leader = scheduler.expect("registered")["port"]
        for task in ["a", "b", "c"]:
            scheduler.launch(task)
        scheduler.echo("first leader")

        self.masters.pop(leader).kill()
        scheduler.expect("disconnected")
        scheduler.finish("a")
        self.assertIn(scheduler.expect("reregistered")["port"], self.masters)
        scheduler.expect("update", task="a", state="TASK_FINISHED")
        scheduler.launch("d")
        scheduler.echo("second leader")

        def finish_unnoticed():
            scheduler.finish("b")
            scheduler.executor.expect("disconnected")

        self.restart_agent(scheduler, finish_unnoticed)
        scheduler.expect("update", task="b", state="TASK_FINISHED")
        scheduler.echo("restarted agent")
        scheduler.launch("e")
        scheduler.kill("c")
        scheduler.finish("d")
        finished = dict.fromkeys("abd", "TASK_FINISHED")
        self.expect_completed(**finished, c="TASK_KILLED")
        self.assertEqual(len(scheduler.executor.events("registered", framework="v0")), 1)
        self.assertEqual(scheduler.events("update", state="TASK_LOST") + scheduler.events("error"), [])
        self.tear_down(scheduler)

    def test_scheduler_failover_and_reconciliation(self):
        self.start_cluster()
        first = self.scheduler(*ACCOUNT, name="first")
        framework = first.expect("registered")["id"]
        first.launch("a")
        first.launch("b")
        self.assertEqual(self.state()["frameworks"][0]["principal"], "ops")

        second = self.scheduler(*ACCOUNT, f"--id={framework}", name="second")
        second.expect("registered", id=framework)
        first.expect("error", message="Framework failed over")
        second.send("reconcile")
        for task in ["a", "b"]:
            second.expect("update", task=task, state="TASK_RUNNING", reason="REASON_RECONCILIATION")
        second.send("reconcile", task="unknown")
        second.expect("update", task="unknown", state="TASK_LOST", reason="REASON_RECONCILIATION")
        # A driver that has launched nothing sends its messages through the master instead of to the agent.
        second.agent = first.agent
        second.echo("through the master")

        second.process.kill()
        wait_for("the scheduler's disconnection", lambda: not self.state()["frameworks"][0]["connected"])
        second.finish("a")
        second.executor.expect("finished", task="a")
        third = self.scheduler(*ACCOUNT, f"--id={framework}", name="third")
        third.expect("update", task="a", state="TASK_FINISHED")
        third.kill("b")
        self.expect_completed(a="TASK_FINISHED", b="TASK_KILLED")
        self.tear_down(third)
        late = self.scheduler(*ACCOUNT, f"--id={framework}", name="late")
        late.expect("error", message="Framework has been removed")

    def test_offers_and_tasks_without_accounts(self):
        self.start_cluster(accounts=False)
        scheduler = self.scheduler()
        offer = scheduler.take_offer()
        self.assertEqual(offer["cpus"], 4)
        scheduler.send("decline", **offer)
        wait_for("the decline", lambda: self.state()["frameworks"][0]["offers"] == [])
        scheduler.send("launch", **offer, task="stale", shell="true")
        scheduler.expect("update", task="stale", state="TASK_LOST", reason="REASON_INVALID_OFFERS")
        scheduler.send("revive")

        scheduler.launch("a")
        scheduler.send("launch", **scheduler.take_offer(), task="command", shell="exit 3")
        scheduler.expect("update", task="command", state="TASK_FAILED")
        scheduler.send("message", agent=scheduler.agent, data="exit")
        scheduler.expect("update", task="a", state="TASK_FAILED", reason="REASON_EXECUTOR_TERMINATED")
        scheduler.expect("executor_lost", status=7 << 8)

    def test_wrong_password(self):
        self.start_cluster()
        for principal in ["ops", "unknown"]:
            scheduler = self.scheduler(f"--principal={principal}", "--secret=wrong", name=principal)
            scheduler.expect_log("refused authentication")
        self.assertGreaterEqual(self.get("/metrics/snapshot")["master/messages_authenticate"], 2)
        self.assertEqual(self.state()["frameworks"], [])

    def test_no_credentials(self):
        self.start_cluster()
        for name, flags in [("anonymous", []), ("claimed", ["--principal=ops"])]:
            self.assertIn("authenticat", self.scheduler(*flags, name=name).expect("error")["message"])
        self.assertEqual(self.state()["frameworks"], [])

    def test_agent_refuses_without_the_flag(self):
        self.start_cluster(accounts=False, v0=["master"])
        scheduler = self.scheduler()
        scheduler.send("launch", **scheduler.take_offer(), task="a", executor=scheduler.executor_command)
        log = self.dir / "executor.log"
        wait_for("the refusal", lambda: "403 Forbidden" in log.read_text())
        self.assertEqual(scheduler.executor.events("registered"), [])

    def test_master_refuses_without_the_flag(self):
        self.start_cluster(accounts=False, v0=[])
        self.scheduler().expect_log('RegisterFrameworkMessage, returned status "403 Forbidden"')
        self.assertEqual(self.state()["frameworks"], [])


class Pesos(ClusterTest):
    def test_tasks_through_an_agent_restart(self):
        self.start_cluster(accounts=False)
        scheduler = self.scheduler(program=PESOS)
        scheduler.launch("a")
        scheduler.launch("b")
        scheduler.echo("before")
        self.restart_agent(scheduler)
        scheduler.echo("after")
        scheduler.finish("a")
        scheduler.kill("b")
        self.expect_completed(a="TASK_FINISHED", b="TASK_KILLED")
        self.tear_down(scheduler)


if __name__ == "__main__":
    unittest.main(warnings="ignore")
