#!/usr/bin/env bash
# Lets checkouts share a target directory, so that a fresh clone compiles only what differs.
#
#   ops/setup/checkout.sh TARGET_DIR            before a build
#   ops/setup/checkout.sh TARGET_DIR --record   after a build
#
# Cargo's artifact names omit the workspace's path, and it detects changes by modification time. A
# fresh clone would therefore rebuild everything, and an older checkout would run a newer one's code.
# This script compares the sources with those of the last build. Identical files get the modification
# times that they had then, and all others are touched.
set -euo pipefail

mkdir -p "$1"
target=$(realpath "$1")
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
mark=$target/checkout record=$target/checkout.sources
# Two targets of make may start at once.
exec 9<"$target"
flock 9

# Prints the hash, modification time and path of each source of the checkout $1. A directory's hash
# is the list of its entries, because a build script may watch a directory.
describe() (
    cd "$1"
    sources() { find . -mindepth 1 \( -name '.?*' -o -name target \) -prune -o "$@"; }
    awk -F '\t' '
        FILENAME == ARGV[1] { hash[substr($0, 43)] = substr($0, 1, 40); next }
        { time[$2] = $1; parent = $2; sub("/[^/]*$", "", parent); entries[parent] = entries[parent] $2 }
        END { for (path in time) print "#" hash[path] entries[path] "\t" time[path] "\t" path }
    ' <(sources -type f -exec sha1sum {} +) \
        <(sources \( -type f -o -type d \) -printf '%T@\t%p\n' | LC_ALL=C sort --key=2)
)
save() { describe "$1" >"$record.new" && mv "$record.new" "$record"; }

previous=$(cat "$mark" 2>/dev/null || true)
if [ "${2:-}" = --record ]; then
    [ "$previous" != "$root" ] || save "$root"
    exit 0
fi

# A record says nothing about builds that ran after it, for example with Cargo alone.
built_since() { find "$target"/*/build -maxdepth 4 -path '*/fingerprint/*' -newer "$1" -print -quit 2>/dev/null; }
if [ -f "$record" ] && [ -n "$(built_since "$record")" ]; then
    rm "$record"
fi
if [ ! -f "$record" ]; then
    # Within one checkout, the modification times are already right.
    [ "$previous" != "$root" ] || exit 0
    if [ -f "$previous/Cargo.toml" ]; then save "$previous"; else : >"$record"; fi
fi

# If this script is interrupted, the next run must not trust either checkout's times.
rm -f "$mark"
cd "$root"
changes=$(awk -F '\t' '
    FILENAME == ARGV[1] { hash[$3] = $1; time[$3] = $2; next }
    hash[$3] != $1 { print "now\t" $3; next }
    time[$3] "" != $2 "" { print "@" time[$3] "\t" $3 }
' "$record" <(describe .))
sed -n 's/^now\t//p' <<<"$changes" | xargs --no-run-if-empty --delimiter='\n' touch --no-create
while IFS=$'\t' read -r time path; do
    [[ $time != @* ]] || touch --no-create --date="$time" "$path"
done <<<"$changes"
if [ "$previous" != "$root" ]; then
    # Cargo tracks a module outside its package by absolute path, which names the other checkout.
    grep --recursive --include=main.rs --exclude-dir=target --files-with-matches --null \
        '^#\[path = "\.\./\.\./' . | xargs --null --no-run-if-empty touch || true
fi
echo "$root" >"$mark"
save "$root"
