#!/usr/bin/env bash
# Builds the architecture report as a PDF from the manual.
#
#   ops/report/report.sh OUT.pdf
#
# The npm tools are cached on first use. Chromium, installed by `make setup`, renders the pages.
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
tools=${PLATBOOK_CACHE:-$HOME/.cache/platbook}/report
wanted="markdown-it@15.3.0 mermaid@13.0.0 playwright-core@1.66.1"
if [ "$(cat "$tools/installed.txt" 2>/dev/null)" != "$wanted" ]; then
    echo "report: installing its tools into $tools" >&2
    rm -rf "$tools"
    mkdir -p "$tools"
    # shellcheck disable=SC2086
    npm install --silent --no-save --no-package-lock --prefix "$tools" $wanted >&2
    echo "$wanted" >"$tools/installed.txt"
fi
mkdir -p "$(dirname "$1")"
TOOLS=$tools exec node "$here/report.mjs" "$1"
