#!/usr/bin/env bash
# Creates the format 4 sample that `chaos-tests/system/tests/it/retention.rs` opens.
#
#   chaos-tests/system/tests/stored/format-4.sh PLATBOOK chaos-tests/system/tests/stored/format-4.tar.gz
#
# The node stores three listings, restarts to flush their metadata keys, deletes one and is killed,
# so opening the sample both reads the new keys and replays the new log entries.
set -euo pipefail

platbook=$(realpath "$1")
archive=$(realpath "$2")
node=127.0.0.94:6101
router=127.0.0.94:6110

work=$(mktemp -d)
cd "$work"
pids=()
trap 'kill -9 "${pids[@]}" 2>/dev/null || true; rm -rf "$work"' EXIT
request() { curl -fs --max-time 30 --retry 60 --retry-delay 1 --retry-all-errors "$@"; }

start_node() {
    "$platbook" node --id 1 --listen $node --data node --peers 1=$node --shards 1 \
        --memory-max 134217728 --log-segment-bytes 8388608 --log-retention-hours 0 \
        --compaction universal &
    pids+=($!)
}
start_node
"$platbook" router --listen $router --nodes $node &
pids+=($!)
request "http://$router/readyz"

for id in A B C; do
    request -X PUT "http://$router/v1/listings/$id" \
        -d "{\"ListingKey\":\"$id\",\"PostalCode\":\"98103\",\"ListPrice\":1}"
done
sleep 6 # A leader completes the row migration within 5 seconds.
kill "${pids[0]}"
wait "${pids[0]}"
unset 'pids[0]'
start_node
request -X DELETE "http://$router/v1/listings/B"
request "http://$router/v1/changes?live=false&mode=history&from=beginning" |
    grep '"op":' >history.ndjson

kill -9 "${pids[@]}"
wait || true
pids=()
grep -qx 'format 4' node/identity
tar --sparse --sort=name --owner=0 --group=0 --exclude='LOG*' -cf - node history.ndjson |
    gzip -9n >"$archive"
