#!/usr/bin/env bash
# Compiles RocksDB once and keeps the archive outside the checkout.
#
#   ops/setup/rocksdb/compile.sh            builds the archive if it is missing, prints its directory
#   ops/setup/rocksdb/compile.sh --where    prints the directory only
#
# RocksDB's 340 C++ files take many minutes to compile on two cores, and Cargo would recompile them
# for every profile, target directory and checkout. With ROCKSDB_LIB_DIR and ROCKSDB_STATIC=1,
# `librocksdb-sys` links this archive instead. The directory name includes a hash of all build
# inputs, so checkouts with different versions do not conflict.
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
# The directory's name depends on the compiler, so that is installed first.
[ "${1:-}" = --where ] || command -v clang++ >/dev/null || "$here/apt.sh" clang
cache=${PLATBOOK_CACHE:-$HOME/.cache/platbook}
version=$(sed -n 's/^rocksdb = { version = "=\([0-9.]*\)".*/\1/p' "$here/rocksdb/Cargo.toml")
inputs=$(
    cat "$here/rocksdb/Cargo.toml" "$here/rocksdb/Cargo.lock" "$here/rocksdb/clang.sh"
    echo "clang $(clang++ -dumpversion 2>/dev/null || true)"
    echo "${CFLAGS:-} ${CXXFLAGS:-} ${RUSTFLAGS:-} ${CARGO_ENCODED_RUSTFLAGS:-}"
)
key="$version-$(uname -m)-$(printf '%s' "$inputs" | sha256sum | cut -c1-12)"
lib="$cache/rocksdb/$key/lib"

if [ "${1:-}" = "--where" ]; then
    echo "$lib"
    exit 0
fi

say() { echo "setup: $*" >&2; }

if [ -f "$lib/librocksdb.a" ]; then
    echo "$lib"
    exit 0
fi

mkdir -p "$cache/rocksdb"
exec 9>"$cache/rocksdb/lock"
if ! flock --nonblock 9; then
    say "another process is compiling RocksDB, which takes minutes; waiting for it"
    flock 9
fi
if [ -f "$lib/librocksdb.a" ]; then # the other process was building the same archive
    echo "$lib"
    exit 0
fi

cores=$(nproc)
say "compiling RocksDB $version once, about $(((15 + cores - 1) / cores)) minutes on $cores cores"
build="$cache/rocksdb-build"
messages=$(mktemp)
trap 'rm -f "$messages"' EXIT

# Smaller object files are the empty placeholders that rocksdb/clang.sh writes.
own_object_kib=9

progress() {
    local waited=0
    while sleep 2; do # a short interval, so that no sleep outlives the build for long
        waited=$((waited + 2))
        [ $((waited % 20)) -eq 0 ] || continue
        parts=$(find "$build" -path '*/librocksdb-sys/*' -name '*.o' -size "+${own_object_kib}k" 2>/dev/null | wc -l)
        say "compiling RocksDB: $parts of about 22 parts"
    done
}
progress 9>&- >/dev/null &
reporter=$!
trap 'rm -f "$messages"; kill "$reporter" 2>/dev/null || true' EXIT

mkdir -p "$build"
# The caller's Cargo settings apply to the workspace, not to this build.
(
    cd "$here/rocksdb"
    env -u ROCKSDB_LIB_DIR -u ROCKSDB_STATIC -u CARGO_TARGET_DIR -u RUSTC_WORKSPACE_WRAPPER \
        CXX="$here/rocksdb/clang.sh" \
        cargo build --release --locked --quiet --target-dir "$build" \
        --message-format=json-render-diagnostics
) 9>&- >"$messages"

out=$(sed -n 's/.*#librocksdb-sys@.*"out_dir":"\([^"]*\)".*/\1/p' "$messages" | tail -n 1)
if [ ! -f "$out/librocksdb.a" ]; then
    say "cargo built no librocksdb.a (looked in '$out')"
    exit 1
fi

# Rename into place, so that a crash never leaves a partial archive.
mkdir -p "$lib"
cp "$out/librocksdb.a" "$lib/librocksdb.a.$$"
sync "$lib/librocksdb.a.$$"
mv "$lib/librocksdb.a.$$" "$lib/librocksdb.a"
rm -rf "$build"
say "RocksDB $version is ready in $lib"
echo "$lib"
