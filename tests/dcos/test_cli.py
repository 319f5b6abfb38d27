"""Runs the unmodified DC/OS CLI against a follower of three masters. Start it with `make test-dcos`."""

import base64
import json
import os
import socket
import subprocess
import sys
import tempfile
import time
import unittest
import urllib.request
from pathlib import Path

BIN = Path(os.environ["TEPUI_BIN"])
TIMEOUT = 60
# The CLI uses three aliases that Python 3.10 removed.
LAUNCHER = """
import collections, collections.abc, runpy
collections.Mapping = collections.abc.Mapping
collections.MutableMapping = collections.abc.MutableMapping
collections.Sequence = collections.abc.Sequence
runpy.run_module("dcoscli.main", run_name="__main__")
"""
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
        time.sleep(0.1)
    raise AssertionError(f"timed out waiting for {description}; last error: {last_error}")


class OpenCluster(unittest.TestCase):
    has_accounts = False

    @classmethod
    def setUpClass(cls):
        directory = tempfile.TemporaryDirectory(prefix="tepui-dcos-")
        cls.addClassCleanup(directory.cleanup)
        cls.dir = Path(directory.name)
        cls.dir.chmod(0o755)
        cls.env = {**os.environ, "DCOS_DIR": str(cls.dir / "dcos"), "no_proxy": "*", "XDG_CONFIG_HOME": str(cls.dir)}
        master_flags, agent_flags, scheduler_flags = [], [], []
        if cls.has_accounts:
            accounts, secret = cls.write("accounts", "ops secret\n"), cls.write("secret", "secret")
            master_flags = [f"--credentials={accounts}", f"--cluster_key_file={cls.write('key', 'k' * 32)}"]
            agent_flags = [f"--credential={accounts}"]
            scheduler_flags = ["--mesos_authentication_principal=ops", f"--mesos_authentication_secret_file={secret}"]
            scheduler_flags.append(f"--credentials={accounts}")
            cls.env |= {"TEPUI_PRINCIPAL": "ops", "TEPUI_SECRET": "secret"}

        ports = free_ports(9)
        hosts = ["127.0.0.1", "127.0.0.2", "127.0.0.3"]
        masters = [f"{host}:{port}" for host, port in zip(hosts, ports[:3], strict=True)]
        peers = ",".join(f"{host}:{port}" for host, port in zip(hosts, ports[3:6], strict=True))
        for index, host in enumerate(hosts):
            flags = [f"--ip={host}", f"--hostname={host}", f"--port={ports[index]}", f"--raft_port={ports[3 + index]}"]
            flags += [f"--peers={peers}", "--election_timeout=1secs", *cls.directories(f"master-{index}")]
            cls.start([BIN / "tepui-master", *flags, *master_flags])
        master = f"--master={','.join(masters)}"
        agent = [BIN / "tepui-agent", master, "--ip=127.0.0.1", f"--port={ports[6]}", "--hostname=node1"]
        agent += ["--containerizers=process", "--resources=cpus:4;mem:2048;disk:4096", *cls.directories("agent")]
        # Tasks outlive their agent, so a second start kills them.
        cls.addClassCleanup(subprocess.run, [*agent, "--recover=cleanup"], capture_output=True, timeout=TIMEOUT)
        cls.start([*agent, *agent_flags])
        for name, port in zip(["marathon", "chronos"], ports[7:], strict=True):
            flags = [master, f"--http_port={port}", "--http_address=127.0.0.1", "--hostname=127.0.0.1"]
            cls.start([BIN / f"tepui-{name}", *flags, *scheduler_flags])
        cls.env["TEPUI_JOBS"] = f"127.0.0.1:{ports[8]}"

        cls.url = f"http://{masters[0]}"
        wait_for(
            "the schedulers", lambda: cls.get("service/marathon/v2/info") and cls.get("service/metronome/v1/jobs") == []
        )
        cls.agent_id = wait_for("the agent", lambda: cls.get("mesos/slaves")["slaves"])[0]["id"]
        cls.leader = cls.get("mesos/state")["hostname"]
        cls.env["TEPUI_MASTER"] = next(it for it in masters if not it.startswith(cls.leader))
        cls.url = f"http://{cls.env['TEPUI_MASTER']}"
        cls.dcos(f"cluster setup {cls.url}" + " --username=ops --password=secret" * cls.has_accounts)

    @classmethod
    def write(cls, name, text):
        path = cls.dir / name
        path.touch(0o600)
        path.write_text(text)
        return path

    @classmethod
    def directories(cls, name):
        return [f"--work_dir={cls.dir / name}", f"--log_dir={cls.dir / name}-logs"]

    @classmethod
    def start(cls, command):
        with (cls.dir / "servers.log").open("a") as log:
            process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        cls.addClassCleanup(process.wait)
        cls.addClassCleanup(process.kill)

    @classmethod
    def get(cls, path):
        headers = {"Authorization": "Basic " + base64.b64encode(b"ops:secret").decode()} if cls.has_accounts else {}
        with HTTP.open(urllib.request.Request(f"{cls.url}/{path}", headers=headers), timeout=TIMEOUT) as response:
            return json.load(response)

    @staticmethod
    def command(line):
        return [sys.executable, "-W", "ignore", "-c", LAUNCHER, *line.split()]

    @classmethod
    def dcos(cls, line, stdin="", status=0):
        """Runs the CLI, checks its exit status, and returns its output. `stdin` is text or a JSON value."""
        text = stdin if isinstance(stdin, str) else json.dumps(stdin)
        # Without a controlling terminal, the password prompt reads standard input.
        options = {"env": cls.env, "text": True, "timeout": TIMEOUT, "start_new_session": True}
        result = subprocess.run(cls.command(line), input=text, capture_output=True, check=False, **options)
        output = result.stdout + result.stderr
        assert result.returncode == status and "Traceback" not in output, f"dcos {line}: {result.returncode}\n{output}"
        return output

    def submit(self, line, value, status=0):
        """Runs a command whose last argument is a JSON file."""
        return self.dcos(f"{line} {self.write('input.json', json.dumps(value))}", status=status)

    def dcos_json(self, line):
        return json.loads(self.dcos(line))

    def tepui(self, line):
        return subprocess.check_output([BIN / "tepui", *line.split()], env=self.env, text=True, timeout=TIMEOUT)

    def test_cluster_and_nodes(self):
        (cluster,) = self.dcos_json("cluster list --json")
        self.assertEqual((cluster["cluster_id"], cluster["status"]), (self.get("metadata")["CLUSTER_ID"], "AVAILABLE"))
        self.assertIn(f"dcos.version={cluster['version']}", self.dcos("--version"))
        types = sorted(it["type"] for it in self.dcos_json("node --json"))
        self.assertEqual(types, ["agent", "master", "master", "master (leader)"])
        self.assertIn("node1", self.dcos("node"))
        self.assertIn(self.leader, self.dcos("node dns leader.mesos"))
        self.assertIn("leader", self.dcos("node log --leader --lines=1000"))
        self.assertIn(self.agent_id, self.dcos(f"node log --mesos-id={self.agent_id} --lines=1000"))

    def test_unsupported_commands_are_refused(self):
        for line, message in [
            ("package list", "no package manager"),
            ("package install kafka --yes", "no package manager"),
            ("package repo list", "no package manager"),
            (f"node metrics summary {self.agent_id}", "no DC/OS metrics"),
            ("node list-components --leader", "no DC/OS metrics"),
            ("node diagnostics --list", "does not support diagnostics"),
            ("node dns web.marathon.mesos", "tepui dns"),
        ]:
            with self.subTest(line):
                self.assertIn(message, self.dcos(line, status=1))

    def test_apps_tasks_and_services(self):
        command = "echo started; until [ -e go ]; do sleep 0.1; done; echo continued; sleep 1000"
        labels = {"DCOS_PACKAGE_FRAMEWORK_NAME": "shop"}
        self.dcos("marathon app add", {"id": "/web", "cmd": command, "cpus": 0.1, "mem": 32, "labels": labels})
        wait_for("the deployment", lambda: self.get("service/marathon/v2/deployments") == [])
        self.assertIn("/web", self.dcos("marathon app list"))
        self.assertEqual(self.dcos_json("marathon pod list --json"), [])
        self.assertIn("node1", self.dcos("task web"))
        self.assertIn("stdout", self.dcos("task ls web"))
        self.assertIn("started", self.dcos("service log shop"))
        self.assertEqual(self.dcos("task exec web echo hello"), "hello\n")
        self.assertEqual(self.dcos("task exec --interactive web tr a-z A-Z", "hello\n"), "HELLO\n")
        followed = self.dir / "followed"
        with (
            followed.open("w") as file,
            subprocess.Popen(self.command("task log --follow web"), env=self.env, stdout=file) as process,
        ):
            try:
                wait_for("the first line", lambda: "started" in followed.read_text())
                self.dcos("task exec web touch go")
                wait_for("the second line", lambda: "continued" in followed.read_text())
            finally:
                process.kill()
        self.dcos("marathon app remove /web")

        self.tepui("run --detach --name=sleeper -- sleep 1000")
        known = {"marathon", "chronos"}
        self.assertLessEqual(known, {it["name"] for it in self.dcos_json("service --json")})
        (other,) = (it["id"] for it in self.dcos_json("service --inactive --json") if it["name"] not in known)
        self.dcos(f"service shutdown {other}")
        self.assertIn(other, [it["id"] for it in self.get("mesos/state")["completed_frameworks"]])

    def test_jobs(self):
        job = {"id": "report", "run": {"cmd": "echo reported", "cpus": 0.1, "mem": 32}}
        self.assertIn("/labels", self.submit("job add", {**job, "labels": {"a": "b"}}, status=1))
        self.submit("job add", job)
        self.assertRegex(self.dcos("job list"), r"report +Unscheduled +N/A")
        self.assertIn("report", self.tepui("job list"))
        run = self.dcos_json("job run report --json")["id"]
        wait_for("the run", lambda: self.get(f"service/metronome/v1/jobs/report/runs/{run}")["status"] == "SUCCESS")
        self.assertRegex(self.dcos("job list"), r"report +Unscheduled +Success")
        self.assertIn(run, self.dcos("job history report"))
        self.assertIn("reported", self.dcos(f"task log --completed {run}"))

        job = self.dcos_json("job show report")
        job["run"]["cmd"] = "sleep 1000"
        self.submit("job update", job)
        run = self.dcos_json("job run report --json")["id"]
        self.assertIn(run, self.dcos("job show runs report"))
        wait_for("the task", lambda: self.get(f"service/metronome/v1/jobs/report/runs/{run}")["status"] == "ACTIVE")
        self.dcos("job remove report", status=1)
        self.dcos(f"job kill report {run}")
        wait_for("the kill", lambda: self.get("service/metronome/v1/jobs/report/runs") == [])
        self.assertIn(run, self.dcos("job history report --failures"))
        self.dcos("job run report")
        self.dcos("job remove report --stop-current-job-runs")
        self.assertNotIn("report", self.dcos("job list --quiet"))

    def test_schedules(self):
        schedule = {"id": "yearly", "cron": "0 0 1 1 *", "timezone": "Europe/Rome"}
        self.submit("job add", {"id": "clean", "run": {"cmd": "true", "cpus": 0.1, "mem": 32}, "schedules": [schedule]})
        self.assertRegex(self.dcos("job schedule show clean"), r"yearly +0 0 1 1 \* +True +ALLOW")
        self.submit("job schedule update clean", {**schedule, "enabled": False})
        self.assertFalse(self.dcos_json("job schedule show clean --json")[0]["enabled"])
        self.dcos("job schedule remove clean yearly")
        self.assertRegex(self.dcos("job list"), r"clean +Unscheduled")
        self.submit("job schedule add clean", schedule)
        self.tepui("job create native --schedule=@yearly -- true")
        self.assertRegex(self.dcos("job list"), r"clean +Scheduled.*\n *native +Scheduled")


class ClusterWithAccounts(OpenCluster):
    has_accounts = True

    def test_login(self):
        self.assertIn("dcos-users", self.dcos("auth list-providers"))
        self.dcos("auth logout")
        self.addCleanup(self.dcos, "auth login --username=ops --password=secret")
        for line in ["task", "job list"]:
            self.assertIn("dcos auth login", self.dcos(line, status=1))
        self.assertIn("HTTP 401", self.dcos("marathon app list", status=1))
        self.assertIn("Authentication failed", self.dcos("auth login --username=ops --password=wrong", status=1))
        self.assertIn("Login successful", self.dcos("auth login", "ops\nsecret\n"))
        self.assertIn("marathon", self.dcos("service"))


if __name__ == "__main__":
    unittest.main()
