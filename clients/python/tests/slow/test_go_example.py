"""The Go example in clients/go."""

import subprocess

from local_cluster import ROOT, TIMEOUT, ClusterTest, code_blocks, wait_for

GO = ROOT / "clients/go"


class GoExampleTest(ClusterTest):
    def test_the_manual_shows_the_command_that_generates_its_stubs(self):
        [command] = [it for it in code_blocks("grpc.md", "sh") if "--go_out" in it]
        self.assertIn(command, (GO / "generate.sh").read_text())

    def test_it_is_clean_and_finishes_through_a_killed_leader(self):
        program = self.dir / "run-copies"
        for command in [["./generate.sh"], ["go", "vet", "."], ["go", "build", "-buildvcs=false", "-o", program]]:
            subprocess.run(command, cwd=GO, check=True)
        self.assertEqual(subprocess.check_output(["gofmt", "-d", *GO.glob("*.go")], text=True), "")

        self.start_cluster(masters=3)
        ran, gate = self.dir / "ran", self.dir / "gate"
        command = f"echo >>{ran}; until [ -e {gate} ]; do sleep 0.5; done"
        example = self.start("example", [program, self.addresses, "50", command])
        wait_for("the first task", ran.exists)
        self.masters.pop(self.log("example", r"subscribed at (\S+)")[-1]).kill()
        gate.touch()
        self.assertEqual(example.wait(TIMEOUT), 0)
        self.assertEqual(ran.read_text().count("\n"), 50)
        wait_for("the teardown", lambda: self.state()["completed_frameworks"])
