#!/usr/bin/env bash
# Creates the format 8 sample that `chaos-tests/system/tests/it/retention.rs` opens.
#
#   chaos-tests/system/tests/stored/format-8.sh PLATBOOK chaos-tests/system/tests/stored/format-8.tar.gz
#
# The node flushes the reports of versions that were published after their successors. After a
# restart it logs more of them, one of which follows a delete, and is killed.
set -euo pipefail

platbook=$(realpath "$1")
archive=$(realpath "$2")
node=127.0.0.98:6101
router=127.0.0.98:6110
work=$(mktemp -d)
trap 'kill -9 $(jobs -p) 2>/dev/null || true; rm -rf "$work"' EXIT
cd "$work"

request() { curl -fs --max-time 30 --retry 60 --retry-delay 1 --retry-all-errors "$@"; }
start() {
    "$platbook" node --id 1 --listen $node --data node --peers 1=$node --shards 2 --router $router \
        --memory-max 134217728 --log-segment-bytes 8388608 &
    request "http://$router/readyz"
}
begin=$(($(date +%s) - 7200))
send() { # METHOD ID MINUTE_SENT [MINUTE_MODIFIED PRICE]
    local modified
    modified=$(date -u -d "@$((begin + 60 * ${4:-0}))" +%FT%TZ)
    request -X "$1" -H "Platbook-Sent: $((begin + 60 * $3))000" "http://$router/v1/listings/$2" \
        ${4:+-d "{\"ListingKey\":\"$2\",\"PostalCode\":\"98103\",\"ListPrice\":$5,\"ModificationTimestamp\":\"$modified\"}"}
}

start
for id in A B; do
    send PUT $id 40 40 470000
    send PUT $id 41 10 500000
done
kill $!
wait
start
send PUT A 42 20 490000
send DELETE B 60
send PUT B 61 50 460000
for shard in 1 2; do
    request "http://$router/v1/changes?live=false&mode=history&from=beginning&late=true&shard=$shard"
done | grep '"op":' >history.ndjson
kill -9 $!
wait || true
grep -qx 'format 8' node/identity
test "$(grep -c '"reason":"late"' history.ndjson)" = 4
tar --sparse --sort=name --owner=0 --group=0 --exclude='LOG*' -cf - node history.ndjson |
    gzip -9n >"$archive"
