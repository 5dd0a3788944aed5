"""Starts a session in new namespaces. No packet can leave them, and all their processes and files end with the session."""

import os
import pickle
import shutil
import subprocess
import sys
from pathlib import Path

from . import session

TOOLS = ["curl", "dig", "ip", "jq", "nsd", "nsenter", "openssl", "pebble", "setpriv", "unbound", "unshare"]
USER = [] if os.geteuid() == 0 else ["--user", "--map-root-user"]
UNSHARE = ["setpriv", "--pdeathsig", "KILL", "unshare", *USER, "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]


def obstacle() -> str | None:
    """Returns why no session can run on this host."""
    if missing := [tool for tool in TOOLS if not shutil.which(tool, path=f"{os.environ['PATH']}:/usr/sbin:/sbin")]:
        return f"not installed: {' '.join(missing)}"
    probe = subprocess.run([*UNSHARE, "true"], capture_output=True, text=True, check=False)
    return f"can't create namespaces ({probe.stderr.strip()})" if probe.returncode != 0 else None


def record(job: session.Job) -> session.Recording:
    command = [*UNSHARE, sys.executable, "-B", "-m", __name__]
    process = subprocess.run(command, cwd=Path(__file__).parents[1], input=pickle.dumps(job), capture_output=True, check=False)
    if process.returncode != 0:
        return session.Recording(error=f"1: the session failed:\n{process.stderr.decode(errors='replace')}")
    recording: session.Recording = pickle.loads(process.stdout)
    return recording


if __name__ == "__main__":
    if os.getpid() != 1:
        sys.exit("error: this module changes mounts and networks, so only record.py can start it")
    pickle.dump(session.record(pickle.load(sys.stdin.buffer)), sys.stdout.buffer)
