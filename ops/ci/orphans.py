"""Fails if a test is run by neither tier, by no scheduled workflow and by no benchmark target.

The two tiers divide the ordinary tests between them with one filter and its complement, so only
ignored tests can be left out. For those, this script takes the `cargo test` commands that make would
run, and asks each test binary which tests the commands select.
"""

import json
import re
import shlex
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

TIERS = ["test", "test-long"]


@dataclass(frozen=True)
class Binary:
    """A compiled test binary."""

    id: str
    # The argument of `cargo test` that selects it, such as `--lib` or `--test cli`.
    selector: str
    path: str
    ignored: frozenset[str]


def output(*command: str) -> str:
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        sys.exit(f"{shlex.join(command)} failed:\n{done.stderr}")
    return done.stdout


def binaries() -> list[Binary]:
    listing = output("cargo", "nextest", "list", "--workspace", "--locked", "--message-format=json")
    return [
        Binary(
            id=name,
            selector="--lib" if suite["kind"] == "lib" else f"--{suite['kind']} {suite['binary-name']}",
            path=suite["binary-path"],
            ignored=frozenset(test for test, case in suite["testcases"].items() if case["ignored"]),
        )
        for name, suite in json.loads(listing)["rust-suites"].items()
    ]


def targets() -> list[str]:
    """Returns the tiers, the targets of scheduled workflows, and the benchmarks."""
    workflows = [path.read_text() for path in Path(".github/workflows").glob("*.yml")]
    scheduled = [text for text in workflows if re.search(r"^  schedule:", text, re.MULTILINE)]
    commands = re.sub(r"#.*", "", "\n".join(scheduled))
    named = re.findall(r"\bmake ([a-z-]+)", commands)
    return TIERS + named + re.findall(r"^(bench-[a-z]+):", Path("Makefile").read_text(), re.MULTILINE)


def selected(binary: Binary, recipes: str) -> set[str]:
    """Returns the tests of `binary` that the `cargo test` commands in `recipes` run."""
    found: set[str] = set()
    for options, filters in re.findall(r"cargo test ([^;\n]*?) -- ([^;'\"\n]*)", recipes):
        if f" {binary.selector} " in f" {options} " and "ignored" in filters:
            names = output(binary.path, "--list", "--format=terse", *filters.split())
            found.update(re.findall(r"^(.*): test$", names, re.MULTILINE))
    return found


def main() -> None:
    recipes = output("make", "--dry-run", *targets()).replace("\\\n", " ")
    suites = [binary for binary in binaries() if binary.ignored]
    orphans = [f"{b.id} {test}" for b in suites for test in sorted(b.ignored - selected(b, recipes))]
    if orphans:
        sys.exit(
            "nothing runs these ignored tests:\n  " + "\n  ".join(orphans) + "\n"
            "Add each to `make test-long`, to a target in .github/workflows/nightly.yml, "
            "or to a `bench-*` target."
        )
    print(f"each of the {sum(len(b.ignored) for b in suites)} ignored tests belongs to a target")


if __name__ == "__main__":
    main()
