#!/usr/bin/env bash
# Creates the samples of the alerts file and PostgreSQL schema that PLATBOOK writes, by upgrading and
# migrating the sample of format 2. DATABASE is the URL of an empty database.
#
#   chaos-tests/system/tests/stored/alerts-upgraded.sh PLATBOOK DATABASE chaos-tests/system/tests/stored/alerts-FORMAT.tar.gz
set -euo pipefail

platbook=$(realpath "$1")
archive=$(realpath "$3")
previous=$(realpath "$(dirname "$0")/alerts-2.tar.gz")

work=$(mktemp -d)
cd "$work"
trap 'rm -rf "$work"' EXIT
tar -xzf "$previous" alerts.redb link.json
"$platbook" alerts migrate --data . --database "$2"
# Without psql's meta-commands and COPY, any client can load the dump.
pg_dump --no-owner --inserts --dbname "$2" | grep -v '^\\' >postgres.sql
tar --owner=0 --group=0 -czf "$archive" alerts.redb link.json postgres.sql
