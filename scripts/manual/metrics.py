#!/usr/bin/env python3
"""Writes the tables of docs/metrics.md from the declarations in src/watching/metrics. With --check, fails if the page differs.

A declaration is a name that is followed by its help text. tests/metrics.rs compares the page with the output of a real node.
"""
import re
import sys
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
PAGE = ROOT / "docs/metrics.md"
MARK = "<!-- The rest of this page is generated. -->\n"
PER_RESOURCE = """
## Metrics per resource

These need `metrics.per_resource = true`, because each resource with traffic adds five series on each node, without a limit. The label
`resource` is the host name, like `application` above. A request counts when it has ended.
"""
TABLE_HEAD = "\n| Metric | Type | Labels | Meaning |\n|---|---|---|---|\n"
DECLARATION = re.compile(r'(?P<function>[\w.]*)\(\s*"(?P<name>pangolin_\w+)",\s*"(?P<help>[^"\\|]+)"')
CALL = re.compile(r'page\.(?P<type>counter|gauge|histogram)(?:\(|s\([^&]*(?:&\[(?P<labels>[^\]]*)\]))')


def rows(path: Path) -> Iterator[str]:
    source = path.read_text().partition("#[cfg(test)]")[0]
    declarations = list(DECLARATION.finditer(source))
    if len(declarations) != source.count('"pangolin_'):
        sys.exit(f"error: {path.relative_to(ROOT)}: the name of a metric is not followed by a plain help text")
    for declaration in declarations:
        # The call with the type and the labels is in the named closure. Otherwise it is this call, or the next one after a table.
        closure = source.rfind(f"let {declaration['function']} = |", 0, declaration.start())
        call = CALL.search(source, closure if closure >= 0 else declaration.start())
        if not call or (call["type"] == "counter") != declaration["name"].endswith("_total"):
            sys.exit(f"error: {path.relative_to(ROOT)}: can't find the type of {declaration['name']}")
        labels = ", ".join(f"`{label}`" for label in re.findall(r"\w+", call["labels"] or ""))
        yield f"| `{declaration['name']}` | {call['type']} | {labels} | {declaration['help']} |\n"


def main() -> None:
    found = sorted(row for path in ROOT.glob("src/watching/metrics/*.rs") for row in rows(path))
    per_resource = [row for row in found if row.startswith("| `pangolin_resource_")]
    general = [row for row in found if row not in per_resource]
    introduction, mark, _ = PAGE.read_text().partition(MARK)
    if not mark:
        sys.exit(f"error: docs/metrics.md lacks the line {MARK.strip()}")
    page = "".join([introduction, MARK, TABLE_HEAD, *general, PER_RESOURCE, TABLE_HEAD, *per_resource])
    if sys.argv[1:] != ["--check"]:
        PAGE.write_text(page)
    elif PAGE.read_text() != page:
        sys.exit("error: docs/metrics.md is outdated: run scripts/manual/metrics.py")


if __name__ == "__main__":
    main()
