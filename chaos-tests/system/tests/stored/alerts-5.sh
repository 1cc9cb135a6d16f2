#!/usr/bin/env bash
# Creates the sample of alerts format 5, with its backup and its PostgreSQL schema, which are both in
# format 3. DATABASE is the URL of an empty database.
#
#   chaos-tests/system/tests/stored/alerts-5.sh PLATBOOK DATABASE chaos-tests/system/tests/stored/alerts-5.tar.gz
set -euo pipefail

platbook=$(realpath "$1")
archive=$(realpath "$3")
node=127.0.0.94:6101
router=127.0.0.94:6110
alerts=127.0.0.94:6120

work=$(mktemp -d)
cd "$work"
pids=()
trap 'kill -9 "${pids[@]}" 2>/dev/null || true; rm -rf "$work"' EXIT
put() { curl -fs --retry 60 --retry-delay 1 --retry-all-errors -X PUT "$alerts/v1/users/ada/$1" -d "$2"; }

"$platbook" node --id 1 --data node --listen $node --peers 1=$node --router $router &
pids+=($!)
"$platbook" alerts --router http://$router --listen $alerts --data . &
pids+=($!)
put favourites/A ''
put searches/home '{"email":"ada@example.com","favourites":true,"keywords":["porch"]}'
put entries/dismissals/A '{"text":"Noisy","price":2500}'
"$platbook" alerts backup --alerts http://$alerts --to backup.ndjson
kill "${pids[1]}"
wait "${pids[1]}"
"$platbook" alerts migrate --data . --database "$2"
pg_dump --no-owner --inserts --dbname "$2" | grep -v '^\\' >postgres.sql
tar --owner=0 --group=0 -czf "$archive" alerts.redb backup.ndjson postgres.sql
