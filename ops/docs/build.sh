#!/usr/bin/env bash
# Builds the manual as a site in OUT_DIR, replacing an earlier one, and checks its links.
#
#   ops/docs/build.sh OUT_DIR
set -euo pipefail

[ $# -eq 1 ] || { echo "usage: $0 OUT_DIR" >&2; exit 2; }
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
out=$(realpath --canonicalize-missing "$1")
# mdBook empties its destination, so refuse a directory that holds anything but a site.
if [ -n "$(ls -A "$out" 2>/dev/null)" ] && ! { [ -e "$out/.nojekyll" ] && [ -e "$out/toc.html" ]; }; then
    echo "docs: $out is not empty and is not an earlier build; name another directory" >&2
    exit 1
fi

tools=$("$here/../setup/from-conda.sh" mdbook 0.5.2 mdbook=0.5.2 mdbook-mermaid=0.17.0)
export PATH=$tools/bin:$PATH MDBOOK_LOG=warn
work=$(mktemp --directory)
trap 'rm -rf "$work"' EXIT

# `install` provides mermaid.min.js. Its configuration and start-up script are replaced with ours.
touch "$work/book.toml"
RUST_LOG=warn mdbook-mermaid install "$work"
cp "$here"/{book.toml,diagrams.js,manual.css} "$work"
python3 -B "$here/sources.py" "$work/src"
mdbook build "$work" --dest-dir "$out"
python3 -B "$here/check.py" "$out"
echo "built $out/index.html" >&2
