# Stops the processes of a host whose address changes. install.sh reads this file before it installs
# anything, and then starts them all. restart.sh could not: it would wait for the new address first.
[ -e "$etc/node/platbook.toml" ] || fail "this is not the machine that has the node's data"
for service in $services; do
    [ ! -e "$units/platbook-$service.service" ] ||
        "$SYSTEMCTL" disable --quiet --now "platbook-$service.service"
done
