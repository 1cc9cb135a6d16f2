"""Tests that the list of exceptions cannot hide a failure or a script."""

import unittest

from .exceptions import Exceptions, Verdict, judge

LIST = """
[[failure]]
releases = ["old"]
test = "pull.py photos"
output = ["in photos", "KeyError"]
reason = "A reason."

[[not_run]]
releases = ["old"]
scripts = ["bench/*"]
reason = "A reason."
"""
AS_LISTED = "line 3, in photos\nKeyError"


class Rules(unittest.TestCase):
    def test_only_the_listed_failure_of_the_listed_release_is_excused(self) -> None:
        subtests = f"FAIL: test_a (1)\n{AS_LISTED}\nFAIL: test_a (2)\n"
        cases = [
            ("old", 1, AS_LISTED, Verdict.EXCUSED),
            ("old", 1, "line 9, in setup\nKeyError", Verdict.FAILED_OTHERWISE),
            ("old", 1, subtests, Verdict.FAILED_OTHERWISE),
            ("old", None, AS_LISTED, Verdict.TIMED_OUT),
            ("old", 0, "", Verdict.PASSED_BUT_LISTED),
            ("new", 1, AS_LISTED, Verdict.FAILED),
            ("new", 0, "Ran 1 test\n\nOK (skipped=1)\n", Verdict.SKIPPED),
            ("new", 0, "", Verdict.PASSED),
        ]
        for commit, status, output, expected in cases:
            listed = Exceptions.parse(LIST).failure(commit, "pull.py photos")
            self.assertIs(judge(status, output, listed), expected)
        accepted = [one for one in Verdict if not one.is_error]
        self.assertEqual(accepted, [Verdict.PASSED, Verdict.EXCUSED])

    def test_a_race_may_pass_but_not_fail_otherwise(self) -> None:
        text = LIST.replace("output =", "is_race = true\noutput =")
        listed = Exceptions.parse(text).failure("old", "pull.py photos")
        self.assertIs(judge(0, "", listed), Verdict.PASSED)
        self.assertIs(judge(1, "ValueError", listed), Verdict.FAILED_OTHERWISE)

    def test_a_script_is_run_or_listed_and_an_entry_names_something(self) -> None:
        exceptions = Exceptions.parse(LIST)
        self.assertEqual([*exceptions.mistakes("old", ["pull.py photos"], ["bench/a.py"])], [])
        self.assertEqual(
            [*exceptions.mistakes("old", ["pull.py media"], ["new.py"])],
            ["old has no test pull.py photos", "old new.py is neither run nor listed"],
        )
        self.assertEqual(
            [*exceptions.mistakes("new", [], ["bench/a.py"])],
            ["new bench/a.py is neither run nor listed"],
        )
        self.assertEqual([*exceptions.unused_patterns({"old": ["bench/a.py"]})], [])
        self.assertEqual(
            [*exceptions.unused_patterns({"old": ["pull.py"]})], ["bench/* names no script of old"]
        )

    def test_an_entry_that_would_match_anything_is_rejected(self) -> None:
        for output in ("[]", '[""]', '"KeyError"'):
            text = LIST.replace('["in photos", "KeyError"]', output)
            self.assertRaises(ValueError, Exceptions.parse, text)
        self.assertRaises(ValueError, Exceptions.parse, LIST.replace("A reason.", ""))
        self.assertRaises(ValueError, Exceptions.parse, LIST.replace("not_run", "skipped"))
