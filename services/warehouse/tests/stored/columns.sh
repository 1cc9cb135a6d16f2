#!/usr/bin/env bash
# Creates a sample of the tables for `statistics/mod.rs` and `src/derive/tests.rs`.
#
#   columns.sh PLATBOOK_WAREHOUSE {columns,derivation}-LEVEL.tar.gz [SLOT]
#
# With SLOT, a second range starts there.
set -euo pipefail

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
home() { echo "{\"ListingKey\":\"$1\",\"PostalCode\":\"97024\",\"StandardStatus\":\"$2\",$3}"; }
{
    home sale Active '"ListPrice":500000'
    home rent Active '"ListPrice":2400,"PropertyType":"Residential Lease"'
    home hidden Active '"ListPrice":900000,"InternetEntireListingDisplayYn":false'
    home sold Closed '"SoldPrice":200000,"SoldDate":"2009-06-15"'
} >"$work/listings.ndjson"
"$1" import "$work/listings.ndjson" --as-of 2026-12-01 --at "$work/warehouse"
if [ $# -gt 2 ]; then
    printf '{"domainMetadata":{"domain":"platbook.range-%d","configuration":"{}","removed":false}}\n' "$3" \
        >"$work/warehouse/listing_changes/_delta_log/00000000000000000003.json"
fi
"$1" compact --at "$work/warehouse"
tar -czf "$2" --sort=name --owner=0 --group=0 -C "$work" ./warehouse
