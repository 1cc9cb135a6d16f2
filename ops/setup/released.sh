#!/usr/bin/env bash
# Builds the programs of a commit, caches them and prints the path of its `platbook` command.
#
#   ops/setup/released.sh [--optimised] COMMIT
#
# --optimised builds only that command, as packages are built, for benchmarks.
set -euo pipefail

optimised=
if [ "${1:-}" = --optimised ]; then
    optimised=-optimised
    shift
fi
name=${1:?usage: released.sh [--optimised] COMMIT}
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
cache=${PLATBOOK_CACHE:-$HOME/.cache/platbook}
# A name such as HEAD moves, so it cannot identify a cached build.
if ! commit=$(git -C "$here" rev-parse --quiet --verify --short=8 "$name^{commit}"); then
    echo "released: commit $name is not in this clone; fetch the whole history (git fetch --unshallow)" >&2
    exit 1
fi
binary="$cache/released/$commit$optimised/platbook"
if [ -x "$binary" ]; then
    echo "$binary"
    exit 0
fi

mkdir -p "$(dirname "$binary")"
# The commits have most dependencies in common, so they take turns in one target directory.
target=$cache/released/target
exec 9>"$target.lock"
flock 9
work=$(mktemp -d "$cache/released/build.XXXXXX")
trap 'rm -rf "$work"' EXIT
mkdir "$work/source"
# With the commit's modification times, Cargo would take another commit's crates for current.
git -C "$here/../.." archive "$commit" | tar -x --touch -C "$work/source"

echo "released: building $commit; this happens once, and takes minutes" >&2
# Rebuild RocksDB only if the commit uses a different version.
setup=$here
rocksdb_of() { grep --after-context=1 '^name = "librocksdb-sys"' "$1/rocksdb/Cargo.lock"; }
[ "$(rocksdb_of "$here")" = "$(rocksdb_of "$work/source/ops/setup")" ] || setup=$work/source/ops/setup
if [ -z "$optimised" ]; then
    ROCKSDB_LIB_DIR=$("$setup/rocksdb.sh") || exit 1
elif [ "$setup" != "$here" ] || [ -z "${ROCKSDB_LIB_DIR:-}" ]; then
    # Otherwise the caller's library is kept, so that both sides of a comparison link the same one.
    ROCKSDB_LIB_DIR=$("$setup/rocksdb/compile.sh") || exit 1
fi
unset RUSTC_WORKSPACE_WRAPPER
export ROCKSDB_LIB_DIR ROCKSDB_STATIC=1 CARGO_TARGET_DIR="$target"
export PLATBOOK_COMMIT=$commit CARGO_INCREMENTAL=0
if [ -n "$optimised" ]; then
    targets=(--bin platbook --profile dist) built=$target/dist
    export PLATBOOK_BUILD=$commit
else
    targets=(--bins) built=$target/debug
    # Disabling optimisation halves the build time. Debug assertions would slow the result further.
    export CARGO_PROFILE_DEV_OPT_LEVEL=0 CARGO_PROFILE_DEV_DEBUG_ASSERTIONS=false CARGO_PROFILE_DEV_DEBUG=false
    # The variable does not override the levels of single crates.
    sed --in-place '/^platbook-.* = { opt-level/d' "$work/source/Cargo.toml"
fi
rm -f "$built"/platbook*
# Naming the workspace selects the same features as the Makefile does.
(cd "$work/source" && cargo build --locked --workspace "${targets[@]}") >&2
for program in "$built"/platbook-*; do
    [ ! -x "$program" ] || strip -o "$(dirname "$binary")/$(basename "$program")" "$program"
done
# Installed last, because its presence marks the directory as complete.
strip -o "$work/platbook" "$built/platbook"
mv "$work/platbook" "$binary"
echo "$binary"
