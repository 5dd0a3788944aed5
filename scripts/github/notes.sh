#!/usr/bin/env bash
# Prints the notes of a release, which are its section of CHANGELOG.md. Fails unless the tag, Cargo.toml and CHANGELOG.md name the same version.
#
#     notes.sh TAG     such as v0.8.0
set -euo pipefail
cd "$(dirname "$0")/../.."

fail() {
    echo "error: $1" >&2
    exit 1
}

tag="${1:?usage: notes.sh TAG}"
version="$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml)"
[[ $tag == "v$version" ]] || fail "the tag ${tag@Q} does not match the version in Cargo.toml: use v$version, or change the version"
# apt would consider 1.0.0-rc.1 newer than 1.0.0.
[[ $version =~ ^[0-9]+\.[0-9]+\.[0-9]+$ ]] || fail "invalid version $version: use three numbers, without a suffix"
grep -qxF "## $version" CHANGELOG.md || fail "CHANGELOG.md has no heading \"## $version\": add it, or remove \"(unreleased)\" from it"

notes="$(awk -v heading="## $version" '/^## / { inside = $0 == heading; next } inside' CHANGELOG.md)"
[[ $notes == *[![:space:]]* ]] || fail "the section $version of CHANGELOG.md is empty: describe the changes"

# The page of a release shows every line break, and has another base for relative links.
base="${GITHUB_REPOSITORY:+$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$tag/}"
sed -zE "s/^\n+//; s/\n +([^ -]|-[^ ])/ \1/g; s|\]\(#|](CHANGELOG.md#|g; s|\]\(([^):]+)\)|]($base\1)|g" <<< "$notes"
