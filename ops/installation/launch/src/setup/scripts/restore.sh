#!/bin/sh
# Restores the listings and the saved searches while everything else is stopped. An interrupted run
# can be repeated.
#
#   restore.sh [--without-searches]
set -eu
cd "$(dirname "$0")"
. lib/remote.sh

case $* in
'') searches=backup ;;
--without-searches) searches=none ;;
*) fail "usage: restore.sh [--without-searches]" ;;
esac
$restoring || fail "the description has no [restore]; see docs/recovery.md"
[ -e state/formed ] || fail "the new cluster has not formed; run deploy.sh first"

# The saved searches come first, because they are small and a problem with them shows at once.
restore_searches
on "$(first_host_of backup)" run restore restore
touch state/restored
echo "Restored. To start the feed and the services, remove [restore], and set up and deploy again."
