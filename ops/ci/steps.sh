#!/usr/bin/env bash
# Runs named steps in order and stops at the first failure. The last line summarises the result.
#
#   ops/ci/steps.sh [--skip FILE] TITLE NAME COMMAND [NAME COMMAND]...
#
# FILE lists the names of steps to leave out, one per line.
set -uo pipefail

skipped=/dev/null
if [ "$1" = --skip ]; then
    skipped=$2
    shift 2
fi
title=$1
shift
done_names=()
SECONDS=0
while [ $# -ge 2 ]; do
    name=$1 command=$2
    shift 2
    ! grep --quiet --line-regexp --fixed-strings "$name" "$skipped" || continue
    from=$SECONDS
    printf '\n==> %s: %s\n    %s\n' "$title" "$name" "$command"
    bash -euo pipefail -c "$command"
    code=$?
    if [ "$code" -ne 0 ]; then
        printf '\n%s: FAILED at "%s" (exit %d) after %d s\n' "$title" "$name" "$code" "$SECONDS"
        exit "$code"
    fi
    done_names+=("$name $((SECONDS - from)) s")
done
printf '\n%s: PASSED in %d s: ' "$title" "$SECONDS"
printf '%s' "${done_names[0]}"
printf ', %s' "${done_names[@]:1}"
printf '\n'
