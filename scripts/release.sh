#!/usr/bin/env bash
# Writes a signed directory of downloads from the files of package.sh. See --help and docs/downloads.md.
set -euo pipefail

if ! python3 -c 'import tomllib' 2> /dev/null; then
    echo "error: Python 3.11 or newer is missing (Debian: python3)" >&2
    exit 1
fi
PYTHONPATH="$(dirname "$0")/packaging" exec python3 -B -P -m release "$@"
