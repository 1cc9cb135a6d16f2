"""Decides which checks a change can affect. Nothing here does I/O.

A test is selected if its package or a dependency has changed, if it starts a program of such a
package, or if it reads a changed file. Whatever is unknown selects more: a file that no rule covers
selects everything, and a module without a record is presumed to start every program.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from typing import NamedTuple

import readers
from records import Starts, is_integration_test
from workspace import Package

# Files that affect only the lints and the tests that read them, even inside a package's directory.
NOT_COMPILED = (
    "docs/*", "README.md", "SECURITY.md", "LICENSE", ".gitignore", ".github/*", "ops/docs/*", "ops/report/*",
    ".config/test-*.tsv", ".config/mypy.ini", "ruff.toml", "rustfmt.toml", "deny.toml",
    "client/python/*", "chaos-tests/rigs/*", "chaos-tests/kubernetes/*", "chaos-tests/bite.sh",
)
# Files that name each other in scripts and templates. The system tests cover them.
DEPLOYMENT = ("ops/helm/*", "ops/image/*", "ops/install/*", "ops/monitoring/*", "ops/package/*", "ops/terraform/*")
# The directories of a package that only its own tests use.
TEST_DIRECTORIES = ("tests/", "fuzz/")
# The package that tests whole installations. It has no code of its own.
SYSTEM = "platbook-system-tests"
# The programs that the privileged tests start. Cargo does not know that they depend on them.
PRIVILEGED_PROGRAMS = frozenset({"platbook", "platbook-chaos"})
# The lint steps of the Makefile that are needed only if one of these files has changed.
LINTS = {
    "formatting": ("*.rs", "*Cargo.toml", "rustfmt.toml"),
    "web": ("services/console/*", "*.js", "*.mjs"),
    "python": ("*.py", "*.pyi", "ruff.toml", ".config/mypy.ini"),
}


class Tests(NamedTuple):
    """The tests of a package, or of one top-level module of its integration tests."""

    package: str
    module: str = ""


@dataclass
class Selection:
    """What a change affects. Each value is the first reason that was found."""

    everything: str | None = None
    tests: dict[Tests, str] = field(default_factory=dict)
    programs: dict[str, str] = field(default_factory=dict)
    skipped_steps: set[str] = field(default_factory=set)


def matches(path: str, patterns: Iterable[str]) -> bool:
    return any(fnmatchcase(path, pattern) for pattern in patterns)


def owner(path: str, packages: Sequence[Package]) -> Package | None:
    if matches(path, NOT_COMPILED):
        return None
    around = (package for package in packages if path.startswith(f"{package.directory}/"))
    return max(around, key=lambda package: len(package.directory), default=None)


def dependants(changed: Mapping[str, str], packages: Sequence[Package]) -> dict[str, str]:
    """Adds the packages that are compiled with a changed one."""
    reasons = dict(changed)
    waiting = sorted(changed)
    while waiting:
        used = waiting.pop(0)
        for package in packages:
            if used in package.dependencies and package.name not in reasons:
                reasons[package.name] = f"depends on {used}"
                waiting.append(package.name)
    return reasons


def tests_using(path: str, package: Package, sources: Mapping[str, str]) -> list[Tests]:
    own = {other: text for other, text in sources.items() if other.startswith(f"{package.directory}/tests/")}
    modules = readers.modules_using(path, own)
    return [Tests(package.name, module) for module in sorted(modules or [""])]


def tests_reading(
    changed: Collection[str], packages: Sequence[Package], sources: Mapping[str, str]
) -> dict[Tests, str]:
    owners = {path: owner(path, packages) for path in sources}
    patterns = {
        path: readers.reads(path, sources[path], package.directory if package else "")
        for path, package in owners.items()
    }
    found: dict[Tests, str] = {}
    # A script outside the packages passes a change on to the tests that run it.
    waiting = [(path, path) for path in sorted(changed)]
    while waiting:
        path, cause = waiting.pop(0)
        for reader in [reader for reader, read in patterns.items() if matches(path, read)]:
            del patterns[reader]
            if package := owners[reader]:
                for tests in tests_using(reader, package, sources):
                    found.setdefault(tests, f"may read {cause}")
            elif matches(reader, ("client/python/*", "chaos-tests/rigs/*")):
                waiting.append((reader, cause))
    return found


def select(changed: Collection[str], packages: Sequence[Package], sources: Mapping[str, str]) -> Selection:
    """`changed` includes deleted files. `sources` has the text of every Rust, Python and Node.js file."""
    selection = Selection()
    edited: dict[str, str] = {}
    for path in sorted(changed):
        package = owner(path, packages)
        reason = f"{path} has changed"
        if package and path.removeprefix(f"{package.directory}/").startswith(TEST_DIRECTORIES):
            # A script or a data file may be found by a computed name.
            users = tests_using(path, package, sources) if path.endswith(".rs") else [Tests(package.name)]
            selection.tests = dict.fromkeys(users, reason) | selection.tests
        elif package:
            edited.setdefault(package.name, reason)
        elif matches(path, DEPLOYMENT):
            selection.tests.setdefault(Tests(SYSTEM), reason)
        elif not matches(path, NOT_COMPILED):
            return Selection(everything=reason)

    compiled = dependants(edited, packages)
    for package in packages:
        if package.name in compiled:
            selection.tests[Tests(package.name)] = compiled[package.name]
            selection.programs |= dict.fromkeys(package.programs, compiled[package.name])
        elif used := package.test_dependencies & compiled.keys():
            selection.tests[Tests(package.name)] = f"its tests depend on {min(used)}"
    selection.tests = tests_reading(changed, packages, sources) | selection.tests
    selection.skipped_steps = skipped_steps(changed, selection.tests, selection.programs)
    if not compiled:
        selection.skipped_steps.add("doc tests")
    return selection


def skipped_steps(changed: Collection[str], tests: Collection[Tests], programs: Collection[str]) -> set[str]:
    """Returns the names of the Makefile's steps that cannot be affected. Every other step runs."""
    skipped = {step for step, patterns in LINTS.items() if not any(matches(path, patterns) for path in changed)}
    privileged = [Tests(SYSTEM, module) for module in ("", "chaos", "disk", "start")]
    is_affected = any(one in tests for one in [Tests("platbook-sim"), *privileged])
    # The second step runs the simulator that the first one builds.
    if not is_affected and PRIVILEGED_PROGRAMS.isdisjoint(programs):
        skipped |= {"simulator", "privileged and simulation"}
    return skipped


def starters(programs: Collection[str], starts: Starts) -> dict[tuple[str, str], str]:
    """Returns the binary and name of each module that has started one of the programs, in either tier."""
    return {
        (module.binary, module.name): min(started.intersection(programs))
        for module, started in sorted(starts.items())
        if not started.isdisjoint(programs)
    }


def filterset(selection: Selection, tier: str, starts: Starts, binaries: Collection[str]) -> str:
    """Returns a nextest filter for one tier. It names only `binaries`, because nextest rejects others."""
    if selection.everything:
        return "all()"

    def any_of(modules: Iterable[tuple[str, str]]) -> str:
        terms = (
            f"binary_id(={binary}) & " + ("not test(::)" if name == "-" else f"test(/^{name}::/)")
            for binary, name in sorted(modules)
            if binary in binaries
        )
        return " | ".join(terms) or "none()"

    terms = [
        f"package(={package})" + (f" & kind(test) & test(/^{module}::/)" if module else "")
        for package, module in sorted(selection.tests)
    ]
    if selection.programs:
        recorded = [module[1:] for module in starts if module.tier == tier and is_integration_test(module.binary)]
        terms += [any_of(starters(selection.programs, starts)), f"(kind(test) - ({any_of(recorded)}))"]
    return " | ".join(terms) or "none()"
