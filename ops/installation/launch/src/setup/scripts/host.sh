# The actions that the scripts perform on a host, as root. DESTDIR and SYSTEMCTL: see install.sh.
set -eu
root=${DESTDIR:-}
etc=$root/etc/platbook
units=$root/etc/systemd/system
[ -n "$root" ] || SYSTEMCTL=systemctl
cd /

stop() {
    [ ! -e "$units/platbook-$1.service" ] ||
        "$SYSTEMCTL" disable --quiet --now "platbook-$1.service"
}

# become SERVICE COMMAND... runs the command with the user and groups of the service.
become() {
    user=platbook-$1
    shift
    group=$(sed -n 's/^Group=//p' "$units/$user.service")
    other=$(sed -n 's/^SupplementaryGroups=//p' "$units/$user.service")
    [ -n "$root" ] || exec runuser -u "$user" -g "$group" -G "${other:-$group}" -- "$@"
    exec "$@"
}

# Exports the NAME=VALUE lines of an environment file, without evaluating them.
import() {
    [ -e "$1" ] || return 0
    while IFS='=' read -r name value || [ -n "$name" ]; do
        case $name in '' | [0-9]* | *[!A-Za-z0-9_]*) continue ;; esac
        case $value in \"*\" | \'*\') value=${value#?} && value=${value%?} ;; esac
        export "$name=$value"
    done <"$1"
}

action=$1
shift
case $action in
installed)
    [ ! -e "$units/platbook-$1.service" ] || echo "$1"
    ;;
stop)
    stop "$1"
    ;;
stop-all)
    for file in "$etc"/*/platbook.toml; do
        stop "$(basename "$(dirname "$file")")"
    done
    ;;
restart)
    [ "$2" = always ] || [ -e "$etc/$1/changed" ] || exit 0
    "$SYSTEMCTL" restart "platbook-$1.service"
    rm -f "$etc/$1/changed"
    echo restarted
    ;;
uninstall)
    stop "$1"
    rm -f "$etc/$1/tls.key" "$etc/$1/platbook.toml" "$units/platbook-$1.service"
    "$SYSTEMCTL" daemon-reload
    ;;
run)
    # The backup's user can read its files, and its environment has the credentials of its bucket.
    owner=$1
    [ "$1" != restore ] || owner=backup
    import "$etc/$owner.env"
    export PLATBOOK_CONFIG="$etc/$1/platbook.toml"
    shift
    become "$owner" "$root/usr/bin/platbook" "$@"
    ;;
within)
    service=$1
    directory=$root$2
    shift 2
    become "$service" sh -c 'cd "$1" && shift && exec "$@"' sh "$directory" "$@"
    ;;
esac
