"""Write a signed directory for a static web server from the files of package.sh.

  pangolin.gpg   the public key
  dists/         the index of the apt repository
  VERSION/       packages, archives, container images, Compose files, SBOMs,
                 SHA256SUMS and its signature

Run it again to add versions or processors. It never replaces a published
package. To withdraw a version, delete its directory and run it without PACKAGES.

With --flat, it writes only the files of VERSION/ and the public key, for the
page of a release. The directory must be empty, and the key is optional.
"""

import argparse
import fcntl
import filecmp
import os
import shutil
import sys
import tarfile
import tempfile
from pathlib import Path

from .apt import write_index
from .common import CHECKSUMS, Package, ReleaseError, hash_file, run, verify_checksums
from .image import DOCKERFILE, Image, compose_without_build, read_entries
from .sbom import Source, write_sbom
from .signing import Signer

PUBLIC_KEY = "pangolin.gpg"
TOOLS = {"gpg": "Debian: gnupg", "gpgv": "Debian: gpgv", "dpkg-deb": "Debian: dpkg", "cargo": "install Rust"}

# The files of each version by name. Each is either published or staged.
Versions = dict[str, dict[str, Path]]


def read_published(out: Path, signer: Signer) -> Versions:
    """Verifies the files of earlier runs, so that a changed file never gets a new signature."""
    versions = {}
    for directory in sorted(filter(Path.is_dir, out.glob("[0-9]*.*"))):
        if not signer.has_signed(directory / CHECKSUMS):
            raise ReleaseError(
                f"{directory / CHECKSUMS} has no valid signature of the key {signer.fingerprint}: "
                "use the previous key, restore the directory, or choose another --out"
            )
        versions[directory.name] = verify_checksums(directory, f"restore the file, or delete {directory}")
    return versions


def stage_inputs(inputs: list[Path], versions: Versions, stage: Path) -> set[Package]:
    """Copies the files that are not published yet, adds them to `versions`, and returns their packages."""
    added = set()
    for directory in inputs:
        for name, path in verify_checksums(directory, "use the unchanged output of package.sh").items():
            package = Package.from_file(path)
            files = versions.setdefault(package.version, {})
            if name not in files:
                (stage / package.version).mkdir(exist_ok=True)
                files[name] = shutil.copyfile(path, stage / package.version / name)
                added.add(package)
            elif not filecmp.cmp(path, files[name], shallow=False):
                raise ReleaseError(f"the release already has another build of {path}: increase the version in Cargo.toml")
    return added


def write_derived_files(package: Package, files: dict[str, Path], sources: list[Source], directory: Path) -> None:
    """Writes the SBOM of a package and, if its archive has a Dockerfile, the image and the Compose file."""
    if package.deb not in files:
        raise ReleaseError(f"{package.archive} needs {package.deb}: use the complete output of package.sh")
    contents = read_entries(run("dpkg-deb", "--fsys-tarfile", files[package.deb]))
    archive = {}
    if package.archive in files:
        try:
            archive = read_entries(files[package.archive].read_bytes(), package.stem)
        except (tarfile.TarError, EOFError) as error:
            raise ReleaseError(f"can't read {package.archive}: {error}") from error
    elif package.name != "pangolin-chaos":
        print(f"warning: {package.archive} is missing: for archives and images, use package.sh --all", file=sys.stderr)
    write_sbom(package, sources, contents, archive, directory / f"{package.stem}.cdx.json")
    if DOCKERFILE in archive:
        Image(archive).write(package, directory / f"{package.stem}.image.tar.gz")
        (directory / f"{package.name}.compose.yaml").write_bytes(compose_without_build(archive))


def write_checksums(files: dict[str, Path], directory: Path) -> Path:
    """Lists these files and those in the directory, and returns the path of the list."""
    files.update({path.name: path for path in directory.iterdir()})
    (directory / CHECKSUMS).write_text("".join(f"{hash_file(path)}  {name}\n" for name, path in sorted(files.items())))
    return directory / CHECKSUMS


def publish(source: Path, destination: Path) -> None:
    """Moves the staged files into place. Each index moves after the files that it lists."""
    if not (source.is_dir() and destination.exists()):
        source.replace(destination)
        return
    for path in sorted(source.iterdir(), key=lambda path: (path.name.startswith((CHECKSUMS, "dists", "InRelease")), path)):
        publish(path, destination / path.name)


def release(inputs: list[Path], key: str, sources: list[Source], out: Path, stage: Path) -> None:
    """Prepares and signs all files in `stage` first, so that invalid input changes nothing in `out`."""
    signer = Signer(key, stage / PUBLIC_KEY)
    versions = read_published(out, signer)
    added = stage_inputs(inputs, versions, stage)
    if not versions:
        raise ReleaseError("no packages: name the output directory of package.sh, such as target/debian")
    for package in sorted(added):
        write_derived_files(package, versions[package.version], sources, stage / package.version)
    for version, files in versions.items():
        directory = stage / version
        directory.mkdir(exist_ok=True)
        signer.sign_detached(write_checksums(files, directory))
    write_index(stage, [path for files in versions.values() for path in files.values() if path.suffix == ".deb"], signer)
    publish(stage, out)
    for package in sorted(added):
        print(f"added {package.name} {package.version} for {package.architecture}")
    print(f"{out} contains {', '.join(versions)}, signed with the key {signer.fingerprint}")


def release_flat(inputs: list[Path], key: str | None, sources: list[Source], out: Path, stage: Path) -> None:
    """Writes the files of one version without subdirectories. Like `release`, it changes nothing in `out` after an error."""
    if any(path.name != stage.name for path in out.iterdir()):
        raise ReleaseError(f"{out} is not empty: with --flat, choose a new directory")
    signer = Signer(key, stage / PUBLIC_KEY) if key else None
    versions: Versions = {}
    added = stage_inputs(inputs, versions, stage)
    if len(versions) != 1:
        raise ReleaseError(f"--flat needs the packages of one version, but found {', '.join(versions) or 'none'}")
    [(version, files)] = versions.items()
    directory = stage / version
    for package in sorted(added):
        write_derived_files(package, files, sources, directory)
    checksums = write_checksums(files, directory)
    if signer:
        signer.sign_detached(checksums)
        signer.public_key.replace(directory / PUBLIC_KEY)
    publish(directory, out)
    print(f"{out} contains {version}, " + (f"signed with the key {signer.fingerprint}" if signer else "without a signature"))


def lock(directory: Path) -> None:
    """Locks the directory until this process ends."""
    try:
        fcntl.flock(os.open(directory, os.O_RDONLY), fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError as error:
        raise ReleaseError(f"another release.sh is writing to {directory}: wait until it has finished") from error


def main() -> None:
    parser = argparse.ArgumentParser(prog="release.sh", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--key", help="sign with this GnuPG key: its fingerprint or email address (required without --flat)")
    parser.add_argument("--flat", action="store_true", help="write the files of one version directly into DIR, without an apt repository")
    parser.add_argument("--out", required=True, type=Path, metavar="DIR", help="create or update this directory")
    parser.add_argument(
        "--source", action="append", default=[], type=Path, metavar="DIR",
        help="read the libraries of another version from its checkout, for the SBOM (repeatable)",
    )
    parser.add_argument("packages", nargs="*", type=Path, metavar="PACKAGES", help="add these output directories of package.sh")
    options = parser.parse_intermixed_args()
    if not options.key and not options.flat:
        parser.error("the following arguments are required: --key")
    for tool, advice in TOOLS.items():
        if not shutil.which(tool):
            raise ReleaseError(f"{tool} is missing ({advice})")
    sources = [Source(directory) for directory in (*options.source, Path(__file__).resolve().parents[3])]
    # The web server must be able to read the files.
    os.umask(0o022)
    options.out.mkdir(parents=True, exist_ok=True)
    lock(options.out)
    with tempfile.TemporaryDirectory(prefix=".stage-", dir=options.out) as stage:
        write = release_flat if options.flat else release
        write(options.packages, options.key, sources, options.out, Path(stage))


if __name__ == "__main__":
    try:
        main()
    except (ReleaseError, OSError) as failure:
        sys.exit(f"error: {failure}")
