#!/usr/bin/env bash
# A Cargo runner that appends the CPU time of a nextest test to a file.
#
#   ops/ci/timed.sh FILE TEST_BINARY [ARGUMENT...]
#
# The time includes every process that the test has started and waited for.
set -uo pipefail

file=$1
shift
# nextest also starts each binary to list its tests.
[ -n "${NEXTEST_TEST_NAME:-}" ] || exec "$@"
TIMEFORMAT=$'%U\t%S\t'"$NEXTEST_BINARY_ID"$'\t'"$NEXTEST_TEST_NAME"
{ time "$@" 2>&3 3>&-; } 3>&2 2>>"$file"
