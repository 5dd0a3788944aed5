#!/usr/bin/env bash
# Writes all files of a release into one directory: packages, archives, images, Compose files, SBOMs and checksums.
#
#     assets.sh OUT PACKAGES...     PACKAGES are the output directories of package.sh
#
# If SIGNING_KEY contains a secret GnuPG key without a passphrase, the checksums are signed with it.
set -euo pipefail

[[ $# -ge 2 ]] || { echo "usage: assets.sh OUT PACKAGES..." >&2; exit 2; }
sign=()
if [[ -n ${SIGNING_KEY:-} ]]; then
    GNUPGHOME="$(mktemp -d)"
    export GNUPGHOME
    trap 'gpgconf --kill gpg-agent; rm -rf "$GNUPGHOME"' EXIT
    # A key with a passphrase then fails, instead of waiting for input.
    printf 'batch\npinentry-mode error\n' > "$GNUPGHOME/gpg.conf"
    gpg --quiet --import <<< "$SIGNING_KEY" || true
    fingerprint="$(gpg --with-colons --list-secret-keys | awk -F : '$1 == "fpr" && !found++ { print $10 }')"
    if [[ -z $fingerprint ]]; then
        echo "error: SIGNING_KEY contains no secret key: use the output of \`gpg --armor --export-secret-keys KEY\`" >&2
        exit 1
    fi
    sign=(--key "$fingerprint")
fi
unset SIGNING_KEY
"$(dirname "$0")/../release.sh" --flat "${sign[@]}" --out "$@"
