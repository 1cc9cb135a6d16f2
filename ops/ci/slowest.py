"""Prints the ten slowest tests of a nextest JUnit report.

    slowest.py REPORT
"""

import sys
from xml.etree import ElementTree

SHOWN = 10


def main(report: str) -> None:
    cases = ElementTree.parse(report).iter("testcase")
    tests = [(float(c.attrib["time"]), c.attrib["classname"], c.attrib["name"]) for c in cases]
    print(f"The slowest of {len(tests)} tests (all durations are in {report}):")
    for seconds, binary, name in sorted(tests, reverse=True)[:SHOWN]:
        print(f"{seconds:7.1f} s  {binary.split('::')[0]} {name}")


if __name__ == "__main__":
    main(sys.argv[1])
