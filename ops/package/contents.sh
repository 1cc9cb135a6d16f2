#!/usr/bin/env bash
# Installs the files that the package and the image share: programs, guides and monitoring rules.
#
#   ops/package/contents.sh PROGRAMS ROOT
set -euo pipefail

programs=$(realpath "$1")
root=$(realpath "$2")
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

for program in $(<ops/package/programs.txt); do
    [ "$program" = platbook-restore ] ||
        install -D --strip --mode=755 "$programs/$program" "$root/usr/bin/$program"
done
# The backup program restores when it is invoked under this name.
ln --symbolic --force platbook-backup "$root/usr/bin/platbook-restore"

# The guides keep their relative paths, so that the links between them work.
doc=$root/usr/share/doc/platbook
find README.md SECURITY.md LICENSE docs client/README.md ops/demo/data/SOURCES.md \
    ingest/source/data/SOURCES.md services/console/web/vendor/*.LICENSE -type f \
    -exec install -D --mode=644 {} "$doc/{}" \;
install --mode=644 LICENSE "$doc/copyright"
install --mode=644 ops/demo/data/SOURCES.md "$doc"
# Minimal systems omit /usr/share/doc, so files that other programs load are kept outside it.
install -D --mode=644 --target-directory="$root/usr/share/platbook/monitoring" \
    ops/monitoring/alarms.yml ops/monitoring/dashboard.json
