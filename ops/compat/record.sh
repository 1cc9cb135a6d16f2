#!/usr/bin/env bash
# Records the public Rust API of released commits in api/. List the newest first: an older release's
# file contains only the lines that no newer one has.
#
#   ops/compat/record.sh 61b3f478 a201da72 eae539f 2d7497f 21cce93
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/../.."
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
touch "$work/recorded"
for commit; do
    git archive --prefix="$commit/" "$commit" | tar --extract --directory="$work"
    "${CARGO:-cargo}" run --quiet --package platbook-compat --example snapshot "$work/$commit" |
        grep --invert-match --line-regexp --fixed-strings --file="$work/recorded" \
            >"ops/compat/api/$commit.txt"
    cat "ops/compat/api/$commit.txt" >>"$work/recorded"
done
