"""Apache's C++ scheduler driver, which speaks the v0 protocol."""

import os
import signal
import unittest
from pathlib import Path
from unittest import mock

from test_base import CLIENT, ClientTest
from test_v0 import ACCOUNT, wait_for

FRAMEWORK = Path(__file__).resolve().parents[1] / "python/libmesos_framework.py"
DRIVER_PORT = 9050


class Libmesos(ClientTest):
    def driver(self, *flags, ip="127.0.0.1"):
        variables = [f"LD_LIBRARY_PATH={CLIENT}/unused", f"LIBPROCESS_IP={ip}", f"LIBPROCESS_PORT={DRIVER_PORT}"]
        return self.scheduler(*flags, program=["env", *variables, f"{CLIENT}/bin/python", "-B", str(FRAMEWORK)])

    def launch(self, driver, task, shell="sleep 3600", state="TASK_RUNNING"):
        driver.send("launch", **driver.take_offer(), task=task, shell=shell)
        driver.expect("update", task=task, state=state)

    def test_tasks(self):
        self.start_cluster(accounts=False)
        driver = self.driver()
        self.launch(driver, "a", "true", "TASK_FINISHED")
        self.launch(driver, "b", "exit 3", "TASK_FAILED")
        self.launch(driver, "c")
        driver.kill("c")
        self.expect_completed(a="TASK_FINISHED", b="TASK_FAILED", c="TASK_KILLED")

    @mock.patch.dict(os.environ, TEPUI_OPERATORS="ops")
    def test_cram_md5_and_leader_changes(self):
        self.start_cluster(replicated=True)
        driver = self.driver(*ACCOUNT)
        self.launch(driver, "a")
        self.assertEqual(self.framework()["principal"], "ops")

        def registrations():
            return sorted(driver.events("registered") + driver.events("reregistered"), key=lambda it: it["connection"])

        def follow_leader(old):
            wait_for("the driver's next master", lambda: registrations()[-1]["port"] != old)
            return registrations()[-1]["port"]

        leader = registrations()[-1]["port"]
        self.transfer_leadership("--principal=ops", f"--secret_file={self.write('secret', 'secret')}")
        leader = follow_leader(leader)
        self.launch(driver, "b")
        self.masters.pop(leader).kill()
        follow_leader(leader)
        self.launch(driver, "c")
        wait_for("all tasks", lambda: self.running_tasks() == {"a", "b", "c"})
        driver.kill("a")
        self.assertEqual(driver.events("update", state="TASK_LOST") + driver.events("error"), [])

    def test_wrong_secret(self):
        self.start_cluster()
        self.assertIn("refused authentication", self.driver("--principal=ops", "--secret=wrong").expect("error")["message"])
        self.assertEqual(self.state()["frameworks"], [])

    def test_burst_of_calls_and_exit(self):
        """The master is paused until the driver has exited, so the whole burst waits in its socket."""
        Path("/proc/sys/net/ipv4/tcp_rmem").write_text("4096 8388608 8388608")
        self.start_cluster(accounts=False)
        driver = self.driver()
        self.launch(driver, "a")
        (master,) = self.masters.values()
        master.send_signal(signal.SIGSTOP)
        driver.send("burst", kills=[f"unknown-{it}" for it in range(500)])
        self.finish("the driver", driver.process)
        master.send_signal(signal.SIGCONT)
        wait_for("the teardown", lambda: self.state()["completed_frameworks"])
        self.assertEqual(self.get("/metrics/snapshot")["master/messages_kill_task"], 500)
        wait_for("the task's end", lambda: self.state()["slaves"][0]["used_resources"]["cpus"] == 0)

    def test_driver_on_another_loopback_address(self):
        """The driver defaults to the address of the host's name, which Debian and Ubuntu map to 127.0.1.1."""
        self.start_cluster(accounts=False)
        self.launch(self.driver(ip="127.0.1.1"), "a", "true", "TASK_FINISHED")

    def test_pid_in_state(self):
        self.start_cluster(accounts=False)
        self.driver().expect("registered")
        self.assertRegex(wait_for("the framework", self.framework).get("pid", ""), rf"^scheduler-.+@127.0.0.1:{DRIVER_PORT}$")


if __name__ == "__main__":
    unittest.main()
