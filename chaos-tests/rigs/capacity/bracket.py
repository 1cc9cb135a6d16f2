"""Chooses the rates of the trials, which bisect the range in which a machine's limit lies."""

from dataclasses import dataclass

# No trial has the morning's digests or a round, which would saturate a machine that is near its limit.
PEAK_SHARE = 0.7


@dataclass
class Bracket:
    """Rates are in changes per second."""

    # The rate that the run was asked for.
    wanted: float
    # The rate at which the cores processed a burst. Steady traffic has smaller batches, and costs more.
    ceiling: float
    # The highest rate that has passed a trial, or 0, and the lowest that has failed one.
    passed: float = 0
    failed: float | None = None

    def next_rate(self) -> float:
        above = self.ceiling if self.failed is None else self.failed
        middle = (self.passed + above) / 2
        # A trial of the wanted rate narrows the range almost as much, and shows whether the peak can have it.
        return self.wanted if abs(self.wanted - middle) < (above - self.passed) / 4 else middle

    def record(self, rate: float, has_passed: bool) -> None:
        if has_passed:
            self.passed = rate
        else:
            self.failed = rate

    def peak_rate(self) -> float:
        if self.passed >= self.wanted:
            return self.wanted
        return min(PEAK_SHARE * (self.passed or self.next_rate()), self.wanted)

    def describe(self) -> str:
        if not self.passed:
            return f"No trial passed, down to {self.failed:.0f} changes per second."
        limit = "and none failed" if self.failed is None else f"but not {self.failed:.0f}"
        return f"In the trials, this machine carried {self.passed:.0f} changes per second, {limit}."
