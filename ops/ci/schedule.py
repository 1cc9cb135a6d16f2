"""Prints the nextest overrides that schedule the tests by their recorded times.

A test reserves slots in proportion to the share of a core that it used, so that busy tests do not
starve each other while waiting tests still overlap. Long tests start first, so that none is left to
run alone. A test without a record takes one slot and its ordinary turn.
"""

from collections import defaultdict
from collections.abc import Iterable
from typing import NamedTuple

from records import CPU_SECONDS_MIN, TIMES, Time, read_times

# The Makefile provides four slots per core.
CORES_PER_SLOT = 0.25
# An expensive test shared the cores in its recorded run, so its share understates what it needs.
CPU_SECONDS_PER_SLOT = 12
# On two cores, this leaves room for two busy tests and two others.
SLOTS_MAX = 3
# Tests whose durations differ by less keep their order, which mixes busy and waiting ones.
SECONDS_PER_PRIORITY = 30
PRIORITY_MAX = 100


class Reservation(NamedTuple):
    slots: int
    priority: int


DEFAULT = Reservation(slots=1, priority=0)


def reservation(time: Time) -> Reservation:
    cores = time.cpu_seconds / time.seconds if time.cpu_seconds >= CPU_SECONDS_MIN else 0
    needed = max(round(cores / CORES_PER_SLOT), int(time.cpu_seconds // CPU_SECONDS_PER_SLOT))
    slots = max(1, min(needed, SLOTS_MAX))
    return Reservation(slots, min(int(time.seconds // SECONDS_PER_PRIORITY), PRIORITY_MAX))


def overrides(times: Iterable[Time]) -> str:
    tests = defaultdict(set)
    for time in times:
        tests[reservation(time)].add(time.test)
    tests.pop(DEFAULT, None)
    text = ""
    # The filters omit the binary, because nextest rejects the name of one that no longer exists.
    # Of two tests with the same name, the more demanding one comes first and applies to both.
    for (slots, priority), names in sorted(tests.items(), reverse=True):
        matches = "\n  | ".join(f"test(={name})" for name in sorted(names))
        text += f'[[profile.default.overrides]]\nfilter = """\n    {matches}\n"""\n'
        text += f"threads-required = {slots}\npriority = {priority}\n\n"
    return text


if __name__ == "__main__":
    print(overrides(read_times(TIMES)), end="")
