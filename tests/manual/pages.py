"""Reads the examples of a page, and the markers that say how to run them. README.md lists the markers."""

import re
import textwrap
from collections.abc import Iterator
from dataclasses import dataclass, field

COMMAND_LANGUAGES = ("console", "sh")
# A marker, hidden commands, or a code block, which may be indented in a list.
ELEMENT = re.compile(
    r"^ *<!-- test(?: (?P<number>\d+))?: (?P<marker>[^\n]*?) -->$"
    r"|^ *<!-- test\n(?P<hidden>.*?)^ *-->$"
    r"|^ *(?P<fence>```+|~~~+)(?P<language>[^\n]*)\n(?P<code>.*?)^ *(?P=fence)$"
    r"|^ *(?P<malformed><!-- *test\b)",
    re.DOTALL | re.MULTILINE,
)
WEEKDAYS = ("Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun")
PLACES = ("cluster", "laptop")


class PageError(Exception):
    """A page has an example that would not be tested, or a wrong marker."""

    def __init__(self, line: int, problem: str) -> None:
        super().__init__(f"{line}: {problem}")


@dataclass
class Command:
    line: int
    text: str
    # The lines of output that the page shows.
    shown: list[str] = field(default_factory=list)
    # None if the next command prints it.
    status: int | None = 0
    # What is typed into its terminal. Without it, the command has no terminal and no input.
    typed: str | None = None
    in_background: bool = False
    on_each_host: bool = False

    def missing_lines(self, output: str) -> list[str]:
        """Returns the lines that the page shows and the output lacks. Their order does not matter."""
        printed = [" ".join(line.split()) for line in output.splitlines()]
        patterns = {shown: pattern_of(shown) for shown in self.shown if shown.strip() not in ("", "...")}
        return [shown for shown, pattern in patterns.items() if not any(map(pattern.fullmatch, printed))]


@dataclass
class File:
    line: int
    name: str
    content: str


@dataclass
class Move:
    """The following steps run in another place."""

    place: str


class Interrupt:
    """The commands in the background are stopped."""


Step = Command | File | Move | Interrupt


@dataclass
class Page:
    steps: list[Step] = field(default_factory=list)
    # The commands that install the cluster on which all pages run.
    installation: list[Command] = field(default_factory=list)
    # The make targets that test examples of this page.
    suites: set[str] = field(default_factory=set)

    @property
    def commands(self) -> list[Command]:
        return [step for step in self.steps if isinstance(step, Command)]


@dataclass
class Marker:
    line: int
    word: str
    argument: str
    # The command that it applies to, from 1. None means the whole block.
    number: int | None


def pattern_of(shown: str) -> re.Pattern[str]:
    """`...` is any text, and a weekday or a word with a digit is any word. A number alone in its line is exact."""
    if shown.strip().isdigit():
        return re.compile(shown.strip())

    def pattern_of_word(word: str) -> str:
        is_variable = word in WEEKDAYS or any(character.isdigit() for character in word)
        return r"\S+" if is_variable else re.escape(word)

    parts = [" ".join(map(pattern_of_word, part.split())) for part in shown.split("...")]
    return re.compile(".*".join(parts))


def parse_commands(code: str, first_line: int, has_prompts: bool) -> list[Command]:
    commands: list[Command] = []
    for number, line in enumerate(code.splitlines(), first_line):
        if commands and commands[-1].text.endswith("\\"):
            commands[-1].text += f"\n{line}"
        elif not has_prompts:
            if line.strip() and not line.startswith("#"):
                commands.append(Command(number, line))
        elif line.startswith("$ "):
            if line == "$ echo $?" and commands:
                commands[-1].status = None
            commands.append(Command(number, line.removeprefix("$ ")))
        elif commands:
            commands[-1].shown.append(line)
    if not commands:
        raise PageError(first_line, "this block has no command; start one with `$ `, or mark the block as a fragment")
    return commands


def apply_marker(marker: Marker, commands: list[Command]) -> None:
    if marker.number is not None:
        if not 1 <= marker.number <= len(commands):
            raise PageError(marker.line, f"the block has no command {marker.number}")
        commands = [commands[marker.number - 1]]
    for command in commands:
        match marker.word, marker.argument:
            case "exit", status if status.isdigit():
                command.status = int(status)
            case "type", text if text:
                command.typed = text
            case "background", "":
                command.in_background = True
            case "each-host", "":
                command.on_each_host = True
            case "other-output", reason if reason:
                command.shown = []
            case _:
                raise PageError(marker.line, f"`{marker.word} {marker.argument}` is not a marker for commands")


def parse_file(code: str, line: int, markers: list[Marker]) -> File:
    match markers:
        case [Marker(word="file", argument=name)] if name:
            return File(line, name, code)
        case [marker, *_]:
            raise PageError(marker.line, f"`{marker.word} {marker.argument}` is not a marker for a file")
    if named := re.match(r"# ([\w.-]+\.\w+)\n", code):
        return File(line, named[1], code)
    raise PageError(line, "this example is neither run nor marked; name its file in a first line, or mark it as a fragment")


def add_block(page: Page, language: str, code: str, line: int, markers: list[Marker]) -> None:
    match markers:
        case [Marker(word="fragment", argument=reason)]:
            if not reason:
                raise PageError(line, "say why this fragment cannot be run")
        case [Marker(word="suite", argument=suite)]:
            page.suites.add(suite)
        case [Marker(word="installation")]:
            page.installation = parse_commands(code, line + 1, has_prompts=True)
        case _ if language in COMMAND_LANGUAGES:
            commands = parse_commands(code, line + 1, has_prompts=language == "console")
            for marker in markers:
                apply_marker(marker, commands)
            page.steps += commands
        case _:
            page.steps.append(parse_file(code, line, markers))


def unused_files(steps: list[Step]) -> Iterator[File]:
    """Yields the files that no later command, and no other file, names."""
    for index, step in enumerate(steps):
        if isinstance(step, File):
            later = steps[index + 1 :]
            texts = [other.text for other in later if isinstance(other, Command)]
            texts += [other.content for other in steps if isinstance(other, File) and other.name != step.name]
            if not any(step.name in text for text in texts):
                yield step


def parse(markdown: str) -> Page:
    page = Page()
    markers: list[Marker] = []
    previous_end = 0
    for element in ELEMENT.finditer(markdown):
        line = markdown.count("\n", 0, element.start()) + 1
        if markers and markdown[previous_end : element.start()].strip():
            break
        previous_end = element.end()
        if element["malformed"]:
            raise PageError(line, "a marker is `<!-- test: WORD ARGUMENT -->`, alone in its line")
        if element["marker"] is not None:
            word, _, argument = element["marker"].partition(" ")
            if word == "page-suite":
                page.suites.add(argument)
                return page
            if word == "on" and argument in PLACES:
                page.steps.append(Move(argument))
            elif element["marker"] == "interrupt":
                page.steps.append(Interrupt())
            else:
                markers.append(Marker(line, word, argument, int(element["number"]) if element["number"] else None))
            continue
        if element["hidden"] is not None:
            add_block(page, "console", textwrap.dedent(element["hidden"]), line, markers)
        else:
            add_block(page, element["language"], textwrap.dedent(element["code"]), line, markers)
        markers = []
    if markers:
        raise PageError(markers[0].line, "no block follows this marker")
    for file in unused_files(page.steps):
        raise PageError(file.line, f"no command uses {file.name}")
    return page
