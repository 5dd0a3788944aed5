"""Runs a command in a terminal, and returns what a person would see there."""

import os
import pty
import re
import select
import signal
import termios
import time
from dataclasses import dataclass

# Tables wrap their cells at this width. It is so large that no time or ID is ever split.
COLUMNS = 1000
TIMEOUT_SECONDS = 150
QUESTION = re.compile(rb"(?i)\[y/n\]:? *$")
ERASE_LINE = "\x1b[2K"
ESCAPE = re.compile(r"\x1b\[[0-9;?]*[A-Za-z]|\x1b\].*?(?:\x07|\x1b\\)")


@dataclass
class Result:
    text: str
    status: int


def render(raw: str) -> str:
    """Removes colours, and progress lines that were overwritten."""
    lines = []
    for line in raw.split("\n"):
        visible = line.rstrip("\r").rpartition(ERASE_LINE)[2].rpartition("\r")[2]
        lines.append(ESCAPE.sub("", visible).rstrip())
    return "\n".join(lines).strip("\n")


def run(arguments: list[str], environment: dict[str, str]) -> Result:
    """Answers each question with `y`. Kills the command after the time limit."""
    pid, terminal = pty.fork()
    if pid == 0:
        try:
            termios.tcsetwinsize(0, (50, COLUMNS))
            os.execvpe(arguments[0], arguments, environment)
        finally:
            os._exit(127)
    raw = b""
    end = time.monotonic() + TIMEOUT_SECONDS
    while True:
        if time.monotonic() > end:
            os.killpg(pid, signal.SIGKILL)
            raw += f"\n(stopped after {TIMEOUT_SECONDS} s)".encode()
            break
        if not select.select([terminal], [], [], 1)[0]:
            continue
        try:
            raw += os.read(terminal, 65536)
        except OSError:
            # Linux reports the end of a terminal as an error.
            break
        if QUESTION.search(raw):
            os.write(terminal, b"y\n")
    status = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
    os.close(terminal)
    return Result(render(raw.decode(errors="replace")), status)
