#!/usr/bin/env bash
# Runs all tests: those of each crate, and the black-box tests with real processes on loopback addresses.
# After the build, they run in a network namespace from which no packet can leave, if it can be created (ci/isolated.sh).
# As root, it first installs missing Debian packages. With micromamba, it also installs Traefik and Valkey in ~/.cache/pangolin-ci.
# It has no options: CONTRIBUTING.md shows how to run some tests.
# The last line is `tests: N passed, N failed, N skipped`; the exit status is 0 only if none failed.
set -euo pipefail
cd "$(dirname "$0")/.."

if [[ $# -gt 0 ]]; then
    sed -n '2,6s/^# \{0,1\}//p' scripts/test.sh
    [[ $1 == -h || $1 == --help ]]
    exit
fi
if ! command -v cargo > /dev/null; then
    echo "error: cargo is not installed; see https://rustup.rs" >&2
    exit 1
fi

echo "--- on two cores, the first build takes 25 to 35 minutes, and the tests 10 to 25"
./scripts/ci/check-space.sh
./scripts/ci/install-tools.sh
PATH="$PATH:$(./scripts/ci/conda-tools.sh "${PANGOLIN_CI_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/pangolin-ci}")"

echo "--- building"
# The black-box tests start the programs. They are built together with the tests, because dependencies of the tests enable
# features of other crates, which would otherwise be compiled twice.
cargo build --workspace --bins --tests --locked

echo "--- testing"
logs="$(mktemp -d)"
# After an interruption, the output shows which test hangs.
trap 'find "$logs" -name "*.running" -exec tail -v -n 30 {} +; rm -rf "$logs"' EXIT
# Most tests wait for real processes, so each processor can run several.
export RUST_TEST_THREADS="${RUST_TEST_THREADS:-$((2 * $(nproc)))}"
# For tests/isolation.rs, which checks this.
if ./scripts/ci/isolated.sh --possible; then export PANGOLIN_TESTS_ARE_ISOLATED=1; fi

# run_tests [TARGET...]: runs those of these programs that no other call has started.
# --no-fail-fast: also run the other crates after a failure. --show-output: a test that can't run here prints a line
# `skipped: REASON`, which is counted below.
run_tests() {
    ./scripts/ci/isolated.sh cargo test --workspace --locked --quiet --no-fail-fast "$@" \
        --config "target.'cfg(unix)'.runner = ['scripts/ci/run-once.sh', '$logs']" -- --show-output
}

# The black-box tests take longest and mostly wait, so the others run beside them.
status=0
run_tests --test black_box &
black_box=$!
run_tests --tests || status=$?
wait "$black_box" || status=$?
log="$logs/all"
cat "$logs"/*.log > "$log"

read -r passed failed ignored < <(awk '
    /^test result:/ {
        for (i = 2; i <= NF; i++) {
            if ($i ~ /^passed/) passed += $(i - 1)
            if ($i ~ /^failed/) failed += $(i - 1)
            if ($i ~ /^ignored/) ignored += $(i - 1)
        }
    }
    END { print passed + 0, failed + 0, ignored + 0 }' "$log")
skipped="$(grep -c '^skipped: ' "$log" || true)"
if [[ $failed -gt 0 ]]; then
    echo "--- output of the failed tests"
    awk '/^failures:$/ { on = 1 } /^test result:/ { on = 0 } on && !/^ +([0-9]+: |at )/' "$log"
fi
grep '^skipped: ' "$log" | sort | uniq -c || true
if [[ $status -ne 0 && $failed -eq 0 ]]; then
    echo "error: cargo test failed outside of a test; see above" >&2
    failed=1
fi
if [[ $passed -eq 0 ]]; then
    echo "error: no test ran" >&2
    failed=$((failed + 1))
fi
echo "tests: $((passed - skipped)) passed, $failed failed, $((ignored + skipped)) skipped"
[[ $failed -eq 0 ]]
