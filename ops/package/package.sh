#!/usr/bin/env bash
# Packages compiled programs as platbook_VERSION_ARCH.deb and as a .tar.gz.
#
#   ops/package/package.sh PROGRAMS OUT
#
# PROGRAMS is Cargo's output directory. The packages are reproducible byte for byte. PACK_QUICKLY=1
# selects faster, weaker compression, and DEB_ONLY=1 omits the archive.
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
programs=$(realpath "$1")
mkdir -p "$2"
out=$(realpath "$2")
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git -C "$here" log -1 --format=%ct 2>/dev/null || echo 0)}
export SOURCE_DATE_EPOCH
identity=$("$here/identity.sh" "$programs")
read -r version commit <<<"$identity"
# The commit's time comes first, because apt orders versions and hashes have no order.
version+=${commit:+"+git$(date --utc --date="@$SOURCE_DATE_EPOCH" +%Y%m%d%H%M%S).$commit"}
arch=$(dpkg --print-architecture)
name="platbook-$version-$arch"

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
tree=$work/tree pages=$work/pages
mkdir -p "$pages" "$work/debian" "$tree/DEBIAN"
put() { install -D --mode=644 "$1" "$tree/$2"; }

"$here/contents.sh" "$programs" "$tree"
# `platbook` is listed first, so each program's own manual page replaces its summary page.
for program in $(<"$here/programs.txt"); do
    PLATBOOK_PAGES=$pages "$tree/usr/bin/$program"
done
gzip --best --no-name "$pages"/*.1
for page in "$pages"/*.1.gz; do
    put "$page" "usr/share/man/man1/$(basename "$page")"
done
put "$pages/platbook.bash" usr/share/bash-completion/completions/platbook
put "$pages/_platbook" usr/share/zsh/vendor-completions/_platbook
put "$pages/platbook.fish" usr/share/fish/vendor_completions.d/platbook.fish
put "$here/../installation/launch/src/setup/platbook@.service" usr/lib/systemd/system/platbook@.service
put "$here/platbook.service" usr/lib/systemd/system/platbook.service
put "$here/platbook.toml" etc/platbook/platbook.toml

# Determine the shared-library dependencies and their minimum versions.
echo "Source: platbook" >"$work/debian/control"
needs=$(cd "$work" && dpkg-shlibdeps -O "$tree"/usr/bin/* 2>/dev/null | sed 's/^shlibs:Depends=//')
cat >"$tree/DEBIAN/control" <<END
Package: platbook
Version: $version
Architecture: $arch
Maintainer: Platbook <platbook@localhost>
Installed-Size: $(du --summarize --block-size=1K --apparent-size "$tree/usr" | cut --fields=1)
Depends: ca-certificates, $needs
Section: database
Priority: optional
Description: distributed store for real-estate listings
 Ingests an MLS change feed, replicates the listings with Raft and returns all
 listings in a ZIP code in one read. Includes a warehouse with SQL, backups,
 search, valuations, email alerts, a Kafka bridge and a web application.
END
echo /etc/platbook/platbook.toml >"$tree/DEBIAN/conffiles"
install --mode=755 "$here/postinst" "$here/prerm" "$here/postrm" "$tree/DEBIAN"
find "$tree" -exec touch --no-dereference --date="@$SOURCE_DATE_EPOCH" {} +

deb="$out/platbook_${version}_$arch.deb" tar="$out/$name.tar.gz"
# xz and gzip -9 would take seven times as long, for a .deb that is a fifth smaller.
compression=(-Zzstd -z9) level=6
if [ -n "${PACK_QUICKLY:-}" ]; then compression=(-Zzstd -z1) level=1; fi
dpkg-deb --root-owner-group "${compression[@]}" --build "$tree" "$deb" >/dev/null
if [ -n "${DEB_ONLY:-}" ]; then
    echo "$deb"
    exit
fi
tar --create --directory="$tree" --exclude=./DEBIAN --sort=name --owner=0 --group=0 \
    --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" \
    --transform="s,^\./usr/,./,;s,^\.,$name," . | gzip --no-name "-$level" >"$tar"
printf '%s\n' "$deb" "$tar"
