"""Prints the ten slowest tests of a nextest JUnit report, and the ten that used the most CPU time.

    slowest.py REPORT CPU_TIMES

CPU_TIMES is the file that timed.sh has written.
"""

import sys
from pathlib import Path
from typing import NamedTuple
from xml.etree import ElementTree

SHOWN = 10


class Timing(NamedTuple):
    seconds: float
    binary: str
    name: str


def durations(report: str) -> list[Timing]:
    cases = ElementTree.parse(report).iter("testcase")
    return [Timing(float(case.attrib["time"]), case.attrib["classname"], case.attrib["name"]) for case in cases]


def cpu_times(path: str) -> list[Timing]:
    # The shell also writes to this file if a signal ends a test.
    rows = [line.split("\t") for line in Path(path).read_text().splitlines() if line.count("\t") == 3]
    # The shell's decimal separator depends on the locale.
    return [Timing(sum(float(part.replace(",", ".")) for part in row[:2]), row[2], row[3]) for row in rows]


def show(title: str, tests: list[Timing]) -> None:
    print(title)
    for seconds, binary, name in sorted(tests, reverse=True)[:SHOWN]:
        print(f"{seconds:7.1f} s  {binary.split('::')[0]} {name}")


def main(report: str, cpu_path: str) -> None:
    tests, costs = durations(report), cpu_times(cpu_path)
    show(f"The slowest of {len(tests)} tests (all durations are in {report}):", tests)
    total = sum(cost.seconds for cost in costs)
    show(f"The largest parts of {total:.0f} s of CPU time (all are in {cpu_path}):", costs)


if __name__ == "__main__":
    main(*sys.argv[1:])
