"""A reader's shell, which follows the steps of one page in a directory of its own."""

import re
import shlex
import subprocess
import time
from contextlib import suppress
from pathlib import Path

from rig.commands import each
from rig.hosts import Host
from rig.waiting import wait_until

from manual.pages import Command, File, Interrupt, Move, Step
from manual.setting import CHECKOUT_COPY, Setting

# Seconds after which a command counts as hung.
TIMEOUT = 300
# These commands change nothing, and show what another process reports a moment later. They are repeated until they do.
POLLED = re.compile(r"(curl|dig|grep|test|tepui (status|events|logs|\w+ (list|show|logs|history|endpoints)))\b")
POLL_SECONDS = 90
# Each command has its own bash, which takes over the variables, the directory and the status of the one before.
SHELL = """
set -o pipefail -o allexport
cd {directory}
export XDG_CONFIG_HOME={directory}/.config
trap 'status=$?; {{ export -p; printf "cd %q\\n(exit $status)\\n" "$PWD"; }} >{state}' EXIT
. {state} 2>/dev/null
{command}
"""
IN_TERMINAL = "import os, pty, sys; sys.exit(os.waitstatus_to_exitcode(pty.spawn(sys.argv[1:])))"


class ExampleError(Exception):
    """An example did not do what its page shows."""


class Session:
    def __init__(self, setting: Setting, name: str, log: Path) -> None:
        self.setting = setting
        self.directory = f"/root/pages/{name}"
        self.log = log
        self.host = setting.place("cluster")
        self.files: dict[str, str] = {}
        self.prepared: set[Host] = set()
        # The commands in the background, each with its host and the process that leads its session.
        self.background: list[tuple[Command, Host, str]] = []

    def follow(self, steps: list[Step]) -> None:
        self.log.write_text("")
        try:
            for step in steps:
                match step:
                    case Move(place):
                        self.host = self.setting.place(place)
                    case File(name=name, content=content):
                        self.files[name] = self.setting.translate(content)
                        for host in self.prepared:
                            host.write(f"{self.directory}/{name}", self.files[name])
                    case Interrupt():
                        self.end_background()
                    case Command():
                        self.run(step)
            self.end_background()
        finally:
            self.interrupt_background()

    def run(self, command: Command) -> None:
        hosts = self.setting.cluster.masters if command.on_each_host else [self.host]
        for host in hosts:
            self.prepare(host)
        if command.in_background:
            for host in hosts:
                self.start(command, host)
        else:
            each(lambda host: self.check(command, host), hosts)

    def prepare(self, host: Host) -> None:
        """Gives the page the checkout's examples, its files so far, and a copy of root's contexts."""
        if host in self.prepared:
            return
        host.run(f"rm -rf {self.directory}; mkdir -p /root/pages /root/.config; cp -r {CHECKOUT_COPY} {self.directory}")
        host.run(f"cp -r /root/.config {self.directory}")
        for name, content in self.files.items():
            host.write(f"{self.directory}/{name}", content)
        self.prepared.add(host)

    def shell(self, command: Command, state: str) -> str:
        text = self.setting.translate(command.text)
        return shlex.join(["bash", "-c", SHELL.format(state=state, directory=self.directory, command=text)])

    def execute(self, command: Command, host: Host) -> subprocess.CompletedProcess[str]:
        shell = self.shell(command, f"{self.directory}/.shell")
        keys = ""
        if command.typed is not None:
            shell, keys = f"python3 -c {shlex.quote(IN_TERMINAL)} {shell}", command.typed + "\n"
        began = time.monotonic()
        done = host.attempt(f"timeout {TIMEOUT} {shell} 2>&1", keys)
        with self.log.open("a") as log:
            seconds = time.monotonic() - began
            log.write(f"{host.name}$ {command.text}\n{done.stdout}[status {done.returncode}, {seconds:.1f} s]\n")
        return done

    def check(self, command: Command, host: Host) -> None:
        problem = ""

        def works() -> bool:
            nonlocal problem
            done = self.execute(command, host)
            if command.status not in (None, done.returncode):
                problem = f"exited with {done.returncode} instead of {command.status}. It printed:\n{done.stdout}"
            elif missing := command.missing_lines(done.stdout):
                problem = f"did not print {missing}, but:\n{done.stdout}"
            else:
                return True
            return False

        try:
            wait_until("it works", works, POLL_SECONDS if POLLED.match(command.text) else 0, interval=1)
        except TimeoutError:
            raise ExampleError(f"{command.line}: `{command.text}` {problem}") from None

    def start(self, command: Command, host: Host) -> None:
        """Starts a command as in another terminal. Its output goes to background-N.log in the page's directory."""
        name = f"{self.directory}/background-{sum(other == host for _, other, _ in self.background) + 1}"
        shell = self.shell(command, f"{name}.shell")
        leader = host.run(f": >{name}.log; setsid {shell} >>{name}.log 2>&1 </dev/null & echo $!")
        self.background.append((command, host, leader))

    def end_background(self) -> None:
        for command, host, leader in self.background:
            if not host.succeeds(f"kill -0 {leader}"):
                output = host.run(f"cat {self.directory}/background-*.log")
                raise ExampleError(f"{command.line}: `{command.text}` has ended by itself:\n{output}")
        self.interrupt_background()

    def interrupt_background(self) -> None:
        while self.background:
            _, host, leader = self.background.pop()
            host.attempt(f"pkill --session {leader}")
            # A command that ignores the signal ends with its host.
            with suppress(TimeoutError):
                self.wait_for_end(host, leader)

    @staticmethod
    def wait_for_end(host: Host, leader: str) -> None:
        wait_until("the command has ended", lambda: not host.succeeds(f"pgrep --session {leader}"), 60)
