#!/usr/bin/env bash
# Prints the version of compiled programs and, if they know it, their commit.
#
#   ops/package/identity.sh PROGRAMS
set -euo pipefail

"$1/platbook" version --output table |
    awk '$1 == "platbook" { version = $2 } $1 == "commit" && $2 != "unknown" { commit = $2 } END { print version, commit }'
