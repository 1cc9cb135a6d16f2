#!/usr/bin/env bash
# Creates the sample of alerts format 2 that `services/alerts/src/embedded/stored.rs` opens.
#
#   chaos-tests/system/tests/stored/alerts-2.sh PLATBOOK chaos-tests/system/tests/stored/alerts-2.tar.gz
#
# The sample has a database with a queued price cut, its backup and an unused sign-in link.
set -euo pipefail

platbook=$(realpath "$1")
archive=$(realpath "$2")
node=127.0.0.94:6101
router=127.0.0.94:6110
alerts=127.0.0.94:6120

work=$(mktemp -d)
cd "$work"
pids=()
trap 'kill -9 "${pids[@]}" 2>/dev/null || true; rm -rf "$work"' EXIT
request() { curl -fs --max-time 30 --retry 60 --retry-delay 1 --retry-all-errors "$@"; }
put() {
    request -X PUT "$router/v1/listings/A" \
        -d '{"PostalCode":"98030","City":"Kent","Beds":2,"PoolYN":"Y","Price":"'"$1"'/mo"}'
}

"$platbook" node --id 1 --data node --listen $node --peers 1=$node --router $router &
pids+=($!)
put 2500
"$platbook" alerts --router http://$router --listen $alerts --data . --wait 3600 &
pids+=($!)
until [[ $(request $alerts/metrics) == *"baseline_complete 1"* ]]; do sleep 1; done
email='"email":"ada@example.com"'
request -X PUT $alerts/v1/users/ada/searches/home -d "{$email"',"city":"Kent","feature":"pool"}'
request -X PUT $alerts/v1/users/ada/account -d "{$email}"
request -X PUT $alerts/v1/users/ada/favourites/A
request $alerts/v1/sign-in-links -o link.json \
    -d "{$email"',"url":"https://example.com/{token}","send":false}'
put 2400
sleep 5
"$platbook" alerts backup --alerts http://$alerts --to backup.ndjson
kill "${pids[1]}"
wait "${pids[1]}"
tar --owner=0 --group=0 -czf "$archive" alerts.redb backup.ndjson link.json
