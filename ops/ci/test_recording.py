"""Tests the observation and recording of test runs, and the schedule that follows from them."""

import os
import shutil
import subprocess
import tempfile
import tomllib
import unittest
from pathlib import Path

import records
from observe import Observer, Start
from records import Module, Time
from schedule import Reservation, overrides, reservation


class Recording(unittest.TestCase):
    def setUp(self) -> None:
        self.dir = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.times, self.programs = self.dir / "times", self.dir / "programs"

    def record(self, tier: str, tests: dict[str, str], failing: str = "") -> None:
        """Records a run in which each test takes 4 s, uses 3 CPU seconds and starts the given program."""
        cases = "".join(
            f'<testcase classname="a::b" name="{test}" time="4">{"<failure/>" if test == failing else ""}</testcase>'
            for test in tests
        )
        report = self.dir / "run.xml"
        report.write_text(f"<testsuites>{cases}</testsuites>")
        report.with_suffix(".cpu").write_text("".join(f"2,5\t0.5\ta::b\t{test}\n" for test in tests))
        started = (f"a::b\t{test}\t{program}\n" for test, program in tests.items() if program)
        report.with_suffix(".programs").write_text("".join(started))
        records.record(tier, records.read_run(tier, report), self.times, self.programs)

    def test_a_run_replaces_only_the_rows_of_its_tier(self) -> None:
        self.record("quick", {"old::test": "x"})
        self.record("long", {"slow::one": "x", "slow::two": "y"})
        self.record("quick", {"new": ""})
        self.assertEqual([time.test for time in records.read_times(self.times)], ["slow::one", "slow::two", "new"])
        self.assertEqual(records.read_times(self.times)[-1], Time("quick", "a::b", "new", 3.0, 4.0))
        expected = {Module("long", "a::b", "slow"): {"x", "y"}, Module("quick", "a::b", "-"): set()}
        self.assertEqual(records.read_starts(self.programs), expected)

    def test_a_failure_never_shortens_the_list_of_programs(self) -> None:
        self.record("quick", {"one::test": "x"})
        self.record("quick", {"one::test": "", "one::other": ""}, failing="one::test")
        self.assertEqual(records.read_starts(self.programs), {Module("quick", "a::b", "one"): {"x"}})

    def test_a_program_is_traced_to_its_test_through_an_empty_environment(self) -> None:
        shutil.copy("/bin/sh", self.dir / "platbook-warehouse")
        observer = Observer(self.dir, ["platbook", "platbook-warehouse"])
        env = os.environ | {"NEXTEST_BINARY_ID": "a::b", "NEXTEST_TEST_NAME": "one::test"}
        script = f"env -i {self.dir}/platbook-warehouse -c 'echo; read line'; true"
        with subprocess.Popen(["sh", "-c", script], env=env, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as test:
            assert test.stdout
            test.stdout.readline()
            self.assertEqual(observer.opened(0), {"platbook-warehouse"})
            observer.scan()
        self.assertEqual(observer.starts, {Start("a::b", "one::test", "platbook-warehouse")})


def time(cpu_seconds: float, seconds: float, test: str = "test") -> Time:
    return Time("quick", "a::b", test, cpu_seconds, seconds)


class Schedule(unittest.TestCase):
    def test_slots_follow_the_share_of_a_core(self) -> None:
        # Over 20 s: a waiting test, a quarter, a half, one core, and two cores, which exceed the cap.
        self.assertEqual([reservation(time(cpu, 20)).slots for cpu in (1, 5, 10, 20, 40)], [1, 1, 2, 3, 3])

    def test_an_expensive_test_reserves_slots_even_if_it_got_a_small_share(self) -> None:
        self.assertEqual([reservation(time(cpu, 1000)).slots for cpu in (23, 24, 36, 200)], [1, 2, 3, 3])

    def test_a_long_test_starts_early_even_if_it_only_waits(self) -> None:
        self.assertEqual(reservation(time(1, 95)), Reservation(slots=1, priority=3))

    def test_only_tests_that_differ_from_the_default_get_an_override(self) -> None:
        text = overrides([time(2, 20, "light"), time(20, 20, "m::busy")])
        (override,) = tomllib.loads(text)["profile"]["default"]["overrides"]
        self.assertEqual(override, {"filter": "    test(=m::busy)\n", "threads-required": 3, "priority": 0})
        self.assertEqual(overrides([]), "")
