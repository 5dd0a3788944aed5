"""The index of the apt repository."""

from email.utils import formatdate
from pathlib import Path

from .common import PROCESSORS, Package, ReleaseError, hash_bytes, hash_file, run
from .signing import Signer

SUITE = "stable"
COMPONENT = "main"


def describe(package: Package, path: Path) -> str:
    """Returns the entry of a package in the index."""
    fields = run("dpkg-deb", "--field", path).decode().rstrip("\n")
    for field in (f"Package: {package.name}", f"Version: {package.version}", f"Architecture: {package.architecture}"):
        if field not in fields.splitlines():
            raise ReleaseError(f"{path.name} does not have the field {field!r}: don't rename the files of package.sh")
    return f"{fields}\nFilename: {package.version}/{package.deb}\nSize: {path.stat().st_size}\nSHA256: {hash_file(path)}\n\n"


def write_index(root: Path, debs: list[Path], signer: Signer) -> None:
    """Writes ROOT/dists. It lists all versions, so that a host can return to an earlier one."""
    suite = root / "dists" / SUITE
    packages = sorted((Package.from_file(path), path) for path in debs)
    lines = [
        "Origin: Pangolin Cluster",
        "Label: Pangolin Cluster",
        f"Suite: {SUITE}",
        f"Codename: {SUITE}",
        f"Date: {formatdate(usegmt=True)}",
        f"Architectures: {' '.join(PROCESSORS)}",
        f"Components: {COMPONENT}",
        # A client that gets the previous InRelease from a cache still finds the matching index.
        "Acquire-By-Hash: yes",
        "SHA256:",
    ]
    for architecture in PROCESSORS:
        index = "".join(describe(package, path) for package, path in packages if package.architecture == architecture).encode()
        directory = f"{COMPONENT}/binary-{architecture}"
        by_hash = suite / directory / "by-hash/SHA256"
        by_hash.mkdir(parents=True)
        (by_hash / hash_bytes(index)).write_bytes(index)
        (suite / directory / "Packages").write_bytes(index)
        lines.append(f" {hash_bytes(index)} {len(index)} {directory}/Packages")
    (suite / "Release").write_text("\n".join(lines) + "\n")
    signer.sign_inline(suite / "Release", suite / "InRelease")
