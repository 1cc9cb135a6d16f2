"""Generates queries from a seed: joins, groupings, subqueries, windows and set operations.

SQL determines the result of each query, and both dialects give it the same meaning. To that end,
a limit or a row number follows an order in which only equal rows tie, and a value that depends on
rounding, such as an average, is never compared, grouped or sorted.
"""

import random
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import TypeVar

T = TypeVar("T")

# The values of a domain can be compared with each other, and are often equal.
CONSTANTS = {
    "zip": ["'98101'", "'98102'", "'98103'", "'98199'"],
    "id": ["'L01'", "'L04'", "'L07'", "'L10'"],
    "month": ["'2026-01'", "'2026-02'"],
    "city": ["'Seattle'", "'Burien'", "'bellevue'"],
    "status": ["'Active'", "'Closed'", "'Pending'"],
    "event": ["'new'", "'closed'", "'price_cut'"],
    "count": ["0", "1", "2", "3", "5"],
    "price": ["400000", "450000", "500000", "0"],
    "area": ["1000", "1500.5", "2000"],
    "date": ["DATE '2026-01-27'", "DATE '2026-02-01'", "DATE '2026-02-04'"],
    "time": ["TIMESTAMPTZ '2026-01-29 00:00:00Z'", "TIMESTAMPTZ '2026-02-02 12:00:00Z'"],
    "flag": ["true", "false"],
}
NUMBERS = ("count", "price", "area")
TEXTS = ("zip", "id", "month", "city", "status", "event")
INEXACT = "inexact"
SETS_START, SETS_END = "/*(*/", "/*)*/"
LISTING = """zip id month city standard_status:status list_price:price close_price:price
    bedrooms_total:count living_area:area close_date:date"""
TABLES = {
    "listing_changes": f"{LISTING} changed_at:time",
    "listing_history": f"{LISTING} valid_from:time valid_to:time",
    "listing_events": "zip id month day:date event price price_before:price area days_listed:count",
    "zip_days": "zip month day:date active:count closed:count price_cuts:count",
    "listing_sales": "zip id month day:date city area days_listed:count",
}
COMPARISONS = ["=", "<>", "<", "<=", ">", ">="]
DIRECTIONS = ["", "", "", " DESC", " DESC", " NULLS FIRST", " DESC NULLS LAST"]
JOINS = ["JOIN", "JOIN", "JOIN", "LEFT JOIN", "LEFT JOIN", "RIGHT JOIN", "FULL JOIN"]
SET_OPERATIONS = [
    "UNION",
    "UNION ALL",
    "UNION ALL",
    "INTERSECT",
    "EXCEPT",
    "INTERSECT ALL",
    "EXCEPT ALL",
]
FRAMES = [
    "BETWEEN 1 PRECEDING AND CURRENT ROW",
    "BETWEEN 2 PRECEDING AND 1 FOLLOWING",
    "BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING",
    "BETWEEN CURRENT ROW AND UNBOUNDED FOLLOWING",
    "BETWEEN 1 FOLLOWING AND 3 FOLLOWING",
]


@dataclass(frozen=True)
class Value:
    """An expression, and the name that an author might give to it."""

    sql: str
    domain: str
    name: str = "v"


@dataclass(frozen=True)
class Rows:
    """A query or a `FROM` clause, and its columns."""

    sql: str
    columns: list[Value]


@dataclass(frozen=True)
class Query:
    sql: str
    # The positions, from 0, of the columns by which the result is sorted.
    sorted_by: list[int]

    def for_postgresql(self) -> str:
        """PostgreSQL 15 does not sort by a column that `WHERE` has made constant, even if a
        grouping set makes it null. It therefore gets the groups as a subquery that it cannot merge.
        """
        return self.sql.replace(SETS_START, "SELECT * FROM (").replace(SETS_END, " OFFSET 0) sets")


def listed(values: Sequence[Value]) -> str:
    return ", ".join(value.sql for value in values)


def within(scope: Sequence[Value], *domains: str) -> list[Value]:
    return [value for value in scope if value.domain in domains]


def exact(scope: Sequence[Value]) -> list[Value]:
    return within(scope, *CONSTANTS)


def select(values: Sequence[Value], rest: str, modifier: str = "") -> Rows:
    items: list[str] = []
    columns: list[Value] = []
    for at, value in enumerate(values):
        name = value.name
        while any(column.name == name for column in columns):
            name += str(at)
        is_named = value.sql.partition(".")[2] == name
        items.append(value.sql if is_named else f"{value.sql} AS {name}")
        columns.append(Value(name, value.domain, name))
    return Rows(f"SELECT {modifier}{', '.join(items)} FROM {rest}", columns)


class Expressions:
    """Generates the expressions that contain no query."""

    def __init__(self, seed: int) -> None:
        self.rng = random.Random(seed)
        self.pick = self.rng.choice

    def chance(self, probability: float) -> bool:
        return self.rng.random() < probability

    def some(self, items: Sequence[T], least: int, most: int) -> list[T]:
        return self.rng.sample(items, min(len(items), self.rng.randint(least, most)))

    def partner(self, value: Value, scope: Sequence[Value]) -> str:
        others = [other.sql for other in within(scope, value.domain) if other != value]
        return self.pick(others if others and self.chance(0.5) else CONSTANTS[value.domain])

    def scalar(self, value: Value, scope: Sequence[Value]) -> Value:
        """Returns the column, or sometimes an expression that reads it."""
        if self.chance(0.75):
            return value
        x, y, domain = value.sql, self.partner(value, scope), value.domain
        forms = [
            (f"coalesce({x}, {y})", domain),
            (f"nullif({x}, {y})", domain),
            (f"{self.pick(['least', 'greatest'])}({x}, {y})", domain),
            (f"CASE WHEN {self.test(scope)} THEN {x} {self.pick(['', f'ELSE {y} '])}END", domain),
            (f"CASE {x} WHEN {y} THEN 1 ELSE 0 END", "count"),
            (f"({self.test(scope)})", "flag"),
        ]
        if domain in NUMBERS:
            forms += [(f"({x} + {y})", domain), (f"abs({x} - {y})", domain), (f"(2 - {x})", domain)]
        if domain in ("count", "price"):
            forms += [(f"({x}::bigint / 2)", domain), (f"({x}::bigint % 3)", "count")]
        if domain in TEXTS:
            forms += [(f"upper({x})", domain), (f"({x} || {y})", domain), (f"length({x})", "count")]
        if domain in ("date", "time"):
            unit = self.pick(["day", "week", "month", "year"])
            forms += [(f"date_trunc('{unit}', {x})::date", "date")] * 2
            forms += [(f"extract({unit} FROM {x})::int", "count")]
        if domain == "date":
            forms += [
                (f"({x} - 2)", domain),
                (f"({x} - {y})", "count"),
                (f"{x}::timestamptz", "time"),
            ]
        if domain == "time":
            forms += [(f"({x} - INTERVAL '36 hours')", domain), (f"{x}::date", "date")]
        return Value(*self.pick(forms), self.pick([value.name, "v"]))

    def values(self, scope: Sequence[Value], least: int, most: int) -> list[Value]:
        found = [self.scalar(value, scope) for value in self.some(scope, least, most)]
        return list({value.sql: value for value in found}.values())

    def test(self, scope: Sequence[Value]) -> str:
        if self.chance(0.2):
            both = f"({self.test(scope)} {self.pick(['AND', 'OR', 'OR'])} {self.test(scope)})"
            return self.pick([both, both, f"NOT {both}", f"({both} IS NOT TRUE)"])
        value = self.pick(scope)
        x, y, no = value.sql, self.partner(value, scope), self.pick(["", "NOT "])
        compare, constants = self.pick(COMPARISONS), CONSTANTS[value.domain]
        forms = [f"{x} {compare} {y}"] * 3 + [
            f"{x} IS {no}NULL",
            f"({x} IS {no}DISTINCT FROM {y})",
            f"{x} {no}IN ({', '.join([y, *self.some([*constants, 'NULL'], 1, 3)])})",
            f"{x} {no}BETWEEN {constants[0]} AND {y}",
        ]
        if value.domain in TEXTS:
            forms += [f"{x} {no}LIKE '%{self.pick('e12')}%'"]
        if value.domain == "time":
            other = self.pick(["now()", "'2026-02-01'", "'9999-01-01'", *CONSTANTS["date"]])
            forms += [f"{x} {compare} {other}", f"{x} - {y} {compare} INTERVAL '3 days'"] * 2
        return self.pick(forms)

    def link(self, left: Sequence[Value], right: Sequence[Value], operators: Sequence[str]) -> str:
        """Returns a condition that relates two tables."""
        pairs = [(a.sql, b.sql) for a in left for b in within(right, a.domain)]
        if not pairs:
            pairs = [(f"({self.pick(left).sql} IS NULL)", f"({self.pick(right).sql} IS NULL)")]
        a, b = self.pick(pairs)
        return f"({a} {self.pick(operators)} {b})"

    def aggregate(self, scope: Sequence[Value], is_window: bool = False) -> Value:
        value = self.scalar(self.pick(scope), scope)
        x, domain = value.sql, value.domain
        distinct = "DISTINCT " if not is_window and self.chance(0.3) else ""
        forms = [("count(*)", "count"), (f"count({distinct}{x})", "count")]
        extremes = ["bool_and", "bool_or"] if domain == "flag" else ["min", "max"]
        forms += [(f"{self.pick(extremes)}({x})", domain)]
        if domain in NUMBERS:
            forms += [(f"sum({distinct}{x})", domain)] * 3
        if domain in TEXTS and not is_window:
            forms += [
                (f"string_agg({distinct}{x}, ',' ORDER BY {x}{self.pick(DIRECTIONS)})", domain)
            ]
        sql, domain = self.pick(forms)
        if self.chance(0.15):
            sql += f" FILTER (WHERE {self.test(scope)})"
        return Value(sql, domain, self.pick(["n", "total", value.name]))

    def statistic(self, number: Value) -> Value:
        forms = [
            "avg({})",
            "avg(DISTINCT {})",
            "1.0 * sum({}) / nullif(count(*), 0)",
            "stddev({}::double precision)",
            "percentile_cont(0.5) WITHIN GROUP (ORDER BY {}::double precision)",
        ]
        return Value(self.pick(forms).format(number.sql), INEXACT, "mean")

    def order(self, keys: Sequence[Value]) -> str:
        return ", ".join(
            key.sql + self.pick(DIRECTIONS) for key in self.rng.sample(keys, len(keys))
        )

    def window(self, shown: Sequence[Value], is_positional: bool) -> Value:
        """A positional function tells tied rows apart, so it is ordered by all that are shown."""
        parts = self.some(shown, 0, 2 if len(shown) > 2 else 1)
        keys = shown if is_positional else self.some(shown, 1, 2)
        partition = f"PARTITION BY {listed(parts)} " if parts else ""
        over = f"{partition}ORDER BY {self.order(keys)}"
        total, value, frame = self.aggregate(shown, True), self.pick(shown), self.pick(FRAMES)
        if is_positional:
            offset = self.pick(["", ", 2", f", 1, {self.partner(value, shown)}"])
            edge = self.pick(["first_value({})", "last_value({})", "nth_value({}, 2)"])
            forms = [
                (
                    f"{self.pick(['row_number()', 'row_number()', 'ntile(3)'])} OVER ({over})",
                    "count",
                ),
                (f"{self.pick(['lag', 'lead'])}({value.sql}{offset}) OVER ({over})", value.domain),
                (
                    f"{edge.format(value.sql)} OVER ({over}{self.pick(['', f' ROWS {frame}'])})",
                    value.domain,
                ),
                (f"{total.sql} OVER ({over} ROWS {frame})", total.domain),
            ]
            if value.domain in NUMBERS:
                moving = f"{self.pick(['avg', 'stddev', 'var_pop'])}({value.sql}::double precision)"
                forms += [(f"{moving} OVER ({over} ROWS {frame})", INEXACT)]
            return Value(*self.pick(forms), "w")
        overs = [over, over, partition.strip(), f"{over} GROUPS {frame}"]
        if len(keys) == 1 and keys[0].domain in NUMBERS:
            overs += [f"{over} RANGE {frame}"] * 2
        if len(keys) == 1 and keys[0].domain in ("date", "time"):
            overs += [f"{over} RANGE BETWEEN INTERVAL '3 days' PRECEDING AND CURRENT ROW"] * 2
        forms = [(f"{total.sql} OVER ({self.pick(overs)})", total.domain)] * 4
        forms += [(f"{rank}() OVER ({over})", "count") for rank in ("rank", "dense_rank")]
        forms += [(f"{self.pick(['percent_rank', 'cume_dist'])}() OVER ({over})", INEXACT)]
        return Value(*self.pick(forms), "w")


class Generator(Expressions):
    """Generates one query. A `depth` is the number of levels of subqueries that may follow."""

    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        self.aliases = 0
        self.with_queries: list[Rows] = []

    def is_small(self) -> bool:
        """Limits the tables of a query, and with them the time to run it and to understand it."""
        return self.aliases < 5

    def aliased(self, sql: str, columns: Sequence[Value], renames: bool = False) -> Rows:
        self.aliases += 1
        alias = f"t{self.aliases}"
        names = f" ({', '.join(column.name for column in columns)})" if renames else ""
        qualified = [replace(column, sql=f"{alias}.{column.name}") for column in exact(columns)]
        return Rows(f"{sql} {alias}{names}", qualified)

    def table(self, name: str) -> Rows:
        parts = [column.split(":") for column in TABLES[name].split()]
        return self.aliased(name, [Value(part[0], part[-1], part[0]) for part in parts])

    def nested(self, query: Rows) -> Rows:
        if self.chance(0.6):
            return self.aliased(f"({query.sql})", query.columns)
        self.with_queries.append(query)
        return self.aliased(f"q{len(self.with_queries)}", query.columns)

    def relation(self, depth: int) -> Rows:
        if self.with_queries and self.is_small() and self.chance(0.15):
            return self.aliased(f"q{len(self.with_queries)}", self.with_queries[-1].columns)
        if depth > 0 and self.is_small() and self.chance(0.65):
            return self.nested(self.query(depth - 1))
        if self.chance(0.1):
            domains = ["zip", self.pick(["count", "city", "date"])]
            rows = [
                [self.pick(CONSTANTS[it] + ["NULL"] * min(at, 1)) for it in domains]
                for at in range(4)
            ]
            sql = ", ".join(f"({', '.join(row)})" for row in rows)
            return self.aliased(
                f"(VALUES {sql})", [Value("", "zip", "zip"), Value("", domains[1])], True
            )
        if self.chance(0.03):
            return self.aliased("generate_series(0, 3)", [Value("", "count", "n")], True)
        return self.table(self.rng.choices(list(TABLES), [3, 4, 7, 5, 1])[0])

    def calendar(self) -> Rows:
        """Joins the history to a series of dates."""
        kind = self.pick(["DATE", "TIMESTAMP", "TIMESTAMPTZ"])
        series = f"generate_series({kind} '2026-01-24', {kind} '2026-02-08', INTERVAL '5 days')"
        days, history = (
            self.aliased(series, [Value("", "time", "d")], True),
            self.table("listing_history"),
        )
        start, end = within(history.columns, "time")
        day = days.columns[0].sql + self.pick(["", "::date"])
        on = self.pick(
            [
                f"{start.sql} <= {day} AND {end.sql} > {day}",
                f"{day} BETWEEN {start.sql} AND {end.sql}",
            ]
        )
        join = self.pick(["JOIN", "LEFT JOIN"])
        return Rows(f"{days.sql} {join} {history.sql} ON {on}", days.columns + history.columns)

    def join(self, left: Rows, right: Rows) -> Rows:
        both, join = left.columns + right.columns, self.pick(JOINS)
        names = [column.name for column in left.columns]
        shared = [
            b for a in left.columns for b in within(right.columns, a.domain) if a.name == b.name
        ]
        shared = [
            replace(column, sql=column.name) for column in shared if names.count(column.name) == 1
        ]
        if shared and self.chance(0.2):
            merged = self.some(shared, 1, 2)
            return Rows(f"{left.sql} {join} {right.sql} USING ({listed(merged)})", merged + both)
        if self.chance(0.04):
            return Rows(f"{left.sql} CROSS JOIN {right.sql}", both)
        # PostgreSQL's full join needs an equality.
        operators = ["="] if join == "FULL JOIN" else ["="] * 8 + ["IS NOT DISTINCT FROM", "<"]
        on = self.link(left.columns, right.columns, operators)
        if self.chance(0.35):
            more = self.pick([self.test(both), self.link(left.columns, right.columns, COMPARISONS)])
            on += f" {'OR' if join != 'FULL JOIN' and self.chance(0.15) else 'AND'} {more}"
        return Rows(f"{left.sql} {join} {right.sql} ON {on}", both)

    def lateral(self, left: Rows) -> Rows:
        inner = self.correlated(left.columns, ["="])
        keys = self.some(inner.columns, 0, 1)
        group = f" GROUP BY {listed(keys)}" if keys else ""
        query = select([*keys, self.aggregate(inner.columns)], inner.sql + group)
        right = self.aliased(f"LATERAL ({query.sql})", query.columns)
        join = self.pick(["JOIN", "LEFT JOIN"])
        return Rows(f"{left.sql} {join} {right.sql} ON true", left.columns + right.columns)

    def source(self, depth: int) -> Rows:
        """Returns the `FROM` and `WHERE` clauses."""
        rows = self.calendar() if self.chance(0.04) else self.relation(depth)
        for probability in 0.4, 0.08:
            if self.is_small() and self.chance(probability):
                rows = (
                    self.lateral(rows)
                    if self.chance(0.05)
                    else self.join(rows, self.relation(depth))
                )
        tests = [self.test(rows.columns)] if self.chance(0.4) else []
        if self.is_small() and self.chance(0.15):
            tests.append(self.subquery_test(rows.columns, depth))
        where = " WHERE " + self.pick([" AND ", " OR "]).join(tests) if tests else ""
        return replace(rows, sql=rows.sql + where)

    def correlated(self, outer: Sequence[Value], operators: Sequence[str], depth: int = 0) -> Rows:
        rows = self.relation(depth)
        tests = [self.link(rows.columns, outer, operators)] if operators else []
        tests += [self.test(rows.columns)] if self.chance(0.5) else []
        return replace(rows, sql=rows.sql + (" WHERE " + " AND ".join(tests) if tests else ""))

    def subquery_value(self, outer: Sequence[Value], depth: int) -> Value:
        inner = self.correlated(outer, self.pick([[], ["="] * 9 + ["<"]]), depth)
        if self.chance(0.15):
            keys = self.some(inner.columns, 1, 2)
            return Value(
                f"(SELECT {keys[0].sql} FROM {inner.sql} ORDER BY {self.order(keys)} LIMIT 1)",
                keys[0].domain,
            )
        value = self.aggregate(inner.columns)
        return Value(f"(SELECT {value.sql} FROM {inner.sql})", value.domain)

    def subquery_test(self, outer: Sequence[Value], depth: int) -> str:
        no, compare = self.pick(["", "NOT "]), self.pick(COMPARISONS)
        if self.chance(0.3):
            inner = self.correlated(outer, ["=", "=", compare], depth)
            return f"{no}EXISTS (SELECT 1 FROM {inner.sql})"
        if self.chance(0.35):
            value = self.subquery_value(outer, depth)
            return f"{self.partner(value, outer)} {compare} {value.sql}"
        inner = self.correlated(outer, self.pick([[], [], ["="]]), depth)
        value = self.pick(within(inner.columns, *(it.domain for it in outer)) or inner.columns)
        left = self.pick([it.sql for it in within(outer, value.domain)] or CONSTANTS[value.domain])
        operator = self.pick([f"{no}IN", f"{no}IN", f"{compare} {self.pick(['ANY', 'ALL'])}"])
        return f"{left} {operator} (SELECT {value.sql} FROM {inner.sql})"

    def plain(self, source: Rows) -> Rows:
        values = self.values(source.columns, 1, 4)
        if self.chance(0.1):
            values.append(Value(self.pick(CONSTANTS["count"]), "count"))
        if self.is_small() and self.chance(0.2):
            values.append(self.subquery_value(source.columns, 1))
        elif self.is_small() and self.chance(0.1):
            values.append(Value(f"({self.subquery_test(source.columns, 0)})", "flag"))
        return select(values, source.sql, self.pick(["", "DISTINCT "]))

    def first_of_each(self, source: Rows) -> Rows:
        key, *rest = self.some(source.columns, 2, 4)
        order = ", ".join(filter(None, [self.order([key]), self.order(rest)]))
        query = select([key, *rest], f"{source.sql} ORDER BY {order}", f"DISTINCT ON ({key.sql}) ")
        rows = self.nested(query)
        return select(self.some(rows.columns, 1, 4), rows.sql)

    def grouped(self, source: Rows) -> Rows:
        keys = [] if self.chance(0.1) else self.values(source.columns, 1, self.pick([1, 2, 3]))
        totals = [self.aggregate(source.columns) for _ in range(self.rng.randint(1, 2))]
        shown = keys if self.chance(0.8) else keys[1:]
        group = listed(keys)
        has_sets = bool(keys) and self.chance(0.15)
        if has_sets:
            sets = f"GROUPING SETS (({group}), ({keys[-1].sql}), ())"
            group = self.pick([f"ROLLUP ({group})", f"CUBE ({group})", sets])
            totals += self.some([Value(f"grouping({keys[0].sql})", "count", "g")], 0, 1)
        elif shown == keys and self.chance(0.4):
            group = ", ".join(str(at + 1) for at in range(len(keys)))
        rest = source.sql + (f" GROUP BY {group}" if keys else "")
        if self.chance(0.2):
            rest += f" HAVING {self.test(keys + totals)}"
        values = shown if shown and self.chance(0.15) else shown + totals
        if self.chance(0.12):
            values = [*values, self.window(values, self.chance(0.5))]
        elif self.chance(0.2):
            values = values + [
                self.statistic(it) for it in self.some(within(source.columns, *NUMBERS), 1, 1)
            ]
        # Keys usually come first, and must do so if `GROUP BY` has their positions.
        if not group.startswith("1") and self.chance(0.4):
            values = self.rng.sample(values, len(values))
        query = select(values, rest)
        return replace(query, sql=SETS_START + query.sql + SETS_END) if has_sets else query

    def windowed(self, source: Rows) -> Rows:
        shown = self.values(source.columns, 2, 3)
        windows = [self.window(shown, kind) for kind in self.some([True, False, False], 1, 2)]
        return select(shown + windows, source.sql)

    def combined(self, source: Rows) -> Rows:
        query = select(self.values(source.columns, 1, 2), source.sql)
        for _ in range(self.pick([1, 1, 1, 2])):
            other = self.source(self.pick([0, 0, 1]))
            constants = [replace(it, sql=self.pick(CONSTANTS[it.domain])) for it in query.columns]
            values = [self.pick(within(other.columns, it.domain) or [it]) for it in constants]
            sql = f"{query.sql} {self.pick(SET_OPERATIONS)} {select(values, other.sql).sql}"
            query = replace(query, sql=sql)
        return query

    def regrouped(self) -> Rows:
        """Joins a grouped subquery and groups again, after which its key is no longer unique."""
        table = self.relation(0)
        key = self.pick(table.columns[:3])
        keys = self.nested(select([key], f"{table.sql} GROUP BY {key.sql}"))
        other = self.relation(0)
        group = keys.columns + self.some(other.columns, 1, 2)
        rest = f"{self.join(keys, other).sql} GROUP BY {listed(group)}"
        return select([*group, self.aggregate(other.columns)], rest)

    def body(self, depth: int) -> Rows:
        forms: list[Callable[[Rows], Rows]]
        forms = [self.plain, self.grouped, self.windowed, self.combined, self.first_of_each]
        return self.rng.choices(forms, [5, 9, 4, 3, 1])[0](self.source(depth))

    def ordered(self, rows: Rows, is_limited: bool) -> Query:
        positions = [at for at, column in enumerate(rows.columns) if column.domain != INEXACT]
        self.rng.shuffle(positions)
        keys = [
            self.pick([str(at + 1), rows.columns[at].name]) + self.pick(DIRECTIONS)
            for at in positions
        ]
        sql = f"{rows.sql} ORDER BY {', '.join(keys)}"
        if is_limited and len(positions) == len(rows.columns):
            sql += f" LIMIT {self.pick([1, 3, 10])}{self.pick(['', '', ' OFFSET 2'])}"
        return Query(sql, positions)

    def query(self, depth: int) -> Rows:
        rows = self.regrouped() if self.chance(0.15) else self.body(depth)
        if self.chance(0.05):
            # An order with ties, on which the outer query can build. The limit drops no row.
            return replace(
                rows, sql=f"{rows.sql} ORDER BY {exact(rows.columns)[0].name} LIMIT 1000000"
            )
        return replace(rows, sql=self.ordered(rows, True).sql) if self.chance(0.12) else rows


def generate(seed: int) -> Query:
    generator = Generator(seed)
    rows = generator.body(generator.pick([0, 1, 1, 2]))
    query = (
        generator.ordered(rows, generator.chance(0.25))
        if generator.chance(0.85)
        else Query(rows.sql, [])
    )
    tables = [f"q{at + 1} AS ({table.sql})" for at, table in enumerate(generator.with_queries)]
    return replace(query, sql=f"WITH {', '.join(tables)} {query.sql}") if tables else query
