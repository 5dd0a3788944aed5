#!/usr/bin/env bash
# The compiler for the crates of this workspace in .ci/run: clippy checks each crate while rustc compiles it. So
# dependencies are compiled only once, while `cargo clippy` would check all of them again. Warnings are errors.
arguments=() previous='' output=''
for argument in "$@"; do
    case "$previous $argument" in
        *\ --emit=*) argument=--emit=metadata ;;
        # Cargo would use reported artifacts as those of rustc.
        *\ --json=*) argument="${argument/,artifacts/}" ;;
        --out-dir\ *) argument="$(mktemp -d)" output="$argument" ;;
    esac
    arguments+=("$argument")
    previous="$argument"
done
# Some calls have no output, for example those for the version.
[[ -n $output ]] || exec "$@"
clippy-driver "${arguments[@]}" -D warnings &
clippy=$!
"$(dirname "$0")/rustc.sh" "$@"
status=$?
wait "$clippy" || status=$?
rm -rf "$output"
exit "$status"
