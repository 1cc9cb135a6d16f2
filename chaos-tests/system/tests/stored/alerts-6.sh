#!/usr/bin/env bash
# Creates the sample of format 4 of the PostgreSQL schema and of the comps database. It has a logged
# email, a flag and an unsent digest. DATABASE is the URL of an empty database.
#
#   chaos-tests/system/tests/stored/alerts-6.sh PLATBOOK DATABASE chaos-tests/system/tests/stored/alerts-6.tar.gz
set -euo pipefail

platbook=$(realpath "$1")
archive=$(realpath "$3")
node=127.0.0.94:6101
export PLATBOOK_ROUTER=http://127.0.0.94:6110
alerts=127.0.0.94:6120
comps=127.0.0.94:6130

work=$(mktemp -d)
cd "$work"
pids=()
trap 'kill -9 "${pids[@]}" 2>/dev/null || true; rm -rf "$work"' EXIT
call() { curl -fs --retry 60 --retry-delay 1 --retry-all-errors "$@"; }
# Prints a listing, given its number and its further fields.
home() {
    printf '{"ListingKey":"H%d","PostalCode":"98103","LivingArea":%d,"Latitude":47.6%03d,"Longitude":-122.3%03d,%s}\n' \
        "$1" $((2000 + $1)) $(($1 * 7 % 200)) $(($1 * 13 % 200)) "$2"
}

"$platbook" node --id 1 --data node --listen $node --peers 1=$node --router "${PLATBOOK_ROUTER#*//}" &
pids+=($!)
for number in {1..200}; do
    home "$number" '"Status":"Closed","ClosePrice":'$((490000 + number * 7919 % 30000))',"CloseDate":"2024-0'$((1 + number % 9))'-15"'
done | call "$PLATBOOK_ROUTER/v1/listings" --data-binary @-
"$platbook" comps --listen $comps --data . &
pids+=($!)
call $comps/readyz
"$platbook" alerts --listen $alerts --database "$2" --smtp maildir:mail --wait 0 --comps http://$comps &
pids+=($!)
for when in instant weekly; do
    call -X PUT $alerts/v1/users/$when/searches/home \
        -d '{"email":"ada@example.com","zip":"98103","when":"'$when'","events":["new","opportunity"]}'
done
home 0 '"Status":"Active","ListPrice":350000' | call "$PLATBOOK_ROUTER/v1/listings" --data-binary @-
until call $alerts/v1/users/instant/mails | grep -q opportunity; do sleep 1; done
sleep 3
kill "${pids[@]:1}"
wait "${pids[@]:1}"
pg_dump --no-owner --inserts --dbname "$2" | grep -v '^\\' >postgres.sql
tar --owner=0 --group=0 -czf "$archive" comps.redb postgres.sql
