#!/usr/bin/env bash
# Fuzzes each target for SECONDS, starting from its corpus. Crashing inputs are saved and reported.
#
#   ops/setup/fuzz.sh SECONDS [TARGET...]
#
# Each corpus is then minimised and archived for committing. PLATBOOK_NIGHTLY selects another toolchain.
set -euo pipefail

seconds=$1
shift
version=0.13.2
cache=${PLATBOOK_CACHE:-$HOME/.cache/platbook}
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
export PATH="$cache/bin:$PATH"
export ROCKSDB_LIB_DIR=${ROCKSDB_LIB_DIR:-$("$root/ops/setup/rocksdb.sh")} ROCKSDB_STATIC=1

say() { echo "fuzz: $*" >&2; }

if [ "$(cargo fuzz --version 2>/dev/null)" != "cargo-fuzz $version" ]; then
    say "installing cargo-fuzz $version, which takes about a minute"
    # Unset CARGO_TARGET_DIR to keep this build out of the workspace's target directory.
    env -u CARGO_TARGET_DIR cargo install cargo-fuzz --quiet --locked --version "$version" --root "$cache"
fi

fuzz="$root/chaos-tests/fuzz"
export CARGO_TARGET_DIR="$cache/fuzz-target"
"$root/ops/setup/checkout.sh" "$CARGO_TARGET_DIR"
targets=("$@")
if [ ${#targets[@]} -eq 0 ]; then
    mapfile -t targets < <(sed -n 's/^name = "\([a-z]*\)"$/\1/p' "$fuzz/Cargo.toml")
fi
# The fuzzed Platbook code is safe Rust, and without a sanitizer the fuzzer tries many more inputs.
# It then needs no nightly compiler either.
run() { cargo ${PLATBOOK_NIGHTLY:+"+$PLATBOOK_NIGHTLY"} fuzz "$1" --fuzz-dir "$fuzz" --sanitizer none "${@:2}"; }

failed=()
for target in "${targets[@]}"; do
    say "$target, $seconds s"
    # Inputs that are already in this directory, such as new seeds, are merged into the archive.
    corpus="$fuzz/work/$target"
    archive="$fuzz/corpus/$target.tar.gz"
    mkdir -p "$corpus"
    if [ -f "$archive" ]; then tar -xzf "$archive" -C "$corpus"; fi
    run run "$target" "$corpus" -- -max_total_time="$seconds" -max_len=4096 -timeout=10 \
        -rss_limit_mb=2048 -print_final_stats=1 -verbosity=0 || failed+=("$target")
    run cmin "$target" "$corpus" >/dev/null
    # Fixed metadata makes the archive reproducible.
    tar -c --sort=name --mtime=@0 --owner=0 --group=0 --numeric-owner --mode=u=rwX,go=rX \
        -C "$corpus" . | gzip -9n >"$corpus.tar.gz"
    mv "$corpus.tar.gz" "$archive"
    rm -r "$corpus"
done
if [ ${#failed[@]} -gt 0 ]; then
    say "failed targets: ${failed[*]}; the failing inputs are in $fuzz/artifacts"
    exit 1
fi
say "nothing found in ${#targets[@]} targets"
