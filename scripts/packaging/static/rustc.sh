#!/usr/bin/env bash
# Cargo calls the compiler through this script. It links the connector statically, from the same libraries as the other programs.
# Cargo does not notice changes in this directory: run `touch clients/connector/src/main.rs` afterwards.
if [[ ${CARGO_BIN_NAME:-} == pangolin-connector ]]; then
    exec "$@" -C target-feature=+crt-static -C "link-arg=$(dirname "$0")/names.c"
fi
exec "$@"
