#!/usr/bin/env bash
# The compiler for the crates of this workspace in .ci/run. Warnings are errors.
#
# Clippy compiles the test programs. These contain every file, so it checks each file once, and no file is analysed only for
# clippy. It does not see code with `cfg(not(test))`.
# After each library and program, rustdoc checks the links in its comments. It reads the dependencies that this build has compiled,
# while `cargo doc` would analyse all of them again.
# After a change of this file, delete the build directory, because cargo does not detect the change.
set -euo pipefail

# The crates with shared test code have no test programs.
if [[ " $* " == *" --test "* || " $* " == *" tests/support/"*"/src/lib.rs "* ]]; then
    exec clippy-driver "$@" -D warnings
fi
"$@" -D warnings

# Cargo also calls the compiler to ask for its version and its targets.
[[ " $* " == *" --out-dir "* ]] || exit 0
options=()
while [[ $# -gt 0 ]]; do
    case $1 in
        --crate-name | --crate-type | --cfg | --check-cfg | --extern | -L) options+=("$1" "$2") && shift ;;
        --edition=* | --error-format=* | --*=rustdoc::* | *.rs) options+=("$1") ;;
    esac
    shift
done
pages="$(mktemp -d)"
trap 'rm -rf "$pages"' EXIT
rustdoc "${options[@]}" --document-private-items --out-dir "$pages" -D warnings
