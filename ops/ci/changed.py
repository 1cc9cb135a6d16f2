"""Prints what `make test-changed` runs and why, and writes the filters that the Makefile applies.

    changed.py [BASE]
"""

import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import records
from passed import git, last_passed
from readers import SUFFIXES
from selection import Selection, Tests, filterset, select, starters
from workspace import OBSERVED, PASSED, packages


def paths(*words: str) -> set[str]:
    return set(git(words[0], "-z", *words[1:]).split("\0")) - {""}


def changed_since(base: str) -> set[str]:
    """Includes uncommitted and untracked files, and both names of a renamed one."""
    untracked = paths("ls-files", "--others", "--exclude-standard")
    return untracked | paths("diff", "--name-only", "--no-renames", base, "--")


def sources() -> dict[str, str]:
    files = map(Path, sorted(paths("ls-files", "--cached", "--others", "--exclude-standard")))
    return {str(file): file.read_text(errors="replace") for file in files if file.suffix in SUFFIXES and file.exists()}


def selection_since(base: str | None) -> Selection:
    try:
        base = base or last_passed(PASSED)
        if base is None:
            return Selection(everything="no commit of this clone has passed `make test` here; set BASE to name one")
        commit = git("rev-parse", "--short", "--verify", "--end-of-options", f"{base}^{{commit}}")
    except subprocess.CalledProcessError:
        return Selection(everything=f"Git does not know the commit {base or 'HEAD'}")
    changed = changed_since(commit)
    print(f"Files that have changed since {commit}: {len(changed)}")
    return select(changed, packages(), sources())


def explanation(selection: Selection, starts: records.Starts) -> Iterator[str]:
    if selection.everything:
        yield f"Selected everything: {selection.everything}"
        return
    reasons = {
        Tests(binary.split("::")[0], name): f"starts {program}"
        for (binary, name), program in starters(selection.programs, starts).items()
    } | selection.tests
    yield "Selected tests:" if reasons else "Selected no tests."
    for (package, module), reason in sorted(reasons.items()):
        if not module or Tests(package) not in reasons:
            yield f"  {package + ' ' + module:<36} {reason}"
    if selection.programs:
        yield f"  {'modules without a record':<36} may start {', '.join(sorted(selection.programs))}"
        for tier in records.TIERS:
            if all(module.tier != tier for module in starts):
                yield f"The tier `{tier}` has no record, so all its integration tests are selected."
    if selection.skipped_steps:
        yield f"Unaffected steps: {', '.join(sorted(selection.skipped_steps))}"


def main(base: str | None = None) -> None:
    selection = selection_since(base)
    starts = records.merged(records.read_starts(records.PROGRAMS), records.read_starts(OBSERVED))
    print(*explanation(selection, starts), sep="\n")
    binaries = {binary for package in packages() for binary in package.binaries}
    records.REPORTS.mkdir(parents=True, exist_ok=True)
    for tier in records.TIERS:
        (records.REPORTS / f"changed-{tier}.filter").write_text(filterset(selection, tier, starts, binaries))
    (records.REPORTS / "changed.skip").write_text("".join(f"{step}\n" for step in selection.skipped_steps))


if __name__ == "__main__":
    main(*sys.argv[1:])
