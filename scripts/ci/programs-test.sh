#!/usr/bin/env bash
# Tests real programs through three nodes and a connector: grpcio, nginx, Mosquitto and Chromium. It takes about three minutes.
#
#     programs-test.sh [DIR [OPTION...]]     the directory with the programs of the cluster (default: target/debug), and options
#                                            of `node --test`
set -euo pipefail
root="$(cd "$(dirname "$0")/../.." && pwd)"

# shellcheck source=scripts/ci/browser-tools.sh
source "$root/scripts/ci/browser-tools.sh"
"$root/scripts/ci/install-tools.sh" chromium mosquitto nginx openssl pip3
GRPC=grpcio==1.86.1
export PYTHONPATH="${browser_cache:?}/$GRPC" PATH="$PATH:/usr/sbin"
[[ -d $PYTHONPATH/grpc ]] || python3 -m pip install --quiet --disable-pip-version-check --target "$PYTHONPATH" "$GRPC"
PROGRAMS="$(realpath "${1:-${CARGO_TARGET_DIR:-$root/target}/debug}")" exec node --test --test-reporter spec "${@:2}" "$root"/tests/programs/*.test.js
