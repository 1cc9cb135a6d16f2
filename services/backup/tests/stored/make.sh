#!/usr/bin/env bash
# Creates a sample backup in the format of the given program.
#
#   services/backup/tests/stored/make.sh PLATBOOK services/backup/tests/stored/format-N
set -euo pipefail

platbook=$1
node=127.0.0.94:6101
export PLATBOOK_ROUTER=http://127.0.0.94:6110
data=$(mktemp -d)
"$platbook" node --id 1 --listen $node --peers 1=$node --shards 2 --data "$data" &
pids=($!)
"$platbook" router --listen "${PLATBOOK_ROUTER#http://}" --nodes $node --ordering sequenced &
pids+=($!)
trap 'kill -9 "${pids[@]}"; rm -rf "$data"' EXIT
post() { curl -fs --retry 30 --retry-delay 1 --retry-all-errors "$PLATBOOK_ROUTER/v1/$1" -d "$2"; }

for id in A B; do
    listing='{"ListingKey":"'$id'","PostalCode":"98103","ListPrice":5}'
    post listings '{"op":"upsert","sequence":5,"listing":'"$listing}"
done
"$platbook" backup --to "$2" --until-now
for id in B C; do
    post listings '{"op":"delete","sequence":7,"id":"'$id'"}'
done
post quarantine '{"message_id":"m","code":"bad_json","detail":"truncated","body":"{","sent":1}'
"$platbook" backup --to "$2" --until-now
rm -r "$2/writers"
