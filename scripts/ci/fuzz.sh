#!/usr/bin/env bash
# Runs fuzz targets under libFuzzer, one after the other: `scripts/ci/fuzz.sh [SECONDS [TARGET…]]`, by default all of them
# for 60 seconds each. Needs cargo-fuzz and a C++ compiler. The last line is JSON with "ok".
# With PANGOLIN_FUZZ_SANITIZER=address, it uses AddressSanitizer, which needs the nightly toolchain.
set -euo pipefail
cd "$(dirname "$0")/../../tests/fuzz"

seconds="${1:-60}"
shift || true
targets=("$@")
if [[ ${#targets[@]} -eq 0 ]]; then
    mapfile -t targets < <(sed -n 's/^    ("\([a-z_]*\)", .*/\1/p' src/main.rs)
fi
if ! command -v cargo-fuzz > /dev/null; then
    echo "error: cargo-fuzz is missing: cargo install --locked cargo-fuzz" >&2
    exit 1
fi

sanitizer="${PANGOLIN_FUZZ_SANITIZER:-none}"
if [[ $sanitizer != none ]]; then export RUSTUP_TOOLCHAIN=nightly; fi
cargo fuzz build --fuzz-dir . --dev --sanitizer "$sanitizer"
program="${CARGO_TARGET_DIR:-target}/$(rustc --print host-tuple)/debug/targets"

failed=()
inputs=0
for target in "${targets[@]}"; do
    mkdir -p "corpus/$target" "artifacts/$target"
    log="artifacts/$target/log"
    if ! PANGOLIN_FUZZ_TARGET="$target" ../../scripts/ci/isolated.sh "$program" "$PWD/corpus/$target" -artifact_prefix="$PWD/artifacts/$target/" \
        -max_total_time="$seconds" -max_len=8192 -timeout=10 -rss_limit_mb=2048 -print_final_stats=1 > "$log" 2>&1; then
        failed+=("$target")
        tail -n 30 "$log"
    fi
    count="$(sed -n 's/^stat::number_of_executed_units: *//p' "$log")"
    inputs=$((inputs + ${count:-0}))
    echo "$target: ${count:-0} inputs"
done
ok=true
[[ ${#failed[@]} -gt 0 ]] && ok=false
echo "{\"targets\":${#targets[@]},\"seconds_each\":$seconds,\"inputs\":$inputs,\"failed\":\"${failed[*]-}\",\"ok\":$ok}"
[[ $ok == true ]]
