#!/usr/bin/env bash
# Starts Trino with a Delta Lake catalog named `delta`, and runs a command with its URL in TRINO.
#
#   ops/setup/trino.sh cargo test ...
set -euo pipefail

version=434
place=$("$(dirname "$0")/from-conda.sh" trino "$version" "trino-server=$version")

home=$place/opt/trino-server
data=$(mktemp --directory)
port=$(python3 -c 'import socket; s = socket.socket(); s.bind(("127.0.0.1", 0)); print(s.getsockname()[1])')
export TRINO=http://127.0.0.1:$port
mkdir -p "$data"/{etc/catalog,plugin,metastore}
# Loading only one connector shortens the start.
ln -s "$home/plugin/delta-lake" "$data/plugin/"
cat >"$data/etc/config.properties" <<END
node.environment=test
node.bind-ip=127.0.0.1
node.internal-address=127.0.0.1
http-server.http.port=$port
http-server.log.enabled=false
discovery.uri=$TRINO
plugin.dir=$data/plugin
END
cat >"$data/etc/catalog/delta.properties" <<END
connector.name=delta_lake
delta.register-table-procedure.enabled=true
hive.metastore=file
hive.metastore.catalog.dir=file://$data/metastore
END

# Trino refuses to start with fewer than 4,096 file descriptors.
ulimit -n "$(ulimit -Hn)"
(cd "$data" && AWS_EC2_METADATA_DISABLED=true exec "$place/bin/java" -Xmx1g -XX:TieredStopAtLevel=1 \
    -Duser.timezone=UTC -Dconfig=etc/config.properties -cp "$home/lib/*" io.trino.server.TrinoServer \
    </dev/null >out 2>&1) &
server=$!
trap '{ kill -9 "$server" && wait "$server"; } 2>/dev/null || true; rm -rf "$data"' EXIT
SECONDS=0
until [[ $(curl --silent --max-time 5 "$TRINO/v1/info") == *'"starting":false'* ]]; do
    if ! kill -0 "$server" 2>/dev/null || [ "$SECONDS" -gt 600 ]; then
        tail -n 20 "$data/out" >&2
        echo "Trino did not start" >&2
        exit 1
    fi
    sleep 1
done
"$@"
