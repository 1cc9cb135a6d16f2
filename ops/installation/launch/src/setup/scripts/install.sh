#!/bin/sh
# Installs the files of this host and starts the services that are not running, except those that
# the arguments name. Run it as root. It restarts nothing that serves, because nodes must restart
# one at a time.
#
# With DESTDIR, it only copies the files into that directory. SYSTEMCTL may then name a program that
# takes the place of systemctl.
set -eu
cd "$(dirname "$0")"
services="@SERVICES@"
restoring=@RESTORING@
root=${DESTDIR:-}
etc=$root/etc/platbook
units=$root/etc/systemd/system
if [ -z "$root" ]; then SYSTEMCTL=systemctl; else SYSTEMCTL=${SYSTEMCTL:-true}; fi

fail() {
    echo "$*" >&2
    exit 1
}

system() {
    [ -n "$root" ] || "$@"
}

# put FILE TARGET MODE OWNER. Servers reload these files, so they must never see a partial one.
put() {
    install -D -m "$3" "$1" "$2.new"
    system chown "$4" "$2.new"
    mv "$2.new" "$2"
}

# put_identity NAME OWNER
put_identity() {
    for file in platbook.toml ca.crt tls.key tls.crt; do
        put "$1/$file" "$etc/$1/$file" 600 "$2"
    done
}

# Prints a file without the settings that do not affect a running server.
effective() {
    sed -e '/^\[client\]$/,/^$/d; /^join = /d; /^wait_for = "/d' \
        -e '/^peers = \[.*\]$/d; /^peers = \[$/,/^\]$/d' "$1"
}

differs() {
    [ -e "$2" ] && [ "$(effective "$1")" != "$(effective "$2")" ]
}

setting() {
    sed -n "s/^$1=//p" "$unit"
}

create_user() {
    for name in $(setting Group) $(setting SupplementaryGroups); do
        getent group "$name" >/dev/null || groupadd --system "$name"
    done
    getent passwd "$user" >/dev/null || useradd --system --gid platbook --no-create-home \
        --home-dir "/var/lib/platbook/$service" --shell /usr/sbin/nologin "$user"
}

# is_shared DIRECTORY succeeds if other services read this directory of the current service.
is_shared() {
    [ "$service" = warehouse ] || { [ "$service" = pull ] && [ "$1" != "$(setting WorkingDirectory)" ]; }
}

create_directories() {
    group=$(setting Group)
    for dir in $(setting WorkingDirectory) $(setting ReadWritePaths); do
        if is_shared "$dir"; then mode=0750; else mode=0700; fi
        [ -d "$dir" ] || install -d -m "$mode" -o "$user" -g "$group" "$dir"
        # The numeric ID of a user differs between hosts, which matters on a shared file system.
        runuser -u "$user" -- test -w "$dir" ||
            echo "  $user cannot write to $dir; check its owner, and use chown -R" >&2
    done
    # Every service is in the group `platbook`, so it must not give access to the tables. systemd
    # corrects the group of the state directory by itself.
    for dir in $(setting ReadWritePaths); do
        if [ "$group" != platbook ] && [ "$(stat -c %U:%G "$dir")" = "$user:platbook" ]; then
            chgrp "$group" "$dir" || echo "  other services can still read $dir" >&2
        fi
    done
}

if ! system test -x /usr/bin/platbook; then
    fail "install the Platbook package on this host first"
fi
if [ -e takeover.sh ]; then
    . ./takeover.sh
fi
put access.toml "$etc/access.toml" 644 root
for service in $services; do
    user=platbook-$service
    unit=$user.service
    if [ -z "$root" ] && systemctl is-active --quiet "platbook@$service"; then
        fail "platbook@$service uses the same data directory; disable it first"
    fi
    system create_user
    if [ -e takeover.sh ]; then
        rm -f "$etc/$service/changed"
    elif differs "$service/platbook.toml" "$etc/$service/platbook.toml" ||
        differs "$unit" "$units/$unit"; then
        touch "$etc/$service/changed"
        echo "  $service changed; apply it with restart.sh --changed"
    fi
    put_identity "$service" "$user"
    put "$unit" "$units/$unit" 644 root
    system create_directories
done
if [ -e restore/platbook.toml ]; then
    put_identity restore platbook-backup
elif grep -qs '^# Generated' "$etc/restore/platbook.toml"; then
    rm -f "$etc/restore/tls.key" "$etc/restore/platbook.toml"
fi
"$SYSTEMCTL" daemon-reload

if [ -e node/platbook.toml ]; then
    # A node without data serves nothing, and may be waiting for peers that no longer exist.
    data=$(sed -n '/^\[node\]$/,/^$/s/^data = "\(.*\)"$/\1/p' node/platbook.toml)
    [ -e "$root$data/identity" ] || "$SYSTEMCTL" try-restart platbook-node.service
fi
held=
for service in $services; do
    if $restoring && [ "$service" != node ] && [ "$service" != router ]; then
        # Disabling keeps it from starting after a reboot.
        "$SYSTEMCTL" disable --quiet --now "platbook-$service.service"
        held="$held $service"
        continue
    fi
    case " $* " in
    *" $service "*) echo "  $service waits for retire.sh to stop its predecessor" ;;
    *) "$SYSTEMCTL" enable --quiet --now "platbook-$service.service" ;;
    esac
done
for file in "$etc"/*/platbook.toml; do
    service=$(basename "$(dirname "$file")")
    case " $services restore " in
    *" $service "*) ;;
    *) echo "  $service was removed; retire.sh moves its data and stops it" ;;
    esac
done
echo "  installed $services"
[ -z "$held" ] || echo "  stopped until the restore ends:$held"
