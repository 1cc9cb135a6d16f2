"""Collects the differences between the product's answers and the market."""

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field

EXAMPLES_MAX = 3

Row = tuple[object, ...]


@dataclass
class Difference:
    question: str
    expected: int
    missing: list[Row]
    untrue: list[Row]

    def describe(self, examples_max: int | None = EXAMPLES_MAX) -> str:
        lines = [f"  {self.question}: {len(self.missing)} of {self.expected} rows missing, {len(self.untrue)} untrue"]
        for label, rows in (("missing", self.missing), ("untrue ", self.untrue)):
            lines += [f"    {label} {' '.join(map(str, row))}" for row in sorted(rows, key=str)[:examples_max]]
        return "\n".join(lines)


@dataclass
class Report:
    stage: str = "start"
    rows: int = 0
    differences: list[Difference] = field(default_factory=list)

    def compare(self, question: str, expected: Iterable[Row], found: Iterable[Row]) -> None:
        """Compares two multisets of rows."""
        true = Counter(map(rounded, expected))
        given = Counter(map(rounded, found))
        self.rows += true.total()
        if true != given:
            missing = list((true - given).elements())
            untrue = list((given - true).elements())
            self.differences.append(Difference(f"{self.stage}, {question}", true.total(), missing, untrue))


def rounded(row: Row) -> Row:
    """Drops the last bits of each float, which depend on how a quantile is interpolated."""
    # Rounding in binary avoids the ties that quotients of round prices have in decimal.
    return tuple(round(value * 2**16) / 2**16 if isinstance(value, float) else value for value in row)
