# Stops `platbook serve`, and gives its data to the services of this host. install.sh reads this file
# before it installs anything. Every step can be repeated after an interruption.
server=$root"@SERVER@"
generation="@GENERATION@"
lib=$root/var/lib/platbook
parts="node search comps alerts warehouse"

# move SOURCE TARGET. Between file systems it copies, which is safe to repeat.
move() {
    [ -d "$1" ] || return 0
    mkdir -p "$2"
    if [ ! -L "$1" ] && [ ! -L "$2" ] && [ "$(stat -c %m "$1")" = "$(stat -c %m "$2")" ]; then
        mv -T "$1" "$2"
    else
        cp -a "$1/." "$2/"
    fi
}

# copy_named SERVICE PATH. Several services may name the same file.
copy_named() {
    [ -e "$server/$2" ] || return 0
    mkdir -p "$(dirname "$lib/$1/$2")"
    cp -aLT "$server/$2" "$lib/$1/$2"
}

move_photos() {
    move "$server/$2" "$lib/photos"
    system chown -R "platbook-$1" "$lib/photos"
}

# Gives the current service its directories and the server's AWS credentials.
hand_over() {
    system create_user
    for dir in $(setting WorkingDirectory) $(setting ReadWritePaths); do
        [ -d "$root$dir" ] || continue
        # A network file system may refuse this, which install.sh then reports.
        system chown -RH "$user:$(setting Group)" "$dir" || true
        chmod "$(setting StateDirectoryMode)" "$root$dir" || true
        # The server's files were for one user, but other services read the tables and the photos.
        if is_shared "$dir"; then chmod -R g+rX "$root$dir" || true; fi
    done
    case $service in node | router | search | comps) return 0 ;; esac
    if [ -e "$etc/serve.env" ] && [ ! -e "$etc/$service.env" ]; then
        kept=
        [ "$service" != pull ] || kept='/^PLATBOOK_PULL_/b;'
        (umask 077 && sed "$kept/^PLATBOOK_/d" "$etc/serve.env" >"$service.env")
        put "$service.env" "$etc/$service.env" 600 root
    fi
}

if [ ! -e "$server/adopted" ]; then
    [ -e "$server/node/identity" ] || fail "$server has no store; give node 1 to the server's host"
    for part in $parts; do
        [ ! -d "$lib/$part" ] || [ -z "$(ls -A -I lost+found "$lib/$part")" ] ||
            fail "$lib/$part is not empty; move it away"
    done
    [ "$server" != /var/lib/platbook/serve ] || systemctl disable --quiet --now platbook.service
    flock --nonblock "$server/serve.lock" touch "$server/adopted" ||
        fail "a server is running in $server; stop it, and deploy again"
    sync -f "$server"
fi
# `run` is deleted last. From then on, the services may have changed what was copied.
if [ -d "$server/run" ]; then
    for part in $parts; do
        move "$server/$part" "$lib/$part"
    done
    # @NAMED@
    # Every service is in the group platbook, but only some may have these secrets.
    [ ! -e "$etc/serve.env" ] || chmod go= "$etc/serve.env"
    for service in $services; do
        user=platbook-$service
        unit=$user.service
        hand_over
    done
    if [ -n "$generation" ]; then
        system chgrp platbook "$generation" && chmod g+x "$root$generation" ||
            echo "  let the group platbook enter $generation" >&2
        # The server creates a missing location for itself alone.
        location=$(dirname "$generation")
        if [ "$(stat -c %a "$root$location")" = 700 ]; then
            system chgrp platbook "$location" && chmod g+x "$root$location" ||
                echo "  let the group platbook enter $location" >&2
        fi
    fi
    sync
    rm -r "$server/run"
    sync -f "$server"
    echo "  adopted ${server#"$root"}"
fi
