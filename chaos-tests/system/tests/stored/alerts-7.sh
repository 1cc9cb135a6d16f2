#!/usr/bin/env bash
# Creates the samples of format 6 of the alerts file and format 5 of its PostgreSQL schema. Each has
# a draft, a match that waits for the end of quiet hours and an unsent digest. DATABASE is the URL of
# an empty database.
#
#   chaos-tests/system/tests/stored/alerts-7.sh PLATBOOK DATABASE chaos-tests/system/tests/stored/alerts-7.tar.gz
set -euo pipefail

platbook=$(realpath "$1")
archive=$(realpath "$3")
host=127.0.0.94
node=$host:6101
export PLATBOOK_ROUTER=http://$host:6110

work=$(mktemp -d)
cd "$work"
pids=()
trap 'kill -9 "${pids[@]}" 2>/dev/null || true; rm -rf "$work"' EXIT
call() { curl -fs --retry 60 --retry-delay 1 --retry-all-errors "$@"; }
# Starts the service with a maildir that cannot be written, so that its emails stay queued.
alerts() {
    "$platbook" alerts --listen "$host:$1" --smtp "maildir:mail$1" --wait 0 "${@:2}" &
    pids+=($!)
    call "$host:$1/readyz"
    rmdir "mail$1/tmp"
}

"$platbook" node --id 1 --data node --listen $node --peers 1=$node --shards 1 --router "${PLATBOOK_ROUTER#*//}" &
pids+=($!)
alerts 6120 --data .
alerts 6121 --database "$2"
alerts 6122 --database "$2"
hour=$(date -u +%-H)
for port in 6120 6121; do
    save() { call -X PUT "$host:$port/v1/users/$1/searches/home" -d '{"email":"ada@example.com","zip":"98103",'"$2"'}'; }
    save instant '"when":"instant"'
    save quiet '"quiet":"'$(((hour + 23) % 24))-$(((hour + 3) % 24))'"'
    save daily '"when":"daily","hour":'$(((hour + 12) % 24))
done
call -X PUT "$PLATBOOK_ROUTER/v1/listings/A" -d '{"PostalCode":"98103","City":"Seattle","StateOrProvince":"WA",
    "ListPrice":350000,"StandardStatus":"Active","StreetNumber":"12","StreetName":"Main","LivingArea":900}'
for port in 6120 6121; do
    until call $host:$port/metrics | grep '^platbook_alerts_outbox 1'; do sleep 1; done
done
until [ "$(psql -XAtc 'SELECT count(owner) FROM platbook_alerts.positions' "$2")" = 1 ]; do sleep 1; done
kill "${pids[@]:1}"
wait "${pids[@]:1}"
pg_dump --no-owner --inserts --dbname "$2" | grep -v '^\\' >postgres.sql
tar --owner=0 --group=0 -czf "$archive" alerts.redb postgres.sql
