#!/usr/bin/env bash
# Installs the build and test dependencies on Debian 12 or later. Rust must already be installed, and
# for the tests Node.js too. If nothing is missing, the script finishes in under a second.
#
#   ops/setup/setup.sh           everything
#   ops/setup/setup.sh build     the build dependencies of `platbook` and the demo
#   ops/setup/setup.sh programs  the build dependencies of all programs
#   ops/setup/setup.sh package   the same, with RocksDB compiled from source
#   ops/setup/setup.sh tools     the test tools, which can be installed during a build
#   ops/setup/setup.sh python    only the Python tools
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
cache=${PLATBOOK_CACHE:-$HOME/.cache/platbook}
what=${1:-everything}
# An unprivileged user's PATH may omit the sbin directories.
PATH=$PATH:/usr/sbin:/sbin

say() { echo "setup: $*" >&2; }
die() {
    say "$*"
    exit 1
}
have() { command -v "$1" >/dev/null 2>&1; }

# bindgen loads libclang at build time under one of these names. It cannot use `libclang-cpp.so`,
# which other packages install.
have_libclang() {
    [ -n "${LIBCLANG_PATH:-}" ] ||
        compgen -G '/usr/lib/llvm*/lib/libclang.so*' >/dev/null ||
        compgen -G '/usr/lib/llvm*/lib/libclang-[0-9]*.so*' >/dev/null ||
        compgen -G '/usr/lib/*/libclang.so*' >/dev/null ||
        compgen -G '/usr/lib/*/libclang-[0-9]*.so*' >/dev/null
}

# Appends the missing build dependencies of librdkafka to `missing`.
packages_of_kafka() {
    have make || missing+=(make)
    have pkg-config || missing+=(pkg-config)
    { have pkg-config && pkg-config --exists libssl; } || missing+=(libssl-dev)
    { have pkg-config && pkg-config --exists zlib; } || missing+=(zlib1g-dev)
}

# Appends the missing test dependencies to `missing`.
packages_of_tests() {
    have strace || missing+=(strace)     # injects disk errors into nodes under test
    have curl || missing+=(curl)
    have jq || missing+=(jq)             # runs the examples of the manual
    have openssl || missing+=(openssl)   # generates invalid certificates
    have mkfs.ext4 || missing+=(e2fsprogs) # creates file systems for disk-full tests
    compgen -G '/usr/lib/*/faketime/libfaketimeMT.so.1' >/dev/null ||
        missing+=(libfaketime)             # injects clock skew
    have nft || missing+=(nftables)        # injects packet loss
    have ip || missing+=(iproute2)
    have chromium || missing+=(chromium) # runs the console's browser tests
    have pebble || missing+=(pebble)     # issues certificates over ACME
    python3 -c 'import venv, ensurepip' 2>/dev/null || missing+=(python3 python3-venv)
}

system_packages() {
    local missing=()
    have c++ || missing+=(g++)
    have_libclang || missing+=(libclang-dev)
    [ "$what" = build ] || packages_of_kafka
    [ "$what" != tools ] || packages_of_tests
    "$here/apt.sh" "${missing[@]}"
}

rust() {
    have cargo || die "Rust is missing; see https://rustup.rs, then run this again"
    local component
    for component in fmt clippy; do
        cargo "$component" --version >/dev/null 2>&1 ||
            { have rustup && rustup component add "${component/fmt/rustfmt}" >&2; } ||
            die "cargo $component is missing; please run: rustup component add ${component/fmt/rustfmt}"
    done
}

# Debian's Node.js is older than the tests require, so it is not installed here.
node_js() {
    local wanted found
    wanted=$(sed -n 's/.*"node": ">=\([0-9]*\)".*/\1/p' "$here/../../services/console/package.json")
    have node && have npm || die "the tests need Node.js $wanted or newer, with npm; see https://nodejs.org"
    found=$(node --print 'parseInt(process.versions.node)')
    [ "$found" -ge "$wanted" ] ||
        die "the tests need Node.js $wanted or newer, but found $(node --version); see https://nodejs.org"
}

# Installs a `duckdb` wrapper into the cache, with the Delta extension for warehouse tables.
duckdb_command() {
    local found version platform
    found=$(echo "$venv"/lib/python3*/site-packages/duckdb_extension_delta/extensions/*/*)
    version=$(basename "$(dirname "$found")")
    platform=$("$venv/bin/duckdb" -noheader -csv -c "PRAGMA platform")
    mkdir -p "$cache/bin" "$venv/duckdb/$version/$platform"
    ln -sf "$found" "$venv/duckdb/$version/$platform/"
    cat >"$cache/bin/duckdb" <<END
#!/bin/sh
exec "$venv/bin/duckdb" -cmd "SET extension_directory = '$venv/duckdb'" "\$@"
END
    chmod +x "$cache/bin/duckdb"
    # Loading checks the extension's signature, so that the tests need not do so for every query.
    "$cache/bin/duckdb" -bail -c "LOAD delta" >&2
}

# Installs the Python test tools, including an SQS server and a server-sent events client.
python_tools() {
    local wanted="$here/python-requirements.txt" venv="$cache/venv"
    cmp -s "$wanted" "$venv/installed.txt" && return 0
    mkdir -p "$cache"
    exec 8>"$cache/venv.lock"
    flock 8
    if cmp -s "$wanted" "$venv/installed.txt"; then return 0; fi
    say "installing the Python test tools into $venv"
    rm -rf "$venv"
    python3 -m venv "$venv"
    "$venv/bin/python" -m pip install --quiet --requirement "$wanted" >&2
    duckdb_command
    cp "$wanted" "$venv/installed.txt" # written last, to mark completion
    exec 8>&-
}

# Lets the Python test tools import this checkout's `rigs`, as an editable installation would.
link_rigs() {
    local packages=("$cache"/venv/lib/python3*/site-packages) parent
    parent=$(realpath "$here/../../chaos-tests")
    # Tests may be reading the file, so it is written only after a change of checkout.
    grep -qsxF "$parent" "${packages[0]}/rigs.pth" || echo "$parent" >"${packages[0]}/rigs.pth"
}

# Installs the console's browser test tools, its linter, and TypeScript with the libraries' types.
browser_tools() {
    local wanted="playwright-core@1.66.1 axe-core@4.14.2 oidc-provider@9.18.0" place="$cache/browser"
    wanted+=" @biomejs/biome@2.6.13 typescript@7.1.2 lit-html@3.3.3 uplot@1.6.32"
    wanted+=" @types/leaflet@1.9.23 @types/topojson-client@3.1.5"
    [ "$(cat "$place/installed.txt" 2>/dev/null)" = "$wanted" ] && return 0
    say "installing the browser test tools into $place"
    rm -rf "$place"
    mkdir -p "$place"
    # shellcheck disable=SC2086
    npm install --silent --no-save --no-package-lock --prefix "$place" $wanted >&2
    echo "$wanted" >"$place/installed.txt"
}

case $what in
everything)
    "$here/setup.sh" programs
    "$here/setup.sh" tools
    ;;
tools)
    node_js
    system_packages
    python_tools
    link_rigs
    browser_tools
    "$here/postgresql.sh" >/dev/null
    "$here/sql-drivers.sh" >/dev/null
    "$here/prometheus.sh"
    "$here/helm.sh"
    "$here/nextest.sh"
    ;;
python)
    system_packages
    python_tools
    link_rigs
    ;;
build | programs | package)
    system_packages
    rust
    # An archive outside the cache is the caller's own, which the Makefile links instead.
    if [[ -z ${ROCKSDB_LIB_DIR:-} || $ROCKSDB_LIB_DIR == "$cache"/rocksdb/* ]]; then
        if [ "$what" = package ]; then "$here/rocksdb/compile.sh"; else "$here/rocksdb.sh"; fi >/dev/null
    fi
    # Cargo tracks clippy's configuration by absolute path, so all checkouts use one copy.
    cmp -s "$here/../../clippy.toml" "$cache/clippy/clippy.toml" ||
        install -D --mode=644 "$here/../../clippy.toml" "$cache/clippy/clippy.toml"
    "$here/checkout.sh" "${CARGO_TARGET_DIR:-$cache/target}"
    ;;
*) die "unknown argument '$what'" ;;
esac
