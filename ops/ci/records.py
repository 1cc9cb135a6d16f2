"""Reads and updates the records of earlier test runs.

    records.py TIER...

Replaces the rows of each tier in both records with the results of its last run in this checkout.
"""

import re
import sys
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import NamedTuple
from xml.etree import ElementTree

from slowest import cpu_times

TIERS = ("quick", "long")
REPORTS = Path("target/nextest")
TIMES = Path(".config/test-times.tsv")
PROGRAMS = Path(".config/test-programs.tsv")
# Cheaper and shorter tests are not recorded, because their schedule does not matter.
CPU_SECONDS_MIN = 2
SECONDS_MIN = 20


class Time(NamedTuple):
    """The cost of one test."""

    tier: str
    binary: str
    test: str
    cpu_seconds: float
    seconds: float


class Module(NamedTuple):
    """The tests of one tier in a top-level module. Tests outside any module have the name `-`."""

    tier: str
    binary: str
    name: str


# The programs that the tests of each module have started.
Starts = Mapping[Module, frozenset[str]]


def module_of(tier: str, binary: str, test: str) -> Module:
    return Module(tier, binary, test.split("::")[0] if "::" in test else "-")


def is_integration_test(binary: str) -> bool:
    """Unit tests have the binary ID `PACKAGE` or `PACKAGE::bin/NAME`."""
    return re.fullmatch(r"[\w-]+::\w+", binary) is not None


def read_rows(path: Path) -> list[list[str]]:
    lines = path.read_text().splitlines() if path.exists() else []
    return [line.split("\t") for line in lines if not line.startswith("#")]


def write_rows(path: Path, columns: str, rows: Iterable[Iterable[object]]) -> None:
    lines = sorted("\t".join(map(str, row)) + "\n" for row in rows)
    new = path.with_suffix(".new")
    new.write_text(f"# Generated; see ops/ci/records.py. Columns: {columns}.\n" + "".join(lines))
    new.replace(path)


def read_times(path: Path) -> list[Time]:
    return [Time(tier, binary, test, float(cpu), float(wall)) for tier, binary, test, cpu, wall in read_rows(path)]


def read_starts(path: Path) -> Starts:
    return {Module(*row[:3]): frozenset(row[3].split()) - {"-"} for row in read_rows(path)}


def write_starts(path: Path, starts: Starts) -> None:
    rows = ((*module, " ".join(sorted(programs)) or "-") for module, programs in starts.items())
    write_rows(path, "tier, test binary, module, programs that it starts", rows)


def merged(*records: Starts) -> Starts:
    modules = {module for record in records for module in record}
    return {module: frozenset().union(*(record.get(module, ()) for record in records)) for module in modules}


class Run(NamedTuple):
    """The results of a run. A failed test may have ended early, so it and its module are left out."""

    times: list[Time]
    starts: Starts
    failed: frozenset[Module]


def read_run(tier: str, report: Path) -> Run:
    """Reads a JUnit report, and the files that timed.sh and observe.py have written next to it."""
    cpu = {(one.binary, one.name): one.seconds for one in cpu_times(str(report.with_suffix(".cpu")))}
    times, failed = [], set()
    starts: dict[Module, frozenset[str]] = {}
    for case in ElementTree.parse(report).iter("testcase"):
        binary, test = case.attrib["classname"], case.attrib["name"]
        module = module_of(tier, binary, test)
        if case.find("failure") is not None or case.find("error") is not None:
            failed.add(module)
            continue
        times.append(Time(tier, binary, test, round(cpu[binary, test], 1), round(float(case.attrib["time"]), 1)))
        # Unit tests are presumed to start nothing, so they need no empty rows.
        if is_integration_test(binary):
            starts[module] = frozenset()
    for binary, test, program in read_rows(report.with_suffix(".programs")):
        module = module_of(tier, binary, test)
        starts[module] = starts.get(module, frozenset()) | {program}
    times = [time for time in times if time.cpu_seconds >= CPU_SECONDS_MIN or time.seconds >= SECONDS_MIN]
    return Run(times, {module: starts[module] for module in starts.keys() - failed}, frozenset(failed))


def record(tier: str, run: Run, times_path: Path, programs_path: Path) -> None:
    """Replaces the rows of one tier. A module with a failure keeps the rows that the run lacks."""

    def is_kept(module: Module) -> bool:
        return module.tier != tier or module in run.failed

    times = {time[:3]: time for time in read_times(times_path) if is_kept(module_of(*time[:3]))}
    times |= {time[:3]: time for time in run.times}
    write_rows(times_path, "tier, test binary, test, CPU seconds, elapsed seconds", times.values())
    kept = {module: programs for module, programs in read_starts(programs_path).items() if is_kept(module)}
    write_starts(programs_path, merged(kept, run.starts))


def main(tiers: list[str]) -> None:
    for tier in tiers:
        if tier not in TIERS or not (REPORTS / f"{tier}.xml").exists():
            sys.exit(f"no report of the tier `{tier}`: `make test` runs `quick`, and `make test-long` runs `long`")
    for tier in tiers:
        run = read_run(tier, REPORTS / f"{tier}.xml")
        record(tier, run, TIMES, PROGRAMS)
        print(f"{tier}: recorded {len(run.times)} tests in {TIMES}, and {len(run.starts)} modules in {PROGRAMS}")
        for module in sorted(run.failed):
            print(f"{tier}: {module.binary} {module.name} is not up to date, because a test failed")


if __name__ == "__main__":
    main(sys.argv[1:])
