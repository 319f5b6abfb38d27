"""mesos-go's commands: msh uses the v1 scheduler and agent APIs, and mwatch the master's event stream."""

import os
import subprocess
import unittest

from test_base import CLIENT, ClientTest
from test_v0 import wait_for


class MesosGo(ClientTest):
    def setUp(self):
        self.start_cluster(accounts=False, v0=[])

    def msh(self, script, *flags, **streams):
        return self.start("msh", [CLIENT / "bin/msh", f"-master={self.address}", *flags, "--", "/bin/sh", "-c", script], **streams)

    def test_msh(self):
        self.finish("msh", self.msh(f"echo hello >{self.dir}/output"))
        self.assertEqual((self.dir / "output").read_text(), "hello\n")
        self.finish("msh", self.msh("exit 7"), status=3)
        self.assertIn("TASK_FAILED", self.log("msh"))

    def test_mwatch(self):
        self.start("mwatch", [CLIENT / "bin/mwatch"])
        wait_for("the subscription", lambda: self.get("/metrics/snapshot")["master/operator_event_stream_subscribers"])
        self.finish("msh", self.msh("true"))
        for text in ["FRAMEWORK_ADDED", "TASK_ADDED", "TASK_FINISHED", "FRAMEWORK_REMOVED"]:
            wait_for(f"{text} from mwatch", lambda text=text: text in self.log("mwatch"))

    def test_interactive_msh(self):
        msh = self.msh('while read -r line && [ "$line" != quit ]; do echo "got $line"; done', "-interactive", stdin=subprocess.PIPE)
        self.addCleanup(msh.stdin.close)

        # msh attaches its input and its output independently, so the first answers may precede the latter.
        def answers():
            self.assertIsNone(msh.poll(), "msh exited")
            os.write(msh.stdin.fileno(), b"hello\n")
            return "got hello" in self.log("msh")

        wait_for("the task's answer", answers)
        os.write(msh.stdin.fileno(), b"quit\n")
        self.finish("msh", msh)


if __name__ == "__main__":
    unittest.main()
