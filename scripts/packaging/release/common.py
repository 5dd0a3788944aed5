"""Errors, commands, checksums and the names of files."""

import hashlib
import re
import subprocess
from dataclasses import dataclass
from pathlib import Path

CHECKSUMS = "SHA256SUMS"
# Debian's names of the processors, and those of Rust.
PROCESSORS = {"amd64": "x86_64", "arm64": "aarch64"}


class ReleaseError(Exception):
    """An error that the operator can correct."""


@dataclass(frozen=True, order=True)
class Package:
    """One version of a package for one processor."""

    name: str
    version: str
    architecture: str

    @staticmethod
    def from_file(path: Path) -> "Package":
        """Parses the name of a Debian package or of an archive."""
        name, version, architecture = "(pangolin-[a-z]+)", "([0-9][0-9A-Za-z.+~-]*)", f"({'|'.join(PROCESSORS)})"
        for pattern in (rf"{name}_{version}_{architecture}\.deb", rf"{name}-{version}-linux-{architecture}\.tar\.gz"):
            if found := re.fullmatch(pattern, path.name):
                return Package(*found.groups())
        raise ReleaseError(f"{path} is not a package or an archive of package.sh for {' or '.join(PROCESSORS)}")

    @property
    def stem(self) -> str:
        """The directory in the archive, and the start of most file names."""
        return f"{self.name}-{self.version}-linux-{self.architecture}"

    @property
    def deb(self) -> str:
        return f"{self.name}_{self.version}_{self.architecture}.deb"

    @property
    def archive(self) -> str:
        return f"{self.stem}.tar.gz"


def run(*command: str | Path, directory: Path | None = None) -> bytes:
    """Returns the output of a command. If it fails, the error contains its messages."""
    result = subprocess.run(command, cwd=directory, capture_output=True, check=False)
    if result.returncode != 0:
        raise ReleaseError(f"`{' '.join(map(str, command))}` failed:\n{result.stderr.decode(errors='replace').rstrip()}")
    return result.stdout


def hash_bytes(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()


def hash_file(path: Path) -> str:
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()


def verify_checksums(directory: Path, advice: str) -> dict[str, Path]:
    """Returns the files in the directory's SHA256SUMS by name. Fails with the advice if one is missing or has changed."""
    checksums = directory / CHECKSUMS
    if not checksums.is_file():
        raise ReleaseError(f"{checksums} is missing: {advice}")
    files = {}
    for line in checksums.read_text(errors="replace").splitlines():
        found = re.fullmatch(r"([0-9a-f]{64}) [ *]([^/]+)", line)
        if not found:
            raise ReleaseError(f"invalid line {line!r} in {checksums}: {advice}")
        path = directory / found[2]
        if not path.is_file():
            raise ReleaseError(f"{path} is missing: {advice}")
        if hash_file(path) != found[1]:
            raise ReleaseError(f"{path} does not match its checksum: {advice}")
        files[path.name] = path
    return files
