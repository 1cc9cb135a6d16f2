#!/usr/bin/env bash
# Creates the format 6 sample that `chaos-tests/system/tests/it/retention.rs` opens.
#
#   chaos-tests/system/tests/stored/format-6.sh PLATBOOK chaos-tests/system/tests/stored/format-6.tar.gz
#
# The node flushes an era, and a delete that it stamped an hour ahead. After a restart it logs a second
# era, a keyed write, a reordered write, the repair of that time and the declaration of a rewind, and is
# killed, so opening the sample both reads the new value and replays the new log entries.
set -euo pipefail

platbook=$(realpath "$1")
archive=$(realpath "$2")
node=127.0.0.96:6101
router=127.0.0.96:6110

work=$(mktemp -d)
cd "$work"
pids=()
trap 'kill -9 "${pids[@]}" 2>/dev/null || true; rm -rf "$work"' EXIT
request() { curl -fs --max-time 30 --retry 60 --retry-delay 1 --retry-all-errors "$@"; }

# The arguments are environment variables.
start() {
    env "$@" "$platbook" node --id 1 --listen $node --data node --peers 1=$node --shards 1 \
        --memory-max 134217728 --log-segment-bytes 8388608 --log-retention-hours 0 &
    pids=($!)
    env "$@" "$platbook" router --listen $router --nodes $node &
    pids+=($!)
    request "http://$router/readyz"
}
stop() {
    kill "${pids[@]}"
    wait "${pids[@]}"
}
start

listing() { echo "{\"ListingKey\":\"$1\",\"PostalCode\":\"$2\",\"ListPrice\":1}"; }
request -X PUT -H 'If-None-Match: *' "http://$router/v1/listings/A" -d "$(listing A 98103)"
stop
start LD_PRELOAD="$(echo /usr/lib/*/faketime/libfaketimeMT.so.1)" FAKETIME=+1h FAKETIME_DONT_FAKE_MONOTONIC=1
request -X DELETE "http://$router/v1/listings/D"
stop
start
"$platbook" cluster repair-clock --router "http://$router"
request -X PUT -H 'If-None-Match: *' "http://$router/v1/listings/B" -d "$(listing B 98115)"
request -X PUT -H "Platbook-Sent: $(($(date +%s) + 20))000" "http://$router/v1/listings/C" \
    -d "$(listing C 98103)"
request -X DELETE "http://$router/v1/listings/C"
"$platbook" cluster declare-rewind --router "http://$router"
request "http://$router/v1/changes?live=false&mode=history&from=beginning" |
    grep '"op":' >history.ndjson
request "http://$router/v1/suspects" | grep '"D"'

kill -9 "${pids[@]}"
wait || true
pids=()
grep -qx 'format 6' node/identity
tar --sparse --sort=name --owner=0 --group=0 --exclude='LOG*' -cf - node history.ndjson |
    gzip -9n >"$archive"
