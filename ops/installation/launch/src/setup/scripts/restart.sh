#!/bin/sh
# Restarts processes one at a time, and waits until each is ready. It stops at the first failure.
#
#   restart.sh [--changed] [SERVICE...]
#
# `store` stands for node, router and ingest, and `services` for all others. With --changed, only
# processes whose files deploy.sh has changed are restarted.
set -eu
cd "$(dirname "$0")"
. lib/remote.sh

when=always
if [ "${1:-}" = --changed ]; then
    when=changed
    shift
fi
[ $# -gt 0 ] || set -- store services
for name; do
    case $name in
    store | services) ;;
    *) [ -n "$name" ] && [ -n "$(hosts_of "$name")" ] || fail "no host runs $name" ;;
    esac
done

for service in $(column 1); do
    case $service in node | router | ingest) kind=store ;; *) kind=services ;; esac
    case " $* " in *" $service "* | *" $kind "*) ;; *) continue ;; esac
    if awaits_predecessor "$service" ||
        { $restoring && [ "$service" != node ] && [ "$service" != router ]; }; then
        echo "$service is held back"
        continue
    fi
    for host in $(hosts_of "$service"); do
        if [ "$service" = node ]; then
            # A shard loses its quorum if a second replica is down or still catching up.
            await_nodes
            await_cluster
        fi
        outcome=$(on "$host" restart "$service" "$when")
        # This also waits for a process that an interrupted run has restarted.
        await_ready "$service" "$host"
        [ -z "$outcome" ] || echo "$host  restarted $service"
    done
    [ "$service" != node ] || await_cluster
done
