#!/usr/bin/env bash
# Records the public Rust API of released commits in api/. List the newest first: an older release's
# file contains only the lines that no newer one has, and is omitted if there are none.
#
#   ops/compat/record.sh 25d5e924 61b3f478 a201da72 eae539f 2d7497f 21cce93
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/../.."
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
touch "$work/recorded"
for commit; do
    git archive --prefix="$commit/" "$commit" | tar --extract --directory="$work"
    "${CARGO:-cargo}" run --quiet --package platbook-compat --example snapshot "$work/$commit" \
        >"$work/snapshot"
    file=ops/compat/api/$commit.txt
    # grep exits with 1 if it selects no line.
    grep --invert-match --line-regexp --fixed-strings --file="$work/recorded" "$work/snapshot" \
        >"$file" || [ $? = 1 ]
    cat "$file" >>"$work/recorded"
    [ -s "$file" ] || rm "$file"
done
