"""Reads the list of exceptions, and decides what a result means. Runs no process."""

import enum
import re
import tomllib
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from fnmatch import fnmatchcase
from typing import Self

FILE = "chaos-tests/system/tests/released/test-exceptions.toml"


@dataclass(frozen=True)
class Failure:
    """A test that must fail, in one particular way."""

    releases: list[str]
    test: str
    output: list[str]
    """Texts that the failed test prints."""
    reason: str
    is_race: bool = False
    """Whether the failure depends on timing, so that the test may also pass."""


@dataclass(frozen=True)
class NotRun:
    releases: list[str]
    scripts: list[str]
    """Paths, in which `*` matches any text."""
    reason: str


@dataclass(frozen=True)
class Exceptions:
    failures: list[Failure]
    not_run: list[NotRun]

    @classmethod
    def parse(cls, text: str) -> Self:
        tables = tomllib.loads(text)
        failures = [Failure(**one) for one in tables.pop("failure", [])]
        not_run = [NotRun(**one) for one in tables.pop("not_run", [])]
        if tables:
            raise ValueError(f"unknown tables: {', '.join(tables)}")
        entries: list[tuple[Failure | NotRun, list[str]]] = [(one, one.output) for one in failures]
        entries += [(one, one.scripts) for one in not_run]
        for entry, texts in entries:
            # An empty text, or the letters of a lone string, would match any output.
            lists = (entry.releases, texts)
            if not entry.reason or not all(type(one) is list and one and all(one) for one in lists):
                raise ValueError(f"expected a reason and lists of non-empty texts: {entry}")
        return cls(failures, not_run)

    def releases(self) -> set[str]:
        entries: list[Failure | NotRun] = [*self.failures, *self.not_run]
        return {commit for entry in entries for commit in entry.releases}

    def failure(self, commit: str, test: str) -> Failure | None:
        listed = (one for one in self.failures if commit in one.releases and one.test == test)
        return next(listed, None)

    def unused_patterns(self, scripts: Mapping[str, Collection[str]]) -> Iterator[str]:
        """Describes each pattern that names none of the `scripts` of its releases."""
        for entry in self.not_run:
            paths = [path for commit in entry.releases for path in scripts[commit]]
            for pattern in entry.scripts:
                if not any(fnmatchcase(path, pattern) for path in paths):
                    yield f"{pattern} names no script of {' or '.join(entry.releases)}"

    def mistakes(
        self, commit: str, tests: Collection[str], unrun: Collection[str]
    ) -> Iterator[str]:
        """Compares the list with the tests of a release, and the scripts that they do not run."""
        listed = [one.test for one in self.failures if commit in one.releases]
        for test in dict.fromkeys(listed):
            if test not in tests:
                yield f"{commit} has no test {test}"
            elif listed.count(test) > 1:
                yield f"{commit} {test} is listed twice"
        entries = (entry for entry in self.not_run if commit in entry.releases)
        patterns = [pattern for entry in entries for pattern in entry.scripts]
        for path in sorted(unrun):
            if not any(fnmatchcase(path, pattern) for pattern in patterns):
                yield f"{commit} {path} is neither run nor listed"


class Verdict(enum.Enum):
    PASSED = "passed"
    EXCUSED = "failed as listed"
    FAILED = "FAILED"
    FAILED_OTHERWISE = "FAILED, NOT AS LISTED"
    PASSED_BUT_LISTED = "PASSED, BUT IS LISTED"
    SKIPPED = "SKIPPED"
    TIMED_OUT = "TIMED OUT"

    @property
    def is_error(self) -> bool:
        return self not in (Verdict.PASSED, Verdict.EXCUSED)


def judge(status: int | None, output: str, listed: Failure | None) -> Verdict:
    """`status` is the exit status, or `None` for a test that was stopped."""
    if status is None:
        return Verdict.TIMED_OUT
    if status == 0:
        # `unittest` reports success for a test that it has not run.
        if re.search(r"^OK \(skipped", output, re.MULTILINE):
            return Verdict.SKIPPED
        return Verdict.PASSED if listed is None or listed.is_race else Verdict.PASSED_BUT_LISTED
    if listed is None:
        return Verdict.FAILED
    # A listed failure must not hide that of another subtest.
    is_alone = len(re.findall(r"^(?:FAIL|ERROR): test_", output, re.MULTILINE)) <= 1
    is_as_listed = is_alone and all(text in output for text in listed.output)
    return Verdict.EXCUSED if is_as_listed else Verdict.FAILED_OTHERWISE
