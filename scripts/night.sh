#!/usr/bin/env bash
# Runs the tests that take too long for each change, one after the other, and continues after a failure: 2,000 seeds of the
# simulator, tests that take minutes, the planted bugs, 1,000 leader kills under load, the chaos profiles "night",
# "problems", "outside", "outages" and "data" (root; with Postgres 15 and 18) and "alerts", the fuzz targets, the API with Schemathesis, signing in with Keycloak and Chromium, OpenID Connect with Gitea, oauth2-proxy and Apache, the applications of the catalogue (root), gRPC and other real programs, the example for Kubernetes (root), the dashboard in every
# view, WireGuard in Debian's kernel under QEMU, and the installation of the release packages, archives and containers (root).
# It also runs the benchmarks (root). This takes several hours on two cores.
#
#     night.sh [--quick] [--only PART,PART...] [--out DIR]
#
#     --quick        a tenth of each, to test this script
#     --only LIST    only these parts: simulator, tests, planted-bugs, kills, night, problems, alerts, outside, outages, data, fuzz, api, sign-in, oidc, catalogue, programs, dashboard, kernel,
#                    kubernetes, vpn, comparison, packages, arm, databases, downloads, repository, release, benchmarks
#     --out DIR      directory for logs, histories and reports (default: target/night)
#
# After its downloads, each part runs in a network namespace from which no packet can leave. A part that can't run here prints
# a line `skipped: REASON`. The last line is one JSON object with the result of each part. The exit status is 0 only if none failed.
set -euo pipefail
cd "$(dirname "$0")/.."

seeds=2000 planted=200 kills=1000 minutes=() flapping=(--flapping-end) quiet=600 outside=(--quiet 1800) outages=50 failovers=200 fuzz=120 out=target/night only=all quick=false
while [[ $# -gt 0 ]]; do
    case "$1" in
        --quick) seeds=200 planted=50 kills=100 minutes=(--minutes 5) flapping=() quiet=60 outside=(--layouts witness --faults "lost-route,site-line" --quiet 180) outages=5 failovers=20 fuzz=10 quick=true; shift ;;
        --only) only="$2"; shift 2 ;;
        --out) out="$2"; shift 2 ;;
        -h | --help) sed -n '2,16s/^# \{0,1\}//p' "$0"; exit 0 ;;
        *) echo "error: unknown option $1; see --help" >&2; exit 2 ;;
    esac
done

mkdir -p "$out"
# The tests use all their random cases, and check durations. For that, development builds are optimised.
export PANGOLIN_TEST_SET=night CARGO_PROFILE_DEV_OPT_LEVEL=1
# Like the packages, and without the large store for the tests of buckets.
RELEASE=(--locked --release --workspace --exclude pangolin-s3-store --features jemalloc)
./scripts/ci/install-tools.sh
echo "--- building (profile release)"
cargo fetch --locked
cargo build "${RELEASE[@]}" --bins
isolated=./scripts/ci/isolated.sh
chaos="${CARGO_TARGET_DIR:-target}/release/pangolin-chaos"

results=()
failed=0
# part NAME PROGRAM...: runs it without a route to other hosts, and records its output and result.
part() {
    part_with_downloads "$1" "$isolated" "${@:2}"
}

# part_with_downloads NAME COMMAND...: the same for a command that first downloads something, and then isolates its tests itself.
# Exit status 0 is true, 2 unknown, others false.
part_with_downloads() {
    local name="$1" status=0 began=$SECONDS verdict=false last
    shift
    echo "--- $name: $*"
    "$@" 2>&1 | tee "$out/$name.log" || status=$?
    last="$(tail -n 1 "$out/$name.log")"
    [[ $status -eq 0 ]] && verdict=true
    [[ $status -eq 2 ]] && verdict=unknown
    [[ $status -eq 0 ]] && grep -q '^skipped: ' "$out/$name.log" && verdict=skipped
    [[ $verdict == true || $verdict == skipped ]] || failed=1
    jq -e . > /dev/null 2>&1 <<< "$last" || last=null
    results+=("{\"part\":\"$name\",\"verdict\":\"$verdict\",\"seconds\":$((SECONDS - began)),\"result\":$last}")
}

# skip NAME REASON: records a part that can't run here.
skip() {
    echo "skipped: $2"
    results+=("{\"part\":\"$1\",\"verdict\":\"skipped\",\"seconds\":0,\"result\":null}")
}

# wanted PART: whether it was requested.
wanted() {
    [[ $only == all || ",$only," == *",$1,"* ]]
}

# Tests are marked `#[ignore]` if they wait for minutes, or need a release or the next version. They start programs that were
# built with the same profile. The property tests of the libraries get more and random cases; the printed seed repeats them.
long_tests() {
    local seed=$RANDOM seventh
    seventh="$(./scripts/ci/build-old-version.sh 722c4cac)" || return
    # Some tests check durations only at night, so each runs alone.
    ./scripts/test.sh --all --jobs 1 || return
    ./scripts/ci/next.sh || return
    echo "PROPTEST_RNG_SEED=$seed"
    PROPTEST_RNG_SEED=$seed "$isolated" cargo test --locked --workspace --lib --test logic --test rest || return
    "$isolated" cargo test --locked --workspace --test providers --test rest --test dns -- --ignored || return
    PANGOLIN_RELEASE="$seventh" "$isolated" cargo test --locked --workspace --test black_box --test serving -- \
        --ignored --test-threads 8 --skip for_100000_requests --skip within_a_second_of --skip vpn:: --skip comparison:: || return
    # Alone, because it measures time.
    "$isolated" cargo test --locked --workspace --test black_box -- --ignored within_a_second_of || return
    # The preview needs full optimisation, and the limits of memory apply to the allocator of the packages.
    "$isolated" cargo test "${RELEASE[@]}" --test black_box -- --include-ignored --test-threads 1 for_100000_requests limits:: || return
    # Last, because it builds other programs: openraft validates its state at each access.
    "$isolated" cargo test --locked --workspace --config profile.dev.package.validit.debug-assertions=true --test cluster --test chaos
}

# These tests check times, so they run alone.
vpn_tests() {
    ./scripts/ci/install-tools.sh sshd smbd smbclient nmap
    cargo build --locked --workspace --bins --tests || return
    "$isolated" cargo test --locked --workspace --test black_box -- --ignored --test-threads 1 --nocapture vpn::
}

# Connections through the cluster, compared with direct ones, also behind a home line. They move many gigabytes, which needs
# optimised programs. They run alone, because they check durations.
comparison_tests() {
    cargo build "${RELEASE[@]}" --bins --test black_box || return
    "$isolated" cargo test "${RELEASE[@]}" --test black_box -- --ignored --test-threads 1 --nocapture comparison:: || return
    PANGOLIN_TEST_UPGRADED=1 "$isolated" cargo test "${RELEASE[@]}" --test black_box -- --include-ignored --test-threads 1 --nocapture home_line::
}

release_tests() {
    local packages="${CARGO_TARGET_DIR:-target}/release-test"
    ./scripts/ci/install-tools.sh gpg gpg-agent gpgv
    rm -rf "$packages"
    ./scripts/package.sh --out "$packages" || return
    "$isolated" ./scripts/ci/release-test.sh "$packages"
}

# with_postgres VERSION COMMAND...: runs it with Debian's package of this version, or else with that of conda-forge.
with_postgres() {
    # The user postgres must be able to read it.
    local prefix="/var/tmp/pangolin-postgres-$1"
    if [[ -x /usr/lib/postgresql/$1/bin/postgres ]]; then
        prefix="/usr/lib/postgresql/$1"
    elif ! command -v micromamba > /dev/null; then
        echo "skipped: Postgres $1 needs micromamba"
        return
    elif [[ ! -O $prefix || ! -x $prefix/bin/postgres ]]; then
        rm -rf "$prefix"
        micromamba create -q -y -p "$prefix" -c conda-forge "postgresql=$1" || return
    fi
    PATH="$prefix/bin:$PATH" "$isolated" "${@:2}"
}

if wanted simulator; then part simulator "$chaos" sim --json --seeds "$seeds"; fi
if wanted tests; then part_with_downloads tests long_tests; fi
if wanted vpn; then part_with_downloads vpn vpn_tests; fi
if wanted comparison; then part_with_downloads comparison comparison_tests; fi
if wanted planted-bugs; then part planted-bugs ./scripts/ci/planted-bugs.sh --seeds "$planted"; fi
if wanted kills; then part kills "$chaos" kills --count "$kills" --out "$out/kills.json"; fi
if wanted night; then
    if [[ $EUID -eq 0 ]]; then
        part night "$chaos" run --profile night "${minutes[@]}" --out "$out/report"
    else
        skip night "the chaos profile night needs root"
    fi
fi
if wanted problems; then
    if [[ $EUID -eq 0 ]]; then
        part problems "$chaos" run --profile problems --quiet "$quiet" --out "$out/problems"
    else
        skip problems "the chaos profile problems needs root"
    fi
fi
if wanted alerts; then part alerts "$chaos" run --profile alerts "${flapping[@]}" --out "$out/alerts"; fi
if wanted outside; then
    if [[ $EUID -eq 0 ]]; then
        part outside "$chaos" run --profile outside "${outside[@]}" --out "$out/outside"
    else
        skip outside "the chaos profile outside needs root"
    fi
fi
if wanted outages; then
    if [[ $EUID -eq 0 ]]; then
        part outages "$chaos" run --profile outages --outages "$outages" --out "$out/outages"
    else
        skip outages "the chaos profile outages needs root"
    fi
fi
if wanted data; then
    if [[ $EUID -eq 0 ]]; then
        for version in 15 18; do
            part_with_downloads "data-$version" with_postgres "$version" \
                "$chaos" run --profile data --failovers "$((failovers / 2))" --out "$out/data-$version"
        done
        part data-witness "$chaos" run --profile data --witness --failovers "$((failovers / 4))" --out "$out/data-witness"
    else
        skip data "the chaos profile data needs root"
    fi
fi
if wanted fuzz; then
    if command -v cargo-fuzz > /dev/null; then
        part_with_downloads fuzz ./scripts/ci/fuzz.sh "$fuzz"
    else
        skip fuzz "cargo-fuzz is not installed"
    fi
fi
if wanted api; then part_with_downloads api ./scripts/ci/api-test.sh "${CARGO_TARGET_DIR:-target}/release"; fi
if wanted sign-in; then part_with_downloads sign-in ./scripts/ci/sign-in-test.sh "${CARGO_TARGET_DIR:-target}/release"; fi
if wanted oidc; then part_with_downloads oidc ./scripts/ci/oidc-applications-test.sh "${CARGO_TARGET_DIR:-target}/release"; fi
if wanted catalogue; then part_with_downloads catalogue ./scripts/ci/catalogue-test.sh "${CARGO_TARGET_DIR:-target}/release"; fi
if wanted programs; then part_with_downloads programs ./scripts/ci/programs-test.sh "${CARGO_TARGET_DIR:-target}/release"; fi
if wanted kubernetes; then part_with_downloads kubernetes ./scripts/ci/kubernetes-test.sh "${CARGO_TARGET_DIR:-target}/release"; fi
if wanted dashboard; then part_with_downloads dashboard ./scripts/ci/dashboard-test.sh --all-views --programs "${CARGO_TARGET_DIR:-target}/release"; fi
if wanted kernel; then part_with_downloads kernel ./scripts/ci/kernel-test.sh "${CARGO_TARGET_DIR:-target}/release"; fi
if wanted packages; then part_with_downloads packages ./scripts/ci/install-test.sh --release --stories nginx,caddy,addresses,delegation,moves,dynamic,networks,provider,labels,paste,capacity,floating,relocation; fi
if wanted databases; then part_with_downloads databases ./scripts/ci/install-test.sh --release --stories databases; fi
if wanted downloads; then part_with_downloads downloads ./scripts/ci/install-test.sh --release --stories downloads; fi
if wanted repository; then part_with_downloads repository ./scripts/ci/install-test.sh --release --stories repository; fi
if wanted arm; then part_with_downloads arm ./scripts/ci/arm-test.sh; fi
if wanted release; then part_with_downloads release release_tests; fi
if wanted benchmarks; then part_with_downloads benchmarks ./scripts/bench/all.sh --programs "${CARGO_TARGET_DIR:-target}/release" --out "$out/benchmarks"; fi
if [[ ${#results[@]} -eq 0 ]]; then
    echo "error: unknown part $only; see --help" >&2
    exit 2
fi

joined="$(IFS=,; echo "${results[*]}")"
result="{\"commit\":\"$(git rev-parse --short HEAD)\",\"at\":\"$(date -u +%F)\",\"quick\":$quick,\"parts\":[$joined]}"
echo "$result" | tee "$out/result.json"
exit "$failed"
