#!/usr/bin/env bash
# Creates the format 5 sample that `chaos-tests/system/tests/it/retention.rs` opens.
#
#   chaos-tests/system/tests/stored/format-5.sh PLATBOOK chaos-tests/system/tests/stored/format-5.tar.gz
#
# The node flushes a retention clock, a write key and unconfirmed decisions at a restart. It then
# logs a reordered write, a republished listing and a repair, and is killed, so opening the sample
# both reads the new values and replays the new log entries.
set -euo pipefail

platbook=$(realpath "$1")
archive=$(realpath "$2")
node=127.0.0.95:6101
router=127.0.0.95:6110

work=$(mktemp -d)
cd "$work"
pids=()
trap 'kill -9 "${pids[@]}" 2>/dev/null || true; rm -rf "$work"' EXIT
request() { curl -fs --max-time 30 --retry 60 --retry-delay 1 --retry-all-errors "$@"; }

start_node() {
    "$platbook" node --id 1 --listen $node --data node --peers 1=$node --shards 1 \
        --memory-max 134217728 --log-segment-bytes 8388608 --log-retention-hours 0 &
    pids+=($!)
}
start_node
"$platbook" router --listen $router --nodes $node &
pids+=($!)
request "http://$router/readyz"

listing() { echo "{\"ListingKey\":\"$1\",\"PostalCode\":\"$2\",\"ListPrice\":1}"; }
load() { request -H 'Platbook-Resend: promised' --data-binary @- "http://$router/v1/listings"; }
request -X PUT -H 'If-None-Match: *' "http://$router/v1/listings/A" -d "$(listing A 98103)"
# A reload makes the router send digests first, so that the next decisions are unconfirmed.
for _ in $(seq 700); do listing B 98103; done | load
(listing B 98115 && listing C 98103) | load
kill "${pids[0]}"
wait "${pids[0]}"
unset 'pids[0]'
start_node
request -X PUT -H "Platbook-Sent: $(($(date +%s) + 20))000" "http://$router/v1/listings/C" \
    -d "$(listing C 98103)"
request -X DELETE "http://$router/v1/listings/C"
"$platbook" cluster republish A --router "http://$router"
"$platbook" cluster repair-clock --router "http://$router"
request "http://$router/v1/changes?live=false&mode=history&from=beginning" |
    grep '"op":' >history.ndjson

kill -9 "${pids[@]}"
wait || true
pids=()
grep -qx 'format 5' node/identity
tar --sparse --sort=name --owner=0 --group=0 --exclude='LOG*' -cf - node history.ndjson |
    gzip -9n >"$archive"
