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
