#!/usr/bin/env bash
# Starts OpenSearch and runs a command with its URL in SEARCH_ENGINE. SEARCH_ENGINE_AGAIN names a
# script that kills and restarts it. The first run installs 750 MB.
#
#   ops/setup/opensearch.sh cargo test ...
set -euo pipefail

version=3.5
place=$("$(dirname "$0")/from-conda.sh" opensearch "$version" "opensearch=$version")

home=$place/libexec/opensearch
mkdir -p "$home"/{plugins,logs,extensions}
data=$(mktemp --directory)
port=$(python3 -c 'import socket; s = socket.socket(); s.bind(("127.0.0.1", 0)); print(s.getsockname()[1])')
cp -r "$home/config" "$data/config"
mkdir "$data"/{data,logs,snapshots}
cat >>"$data/config/opensearch.yml" <<END
discovery.type: single-node
network.host: 127.0.0.1
http.port: $port
transport.port: 0
path.data: $data/data
path.logs: $data/logs
path.repo: $data/snapshots
END

# OpenSearch refuses to run as root, but must still be able to read root's cache directory.
as=()
if [ "$(id -u)" -eq 0 ]; then
    chown -R nobody "$data" "$home"
    may=+dac_read_search
    as=(setpriv --reuid=nobody --clear-groups --securebits=+no_setuid_fixup
        --inh-caps=$may --ambient-caps=$may)
fi
export SEARCH_ENGINE=http://127.0.0.1:$port SEARCH_ENGINE_AGAIN=$data/again
cat >"$data/again" <<END
#!/usr/bin/env bash
# Starts OpenSearch, killing any previous instance.
cd "$data"
if [ -e pid ]; then
    kill -9 "\$(cat pid)"
    while kill -0 "\$(cat pid)" 2>/dev/null; do sleep 0.1; done
fi
HOME="$data" OPENSEARCH_JAVA_HOME="$place/lib/jvm" OPENSEARCH_PATH_CONF="$data/config" \\
    OPENSEARCH_JAVA_OPTS="-Xms1g -Xmx1g" ${as[*]} "$place/bin/opensearch" </dev/null >>out 2>&1 &
echo \$! >pid
# The port opens before the shards have recovered.
until curl --silent --fail --output /dev/null "$SEARCH_ENGINE/_cluster/health?wait_for_status=yellow&timeout=1s"; do
    kill -0 "\$(cat pid)" 2>/dev/null || { tail -n 20 out >&2; echo "OpenSearch exited during startup" >&2; exit 1; }
    sleep 1
done
END
chmod +x "$data/again"
clean() {
    # A server that is still shutting down would write files while they are being removed.
    while kill -9 "$(cat "$data/pid")" 2>/dev/null; do sleep 0.1; done
    rm -rf "$data"
}
trap clean EXIT
"$data/again"
"$@"
