#!/usr/bin/env bash
# Creates the format 7 sample that `chaos-tests/system/tests/it/retention.rs` opens.
#
#   chaos-tests/system/tests/stored/format-7.sh PLATBOOK chaos-tests/system/tests/stored/format-7.tar.gz
#
# The node flushes a late report, and a register that withholds a repeat. After a restart it logs the
# late version that releases the repeat, a move and a delete, and is killed. With two shards, the
# log has the dated form of every operation. Both parts also have sketches, suspects and a checkpoint.
# Every shard has a ledger. The cluster begins with an empty restore, whose source is recorded, and
# each part ends with a fence far in the future and its reset.
set -euo pipefail

platbook=$(realpath "$1")
archive=$(realpath "$2")
node=127.0.0.97:6101
router=127.0.0.97:6110
work=$(mktemp -d)
trap 'kill -9 $(jobs -p) 2>/dev/null || true; rm -rf "$work"' EXIT
cd "$work"

request() { curl -fs --max-time 30 --retry 60 --retry-delay 1 --retry-all-errors "$@"; }
start() {
    "$platbook" node --id 1 --listen $node --data node --peers 1=$node --shards 2 --router $router \
        --memory-max 134217728 --log-segment-bytes 8388608 &
    request "http://$router/readyz"
}
begin=$(($(date +%s) - 3600))
send() { # METHOD SECOND [ZIP PRICE]
    for id in A B C D; do
        request -X "$1" -H "Platbook-Sent: $((begin + $2))000" "http://$router/v1/listings/$id" \
            ${3:+-d "{\"ListingKey\":\"$id\",\"PostalCode\":\"$3\",\"ListPrice\":$4}"}
    done
}
vet() { # ID VERSIONS: a listing, a fragment that would lift its opt-out, and another MLS's home
    local home='"StandardStatus":"Active","InternetAddressDisplayYN":false,"OriginatingSystemName"' second=0
    for fields in "$home:\"metro\"" '"ListPrice":480000' "$home:\"coast\""; do
        request -H "Platbook-Sent: $((begin + ++second))000" "http://$router/v1/listings" \
            -d "{\"ListingKey\":\"$1\",\"PostalCode\":\"98103\",$fields}"
    done
    request -X PUT "http://$router/v1/checkpoints/sample" --json "{$2\"value\":\"$1\"}"
}
fence() { # ID: fences its revision 2^58 in ZIP 98103, which only one of the shards owns
    for shard in 1 2; do
        printf "\\x01\\x0$shard\\xfb\\x88\\x13\\x01\\x05\\x0098103\\x01$1\\xfd\\0\\0\\0\\0\\0\\0\\0\\x04" >repair
        request -H 'Platbook-Protocol: 7' --data-binary @repair "http://$node/rpc/repair" >/dev/null
    done
    "$platbook" cluster repair-clock --router "http://$router"
}

start
request -X POST "http://$router/v1/restore/begin"
request -H 'Platbook-Restore-Source: sample' --json '{"listings":[],"quarantine":[]}' \
    "http://$router/v1/restore/batch"
request -X POST "http://$router/v1/restore/finish"
vet E '"version":"1",'
send PUT 2 98103 500000
send PUT 1 98103 510000
send PUT 4 98103 500000
fence G
kill $!
wait
start
vet F '"expected":"1","version":"2",'
send PUT 3 98103 480000
send PUT 5 98115 500000
send DELETE 6
fence H
for shard in 1 2; do
    request "http://$router/v1/changes?live=false&mode=history&from=beginning&late=true&shard=$shard"
done | grep '"op":' >history.ndjson
kill -9 $!
wait || true
grep -qx 'format 7' node/identity
tar --sparse --sort=name --owner=0 --group=0 --exclude='LOG*' -cf - node history.ndjson |
    gzip -9n >"$archive"
