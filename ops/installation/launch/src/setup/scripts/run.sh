#!/bin/sh
# Runs a command of a service on its first host, with the service's user, files and credentials.
#
#   run.sh SERVICE [ARGUMENT...]
set -eu
cd "$(dirname "$0")"
. lib/remote.sh

[ $# -gt 1 ] && [ -n "$1" ] || fail "usage: run.sh SERVICE ARGUMENT..., as in run.sh backup verify"
service=$1
# Queries need only the tables, so they also work without a SQL server.
[ "$service" != sql ] || [ -n "$(hosts_of sql)" ] || service=warehouse
host=$(first_host_of "$service")
[ -n "$host" ] || fail "no host runs $service"
on "$host" run "$service" "$@"
# The backup has its own user, host and credentials.
if [ "$1 $2" = "warehouse forget" ] && [ -n "$(hosts_of backup)" ]; then
    [ $# -eq 3 ] && [ "${3#-}" = "$3" ] ||
        fail "the backup is unchanged; give only the ID, or also use run.sh backup forget ID"
    on "$(first_host_of backup)" run backup backup forget "$3"
fi
