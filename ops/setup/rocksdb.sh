#!/usr/bin/env bash
# Provides RocksDB as a static archive outside the checkout, and prints its directory.
#
#   ops/setup/rocksdb.sh [--where]
#
# This is the archive for development builds: conda-forge's build of the version that the `rocksdb`
# crate bundles, or else the result of rocksdb/compile.sh, which packages and benchmarks always use.
# PLATBOOK_ROCKSDB=source selects the latter. --where prints the directory without installing.
set -euo pipefail

# The crate's release that bundles this version. A test compares it with Cargo.toml.
crate=0.25.0
version=11.8.1
packages=("rocksdb=$version=h5280e37_1_default" libstdcxx-devel_linux-64=14.4.0=ha5b54cb_107)
checksums="\
8fede0587dfe3c34d9de2c511440970501919d27f2f97b1f19a3e169078fa39b  lib/librocksdb.a
dbbbf9936b4630a2f88c6bf3d30bd5a3aa3ef04cfce4b3b6c6adb4d2d8a1ce49  lib/gcc/x86_64-conda-linux-gnu/14.4.0/libstdc++.a"

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
cache=${PLATBOOK_CACHE:-$HOME/.cache/platbook}
origin=${PLATBOOK_ROCKSDB:-auto}
say() { echo "setup: $*" >&2; }
case $origin in
auto | source) ;;
*) say "PLATBOOK_ROCKSDB is '$origin'; use 'auto' or 'source'" && exit 2 ;;
esac

# The name does not depend on whether the download succeeds, because make needs it beforehand.
key=$(cat "$here"/rocksdb/{Cargo.lock,clang.sh} <(echo "$checksums") | sha256sum | cut -c1-12)
lib="$cache/rocksdb/$crate-$origin-$key"
if [ "${1:-}" = --where ] || [ -f "$lib/librocksdb.a" ]; then
    echo "$lib"
    exit 0
fi

# Writes conda-forge's archive to $1. It is merged with the libraries that it was compiled against,
# so that the programs need no additional shared library.
download() {
    local place archives=() name
    "$here/apt.sh" libsnappy-dev zlib1g-dev || return 1
    place=$("$here/from-conda.sh" rocksdb "$version" --no-deps "${packages[@]}") || return 1
    if ! (cd "$place" && sha256sum --check --quiet <<<"$checksums" >&2); then
        rm -rf "$place"
        return 1
    fi
    while read -r _ name; do archives+=("$place/$name"); done <<<"$checksums"
    for name in libsnappy.a libz.a; do archives+=("$(c++ -print-file-name=$name)"); done
    # The script language of `ar` cannot quote paths, so it is given links with plain names.
    for name in "${!archives[@]}"; do ln -s "${archives[name]}" "$1/$name.a" || return 1; done
    (cd "$1" && printf '%s\n' "create librocksdb.a" "addlib "{0..3}.a save end | ar -M >&2)
}

mkdir -p "$lib"
work=$(mktemp -d "$lib/work.XXXXXX")
trap 'rm -rf "$work"' EXIT
if [ "$origin" = source ]; then
    reason="PLATBOOK_ROCKSDB is source"
elif [ "$(uname -sm)" != "Linux x86_64" ]; then
    reason="no prebuilt archive is pinned for $(uname -sm)"
elif ! command -v micromamba >/dev/null; then
    reason="micromamba, which would download it in seconds, is not installed"
elif ! download "$work"; then
    reason="conda-forge's build could not be installed"
fi
if [ -n "${reason:-}" ]; then
    say "using RocksDB from source: $reason"
    compiled=$("$here/rocksdb/compile.sh")
    ln -sf "$compiled/librocksdb.a" "$work/librocksdb.a"
fi
# Rename into place, so that a crash never leaves a partial archive.
sync "$work/librocksdb.a"
mv "$work/librocksdb.a" "$lib/librocksdb.a"
echo "$lib"
