#!/usr/bin/env bash
# Builds the container image NAME:VERSION-COMMIT from compiled programs, with Docker, Podman or Buildah.
# It is also tagged NAME:VERSION, which the Helm chart uses by default.
#
#   ops/image/image.sh PROGRAMS NAME
#
# Standard output contains only the image's name. Podman and Buildah builds are reproducible byte for byte.
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
identity=$("$here/../package/identity.sh" "$1")
read -r version commit <<<"$identity"
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git -C "$here" log -1 --format=%ct 2>/dev/null || echo 0)}
export SOURCE_DATE_EPOCH
name=$2:$version${commit:+-$commit}
tags=(--tag "$name" --tag "$2:$version")

root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT
chmod 755 "$root"
"$here/root.sh" "$1" "$root"
find "$root" -exec touch --no-dereference --date="@$SOURCE_DATE_EPOCH" {} +

for builder in ${BUILDER:-docker podman buildah}; do
    command -v "$builder" >/dev/null || continue
    case $builder in
    docker)
        docker info >/dev/null 2>&1 || continue # the daemon is not running
        docker build --quiet --file "$here/Dockerfile" "${tags[@]}" "$root" >&2
        ;;
    podman | buildah)
        "$builder" build --quiet --timestamp "$SOURCE_DATE_EPOCH" --file "$here/Dockerfile" "${tags[@]}" "$root" >&2
        ;;
    esac
    echo "$name"
    exit 0
done
echo "setup: cannot build the image: install Docker, Podman or Buildah" >&2
exit 1
