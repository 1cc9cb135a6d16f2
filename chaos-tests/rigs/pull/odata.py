"""Evaluates the part of OData's $filter that a replication client needs."""

import operator
import re
from collections.abc import Callable
from datetime import UTC, datetime
from typing import Any

Record = dict[str, Any]
Predicate = Callable[[Record], bool]
TOKEN = re.compile(r"'(?:[^']|'')*'|[()]|[^\s()]+")
OPERATORS = {"eq": operator.eq, "gt": operator.gt, "ge": operator.ge}


def parse(text: str, fields: set[str]) -> Predicate:
    """Raises ValueError if the filter is invalid, or names a field that is not in `fields`."""
    tokens = ["", *reversed(TOKEN.findall(text))]

    def chain(word: str, operand: Callable[[], Predicate], combine: Callable[..., bool]) -> Predicate:
        operands = [operand()]
        while tokens[-1] == word:
            tokens.pop()
            operands.append(operand())
        return lambda record: combine(one(record) for one in operands)

    def disjunction() -> Predicate:
        return chain("or", lambda: chain("and", comparison, all), any)

    def comparison() -> Predicate:
        name = tokens.pop()
        if name == "(":
            inner = disjunction()
            tokens.pop()
            return inner
        if name not in fields:
            raise ValueError(f"cannot filter by {name}")
        compare, literal = OPERATORS[tokens.pop()], tokens.pop()
        value: Any = literal == "true"
        if literal.startswith("'"):
            value = literal[1:-1].replace("''", "'")
        elif name.endswith("Timestamp"):
            value = stamp(datetime.fromisoformat(literal).astimezone(UTC))
        elif literal.isdigit():
            value = int(literal)
        return lambda record: record.get(name) is not None and compare(record[name], value)

    return disjunction() if text else lambda _: True


def stamp(time: datetime) -> str:
    """Formats a time in UTC, so that text order is time order."""
    return time.isoformat(timespec="milliseconds").replace("+00:00", "Z")
