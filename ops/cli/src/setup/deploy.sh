#!/bin/sh
# Copies each host's files to it over SSH and runs its install.sh with sudo.
#
#   deploy.sh [HOST...]
set -eu
cd "$(dirname "$0")/hosts"
[ $# -gt 0 ] || set -- @HOSTS@
failed=
for host; do
    echo "$host"
    # A host that is down must not keep a renewal or a revocation from the others.
    [ -d "$host" ] && (cd "$host" && tar -cf - ./*) | ssh -- "$host" '
        set -e
        dir=$(mktemp -d)
        trap "rm -rf \"$dir\"" EXIT
        tar -xmf - -C "$dir"
        sudo sh "$dir/install.sh"' || failed="$failed $host"
done
if [ -n "$failed" ]; then
    echo "not installed on:$failed" >&2
    exit 1
fi
