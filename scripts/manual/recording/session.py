"""Runs the steps of one page on a new cluster. This is the first process of the namespaces that `sandbox` creates."""

import os
import re
import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass, field
from pathlib import Path

from . import terminal
from .masks import Examples, comparable
from .pages import Cluster, Page, Step

ENVIRONMENT = {
    "PATH": "/run/example/bin:/run/example/programs:/usr/sbin:/usr/bin:/sbin:/bin",
    "HOME": "/root",
    "LANG": "C.UTF-8",
    "NO_COLOR": "1",
    "TERM": "xterm",
    "TZ": "UTC",
}
# Commands that change nothing, so they can be repeated until the cluster has caught up.
READS = re.compile(
    r"(sudo )?(curl|dig|pangolin-connector (status|doctor)|pangolinctl (--\S+ \S+ )*"
    r"(status|problems|why|what-if|events|journal|requests|usage|visits|uptime|export|pending *$"
    r"|([a-z-]+ ){1,2}(list|show|status|check|test|sessions|scanners)))( |$)"
)
PAUSE_SECONDS = 0.5
UNTIL_SECONDS = 120
# An output that does not match the page counts as final if it stays the same for so long.
STABLE_SECONDS = 3


@dataclass
class Job:
    page: Page
    programs: Path
    # How long a command that only reads is repeated, in seconds. None accepts a new output when it is stable.
    patience: int | None


@dataclass
class Recording:
    # The outputs that differ from the page, by the index of their step.
    changed: dict[int, str] = field(default_factory=dict)
    error: str | None = None


class StepError(Exception):
    """A command has failed, so the following ones can't run."""


def prepare(arguments: list[str], environment: dict[str, str]) -> None:
    # The servers that it starts would keep a pipe open.
    with tempfile.TemporaryFile("w+") as log:
        if subprocess.run(arguments, env=environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log, check=False).returncode != 0:
            log.seek(0)
            raise StepError(f"1: {Path(arguments[0]).name} failed:\n{''.join(log.readlines()[-25:])}")


def execute(step: Step) -> terminal.Result:
    return terminal.run(["on", step.host, "bash", "-ec", step.command], ENVIRONMENT)


def only_reads(command: str) -> bool:
    lines = re.sub(r"(?m)(^| +)#.*", "", command).replace("\\\n", "").splitlines()
    return all(READS.match(line) and "&&" not in line for line in lines if line.strip())


def has_succeeded(step: Step, result: terminal.Result) -> bool:
    return result.status == step.status and (step.until or "") in result.text


def wait_for_success(step: Step, seconds: float) -> terminal.Result:
    end = time.monotonic() + seconds
    while not has_succeeded(step, result := execute(step)):
        if time.monotonic() >= end:
            problem = f"never printed {step.until!r}" if result.status == step.status else f"ended with status {result.status}"
            raise StepError(f"{step.line}: `{step.command}` {problem}:\n{result.text}")
        time.sleep(PAUSE_SECONDS)
    return result


def record_step(step: Step, examples: Examples, patience: int | None) -> str | None:
    """Runs a step. Returns its output if the page shows a different one."""
    is_repeatable = step.until is not None or only_reads(step.command)
    seconds = UNTIL_SECONDS if step.until else (patience or 30) if is_repeatable else 0
    start = changed_at = time.monotonic()
    previous = None
    while True:
        result = wait_for_success(step, seconds)
        if not step.output:
            return None
        text = step.excerpt(examples.apply(result.text))
        lines = comparable(text)
        if lines == comparable(step.output.text):
            return None
        now = time.monotonic()
        if lines != previous:
            changed_at = now
        if now - start >= min(seconds, patience or 30) or (patience is None and now - changed_at >= STABLE_SECONDS):
            return text
        previous = lines
        time.sleep(PAUSE_SECONDS)


def record(job: Job) -> Recording:
    recording = Recording()
    examples = Examples()
    try:
        network = [str(Path(__file__).with_name("network.sh")), str(job.programs), sys.executable]
        prepare(network, {"PATH": f"{os.environ['PATH']}:/usr/sbin:/sbin"})
        if job.page.cluster != Cluster.NONE:
            prepare(["create-cluster", job.page.cluster.value], ENVIRONMENT)
        for index, step in enumerate(job.page.steps):
            if (text := record_step(step, examples, job.patience)) is not None:
                recording.changed[index] = text
    except StepError as error:
        recording.error = str(error)
    return recording
