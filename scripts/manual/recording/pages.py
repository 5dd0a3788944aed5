"""Reads the marked commands of a Markdown page, and writes their outputs into it."""

import re
import textwrap
from dataclasses import dataclass
from enum import Enum

MARKER = re.compile(r"(?ms)^ *<!-- *(recorded|setup|cluster)\b:?(.*?)-->")
BLOCK = re.compile(r"(?ms)^( *)```(\w*)\n(.*?)^ *```$")


class PageError(Exception):
    """The markers of a page are invalid."""


class Cluster(Enum):
    """How much of the example exists when a page starts."""

    NONE = "none"
    NODES = "nodes"
    EMPTY = "empty"
    WIKI = "wiki"


@dataclass
class Output:
    """A `text` block, and the position of its content in the page."""

    text: str
    start: int
    end: int
    indent: str


@dataclass
class Step:
    """A recorded command, or a setup if it has no output."""

    line: int
    command: str
    output: Output | None = None
    host: str = "n1"
    status: int = 0
    first: int | None = None
    last: int | None = None
    until: str | None = None

    def excerpt(self, text: str) -> str:
        """Returns the part of an output that the page shows."""
        lines = text.splitlines()
        first = self.first or 0
        last = self.last or 0
        if 0 < first + last < len(lines):
            lines[first : len(lines) - last] = ["…"]
        return "\n".join(lines)


@dataclass
class Page:
    cluster: Cluster
    steps: list[Step]


def apply_option(step: Step, option: str) -> None:
    match option.split():
        case ["first", count, "line" | "lines"] if count.isdigit():
            step.first = int(count)
        case ["last", count, "line" | "lines"] if count.isdigit():
            step.last = int(count)
        case ["status", status] if status.isdigit():
            step.status = int(status)
        case ["on", host]:
            step.host = host
        case ["until", _, *_]:
            step.until = option.strip().removeprefix("until").strip()
        case []:
            pass
        case _:
            raise PageError(f"{step.line}: unknown option {option.strip()!r}: use first N lines, last N lines, status N, on HOST or until TEXT")


def parse_recorded(text: str, marker: re.Match[str], line: int) -> Step:
    command = BLOCK.search(text, marker.end())
    if not command or command[2] != "sh" or MARKER.sub("", text[marker.end() : command.start()]).strip():
        raise PageError(f"{line}: an `sh` block must follow the marker")
    output = BLOCK.search(text, command.end())
    if not output or output[2] != "text":
        raise PageError(f"{line}: the next block after the command must be a `text` block")
    content = re.sub(f"(?m)^{output[1]}", "", output[3]).rstrip("\n")
    step = Step(line, textwrap.dedent(command[3]).strip(), Output(content, output.start(3), output.end(3), output[1]))
    for option in marker[2].split(","):
        apply_option(step, option)
    return step


def parse(text: str) -> Page:
    """Returns the steps of a page. Markers inside code blocks are examples, and don't count."""
    page = Page(Cluster.WIKI, [])
    blocks = [range(*block.span()) for block in BLOCK.finditer(text)]
    for marker in MARKER.finditer(text):
        if any(marker.start() in block for block in blocks):
            continue
        line = text.count("\n", 0, marker.start()) + 1
        value = marker[2].strip()
        if marker[1] == "recorded":
            page.steps.append(parse_recorded(text, marker, line))
        elif marker[1] == "setup":
            page.steps.append(Step(line, value))
        elif value in [cluster.value for cluster in Cluster]:
            page.cluster = Cluster(value)
        else:
            raise PageError(f"{line}: unknown cluster {value!r}: use none, nodes, empty or wiki")
    return page


def with_outputs(text: str, recorded: Page, outputs: dict[int, str]) -> str:
    """Returns a page with new outputs, which are given by the index of their step. Its prose can have changed since the recording."""
    steps = parse(text).steps
    if [step.command for step in steps] != [step.command for step in recorded.steps]:
        raise PageError("1: the commands were edited during the recording: record the page again")
    for index in sorted(outputs, reverse=True):
        if block := steps[index].output:
            text = text[: block.start] + textwrap.indent(outputs[index] + "\n", block.indent) + text[block.end :]
    return text
