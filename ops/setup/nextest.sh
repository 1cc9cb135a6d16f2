#!/usr/bin/env bash
# Installs cargo-nextest into the cache, unless a version that reads .config/nextest.toml is present.
set -euo pipefail

version=0.9.132
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
cache=${PLATBOOK_CACHE:-$HOME/.cache/platbook}
export PATH="$cache/bin:$PATH"
found=$(cargo nextest --version 2>/dev/null | awk 'NR == 1 { print $2 }') || true
if [ -n "$found" ] && printf '%s\n' "$version" "$found" | sort --version-sort --check=quiet; then
    exit 0
fi
if command -v micromamba >/dev/null &&
    place=$("$here/from-conda.sh" cargo-nextest "$version" "cargo-nextest=$version"); then
    mkdir -p "$cache/bin"
    ln -sf "$place/bin/cargo-nextest" "$cache/bin/cargo-nextest"
else
    echo "setup: compiling cargo-nextest $version (takes a few minutes)" >&2
    env -u CARGO_TARGET_DIR -u RUSTC_WORKSPACE_WRAPPER \
        cargo install cargo-nextest --quiet --locked --force --version "$version" --root "$cache"
fi
