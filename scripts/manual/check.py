#!/usr/bin/env python3
"""Checks that all links between Markdown files lead to a page and a heading, and that manual and changelog stay short."""
import re
import sys
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
MAX_MANUAL_WORDS = 35_000
MAX_VERSION_WORDS = 600


def prose(page: Path) -> str:
    return re.sub(r"(?ms)^ *```.*?^ *```", "", page.read_text())


def anchors(page: Path) -> set[str]:
    headings = re.findall(r"(?m)^#+ (.*)", prose(page))
    return {re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings}


def broken_links(page: Path) -> Iterator[str]:
    for link in re.findall(r"\]\(([^):\s]+)\)", prose(page)):
        path, _, anchor = link.partition("#")
        target = page.parent / path if path else page
        if not target.exists() or (anchor and anchor not in anchors(target)):
            yield f"{page.relative_to(ROOT)}: {link} does not exist"


def long_texts() -> Iterator[str]:
    pages = [page.read_text() for page in ROOT.glob("docs/*.md")]
    words = sum(len(page.split()) for page in pages if not page.startswith("<!-- Generated"))
    print(f"The manual has {words} words without generated pages.")
    if words > MAX_MANUAL_WORDS:
        yield f"the manual has more than {MAX_MANUAL_WORDS} words"
    for version in (ROOT / "CHANGELOG.md").read_text().split("\n## ")[1:]:
        if len(version.split()) > MAX_VERSION_WORDS:
            yield f"CHANGELOG.md: {version.splitlines()[0]} has more than {MAX_VERSION_WORDS} words"


def main() -> None:
    pages = sorted([*ROOT.glob("*.md"), *ROOT.glob("docs/**/*.md")])
    errors = [error for page in pages for error in broken_links(page)] + list(long_texts())
    sys.exit("\n".join(f"error: {error}" for error in errors) or None)


if __name__ == "__main__":
    main()
