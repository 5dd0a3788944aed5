#!/usr/bin/env bash
# Copies the sources and applies a patch, to build a version that only tests need.
#
#     patched.sh PATCH DIRECTORY
#
# If the patch no longer matches the sources, adapt it manually.
set -euo pipefail

patch="$(realpath "$1")" tree="$2"
cd "$(dirname "$0")/../.."
rm -rf "$tree.new"
mkdir -p "$tree.new"
tar -c --exclude=./target --exclude=./.git . | tar -x -C "$tree.new"
if ! patch -d "$tree.new" -p1 --no-backup-if-mismatch < "$patch"; then
    echo "error: ${patch#"$PWD/"} no longer matches the sources: adapt it" >&2
    exit 1
fi
# Cargo compiles files that are newer than its last build. These are the ones that differ from the last copy.
while IFS= read -r -d '' file; do
    if cmp -s "$tree/$file" "$tree.new/$file"; then
        touch -r "$tree/$file" "$tree.new/$file"
    elif [[ -e $tree/$file ]]; then
        touch "$tree.new/$file"
    fi
done < <(cd "$tree.new" && find . -type f -print0)
rm -rf "$tree"
mv "$tree.new" "$tree"
