#!/usr/bin/env bash
# A Cargo runner that makes a test of the development build start the optimised programs.
#
#   ops/bench/optimised.sh TEST_BINARY [ARGUMENT...]
set -euo pipefail

# A test looks for programs in the parent of its own directory.
copy=$(dirname "$1")/../../dist/tests/driver
install -D "$1" "$copy"
exec "$copy" "${@:2}"
