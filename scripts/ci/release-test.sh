#!/usr/bin/env bash
# Tests the scripts of the release workflow, as far as they need neither GitHub nor a registry.
#
#     release-test.sh PACKAGES     an output directory of package.sh, for one processor
set -euo pipefail

packages="$(realpath "${1:?usage: release-test.sh PACKAGES}")"
root="$(cd "$(dirname "$0")/../.." && pwd)"
scripts="$root/scripts/github"
cd "$(mktemp -d)"
work="$PWD"
mkdir -m 700 gnupg
export GNUPGHOME="$work/gnupg"
trap 'gpgconf --kill gpg-agent; rm -rf "$work"' EXIT
unset SIGNING_KEY GH_TOKEN GITHUB_REPOSITORY

fail() {
    echo "FAILED: $1" >&2
    exit 1
}

# refuses PATTERN COMMAND...: it must fail with this message.
refuses() {
    ! "${@:2}" > last 2>&1 || fail "no error: ${*:2}"
    grep -q -- "$1" last || fail "the error does not contain \"$1\": $(< last)"
}

# write_checkout VERSION HEADING: writes a checkout with the scripts, this version, and a changelog.
write_checkout() {
    mkdir -p checkout/scripts
    cp -R "$scripts" checkout/scripts
    echo "version = \"$1\"" > checkout/Cargo.toml
    printf '%s\n' "## $2" '' '- Read the [notes](docs/upgrades.md#notes), and add' '  --yes.' '  - An item.' '' '## 0.0.1' '' '- Old.' > checkout/CHANGELOG.md
}

notes=checkout/scripts/github/notes.sh
write_checkout 1.2.3 "1.2.3 (unreleased)"
refuses 'has no heading' $notes v1.2.3
write_checkout 1.2.3-rc.1 1.2.3-rc.1
refuses 'without a suffix' $notes v1.2.3-rc.1
write_checkout 1.2.3 1.2.3
for tag in v1.2.4 1.2.3 'v1.2.*'; do refuses 'does not match the version' $notes "$tag"; done
GITHUB_SERVER_URL=https://git.example.com GITHUB_REPOSITORY=a/b $notes v1.2.3 |
    diff - <(printf '%s\n' '- Read the [notes](https://git.example.com/a/b/blob/v1.2.3/docs/upgrades.md#notes), and add --yes.' '  - An item.')
echo "ok: the tag must match the version, and the notes come from the changelog"

"$scripts/assets.sh" unsigned "$packages"
(cd unsigned && sha256sum --check --quiet SHA256SUMS)
for pattern in 'pangolin-'{cluster,connector}{'_*.deb','-*.image.tar.gz','-*.cdx.json',.compose.yaml}; do
    compgen -G "unsigned/$pattern" > /dev/null || fail "no file $pattern"
done
diff <(cut -c 67- unsigned/SHA256SUMS | sort) <(find unsigned -mindepth 1 ! -name SHA256SUMS -printf '%P\n' | sort)
refuses 'is not empty' "$scripts/assets.sh" unsigned "$packages"
echo "ok: without a key, the checksums cover all files"

gpg --quiet --batch --passphrase '' --quick-generate-key releases@example.com ed25519 sign never
SIGNING_KEY="$(gpg --armor --export)" refuses 'contains no secret key' "$scripts/assets.sh" signed "$packages"
SIGNING_KEY="$(gpg --armor --export-secret-keys)" "$scripts/assets.sh" signed "$packages"
gpgv --quiet --keyring "$PWD/signed/pangolin.gpg" signed/SHA256SUMS.asc signed/SHA256SUMS
echo "ok: with a key, the checksums are signed"

version="$(sed -n 's/^version = "\(.*\)"$/\1/p' "$root/Cargo.toml")"
write_checkout "$version" "$version"
refuses 'has no package of' checkout/scripts/github/publish.sh "v$version" signed
echo >> signed/pangolin-connector.compose.yaml
refuses 'compose.yaml: FAILED' checkout/scripts/github/publish.sh "v$version" signed
IMAGE_PREFIX=account/images REGISTRY_USER=a REGISTRY_PASSWORD=b refuses 'invalid IMAGE_PREFIX' "$scripts/push-images.sh" "v$version" unsigned
echo "ok: nothing is published without both processors, with a changed file, or without the host of a registry"
