import unittest

from .bracket import Bracket
from .settings import for_size


def search(limit: float, wanted: float, ceiling: float = 1_600, trials: int = 3) -> Bracket:
    bracket = Bracket(wanted, ceiling)
    for _ in range(trials):
        rate = bracket.next_rate()
        bracket.record(rate, rate <= limit)
    return bracket


class Trials(unittest.TestCase):
    def test_the_limit_is_found_above_and_below_the_first_trial(self) -> None:
        for limit in range(250, 1_400, 50):
            for wanted in 83, 833, 8_333:
                bracket = search(limit, wanted, trials=6)
                assert bracket.failed is not None
                self.assertTrue(bracket.passed <= limit < bracket.failed, bracket)
                self.assertLess(bracket.failed - bracket.passed, 60, bracket)

    def test_the_peak_has_the_wanted_rate_only_if_a_trial_has_carried_it(self) -> None:
        self.assertEqual(search(1_000, wanted=83).peak_rate(), 83)
        self.assertEqual(search(840, wanted=833).peak_rate(), 833)
        # The trials have 800, 400 and 600 changes per second.
        self.assertEqual(search(700, wanted=8_333).peak_rate(), 0.7 * 600)

    def test_a_result_that_is_only_a_bound_says_so(self) -> None:
        self.assertIn("carried 1400 changes per second, and none failed", search(5_000, wanted=83).describe())
        slow = search(10, wanted=8_333)
        self.assertEqual(slow.describe(), "No trial passed, down to 200 changes per second.")
        self.assertLess(slow.peak_rate(), 200)

    def test_a_run_has_its_share_of_the_shards_and_at_least_four(self) -> None:
        self.assertEqual([for_size(millions * 10**6).shards for millions in (1, 10, 50, 200)], [4, 4, 16, 64])
