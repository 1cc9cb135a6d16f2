#!/usr/bin/env bash
# Creates the format 3 sample that `chaos-tests/system/tests/it/retention.rs` opens.
#
#   chaos-tests/system/tests/stored/format-3.sh PLATBOOK chaos-tests/system/tests/stored/format-3.tar.gz
#
# The node deletes one of three listings, sweeps two days later and is killed before it flushes, so
# opening the sample replays sweeps that carry their marker retention.
set -euo pipefail

platbook=$(realpath "$1")
archive=$(realpath "$2")
node=127.0.0.93:6101
router=127.0.0.93:6110
faketime=(/usr/lib/*/faketime/libfaketimeMT.so.1)

work=$(mktemp -d)
cd "$work"
pids=()
trap 'kill -9 "${pids[@]}" 2>/dev/null || true; rm -rf "$work"' EXIT
request() { curl -fs --max-time 30 --retry 60 --retry-delay 1 --retry-all-errors "$@"; }

echo +0 >clock
LD_PRELOAD=${faketime[0]} FAKETIME_TIMESTAMP_FILE=$work/clock FAKETIME_CACHE_DURATION=1 \
    FAKETIME_DONT_FAKE_MONOTONIC=1 NO_FAKE_STAT=1 \
    "$platbook" node --id 1 --listen $node --data node --peers 1=$node --shards 1 \
    --memory-max 134217728 --log-segment-bytes 8388608 --log-retention-hours 0 &
pids+=($!)
"$platbook" router --listen $router --nodes $node &
pids+=($!)
request "http://$router/readyz"

for id in A B C; do
    request -X PUT "http://$router/v1/listings/$id" \
        -d "{\"ListingKey\":\"$id\",\"PostalCode\":\"98103\",\"ListPrice\":1}"
done
request -X DELETE "http://$router/v1/listings/B"
echo +2d >clock.new
mv clock.new clock
sleep 15 # A leader sweeps every 5 seconds.
request "http://$router/v1/changes?live=false&mode=history&from=beginning" |
    grep '"op":' >history.ndjson

kill -9 "${pids[@]}"
wait || true
pids=()
grep -qx 'format 3' node/identity
tar --sparse --sort=name --owner=0 --group=0 --exclude='LOG*' -cf - node history.ndjson |
    gzip -9n >"$archive"
