"""Records the defaults of a release, or checks that the checkout has those of every release.

    defaults.py record COMMIT    writes defaults-COMMIT.txt
    defaults.py check

The defaults of flags and router limits come from `docs/reference`, which another test keeps equal
to the programs, and those of the chart from its `values.yaml`. The absence of a default is recorded
too. A release's file omits the lines that an earlier one has. `changed-defaults.toml` lists the
intended changes.
"""

import json
import re
import subprocess
import sys
import tomllib
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any, NamedTuple

import yaml  # type: ignore[import-untyped]

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[3]
NONE = "(none)"
LIMITS = "## `[router.limits]`"

# A setting and its default.
Default = tuple[str, str]


class Change(NamedTuple):
    """An entry of `changed-defaults.toml`."""

    setting: str
    was: str
    now: str
    step: str = ""
    same_because: str = ""


def flags(page: str) -> Iterator[Default]:
    sections = {section.splitlines()[0]: section for section in page.split("\n## ")[1:]}
    for command, own in sections.items():
        if not command.startswith("platbook"):
            continue
        # Shared flags are listed once, in sections to which each of their commands links.
        shared = re.findall(r"\[(\w+ flags)\]\(#", own)
        section = own + "".join(sections[title.capitalize()] for title in shared)
        rows = re.findall(r"^\| `(?:-\w,? )?([^ `]+)[^`]*` \| (.*?) \| (.*) \|$", section, re.M)
        for name, value, description in rows:
            # A default that the program computes is stated only in the description.
            stated = re.search(r"(?:\[|; )default: ([^\]]+)", description.partition(" [env: ")[0])
            yield f"{command} {name}", value.strip("`") or (stated[1] if stated else NONE)


def router_limits(page: str) -> Iterator[Default]:
    _, section = page.split(LIMITS)
    for key, value in re.findall(r"^\| `(\w+)` \| (\d+) \|", section, re.M):
        yield f"router.limits.{key}", value


def chart_values(prefix: str, values: dict[str, Any]) -> Iterator[Default]:
    for key, value in values.items():
        if isinstance(value, dict) and value:
            yield from chart_values(f"{prefix}{key}.", value)
        else:
            yield prefix + key, json.dumps(value)


def defaults(read: Callable[[str], str]) -> Iterator[Default]:
    page = read("docs/reference/cli.md")
    yield from flags(page)
    # Releases before 0.4.0 list the limits on a page of their own.
    yield from router_limits(page if LIMITS in page else read("docs/reference/configuration.md"))
    yield from chart_values("chart ", yaml.safe_load(read("ops/helm/platbook/values.yaml")))


def recorded() -> Iterator[Default]:
    for file in HERE.glob("defaults-*.txt"):
        for line in file.read_text().splitlines():
            setting, value = line.split(" = ", 1)
            yield setting, value


def record(commit: str) -> None:
    def read(path: str) -> str:
        return subprocess.check_output(["git", "show", f"{commit}:{path}"], cwd=ROOT, text=True)

    file = HERE / f"defaults-{commit}.txt"
    file.unlink(missing_ok=True)
    new = set(defaults(read)) - set(recorded())
    file.write_text("".join(f"{setting} = {value}\n" for setting, value in sorted(new)))


def problems(
    released: Iterable[Default], current: dict[str, str], changes: list[Change], guide: str
) -> Iterator[str]:
    # The reference omits a flag that has become an alias. `flags.rs` checks that it still parses.
    compared = {(setting, was, current.get(setting, NONE)) for setting, was in released}
    changed = {(setting, was, now) for setting, was, now in compared if was != now}
    listed = {(change.setting, change.was, change.now) for change in changes}
    for setting, was, now in sorted(changed - listed):
        yield f"{setting} changed from {was!r} to {now!r}"
    for setting, was, now in sorted(listed - changed):
        yield f"{setting} is listed, but did not change from {was!r} to {now!r}"
    for change in changes:
        has_step = change.step and change.step in " ".join(guide.split())
        if not has_step and not change.same_because:
            yield f"{change.setting} has no step in docs/releases"


def check() -> None:
    released = list(recorded())
    assert released, "the recordings are missing"
    current = dict(defaults(lambda path: (ROOT / path).read_text()))
    entries = tomllib.loads((HERE / "changed-defaults.toml").read_text())["change"]
    changes = [Change(**entry) for entry in entries]
    notes = (note.read_text() for note in (ROOT / "docs/releases").glob("*.md"))
    steps = "".join(note.partition("\n## Changes\n")[0] for note in notes)
    if found := list(problems(released, current, changes, steps)):
        sys.exit("\n".join([*found, "restore these defaults, or correct changed-defaults.toml"]))


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["record", commit]:
            record(commit)
        case ["check"]:
            check()
        case _:
            sys.exit(__doc__)
