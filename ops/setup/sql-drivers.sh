#!/usr/bin/env bash
# Installs the JDBC driver and node-postgres for the tests of `sql serve` if they are missing, and
# prints the directory of the Node modules.
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
version=8.23.1
place=${PLATBOOK_CACHE:-$HOME/.cache/platbook}/node-postgres-$version

packages=(libpostgresql-jdbc-java)
command -v javac >/dev/null || packages+=(default-jdk-headless)
"$here/apt.sh" "${packages[@]}"

if [ ! -e "$place/installed" ]; then
    echo "setup: installing node-postgres into $place" >&2
    mkdir -p "$place"
    npm install --silent --no-save --no-package-lock --prefix "$place" "pg@$version" >&2
    touch "$place/installed" # written last, to mark completion
fi
echo "$place/node_modules"
