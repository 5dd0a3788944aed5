#!/usr/bin/env bash
# Builds the Debian packages pangolin-cluster, pangolin-connector, pangolin-agent and pangolin-chaos, archives for other Linux
# systems and for containers, and their checksums. See docs/downloads.md.
#
#     package.sh [--profile PROFILE] [--target TARGET] [--out DIR] [--minimal | --all] [--no-build]
#
#     --profile PROFILE   release (the default); dist: slightly faster, but needs several times as long to build; dev: for tests,
#                         with a connector that is not static, and larger packages
#     --target TARGET     x86_64-unknown-linux-gnu or aarch64-unknown-linux-gnu (default: this host's). Another one than this
#                         host's needs `rustup target add TARGET` and, for aarch64, gcc-aarch64-linux-gnu and qemu-user
#     --out DIR           directory for the files (default: target/debian)
#     --minimal           write only the packages pangolin-cluster and pangolin-connector (the default with --profile dev)
#     --all               also write the other two packages and the archives (the default with other profiles)
#     --no-build          use the programs that are already built
#
# The last lines are the paths of the files. Needs Debian's dpkg-dev and ca-certificates, and installs cargo-deb into a cache if
# it is missing.
set -euo pipefail
cd "$(dirname "$0")/.."

CACHE="${PANGOLIN_CI_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/pangolin-ci}"
CARGO_DEB_VERSION=3.8.0

build="$(mkdir -p "${CARGO_TARGET_DIR:-target}" && cd "${CARGO_TARGET_DIR:-target}" && pwd)"
host="$(rustc -vV | sed -n 's/^host: //p')"
profile=release target="$host" out="$build/debian" is_built=false is_minimal=''
while [[ $# -gt 0 ]]; do
    case "$1" in
        --profile) profile="$2"; shift 2 ;;
        --target) target="$2"; shift 2 ;;
        --out) out="$2"; shift 2 ;;
        --minimal) is_minimal=true; shift ;;
        --all) is_minimal=false; shift ;;
        --no-build) is_built=true; shift ;;
        -h | --help) sed -n '2,17s/^# \{0,1\}//p' "$0"; exit 0 ;;
        *) echo "error: unknown option $1; see --help" >&2; exit 2 ;;
    esac
done
[[ $profile != dev ]] || is_minimal="${is_minimal:-true}"
is_minimal="${is_minimal:-false}"
others=()
$is_minimal || others=(pangolin-agent pangolin-chaos)

# The commands that run programs of the target, and those that build them.
run=() cc=cc strip=strip foreign=()
if [[ $target != "$host" ]]; then
    tools="${target%%-*}-linux-gnu"
    run=("qemu-${target%%-*}" -L "/usr/$tools") cc="$tools-gcc" strip="$tools-strip" foreign=(--target "$target")
    for command in "$cc" "${run[0]}"; do
        if ! command -v "$command" > /dev/null; then
            echo "error: $command is missing (Debian: gcc-${tools//_/-} and qemu-user)" >&2
            exit 1
        fi
    done
    export "CARGO_TARGET_$(tr a-z- A-Z_ <<< "$target")_LINKER=$cc"
fi
# Some ARM hosts have memory pages of 16 or 64 KiB, with which jemalloc only works if it was built for them.
[[ $target != aarch64-* ]] || export JEMALLOC_SYS_WITH_LG_PAGE=16

PATH="$CACHE/bin:$PATH"
if [[ $(cargo-deb --version 2> /dev/null) != "cargo-deb $CARGO_DEB_VERSION" ]]; then
    echo "--- installing cargo-deb $CARGO_DEB_VERSION into $CACHE"
    # Debian's xz compresses the packages.
    CARGO_PROFILE_DEV_DEBUG=0 cargo install --debug --locked --no-default-features --root "$CACHE" \
        cargo-deb --version "$CARGO_DEB_VERSION"
fi

programs="$build/${foreign[1]:+$target/}${profile/#dev/debug}"
connector="$programs/pangolin-connector" compression=()
if [[ $profile == dev ]]; then
    compression=(--fast --compress-type gz)
    # Like the tests, which use the same programs.
    $is_built || cargo build --locked "${foreign[@]}" --workspace --bins
else
    connector="$build/static/$target/pangolin-connector"
    # Messages of panics name source files, without the directories of this host.
    export RUSTFLAGS="${RUSTFLAGS:-} --remap-path-prefix=${CARGO_HOME:-$HOME/.cargo}=/cargo"
    $is_built || cargo build --locked "${foreign[@]}" --profile "$profile" --bins --package pangolin-node --package pangolinctl \
        "${others[@]/#/--package=}"
    $is_built || ./scripts/packaging/static.sh --profile "$profile" --target "$target" --out "$connector"
fi

# cargo-deb expects all files in the directory of release builds.
stage="$(mktemp -d "$build/package.XXXXXX")"
trap 'rm -rf "$stage"' EXIT
files="$stage/$target/release"
mkdir -p "$files/man" "$files/completions" "$out"
with_manual=("$programs/pangolind" "$programs/pangolinctl" "$connector")
$is_minimal || with_manual+=("$programs/pangolin-agent")
for program in "${with_manual[@]}"; do
    "$strip" -o "$files/${program##*/}" "$program"
    (cd "$files/man" && "${run[@]}" "$files/${program##*/}" man)
done
gzip -9n "$files/man"/*
$is_minimal || "$strip" -o "$files/pangolin-chaos" "$programs/pangolin-chaos"
for shell in bash zsh fish; do
    "${run[@]}" "$files/pangolinctl" completions "$shell" > "$files/completions/$shell"
done

# Most licences of the libraries require that their text is distributed with the programs.
libraries="$(cargo tree --locked --package pangolin-node --package pangolinctl --package pangolin-connector "${others[@]/#/--package=}" \
    --target "$target" --edges normal --prefix none --format '{p}' | awk 'NF && !/\// { print $1 "-" substr($2, 2) }' | sort -u)"
mapfile -t libraries <<< "$libraries"
(cd "${CARGO_HOME:-$HOME/.cargo}"/registry/src/*crates.io* && find "${libraries[@]}" -maxdepth 1 -type f \
    -iregex '.*/\(licen[cs]e\|copying\|notice\)[^/]*' -exec tail -v -n +1 {} +) | gzip -9n > "$files/third-party-licences.gz"

for package in pangolin-node pangolin-connector "${others[@]}"; do
    path="$(CARGO_TARGET_DIR="$stage" cargo deb --quiet --locked --no-build --no-strip --target "$target" --package "$package" \
        --compress-system "${compression[@]}" --output "$out")"
    echo "$path"
    $is_minimal || [[ $package == pangolin-chaos ]] || ./scripts/packaging/archive.sh "$path" "$cc"
done

# Also those of earlier runs, so that one file covers several processors.
(cd "$out" && shopt -s nullglob && sha256sum pangolin-*.deb pangolin-*.tar.gz > SHA256SUMS)
echo "$out/SHA256SUMS"
