"""Reads the commands of a page's `console` blocks, runs them, and compares their output with the page."""

import re
import subprocess
from dataclasses import dataclass, field
from pathlib import Path

from chaos.report import Report
from chaos.system import wait

# Seconds after which a command or a wait counts as hung.
TIMEOUT = 900
# These commands change nothing, and show what other processes report a moment later. They are repeated until they do.
POLLED = "tepui events", "tepui volume list"


@dataclass
class Command:
    line: str
    shown: list[str] = field(default_factory=list)

    def prints(self, output: str) -> bool:
        """Returns whether the output has the page's lines in order. `...` is any text, and a number is any number."""
        lines = iter(" ".join(it.split()) for it in output.splitlines())
        for shown in self.shown:
            parts = [re.sub(r"\d+", r"\\d+", re.escape(" ".join(it.split()))) for it in shown.split("...")]
            if any(parts) and not any(re.search(".*".join(parts), line) for line in lines):
                return False
        return True


def parse(page: str) -> dict[str, list[Command]]:
    """Returns the commands under each heading that has some."""
    sections: dict[str, list[Command]] = {}
    for section in page.split("\n## "):
        heading = section.partition("\n")[0]
        for block in re.findall(r"^```console\n(.*?)^```", section, re.DOTALL | re.MULTILINE):
            for line in block.splitlines():
                if line.startswith("$ "):
                    sections.setdefault(heading, []).append(Command(line[2:]))
                else:
                    sections[heading][-1].shown.append(line)
    return sections


class Tutorial:
    def __init__(self, page: Path, directory: Path, report: Report) -> None:
        self.remaining = parse(page.read_text())
        self.directory = directory
        self.report = report

    def take(self, heading: str) -> list[Command]:
        """Returns the commands of the next section, which must have this heading."""
        if heading != next(iter(self.remaining), None):
            raise RuntimeError(f"expected the section '{heading}', but the page goes on with {list(self.remaining)}")
        self.report.say(heading, "==>")
        return self.remaining.pop(heading)

    def follow(self, heading: str, apply_status: int = 0) -> None:
        """Runs the next section. `tepui apply` must exit with `apply_status`, and all other commands with 0."""
        for command in self.take(heading):
            self.run(command, apply_status if command.line.startswith("tepui apply") else 0)

    def run(self, command: Command, status: int = 0) -> str:
        """Returns the command's output, and raises an error unless that and its status are the expected ones."""
        self.report.note(f"$ {command.line}")
        if command.line.startswith(POLLED):
            wait(lambda: command.prints(self._execute(command).stdout), TIMEOUT / 10, step=1)
        result = self._execute(command)
        self.report.note(f"status {result.returncode}\n{result.stdout}")
        if result.returncode != status or not command.prints(result.stdout):
            raise RuntimeError(
                f"`{command.line}` should exit with {status} and print {command.shown}, "
                f"but exited with {result.returncode} and printed:\n{result.stdout}"
            )
        return result.stdout

    def _execute(self, command: Command) -> subprocess.CompletedProcess[str]:
        # `timeout` also ends the shell's children, and the output so far is kept.
        argv = ["timeout", str(TIMEOUT), "sh", "-c", command.line]
        return subprocess.run(
            argv, cwd=self.directory, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, check=False
        )
