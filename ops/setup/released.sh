#!/usr/bin/env bash
# Builds the `platbook` command of a released commit, caches it and prints its path.
#
#   ops/setup/released.sh [--where] [--all] [--optimised] [COMMIT]
#
# COMMIT defaults to the first release. --all also builds the release's other programs into the same
# directory. --where prints the path without building anything. --optimised builds any commit as
# packages are built, for benchmarks.
set -euo pipefail

commit=21cce93 where= all= optimised=
for argument; do
    case $argument in
    --where) where=1 ;;
    --all) all=-all ;;
    --optimised) optimised=-optimised ;;
    *) commit=$argument ;;
    esac
done
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
cache=${PLATBOOK_CACHE:-$HOME/.cache/platbook}
# A name such as HEAD moves, so it cannot identify a cached build. An unknown one is reported below.
[ -z "$optimised" ] || commit=$(git -C "$here" rev-parse --quiet --verify --short=8 "$commit" || echo "$commit")
binary="$cache/released/$commit$all$optimised/platbook"

if [ -n "$where" ] || [ -x "$binary" ]; then
    echo "$binary"
    exit 0
fi

if ! git -C "$here" cat-file -e "$commit^{commit}" 2>/dev/null; then
    echo "released: commit $commit is not in this clone; fetch the whole history (git fetch --unshallow)" >&2
    exit 1
fi

mkdir -p "$(dirname "$binary")"
# The releases have most dependencies in common, so they take turns in one target directory.
target=$cache/released/target
exec 9>"$target.lock"
flock 9
work=$(mktemp -d "$cache/released/build.XXXXXX")
trap 'rm -rf "$work"' EXIT
mkdir "$work/source"
# With the commit's modification times, Cargo would take another release's crates for current.
git -C "$here/../.." archive "$commit" | tar -x --touch -C "$work/source"

echo "released: building the command of $commit; this happens once, and takes minutes" >&2
# Rebuild RocksDB only if the release uses a different version.
setup=$here
cmp -s "$here/rocksdb/Cargo.lock" "$work/source/ops/setup/rocksdb/Cargo.lock" || setup=$work/source/ops/setup
if [ -z "$optimised" ]; then
    ROCKSDB_LIB_DIR=$("$setup/rocksdb.sh") || exit 1
elif [ "$setup" != "$here" ] || [ -z "${ROCKSDB_LIB_DIR:-}" ]; then
    # Otherwise the caller's library is kept, so that both sides of a comparison link the same one.
    ROCKSDB_LIB_DIR=$("$setup/rocksdb/compile.sh") || exit 1
fi
unset RUSTC_WORKSPACE_WRAPPER
export ROCKSDB_LIB_DIR ROCKSDB_STATIC=1 CARGO_TARGET_DIR="$target"
# Disabling optimisation halves the build time. Debug assertions would slow the result further.
export CARGO_PROFILE_DEV_OPT_LEVEL=0 CARGO_PROFILE_DEV_DEBUG_ASSERTIONS=false CARGO_INCREMENTAL=0
export CARGO_PROFILE_DEV_DEBUG=false
targets=(--bin platbook)
[ -z "$all" ] || targets=(--workspace --bins)
built=$target/debug
if [ -n "$optimised" ]; then
    # Naming the workspace selects the same features as the Makefile does.
    [ -n "$all" ] || targets+=(--workspace)
    targets+=(--profile dist)
    built=$target/dist
    export PLATBOOK_COMMIT=$commit PLATBOOK_BUILD=$commit
else
    # The variable does not override the levels of single crates, and no two releases share these.
    sed --in-place '/^platbook-.* = { opt-level/d' "$work/source/Cargo.toml"
fi
rm -f "$built"/platbook*
(cd "$work/source" && cargo build --locked "${targets[@]}") >&2
for program in "$built"/platbook-*; do
    [ ! -x "$program" ] || strip -o "$(dirname "$binary")/$(basename "$program")" "$program"
done
# Installed last, because its presence marks the directory as complete.
strip -o "$work/platbook" "$built/platbook"
mv "$work/platbook" "$binary"
echo "$binary"
