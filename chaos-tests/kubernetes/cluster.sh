#!/usr/bin/env bash
# Tests the chart on a local Kubernetes cluster, using compiled programs. See ../rigs/kubernetes.
#
#   chaos-tests/kubernetes/cluster.sh PROGRAMS [--api-only | --failover | --identities | --restore]
#
# Requires root and 5 GB in /tmp. A failed run leaves its logs there.
set -euo pipefail

case ${2:-} in
"" | --api-only | --failover | --identities | --restore) ;;
*) echo "cluster: unknown scenario $2; use --api-only, --failover, --identities or --restore" >&2 && exit 2 ;;
esac

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
place=$("$here/../../ops/setup/kubernetes.sh")
LIBRDKAFKA=$("$here/../../ops/setup/librdkafka.sh")
POSTGRESQL_BIN=$("$here/../../ops/setup/postgresql.sh")
export LIBRDKAFKA POSTGRESQL_BIN
work=$(mktemp --directory)
logs=$(mktemp --directory -t platbook-cluster-XXXXXX)
clean() {
    rm -rf "$work"
    # Remove the cgroups, which outlive their processes.
    find /sys/fs/cgroup -depth -type d -path "*/$(basename "$logs")-*" -exec rmdir {} +
}
trap clean EXIT
chmod 755 "$work"
mkdir -m 755 "$work/image"
[ "${2:-}" = --api-only ] || "$here/../../ops/image/root.sh" "$1" "$work/image"
echo "logs: $logs"
export PYTHONPATH=$here/.. PYTHONDONTWRITEBYTECODE=1
# Pods can be nested under this shell's cgroup with cgroup v1, but not with v2.
below=(--cgroup)
[ ! -e /sys/fs/cgroup/cgroup.controllers ] || below=()
unshare --net --mount --pid --fork --mount-proc "${below[@]}" --kill-child \
    "${PLATBOOK_PYTHON:-python3}" -m rigs.kubernetes "$place" "$work" "$logs" "${@:2}"
rm -rf "$logs"
