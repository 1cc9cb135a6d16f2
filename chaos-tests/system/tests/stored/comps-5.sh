#!/usr/bin/env bash
# Creates the sample of format 5 of the comps database. It has 200 sales and a flag.
#
#   chaos-tests/system/tests/stored/comps-5.sh PLATBOOK chaos-tests/system/tests/stored/comps-5.tar.gz
set -euo pipefail

platbook=$(realpath "$1")
archive=$(realpath "$2")
node=127.0.0.95:6101
export PLATBOOK_ROUTER=http://127.0.0.95:6110
comps=127.0.0.95:6130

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
home 0 '"Status":"Active","ListPrice":350000' | call "$PLATBOOK_ROUTER/v1/listings" --data-binary @-
until call "$comps/v1/opportunities?format=brief" | grep -q H0; do sleep 1; done
kill "${pids[1]}"
wait "${pids[1]}"
# RocksDB's diagnostic log describes the machine.
tar --owner=0 --group=0 --exclude 'LOG*' -czf "$archive" comps.redb comps.rocksdb
