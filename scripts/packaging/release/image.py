"""Container images in the format of `docker save`. The Dockerfile in an archive is the only definition of its image."""

import copy
import gzip
import io
import json
import re
import shlex
import tarfile
from datetime import UTC, datetime
from pathlib import Path, PurePosixPath
from typing import IO, Any

from .common import Package, ReleaseError, hash_bytes

# The entries of a tar file by their relative paths, each with its content.
Entries = dict[PurePosixPath, tuple[tarfile.TarInfo, bytes]]

DOCKERFILE = PurePosixPath("Dockerfile")
HEALTH_OPTIONS = {"interval": "Interval", "start-period": "StartPeriod", "timeout": "Timeout"}


def read_entries(content: bytes, directory: str = ".") -> Entries:
    """Returns the entries below a directory of a tar file."""
    entries: Entries = {}
    with tarfile.open(fileobj=io.BytesIO(content)) as archive:
        for member in archive:
            path = PurePosixPath(member.name)
            if not path.is_relative_to(directory):
                raise tarfile.TarError(f"{path} is not in the directory {directory}")
            file = archive.extractfile(member) if member.isfile() else None
            entries[path.relative_to(directory)] = (member, file.read() if file else b"")
    return entries


def write_entries(entries: Entries, output: IO[bytes] | gzip.GzipFile) -> None:
    with tarfile.open(fileobj=output, mode="w", format=tarfile.GNU_FORMAT) as archive:
        for path, (member, content) in sorted(entries.items()):
            member.name, member.size = str(path), len(content)
            archive.addfile(member, io.BytesIO(content))


class Image:
    """The result of a Dockerfile, as one layer. Supports only the instructions that the Dockerfiles of this project use."""

    def __init__(self, context: Entries) -> None:
        self.context = context
        self.layer: Entries = {}
        self.config: dict[str, Any] = {"WorkingDir": "/"}
        text = re.sub(r"(?m)^\s*#.*\n", "", context[DOCKERFILE][1].decode()).replace("\\\n", "")
        for line in filter(str.strip, text.splitlines()):
            try:
                self._apply(line.strip())
            except ValueError as error:
                raise ReleaseError(f"can't apply {line!r} of the Dockerfile: {error}") from error

    def _apply(self, line: str) -> None:
        if "$" in line:
            raise ValueError("variables are not supported")
        if found := re.fullmatch(r"COPY (?:--chown=(\d+):(\d+) )?(\S+/) /(\S*)", line):
            self._copy(PurePosixPath(found[3]), PurePosixPath(found[4]), int(found[1] or 0), int(found[2] or 0))
        elif found := re.fullmatch(r"ENV (\w+=.*)", line):
            self.config.setdefault("Env", []).extend(shlex.split(found[1]))
        elif found := re.fullmatch(r"USER (\S+)", line):
            self.config["User"] = found[1]
        elif found := re.fullmatch(r"VOLUME (/\S+)", line):
            self.config.setdefault("Volumes", {})[found[1]] = {}
        elif found := re.fullmatch(r"(ENTRYPOINT|CMD) (\[.*\])", line):
            self.config[found[1].capitalize()] = json.loads(found[2])
        elif found := re.fullmatch(rf"HEALTHCHECK ((?:--(?:{'|'.join(HEALTH_OPTIONS)})=\d+s )*)CMD (\[.*\])", line):
            nanoseconds = {HEALTH_OPTIONS[name]: int(seconds) * 10**9 for name, seconds in re.findall(r"--(\S+)=(\d+)s", found[1])}
            self.config["Healthcheck"] = {"Test": ["CMD", *json.loads(found[2])], **nanoseconds}
        elif line != "FROM scratch":
            raise ValueError(f"add this form of the instruction to {__file__}")

    def _copy(self, source: PurePosixPath, destination: PurePosixPath, user: int, group: int) -> None:
        if source not in self.context:
            raise ValueError(f"the archive does not contain {source}")
        for parent in destination.parents:
            directory = tarfile.TarInfo()
            directory.type, directory.mode, directory.uid, directory.gid = tarfile.DIRTYPE, 0o755, user, group
            self.layer.setdefault(parent, (directory, b""))
        for path, (original, content) in self.context.items():
            if path.is_relative_to(source):
                if original.islnk():
                    raise ValueError(f"{path} is a hard link")
                member = copy.copy(original)
                member.uid, member.gid, member.uname, member.gname = user, group, "", ""
                self.layer[destination / path.relative_to(source)] = (member, content)
        self.layer.pop(PurePosixPath("."), None)

    def write(self, package: Package, path: Path) -> None:
        """Writes the image. The same archive always results in the same file."""
        buffer = io.BytesIO()
        write_entries(self.layer, buffer)
        layer = buffer.getvalue()
        created = datetime.fromtimestamp(self.context[DOCKERFILE][0].mtime, UTC).isoformat()
        config = json.dumps({
            "architecture": package.architecture,
            "os": "linux",
            "created": created,
            "config": self.config,
            "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hash_bytes(layer)}"]},
            "history": [{"created": created, "created_by": "scripts/release.sh"}],
        }).encode()
        config_name = f"{hash_bytes(config)}.json"
        # compose.yaml names no version, so it uses the image that was loaded last.
        tags = [f"{package.name}:{tag}" for tag in (re.sub("[+~]", "_", package.version), "latest")]
        manifest = json.dumps([{"Config": config_name, "RepoTags": tags, "Layers": ["layer.tar"]}]).encode()
        files = {config_name: config, "layer.tar": layer, "manifest.json": manifest}
        with gzip.GzipFile(path, "wb", compresslevel=6, mtime=0) as output:
            write_entries({PurePosixPath(name): (tarfile.TarInfo(), content) for name, content in files.items()}, output)


def compose_without_build(context: Entries) -> bytes:
    """Returns the compose.yaml of an archive for a directory that has no Dockerfile."""
    return re.sub(rb"(?m)^ +build: \.\n", b"", context[PurePosixPath("compose.yaml")][1])
