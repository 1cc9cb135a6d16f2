#!/usr/bin/env bash
# Runs a `cargo test` command whose tests mount file systems, create networks or trace processes.
#
#   ops/ci/privileged.sh [--if-permitted] COMMAND...
#
# The tests fail if a privilege is missing. With --if-permitted, and outside CI, a user who cannot
# mount file systems gets a notice that they were skipped instead.
set -euo pipefail

if [ "$1" = --if-permitted ]; then
    shift
    if [ -z "${CI:-}" ] && ! unshare --mount true 2>/dev/null; then
        echo "SKIPPED: the disk-full, fsync-failure and power-loss tests need permission to mount" \
            "file systems; run \`make test-privileged\` as root"
        exit 0
    fi
fi

if [ -n "${CI:-}" ] && [ "$(id -u)" -ne 0 ]; then
    host=$(rustc --print host-tuple | tr a-z- A-Z_)
    export "CARGO_TARGET_${host}_RUNNER=sudo --non-interactive --preserve-env"
fi
exec "$@"
