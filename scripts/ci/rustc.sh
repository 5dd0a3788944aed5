#!/usr/bin/env bash
# The compiler for the crates of this workspace in scripts/test.sh. It does not optimise test code. By default, a test program
# is optimised like its crate, which takes minutes and saves seconds.
# After a change of this file, delete the build directory, because cargo does not detect the change.
# In bash, because dash drops variables such as CARGO_BIN_EXE_pangolin-connector, which tests need.
[[ " $* " != *" --test "* ]] || set -- "$@" -C opt-level=0 -C codegen-units=16
exec "$@"
