"""Handles the values that differ between two runs of a command.

`Examples` replaces secrets, random IDs and dates, so that a page can show the output. The remaining differences, such as latencies and
the choice of a node, stay as they were recorded. `comparable` hides both kinds, and is applied to the page and to the new output.
"""

import hashlib
import itertools
import re
from datetime import UTC, datetime

# The time at which each page seems to start.
START = datetime(2026, 11, 21, 9, 0, tzinfo=UTC)
TIME = re.compile(r"\d{4}-\d\d-\d\d([ T])\d\d:\d\d:\d\d")
HTTP_TIME = re.compile(r"\w{3}, \d\d \w{3} \d{4} \d\d:\d\d:\d\d GMT")
HTTP_FORMAT = "%a, %d %b %Y %H:%M:%S GMT"
HEX = re.compile(r"(?<!\w)(?<!\d-)(?:[0-9a-f]{12,}|(?=\d*[a-f])[0-9a-f]{8})(?!\w)")
# An ID has 15 characters, and by chance no digit. Then only its label or its secret distinguishes it from a word.
AFTER_ID_LABEL = r"(?:(?<=\bid: )|(?<=\bid )|(?<=\bid  )|(?<=\bid {8})|(?<=\blink-))"
RANDOM = re.compile(
    rf"(?<!\w)(?:(?=[a-z]*\d)[a-z0-9]{{15}}|{AFTER_ID_LABEL}[a-z]{{15}}|[a-z0-9]{{15}}(?=\.[a-z0-9]{{48}})|[a-z0-9]{{20,}})(?!\w)"
)
# Long values are cut, also so that nobody tries to use them.
SHORTENED = [
    (r"\bpgl1\.[\w.-]+", "pgl1.mSMzg_bxMj0d…"),
    (r"\bpgi1\.[\w-]+", "pgi1.AQRMwpsHp3DO…"),
    (r"\bpgr1\.[\w.-]+", "pgr1.jQRtKJdXamA7…"),
    (r"(?m)^( *sh -fc 'for a in \$1; do) .* (pangolin-connector install|pangolinctl join) ", r"\1 … \2 "),
    (r"(?<![\w+/])[A-Za-z0-9+/]{43}=", "xTIBA5rboUvnH4htodjb6e697QjLERt1NAB4mZqp8Dg="),
    (r"(?m)^[a-z0-9]{5}(?:-[a-z0-9]{5}){3}$", "qfhqk-6v2d6-jn6a9-c8cby"),
    (r"(?m)(^(?=\d+\n.*\bPIN\b)|\bPIN\b[^\d\n]*)\d{6}\b", r"\g<1>790419"),
]
NUMBER = r"(?<![\w.])\d+(?:\.\d+)?"
VOLATILE = [
    # The leader probes a target at some time in its first interval.
    (r"; it has responded at .*", ""),
    (TIME.pattern + r"(?:\.\d+)?", "TIME"),
    (HTTP_TIME.pattern, "TIME"),
    (r"\b\d{4}-\d\d-\d\d\b", "DATE"),
    (r"(?<![\w:])\d\d:\d\d(?::\d\d)?(?![\d:])", "TIME"),
    (r"\d{4}-\d{12}\b", "REVISION"),
    (HEX.pattern, "RANDOM"),
    (RANDOM.pattern, "RANDOM"),
    (rf"{NUMBER} ?(?:[µum]?s|min|[mhd]|(?:second|minute|hour|day)s?)\b(?: ?\d+ ?(?:s|min|[mh])\b)*", "DURATION"),
    (rf"{NUMBER} ?(?:[kKMG]i?)?B\b", "SIZE"),
    (rf"{NUMBER} ?%", "PERCENT"),
    (r"(?<![\w./])\d\.\d+(?!\w|\.\d)", "REVISION"),
    (r"(?i)\b(id|node|site|resource|target|certificate|change|rule|term|epoch|serial|generation|pid)( +)\d+\b(?!\.\d)", r"\1\2ID"),
    (r'("\w*(?:Id|id)": )\d+', r"\1ID"),
    (r"(?<=\d):(?!5182[01])[3-6]\d{4}\b", ":PORT"),
    (r"(?<=  )(?:leader|voter)(?=  )", "ROLE"),
    (r"\bn[123]\b|\b203\.0\.113\.[789]\b", "NODE"),
    # The widths of columns follow from the values.
    (r"(?<=\S) +", " "),
]


class Examples:
    """Replaces values within one page. Equal IDs stay equal, and times keep their distance."""

    def __init__(self) -> None:
        self.shift = START - datetime.now(UTC).replace(microsecond=0)
        self.values: dict[str, str] = {}

    def apply(self, text: str) -> str:
        for pattern, example in SHORTENED:
            text = re.sub(pattern, example, text)
        text = TIME.sub(lambda time: self.shift_time(time[0], f"%Y-%m-%d{time[1]}%H:%M:%S"), text)
        text = HTTP_TIME.sub(lambda time: self.shift_time(time[0], HTTP_FORMAT), text)
        return re.sub(f"{HEX.pattern}|{RANDOM.pattern}", self.replace_random, text)

    def shift_time(self, text: str, form: str) -> str:
        return (datetime.strptime(text, form).replace(tzinfo=UTC) + self.shift).strftime(form)

    def replace_random(self, match: re.Match[str]) -> str:
        value = match[0]
        alphabet = "0123456789abcdef" if HEX.fullmatch(value) else "0123456789abcdefghijklmnopqrstuvwxyz"
        digest = hashlib.shake_128(str(len(self.values)).encode()).digest(len(value) - 2)
        # With a letter and a digit, the example matches the same pattern as the value.
        return self.values.setdefault(value, "".join(alphabet[byte % len(alphabet)] for byte in digest) + "c4")


def mask_columns(paragraph: str) -> str:
    """Hides the cells of a table that only their heading identifies as volatile."""
    for heading in re.finditer(r"(?m)(?:^|(?<=  ))(?:ID|LAG|SERIAL)(?=  |$)", paragraph):
        column = heading.start() - (paragraph.rfind("\n", 0, heading.start()) + 1)
        # The width stays, because other columns can follow.
        paragraph = re.sub(rf"(?m)^(.{{{column}}})(\d+|[a-z]{{15}})\b", lambda cell: cell[1] + "#".ljust(len(cell[2])), paragraph)
    return paragraph


def comparable(text: str) -> list[str]:
    """Returns the lines without their volatile values. Adjacent lines about nodes can come in any order."""
    text = "\n\n".join(map(mask_columns, text.split("\n\n")))
    for pattern, placeholder in VOLATILE:
        text = re.sub(pattern, placeholder, text)
    groups = itertools.groupby(text.splitlines(), lambda line: "NODE" in line)
    return [line for is_about_nodes, lines in groups for line in (sorted(lines) if is_about_nodes else lines)]
