#!/usr/bin/env bash
# Runs a Cargo command that compiles, and fails if the compiler or clippy reports a warning.
#
#   ops/ci/lint-build.sh cargo test --no-run ...
#
# The Makefile compiles the workspace's crates with clippy, and Cargo replays the warnings of crates
# that are up to date, so linting needs no pass of its own.
set -euo pipefail

[[ ${RUSTC_WORKSPACE_WRAPPER:-} == *clippy-driver ]] || {
    echo "lint: RUSTC_WORKSPACE_WRAPPER is not clippy-driver, so clippy would not run" >&2
    exit 1
}
"$@" --message-format=json | python3 -c '
import json, sys
messages = (json.loads(line) for line in sys.stdin)
found = {m["message"]["rendered"] for m in messages if m["reason"] == "compiler-message"}
sys.exit("".join(sorted(found)) + "lint: fix the problems above; `make fix` may help" if found else 0)'
