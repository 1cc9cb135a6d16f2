#!/bin/sh
# Deploys a description from which hosts or services were removed. It moves their data to their
# successors, stops them and deletes their keys, but deletes no data. An interrupted run can be
# repeated.
#
#   retire.sh [--lost HOST]... [--without-searches]
#
# A lost host is not contacted, and its saved searches come from their backup.
set -eu
cd "$(dirname "$0")"
. lib/remote.sh

lost=
searches=backup
while [ $# -gt 0 ]; do
    case $1 in
    --without-searches) searches=none ;;
    --lost)
        shift
        retiring | sed 's/.*@//' | grep -qxF -- "${1:-}" ||
            fail "nothing was removed from ${1:-that host}; edit the description and set up again"
        lost="$lost $1"
        ;;
    *) fail "usage: retire.sh [--lost HOST]... [--without-searches]" ;;
    esac
    shift
done

is_lost() {
    case "$lost " in *" $1 "*) return 0 ;; *) return 1 ;; esac
}

# The following functions act on the process that `choose` has selected.
choose() {
    process=$1
    service=${1%@*}
    host=${1#*@}
    detail=$(cat "state/retiring/$1")
}

finish() {
    is_lost "$host" || on "$host" uninstall "$service"
    rm "state/retiring/$process"
    rm -f "state/copying/$process"
    echo "$host  retired $service"
}

# Copies the directory of the stopped service to its successor, which has not started yet.
move_directory() {
    successor=$(first_host_of "$service")
    target=$(directory_of "$service")
    installed=$(on "$host" installed "$service")
    [ -n "$detail" ] && [ -n "$target" ] && [ -n "$installed" ] || return 0
    if [ ! -e "state/copying/$process" ]; then
        # Both hosts see a new file only if they share the directory.
        probe=.retire-$(date +%s)-$$
        on "$host" within "$service" "$detail" touch "$probe"
        found=$(on "$successor" within "$service" "$target" \
            sh -c 'if [ -e "$1" ]; then echo "$1"; else ls -A -I lost+found; fi' sh "$probe")
        on "$host" within "$service" "$detail" rm "$probe"
        [ "$found" != "$probe" ] || return 0
        [ -z "$found" ] || fail "$service has files on both $host and $successor; move away" \
            "$target on $successor, or pass --lost $host to keep those instead"
        mkdir -p state/copying
        touch "state/copying/$process"
    fi
    # A pipeline reports only the status of its last command.
    rm -f state/packed
    { on "$host" within "$service" "$detail" tar -c --exclude=./lost+found -f - . &&
        touch state/packed; } |
        on "$successor" within "$service" "$target" sh -c 'tar -xif - && sync -f .'
    rm state/packed || fail "cannot read $detail on $host"
    echo "$host  copied $detail to $successor"
}

remove_node() {
    status=$(admin cluster status --output json)
    case $status in
    *"\"address\":\"${detail#*=}\""*)
        admin cluster drain "${detail%%=*}" >/dev/null
        admin cluster remove "${detail%%=*}" >/dev/null
        ;;
    esac
}

deployed=$(./deploy.sh)
case $deployed in
*"  node changed;"*) echo "The nodes' settings have changed; afterwards, run restart.sh --changed." >&2 ;;
esac
for name in $(retiring); do
    choose "$name"
    if is_exclusive "$service" && ! is_lost "$host"; then
        on "$host" stop "$service"
        move_directory
        finish
    fi
done
# Backups come second, because a host that responds has newer data.
for name in $(retiring); do
    choose "$name"
    if is_exclusive "$service"; then
        [ ! -e "state/copying/$process" ] ||
            fail "the copy of $service from $host is incomplete; empty its directory on" \
                "$(first_host_of "$service"), and delete $PWD/state/copying/$process"
        [ "$service" != alerts ] || restore_searches
        finish
    fi
done

# The remaining processes serve until their successors are ready and their callers know them. Nodes
# need no restart, because the cluster tells them its members.
./deploy.sh >/dev/null
await_nodes
./restart.sh --changed $(column 1 | grep -vx node)
for name in $(retiring); do
    choose "$name"
    [ "$service" != node ] || remove_node
    finish
done
await_cluster
