#!/usr/bin/env bash
# Records CPU flame graphs of the router and one node during batch writes.
#
#   ops/setup/flames.sh PLATBOOK DIRECTORY
#
# Requires `perf` (Debian: linux-perf) and permission to profile processes.
set -euo pipefail

platbook=$(realpath "$1")
out=$2
cache=${PLATBOOK_CACHE:-$HOME/.cache/platbook}
version=0.12.8
# Router user time, in clock ticks, after which warm-up and dictionary training are complete.
warm=300
seconds=6
export PATH="$cache/bin:$PATH"

say() { echo "flames: $*" >&2; }

command -v perf >/dev/null || { say "perf is missing; on Debian it is in linux-perf"; exit 1; }
if [ "$(inferno-flamegraph --version 2>/dev/null)" != "inferno $version" ]; then
    say "installing inferno $version (takes about a minute)"
    # Unset CARGO_TARGET_DIR to keep this build out of the workspace's target directory.
    env -u CARGO_TARGET_DIR \
        cargo install inferno --quiet --locked --version "$version" --root "$cache"
fi

scratch=$(mktemp -d)
"$platbook" bench ingest --rounds 1 --listings 200000 --data "$scratch/data" \
    >"$scratch/bench.txt" 2>&1 &
bench=$!
trap 'kill "$bench" 2>/dev/null || true; wait "$bench" || true; rm -rf "$scratch"' EXIT

ticks() { sed 's/.*) //' "/proc/$1/stat" 2>/dev/null | cut -d ' ' -f 12; }
find_one() { pgrep --parent "$bench" --full "$platbook $1 " | head -n 1; }
until router=$(find_one router) && [ "$(ticks "$router")" -gt "$warm" ]; do
    kill -0 "$bench" || { cat "$scratch/bench.txt" >&2; exit 1; }
    sleep 0.1
done

recording=()
for process in router node; do
    perf record --quiet --freq 499 --call-graph dwarf,16384 --pid "$(find_one "$process")" \
        --output "$scratch/$process" -- sleep "$seconds" &
    recording+=($!)
done
for pid in "${recording[@]}"; do
    wait "$pid" || { say "perf record failed; check kernel.perf_event_paranoid"; exit 1; }
done
for process in router node; do
    # Resolving inlined functions would take an hour, so they are attributed to their callers.
    perf script --no-inline --input "$scratch/$process" |
        inferno-collapse-perf --quiet |
        inferno-flamegraph --minwidth 0.4 --title "$process, listings written in batches" \
            >"$scratch/$process.svg"
    mv "$scratch/$process.svg" "$out/flame-$process.svg"
    say "$out/flame-$process.svg"
done
