"""The example provider for Grid Engine, with a real Grid Engine and the real autoscaler."""

import os
import re
import subprocess
from pathlib import Path

import harness
from harness import BIN, TOOLS, WORK, agents, nodes, run, running, start, until_exists, wait_for

PROVIDER = f'["python3", "{WORK.parent}/examples/gridengine_jobs.py"]'
AUTOSCALER = f"""
[[pools]]
name = "grid"
resources = "cpus:2;mem:400;disk:1000"
max = 4
idle_timeout = "5s"
[pools.provider]
type = "command"
create = {PROVIDER}
delete = {PROVIDER}
list = {PROVIDER}
[pools.provider.parameters]
program = "{BIN}/tepui"
log_dir = "{WORK}"
lifetime_seconds = 3600
agent_flags = {{ containerizers = "mesos", port = 0 }}
"""


def write_settings(file: Path, text: str, **settings: object) -> Path:
    for name, value in settings.items():
        text = re.sub(rf"(?m)^{name}\s.*", f"{name} {value}", text)
    file.write_text(text)
    return file


def setUpModule() -> None:
    # Debian's programs look for their libraries in this directory only.
    programs, shared = "/usr/lib/gridengine", TOOLS / "gridengine/usr/share/gridengine"
    run("mount", "-t", "overlay", "-o", f"lowerdir={TOOLS}/gridengine/usr/lib:/usr/lib", "overlay", "/usr/lib")
    run("mount", "-t", "tmpfs", "tmpfs", "/var/tmp")
    os.environ.update(
        SGE_ROOT=str(WORK), SGE_CELL="default", SGE_QMASTER_PORT="6444", SGE_EXECD_PORT="6445", SGE_ND="1"
    )
    os.environ.update(LD_LIBRARY_PATH=programs, PATH=f"{os.environ['PATH']}:{programs}")
    run("mkdir", "-p", "default/common", "spool", "qmaster/job_scripts", "execd", "bin")
    (WORK / "bin/lx-amd64").symlink_to(programs)
    (WORK / "default/common/act_qmaster").write_text("testhost\n")
    paths = {"spooling_params": WORK / "spool", "binary_path": WORK / "bin", "qmaster_spool_dir": WORK / "qmaster"}
    write_settings(
        WORK / "default/common/bootstrap", (shared / "default-bootstrap").read_text(), admin_user="none", **paths
    )
    settings = {"execd_spool_dir": WORK / "execd", "mailer": "/bin/true", "load_report_time": "00:00:02"}
    write_settings(WORK / "global", (shared / "default-configuration").read_text(), **settings)
    run("spoolinit", "berkeleydb", "libspoolb", WORK / "spool", "init")
    run("spooldefaults.bin", "configuration", "global")
    run("spooldefaults.bin", "complexes", shared / "util/resources/centry")
    run("spooldefaults.bin", "usersets", shared / "util/resources/usersets")
    run("spooldefaults.bin", "managers", "root")

    start("qmaster", "sge_qmaster")
    wait_for("qmaster answers", lambda: subprocess.getstatusoutput("qconf -as testhost")[0] == 0)
    start("execd", "sge_execd")
    queue = {"qname": "all.q", "hostlist": "testhost", "slots": 8, "load_thresholds": "NONE", "pe_list": "NONE"}
    run("qconf", "-Aq", write_settings(WORK / "queue", run("qconf", "-sq"), tmpdir="/var/tmp", **queue))
    run("qconf", "-Msconf", write_settings(WORK / "scheduler", run("qconf", "-ssconf"), schedule_interval="0:0:1"))


def jobs() -> set[str]:
    return set(re.findall("<JB_name>(.*)</JB_name>", run("qstat", "-u", "nobody", "-xml")))


class GridEngine(harness.ClusterTest):
    def test_jobs_get_nodes_that_leave_when_idle_or_deleted(self) -> None:
        self.start_autoscaler(AUTOSCALER)
        harness.submit_jobs("queued", 4, until_exists(self.directory / "jobs"))
        wait_for("four jobs run", lambda: len(running()) == 4)
        self.assertEqual((len(nodes()), jobs()), (2, nodes()))
        (self.directory / "jobs").touch()
        wait_for("they have succeeded", lambda: harness.succeeded_jobs("queued") == 4)
        wait_for("all nodes are gone", lambda: not (jobs() or agents() or self.autoscaler_nodes()))

        harness.submit_jobs("long", 1, "exec sleep 7043")
        [task] = wait_for("another job runs", running)
        [node] = nodes()
        run(*harness.AS_NOBODY, "qdel", node)
        wait_for("qdel has ended its task", lambda: task["id"] not in [it["id"] for it in running()])
        wait_for("its agent has left", lambda: node not in nodes() | jobs())


if __name__ == "__main__":
    harness.main()
