#!/usr/bin/env bash
# Tests the chart's pods as local containers, using compiled programs. See rehearsal/__main__.py.
#
#   chaos-tests/kubernetes/rehearse.sh PROGRAMS [--short | --failover | --identities | --restore]
#
# Requires root and runc.
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
if [[ " $* " == *" --failover "* || " $* " == *" --identities "* ]]; then
    POSTGRESQL_BIN=$("$here/../../ops/setup/postgresql.sh")
    LIBRDKAFKA=$("$here/../../ops/setup/librdkafka.sh")
    export POSTGRESQL_BIN LIBRDKAFKA
fi
export PYTHONDONTWRITEBYTECODE=1
root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT
chmod 755 "$root"
"$here/../../ops/image/root.sh" "$1" "$root"
shift
unshare --net --mount --pid --fork --mount-proc --kill-child \
    "${PLATBOOK_PYTHON:-python3}" "$here/rehearsal" "$root" "$@"
