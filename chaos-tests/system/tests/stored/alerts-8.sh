#!/usr/bin/env bash
# Creates the samples of format 7 of the alerts file, format 6 of its PostgreSQL schema and format 4 of
# its backup. Each has a note on a deleted listing of a relisted home, a search with a strategy and a
# roster. The databases also have a sent email, a draft and a match that is held behind it. DATABASE
# is the URL of an empty database.
#
#   chaos-tests/system/tests/stored/alerts-8.sh PLATBOOK DATABASE chaos-tests/system/tests/stored/alerts-8.tar.gz
set -euo pipefail

platbook=$(realpath "$1")
archive=$(realpath "$3")
host=127.0.0.94
node=$host:6101
ports=(6120 6121)
export PLATBOOK_ROUTER=http://$host:6110 PLATBOOK_COMPS=http://$host:6130

work=$(mktemp -d)
cd "$work"
pids=()
trap 'kill -9 "${pids[@]}" 2>/dev/null || true; rm -rf "$work"' EXIT
call() { curl -fs --retry 60 --retry-delay 1 --retry-all-errors "$@"; }
start() {
    "$platbook" "$@" &
    pids+=($!)
}
save() { for port in "${ports[@]}"; do call -X PUT "$host:$port/v1/$1" -d "$2"; done; }
await() { for port in "${ports[@]}"; do until call "$host:$port/$1" | grep "$2"; do sleep 1; done; done; }
put() {
    call -X PUT "$PLATBOOK_ROUTER/v1/listings/$1" -d '{"PostalCode":"98103","ListPrice":'"$2"',
        "StandardStatus":"Active","StreetNumber":"12","StreetName":"'"$3"'","LivingArea":900}'
}

start node --id 1 --data node --listen $node --peers 1=$node --shards 1 --router "${PLATBOOK_ROUTER#*//}"
start comps --data comps --listen "${PLATBOOK_COMPS#*//}"
start alerts --listen $host:6120 --smtp maildir:mail --wait 0 --data .
start alerts --listen $host:6121 --smtp maildir:mail --wait 0 --database "$2"
save users/ada/searches/home '{"email":"ada@example.com","zip":"98103"}'
save users/ada/searches/budget '{"email":"ada@example.com","zip":"10001",
    "strategy":"plan=home&down=20&mortgage=6&insurance=1200&max_payment=3000"}'
save roster "$(call $host:6120/v1/roster | sed 's/"version"/"replaces"/; s/"text":""/"text":"{}"/')"
put A 350000 Main
save users/ada/entries/notes/A '{"text":"Roof"}'
await v1/users/ada/mails '"shown"'
# Without this directory, the maildir cannot be written, and emails stay queued.
rmdir mail/tmp
put B 340000 Main
await v1/users/ada/entries/notes '"listings"'
await metrics '^platbook_alerts_delayed_total [1-9]'
call -X DELETE "$PLATBOOK_ROUTER/v1/listings/A"
put C 300000 Elm
await metrics '^platbook_alerts_evaluated_total 4'
held='SELECT count(*) FROM platbook_alerts.inboxes WHERE length(older) > 0'
until [ "$(psql -XAtc "$held" "$2")" = 1 ]; do sleep 1; done
"$platbook" alerts backup --alerts http://$host:6120 --to alerts.ndjson
kill "${pids[@]:1}"
wait "${pids[@]:1}"
pg_dump --no-owner --inserts --dbname "$2" | grep -v '^\\' >postgres.sql
tar --owner=0 --group=0 -czf "$archive" alerts.redb alerts.ndjson postgres.sql
