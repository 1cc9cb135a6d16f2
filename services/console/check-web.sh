#!/usr/bin/env bash
# Checks the formatting, lints and types of the web application. `--write` applies fixes.
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")"
modules=${PLATBOOK_BROWSER_TOOLS:?run this through make}/node_modules
status=0
"$modules/.bin/biome" check --error-on-warnings "$@" || status=1

# TypeScript finds packages only in a parent directory, and the tools are outside the checkout.
copy=$(mktemp -d)
trap 'rm -rf "$copy"' EXIT
cp -r web tsconfig.json "$copy"
ln -s "$modules" "$copy/node_modules"
(cd "$copy" && "$modules/.bin/tsc") || status=1
exit $status
