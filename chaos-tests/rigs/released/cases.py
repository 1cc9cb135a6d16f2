"""Lists the tests of a release, with the commands by which its Rust tests started them.

The names of scenarios come from those Rust tests, so a later release's additions are found too.
"""

import re
import sys
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from ..launcher import run
from .release import CLIENT, Release

CLI = "chaos-tests/system/tests/python"
EXAMPLES = "docs/examples"
PULL = "ingest/pull/tests"
SQL = "services/sql/tests/serve"
TRUTH = "chaos-tests/rigs/truth"
# Stands for a case's own empty directory, in which it also starts unless it has a `directory`.
WORK = "{work}"
LIST_TESTS = """
import unittest
def walk(suite):
    for test in suite:
        walk(test) if isinstance(test, unittest.TestSuite) else print(test.id())
loader = unittest.TestLoader()
walk(loader.discover("."))
raise SystemExit("".join(loader.errors) or 0)
"""
# Files that run along with a script, although no import reveals them.
STARTED = {
    f"{CLIENT}/tests/test_exactness.py": (f"{EXAMPLES}/follow.py", f"{EXAMPLES}/price_table.py"),
    f"{CLI}/journey.py": ("services/console/tests/browser/one-server.mjs",),
    f"{TRUTH}/__main__.py": (f"{TRUTH}/__init__.py",),
}


@dataclass(frozen=True)
class Case:
    script: str
    """The path in the release."""
    scenario: str
    """The part of the script that is run, or nothing for all of it."""
    command: Sequence[str]
    directory: Path | None = None

    @property
    def name(self) -> str:
        return f"{self.script} {self.scenario}".rstrip()


class Cases:
    def __init__(self, release: Release, programs: Path) -> None:
        self.release = release
        self.programs = str(programs)
        self.platbook = str(programs / "platbook")
        self.python = release.python(sys.executable)

    def all(self) -> list[Case]:
        """The long cases come first, so that none is left to run alone."""
        groups = (self.installations, self.pull, self.services, self.client, self.chart)
        return [case for group in groups for case in group() if self.release.has(case.script)]

    def case(self, script: str, *arguments: str, scenario: str = "", fixture: str = "") -> Case:
        command = [*self.python, str(self.release.tree / script), *arguments]
        if fixture:
            places = [fixture, self.programs, str(self.release.tree)]
            command = [sys.executable, "-m", f"{__package__}.fixtures", *places, *command]
        return Case(script, scenario, command)

    def matches(self, rust_test: str, pattern: str) -> list[str]:
        if not self.release.has(rust_test):
            return []
        found = re.findall(pattern, self.release.read(rust_test), re.DOTALL)
        if not found:
            raise SystemExit(f"cannot find {pattern} in {rust_test} of {self.release.commit}")
        return found

    def installations(self) -> Iterator[Case]:
        yield self.case(f"{CLI}/journey.py", "{package}", WORK, fixture="package")
        for script in ("production.py", "bucket_restore.py", "first_start.py"):
            yield self.case(f"{CLI}/{script}", self.platbook, WORK)
        for name in self.matches("chaos-tests/system/tests/it/public_port.rs", r'run\("(\w+)"\)'):
            yield self.case(f"{CLI}/public_port.py", name, self.platbook, WORK, scenario=name)
        truth = [*self.python, "-m", "rigs.truth", "--platbook", self.platbook]
        yield Case(f"{TRUTH}/__main__.py", "", truth)
        on_demo = (self.platbook, WORK, "{address}")
        examples = f"{CLI}/shell_examples.py"
        yield self.case(examples, "run", *on_demo, scenario="run", fixture="demo")
        yield self.case(examples, "parse", self.platbook, scenario="parse")
        yield self.case(f"{CLI}/python_examples.py", *on_demo, fixture="demo")
        ports = ["{port}"] * 4
        yield self.case(f"{CLI}/credentials.py", self.platbook, WORK, *ports, fixture="ports")

    def pull(self) -> Iterator[Case]:
        script = f"{PULL}/python/scenarios.py"
        for listed in self.matches(f"{PULL}/it/main.rs", r"run\(&\[(.*?)\]\)"):
            words = re.findall(r'"(\w+)"', listed)
            yield self.case(script, self.programs, *words, scenario=" ".join(words))
        yield self.case(f"{PULL}/python/ways.py", self.programs)

    def services(self) -> Iterator[Case]:
        url = "http://{address}"
        yield self.case(f"{CLI}/openapi.py", url, fixture="cluster")
        yield self.case("ingest/tests/python/feed.py", url, fixture="feed")
        yield self.case("services/alerts/tests/python/generated_client.py", url, fixture="alerts")
        yield self.case("services/comps/tests/comps/openapi.py", "{address}", "offer", fixture="comps")
        yield self.case("services/search/tests/typed/openapi.py", url, fixture="search")
        yield self.case(f"{SQL}/sessions.py", self.platbook, fixture="warehouse")
        yield self.case(f"{SQL}/compatibility.py", self.platbook)
        yield self.case(f"{SQL}/differential.py", self.platbook)
        statistics = "services/warehouse/tests/python/reference_statistics.py"
        yield self.case(statistics, "check", WORK, "{first}", "{second}", fixture="statistics")

    def client(self) -> Iterator[Case]:
        tests = self.release.tree / CLIENT / "tests"
        for test in run(*self.python, "-B", "-c", LIST_TESTS, cwd=tests).split():
            module, _, scenario = test.partition(".")
            command = [*self.python, "-m", "unittest", test]
            yield Case(f"{CLIENT}/tests/{module}.py", scenario, command, tests)

    def chart(self) -> Iterator[Case]:
        rust_test = "chaos-tests/system/tests/it/chart.rs"
        constants = self.matches(rust_test, r'const (?:ALL|REPLICATED): &str = "(.*?)";')
        values = re.sub(r"\\\n *", "", ",".join(constants))
        for name in self.matches(rust_test, r'passes\("(\w+)"\)'):
            yield self.case(f"{CLI}/chart.py", name, values, scenario=name)


def scripts_run(release: Release, cases: Sequence[Case]) -> set[str]:
    """Returns the scripts of `cases`, and those that they import or start."""
    scripts = {case.script for case in cases}
    return release.with_imports(scripts.union(*(STARTED.get(one, ()) for one in scripts)))
