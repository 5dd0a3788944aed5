#!/usr/bin/env bash
# Starts the demo, and saves the screenshots of README.md and docs/ in docs/images.
#
#     screenshots.sh [--programs DIR] [--out DIR] [--seconds 120]
#
#     --programs DIR   the directory with the programs of the cluster (default: target/debug, which scripts/demo.sh builds)
#     --seconds N      how long the demo runs first, so that the charts have data
set -euo pipefail
root="$(cd "$(dirname "$0")/.." && pwd)"

if [[ ${1:-} == -h || ${1:-} == --help ]]; then
    sed -n '2,7s/^# \{0,1\}//p' "$0"
    exit 0
fi
# shellcheck source=scripts/ci/browser-tools.sh
source "$root/scripts/ci/browser-tools.sh"
exec "$root/scripts/ci/isolated.sh" node "$root/tests/dashboard/support/screenshots.js" --programs "${CARGO_TARGET_DIR:-$root/target}/debug" --out "$root/docs/images" "$@"
