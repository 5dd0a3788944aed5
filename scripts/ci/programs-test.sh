#!/usr/bin/env bash
# Tests real programs through three nodes and a connector: grpcio, nginx, Mosquitto, Chromium, and generated clients of the API.
#
#     programs-test.sh [DIR [OPTION...]]     the directory with the programs of the cluster (default: target/debug), and options
#                                            of `node --test`
set -euo pipefail
root="$(cd "$(dirname "$0")/../.." && pwd)"

# shellcheck source=scripts/ci/browser-tools.sh
source "$root/scripts/ci/browser-tools.sh"
"$root/scripts/ci/install-tools.sh" chromium mosquitto nginx openssl pip3
PYTHON_PACKAGES=(grpcio==1.86.1 openapi-python-client==0.29.1)
NODE_PACKAGES=(openapi-typescript@7.13.0 openapi-fetch@0.17.0 typescript@5.9.3)
PYTHONPATH="${browser_cache:?}/../programs-$(cksum <<< "${PYTHON_PACKAGES[*]} ${NODE_PACKAGES[*]}" | cut -d' ' -f1)"
export PYTHONPATH PATH="$PATH:/usr/sbin"
if [[ ! -e $PYTHONPATH/installed ]]; then
    python3 -m pip install --quiet --disable-pip-version-check --upgrade --target "$PYTHONPATH" "${PYTHON_PACKAGES[@]}"
    npm install --silent --no-audit --no-fund --ignore-scripts --prefix "$PYTHONPATH" "${NODE_PACKAGES[@]}"
    touch "$PYTHONPATH/installed"
fi
PROGRAMS="$(realpath "${1:-${CARGO_TARGET_DIR:-$root/target}/debug}")" \
    exec "$root/scripts/ci/isolated.sh" node --test --test-reporter spec "${@:2}" "$root"/tests/programs/*.test.js
