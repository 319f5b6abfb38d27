"""A provider whose nodes are Grid Engine jobs that run an agent. See gridengine.toml."""

import getpass
import shlex
from xml.etree import ElementTree

from protocol import Request, agent_flags, parameter, run, serve

# With -notify, SIGUSR2 precedes a kill and SIGUSR1 a suspension. Both go to the whole process group, and the agent
# leaves the cluster on SIGUSR1 by itself. `wait` returns early when the shell gets a signal.
JOB = """\
trap 'kill "$agent"' USR2
trap : USR1
(trap '' USR2 && exec {command}) &
agent=$!
while kill -0 "$agent" 2>/dev/null; do wait "$agent"; done
"""


def jobs() -> dict[str, str]:
    """Returns the names of this user's jobs by number."""
    listing = ElementTree.fromstring(run(["qstat", "-u", getpass.getuser(), "-xml"]))
    return {it.findtext("JB_job_number", ""): it.findtext("JB_name", "") for it in listing.iter("job_list")}


def create(request: Request) -> None:
    node, seconds, log_dir = request["node"], parameter(request, "lifetime_seconds"), parameter(request, "log_dir")
    flags = [f"--{name}={value}" for name, value in agent_flags(request).items()]
    command = [parameter(request, "program"), "server", "agent", f"--lifetime={seconds}secs", *flags]
    # Grid Engine deletes the job's $TMPDIR when the job ends.
    script = JOB.format(command=shlex.join(command) + ' --work_dir="$TMPDIR/agent"')
    # The extra minute covers the agent's start and exit.
    options = [
        "-N",
        node,
        "-S",
        "/bin/sh",
        "-notify",
        "-r",
        "n",
        "-l",
        f"h_rt={seconds + 60}",
        "-wd",
        log_dir,
        "-j",
        "y",
    ]
    run(["qsub", *options, *parameter(request, "qsub_flags", [])], script)


def delete(request: Request) -> None:
    for number, name in jobs().items():
        if name == request["node"]:
            run(["qdel", number])


serve(create, delete, lambda _: jobs().values())
