#!/usr/bin/env bash
# A Cargo runner that makes a test of the development build start the optimised programs.
#
#   chaos-tests/bench/optimised.sh TEST_BINARY [ARGUMENT...]
set -euo pipefail

# A test looks for programs in the directory of the profile that contains it.
copy=${CARGO_TARGET_DIR:?run this through make}/dist/tests/driver
install -D "$1" "$copy"
exec "$copy" "${@:2}"
