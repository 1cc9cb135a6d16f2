# Functions with which the scripts reach the hosts and the cluster. Those that set variables run in
# a subshell.

fail() {
    echo "$*" >&2
    exit 1
}

[ -f lib/inventory.sh ] || fail "the last run of platbook setup did not finish; run it again"
. lib/inventory.sh
# The longest wait for a process or the cluster.
wait_seconds=${WAIT_SECONDS:-600}
# These would override admin.toml, and could name another cluster.
unset PLATBOOK_ROUTER PLATBOOK_TLS PLATBOOK_BEARER_FILE

admin() {
    platbook --config admin.toml "$@"
}

# Prints its arguments so that a shell reads them back unchanged.
quote() (
    for word; do
        printf "'%s' " "$(printf '%s' "$word" | sed "s/'/'\\\\''/g")"
    done
)

# on HOST ACTION [ARGUMENT...] performs an action of host.sh. The script is sent each time, so that
# it also works on hosts that have no files yet, or will get none again.
on() (
    host=$1
    shift
    ssh -- "$host" "sudo sh -c $(quote "$(cat lib/host.sh)" host.sh "$@")"
)

# column NUMBER [SERVICE] prints the distinct values of a column of the inventory.
column() {
    echo "$processes" | awk -v number="$1" -v service="${2:-}" \
        '$number != "" && (service == "" || $1 == service) && !seen[$number]++ { print $number }'
}

hosts_of() { column 2 "$1"; }
first_host_of() { column 2 "$1" | sed 1q; }
port_of() { column 3 "$1"; }
directory_of() { column 4 "$1"; }

# Prints the removed processes that may still run, as SERVICE@HOST.
retiring() {
    [ ! -d state/retiring ] || ls state/retiring
}

# Succeeds for a service that must not start before its predecessor has stopped, because both would
# send the same emails or write the same files.
is_exclusive() {
    case $1 in
    alerts | backup | kafka | pull | warehouse) return 0 ;;
    *) return 1 ;;
    esac
}

awaits_predecessor() {
    is_exclusive "$1" && retiring | grep -q "^$1@"
}

is_ready() (
    address=$2:$(port_of "$1")
    if [ "$1" = sql ] && [ -n "$relayed_sql" ]; then
        # It listens only on its host's loopback interface.
        ssh -- "$2" "bash -c ': </dev/tcp/$relayed_sql' 2>/dev/null"
    elif [ "$1" = sql ]; then
        # It has no HTTP port, and listens only once it can read the tables.
        [ "$(curl -q --silent --noproxy '*' --max-time 1 --write-out '%{num_connects}' \
            "telnet://$address" </dev/null)" = 1 ]
    else
        curl -q --silent --noproxy '*' --max-time 10 --fail --output /dev/null \
            --cacert admin/ca.crt "https://$address/readyz"
    fi
)

# await_ready SERVICE HOST
await_ready() (
    command -v curl >/dev/null || fail "install curl on this machine first"
    deadline=$(($(date +%s) + wait_seconds))
    until is_ready "$1" "$2"; do
        [ "$(date +%s)" -lt "$deadline" ] ||
            fail "$1 on $2 is not ready after $wait_seconds s; see journalctl -u platbook-$1 there"
        sleep 0.2
    done
)

await_nodes() (
    for host in $(hosts_of node); do
        await_ready node "$host"
    done
)

await_cluster() {
    admin cluster status --check --within "$wait_seconds" >/dev/null
}

# Gives the alerts service its saved searches from their backup, unless it has a database already.
# If there is no backup, this fails unless $searches is `none`.
restore_searches() (
    host=$(first_host_of alerts)
    directory=$(directory_of alerts)
    [ -n "$directory" ] && [ "$searches" != none ] || return 0
    files=$(on "$host" within alerts "$directory" ls)
    if echo "$files" | grep -qx alerts.redb; then
        echo "alerts on $host keeps the saved searches that it has"
    elif [ -n "$searches_backup" ]; then
        on "$host" run alerts alerts restore --from "$searches_backup"
    else
        fail "[alerts] has no backup_dir; use run.sh alerts restore --from FILE on a file of" \
            "$host and try again, or pass --without-searches"
    fi
)
