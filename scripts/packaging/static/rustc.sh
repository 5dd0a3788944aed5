#!/usr/bin/env bash
# Cargo calls the compiler through this script. It links the connector statically, from the same libraries as the other programs.
if [[ ${CARGO_BIN_NAME:-} == pangolin-connector ]]; then
    exec "$@" -C target-feature=+crt-static -C "link-arg=$(dirname "$0")/names.c"
fi
exec "$@"
