"""Writes the saved searches of a scale run as a backup of the alerts service.

The backup format is stable between releases, whereas the tables in PostgreSQL are not."""

import json
import time
from collections.abc import Iterator
from pathlib import Path

import polars as pl
from blake3 import blake3
from polars import col

from .country import CHUNK_ROWS, LOT_MIN, Country, integer, uniform
from .settings import Settings

FORMAT = 3
DAY_MS = 86_400_000
TEMPLATE = (
    '<"search":<"user":"{}","name":"home","email":"{}@example.com","criteria":[["{}","{}"],'
    '["min_price","{}"],["max_price","{}"],["min_beds","{}"]{}],"when":"{}",'
    '"events":["new","status","price"],"hour":{},"time_zone":"UTC","quiet":{},"created":{},'
    '"link":"{}","is_confirmed":true,"is_ended":false,"level":null,"confidence":null>>'
)


def user(number: int) -> str:
    return f"user-{number:010}"


def distant_hour() -> int:
    """Returns an hour in UTC that no run reaches."""
    return (time.gmtime().tm_hour + 20) % 24


def is_awake(settings: Settings) -> pl.Expr:
    """Selects the instant searches without quiet hours."""
    return (col("when") == "instant") & (uniform(41) * 100 < settings.awake)


def lines(searches: pl.DataFrame, name: pl.Expr, quiet: pl.Expr, needs_lot: pl.Expr) -> pl.Series:
    created = int(time.time() * 1e3) - integer(40, 1, 730).cast(pl.Int64) * DAY_MS
    link = pl.concat_str((name.hash(seed) % 10**16).cast(pl.String).str.zfill(16) for seed in (1, 2))
    lot = pl.when(needs_lot).then(pl.lit(f',["min_lot","{LOT_MIN}"]')).otherwise(pl.lit(""))
    values = [name, name, col("parameter"), col("place"), col("min_price"), col("max_price"),
              col("min_beds"), lot, col("when"), pl.lit(distant_hour()), quiet, created, link]
    texts = [pl.lit(text.replace("<", "{").replace(">", "}")) for text in TEMPLATE.split("{}")]
    parts = [part for pair in zip(texts, values) for part in pair]
    return searches.select(pl.concat_str(*parts, texts[-1])).to_series()


def records(country: Country, watchers: pl.DataFrame) -> Iterator[pl.Series]:
    # Quiet hours keep a match in the database without sending its email. See docs/internals/scale-run.md.
    hours = json.dumps({"from": (time.gmtime().tm_hour - 1) % 24, "until": distant_hour()})
    is_instant = col("when") == "instant"
    is_quiet = is_instant & ~is_awake(country.settings)
    quiet = pl.when(is_quiet).then(pl.lit(hours)).otherwise(pl.lit("null"))
    for part in country.searches.iter_slices(CHUNK_ROWS):
        yield lines(country.with_criteria(part), "user-" + col("number").cast(pl.String).str.zfill(10), quiet,
                    needs_lot=is_instant & country.settings.is_production)
    yield lines(watchers, col("user"), pl.lit("null"), needs_lot=pl.lit(False))


def write(path: Path, country: Country, watchers: pl.DataFrame) -> None:
    header = json.dumps({"platbook_alerts_backup": FORMAT, "at": int(time.time() * 1e3)})
    # The checksum omits the line breaks.
    checksum = blake3(header.encode())
    with path.open("wb") as file:
        file.write(header.encode() + b"\n")
        for part in records(country, watchers):
            text = part.str.join("\n").item().encode()
            checksum.update(text.replace(b"\n", b""))
            file.write(text + b"\n")
        file.write(json.dumps({"checksum": checksum.hexdigest()}).encode() + b"\n")
