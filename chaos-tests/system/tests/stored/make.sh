#!/usr/bin/env bash
# Creates the sample that `chaos-tests/system/tests/it/stored.rs` opens, using the released binary.
#
#   chaos-tests/system/tests/stored/make.sh "$(ops/setup/released.sh 21cce93)" chaos-tests/system/tests/stored/format-1.tar.gz
#
# The archive has the data directories of three nodes and a queue, and that release's responses in
# `expected/`. Node 3 is killed; the others stop cleanly. The addresses are fixed because the
# cluster map stores them.
set -euo pipefail

platbook=$(realpath "$1")
archive=$(realpath "$2")
host=127.0.0.87
router=http://$host:6110
feed=$host:6111
queue=http://$feed/000000000000/listings
peers="1=$host:6101,2=$host:6102,3=$host:6103"

work=$(mktemp -d)
cd "$work"
mkdir -p data/expected logs
pids=()
trap 'kill -9 "${pids[@]}" 2>/dev/null || true; rm -rf "$work"' EXIT

start() { # NAME ARGS...
    "$platbook" "${@:2}" >"logs/$1" 2>&1 &
    pids+=($!)
}
until_ready() {
    for _ in $(seq 600); do
        curl -fs "http://$1/readyz" >/dev/null && return
        sleep 0.1
    done
    echo "$1 is not ready: $(tail -3 logs/*)" >&2
    exit 1
}
changes() { curl -fs "$router/v1/changes?live=false&$1"; }

for node in 1 2 3; do
    start "node$node" node --id $node --listen $host:610$node --data data/node$node --peers "$peers" \
        --shards 4 --memory-max 268435456 --log-segment-bytes 8388608 --log-retention-hours 0
done
start router router --listen $host:6110 --nodes "$host:6101,$host:6102,$host:6103"
start feed feed serve --listen "$feed" --data data/feed
for at in $host:6101 $host:6102 $host:6103 $host:6110 "$feed"; do until_ready "$at"; done

echo "listings: enough for a dictionary, and short once compressed"
remarks=$(printf 'Bright corner unit close to parks, schools and the market. %.0s' $(seq 260))
for at in $(seq 1 1100); do
    printf '{"ListingKey":"S%d","PostalCode":"981%02d","ListPrice":%d,"StandardStatus":"Active",' \
        "$at" $((at % 20)) $((400000 + at))
    printf '"ModificationTimestamp":"2026-12-01T10:%02d:00Z","PublicRemarks":"%s"}\n' \
        $((at % 60)) "$remarks"
done >listings.ndjson
"$platbook" load --router "$router" listings.ndjson >logs/load
for _ in $(seq 300); do
    dictionary=$(curl -fs "$router/v1/cluster" | grep -o '"dictionary":[0-9]*')
    [ "$dictionary" != '"dictionary":0' ] && break
    sleep 0.1
done
[ "$dictionary" != '"dictionary":0' ] || { echo "no dictionary after 30 s" >&2; exit 1; }

echo "values that the released commit did not understand, a move, a delete, a suspect, bad messages"
put() { curl -fs -X PUT "$router/v1/listings/$1" -d "$2" >/dev/null; }
put N1 '{"ListingKey":"N1","PostalCode":98103,"ListPrice":"$450,000","StandardStatus":"Active"}'
put N2 '{"ListingKey":"N2","PostalCode":"98103 - 1234","ListPrice":500000,"StandardStatus":"ActiveUnderContract"}'
put M1 '{"ListingKey":"M1","PostalCode":"98101","ListPrice":1}'
put M1 '{"ListingKey":"M1","PostalCode":"98115","ListPrice":2}'
put D1 '{"ListingKey":"D1","PostalCode":"98101","ListPrice":1}'
curl -fs -X DELETE "$router/v1/listings/D1" >/dev/null
now=$(date +%s)000
curl -fs -X DELETE -H "Platbook-Sent: $((now - 1000))" "$router/v1/listings/P1" >/dev/null
curl -fs -X PUT -H "Platbook-Sent: $now" "$router/v1/listings/P1" \
    -d '{"ListingKey":"P1","PostalCode":"98101","ModificationTimestamp":"2020-01-01T00:00:00Z"}' >/dev/null
curl -fs "$router/v1/quarantine" -H 'Content-Type: application/x-ndjson' --data-binary \
    '{"message_id":"Q1","code":"bad_json","detail":"not JSON","body":"{\"a\"","attributes":{"k":"v"},"sent":1}
' >/dev/null

echo "a group with a position, a token, and changes behind both"
curl -fs "$router/v1/groups/alerts" -d '{"from":"beginning","lease_hours":8760}' >/dev/null
curl -fs "$router/v1/groups/alerts/changes?member=one&live=false&body=false" >share
token=$(tail -1 share | sed 's/.*"token":"\([^"]*\)".*/\1/')
curl -fs "$router/v1/groups/alerts/ack" -d "{\"token\":\"$token\"}" >/dev/null
curl -fs -X DELETE "$router/v1/groups/alerts/members/one" >/dev/null
changes from=now | sed -n 's/.*"token":"\([^"]*\)".*/\1/p' | tail -1 >data/expected/token
put S1 '{"ListingKey":"S1","PostalCode":"98104","ListPrice":399999,"StandardStatus":"Closed"}'
curl -fs -X DELETE "$router/v1/listings/S2" >/dev/null
put L1 '{"ListingKey":"L1","PostalCode":"98199","ListPrice":7}'

echo "messages that nobody has taken yet"
echo '{"ListingKey":"F1","PostalCode":"98102","ListPrice":11}' >feed.ndjson
"$platbook" feed send --queue-url "$queue" --no-sign-request feed.ndjson >logs/send 2>&1

answers() { grep '"op":' | LC_ALL=C sort; }
changes from=beginning | answers >data/expected/state.ndjson
changes "from=$(cat data/expected/token)" | answers >data/expected/later.ndjson
curl -fs "$router/v1/quarantine" >data/expected/quarantine.ndjson
curl -fs "$router/v1/suspects" >data/expected/suspects.ndjson
curl -fs "$router/v1/groups/alerts" >data/expected/group.json
curl -fs "$router/v1/cluster" >data/expected/cluster.json
wc -l data/expected/*

kill -9 "${pids[2]}"
kill -TERM "${pids[0]}" "${pids[1]}" "${pids[3]}" "${pids[4]}"
wait "${pids[0]}" "${pids[1]}" "${pids[3]}" "${pids[4]}" || true
tar -C data --sparse --sort=name --owner=0 --group=0 -cf - . | gzip -9n >"$archive.new"
mv "$archive.new" "$archive"
ls -l "$archive"
