"""Toil, a workflow engine whose scheduler and executor use the v1 HTTP APIs through pymesos."""

import json
import unittest

from test_base import CLIENT, ClientTest


def tool(command, input_type):
    return {
        "class": "CommandLineTool",
        "requirements": {"ResourceRequirement": {"coresMin": 1, "ramMin": 512, "outdirMin": 16, "tmpdirMin": 16}},
        "baseCommand": command,
        "inputs": {"input": {"type": input_type, "inputBinding": {}}},
        "outputs": {"output": "stdout"},
        "stdout": "output.txt",
    }


WORKFLOW = {
    "cwlVersion": "v1.2",
    "class": "Workflow",
    "requirements": {"ScatterFeatureRequirement": {}},
    "inputs": {"words": {"type": "string[]", "default": ["pear", "apple", "fig"]}},
    "steps": {
        "echo": {"run": tool("echo", "string"), "in": {"input": "words"}, "scatter": "input", "out": ["output"]},
        "sort": {"run": tool("sort", "File[]"), "in": {"input": "echo/output"}, "out": ["output"]},
    },
    "outputs": {"sorted": {"type": "File", "outputSource": "sort/output"}},
}


class Toil(ClientTest):
    def test_cwl_workflow(self):
        self.start_cluster(accounts=False, v0=[])
        # These make Toil start its executor from its own environment, and not from the agent's PATH.
        command = ["env", "TOIL_CHECK_ENV=True", f"CONDA_DEFAULT_ENV={CLIENT}", f"HOME={self.dir}"]
        command += [CLIENT / "bin/toil-cwl-runner", "--batchSystem=mesos", f"--mesosEndpoint={self.address}", "--no-container"]
        command += ["--retryCount=0", "--defaultMemory=512Mi", "--defaultDisk=64Mi", f"--jobStore={self.dir}/jobs"]
        command += [f"--{it}={self.dir}" for it in ["workDir", "coordinationDir", "outdir"]]
        self.finish("toil", self.start("toil", [*command, self.write("workflow.cwl", json.dumps(WORKFLOW))]))
        self.assertEqual((self.dir / "output.txt").read_text(), "apple\nfig\npear\n")
        state = self.state()
        (framework,) = state["frameworks"] + state["completed_frameworks"]
        self.assertGreaterEqual([it["state"] for it in framework["completed_tasks"]].count("TASK_FINISHED"), 4)


if __name__ == "__main__":
    unittest.main()
