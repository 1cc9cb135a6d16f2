#!/bin/sh
# Copies each host's files to it over SSH and runs its install.sh with sudo.
#
#   deploy.sh [HOST...]
set -eu
cd "$(dirname "$0")"
. lib/remote.sh

waiting=
for service in $(column 1); do
    if awaits_predecessor "$service"; then waiting="$waiting $service"; fi
done

install_on() (
    failed=
    for host; do
        echo "$host"
        # A host that is down must not keep a renewal or a revocation from the others.
        [ -d "hosts/$host" ] && (cd "hosts/$host" && tar -cf - ./*) | ssh -- "$host" '
            set -e
            dir=$(mktemp -d)
            trap "rm -rf \"$dir\"" EXIT
            tar -xmf - -C "$dir"
            sudo sh "$dir/install.sh"'"$waiting" || { failed="$failed $host" && continue; }
        [ ! -e "hosts/$host/takeover.sh" ] || rm -f state/takeover.sh "hosts/$host/takeover.sh"
    done
    [ -z "$failed" ] || fail "not installed on:$failed"
)

# Replaces the settings with which empty nodes form a cluster by those with which they only join.
forbid_forming() {
    for file in hosts/*/node/member.toml; do
        [ ! -e "$file" ] || mv "$file" "$(dirname "$file")/platbook.toml"
    done
}

# An earlier run may have been interrupted after it saw the cluster.
[ ! -e state/formed ] || forbid_forming
is_forming=false
[ ! -e "hosts/$(first_host_of node)/node/member.toml" ] || is_forming=true

if $restoring && $is_forming; then
    # One ingester that still runs would drain the queue into the empty cluster, so every host must
    # respond before any node starts. Routers that knew the old cluster need a restart too.
    for host in $hosts; do
        on "$host" stop-all
    done
fi

if [ $# -gt 0 ]; then
    install_on "$@"
    ! $is_forming || echo "Once every host is installed, run this script without arguments."
    exit 0
fi
install_on $hosts
if $is_forming; then
    await_cluster || fail "the cluster has not formed; remove the cause and run this script again"
    touch state/formed
    sync state state/formed
    forbid_forming
    install_on $(hosts_of node) >/dev/null
    echo "The cluster has formed."
fi
