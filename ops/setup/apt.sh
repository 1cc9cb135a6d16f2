#!/usr/bin/env bash
# Installs those of the given Debian packages that are missing, or says how to install them.
#
#   ops/setup/apt.sh PACKAGE...
set -euo pipefail

say() { echo "setup: $*" >&2; }
missing=()
for package; do
    [ "$(dpkg-query --show --showformat='${db:Status-Status}' "$package" 2>/dev/null)" = installed ] ||
        missing+=("$package")
done
[ ${#missing[@]} -gt 0 ] || exit 0

install=(apt-get install --yes --no-install-recommends "${missing[@]}")
sudo=()
if ! command -v apt-get >/dev/null; then
    say "missing: ${missing[*]} (names of Debian packages); please install them"
    exit 1
elif [ "$(id -u)" -ne 0 ]; then
    sudo=(sudo --non-interactive)
    "${sudo[@]}" true 2>/dev/null || {
        say "missing: ${missing[*]}; please run: sudo ${install[*]}"
        exit 1
    }
fi
say "installing ${missing[*]}"
"${sudo[@]}" apt-get update --quiet=2 >&2
# A new server often installs its updates in the background, and holds the lock meanwhile.
install+=(--option DPkg::Lock::Timeout=600)
# dpkg prints several lines per package, which matter only if the installation fails.
output=$("${sudo[@]}" env DEBIAN_FRONTEND=noninteractive "${install[@]}" --quiet=2 2>&1) || {
    echo "$output" >&2
    exit 1
}
