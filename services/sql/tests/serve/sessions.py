"""Checks `platbook sql serve` on the tables in ./warehouse: sessions.py PLATBOOK"""

import json
import threading
from datetime import UTC, date, datetime
from decimal import Decimal
from pathlib import Path

import psycopg
from servers import fails, platbook, psql, server

ENDLESS = "SELECT max(value % 7) FROM generate_series(1, 100000000000000)"


def values(db):
    moment = datetime(2026, 1, 2, 3, 4, 5, 6, UTC)
    row = (-7, 2**40, 0.1, True, None, "é''; DROP $1 --\\", date(1999, 12, 31), moment)
    for binary, place in (False, "%t"), (True, "%b"):
        query = "SELECT " + ", ".join(f"{place} AS c{at}" for at in range(len(row)))
        found = db.execute(query, row, binary=binary, prepare=binary).fetchone()
        assert found == row, found
    query = "SELECT id FROM listings_at(%s) WHERE zip = %s ORDER BY id LIMIT %s"
    assert db.execute(query, ["2026-12-02", "98103", 1]).fetchall() == [("a",)]
    assert len(db.execute("SELECT * FROM generate_series(1, 20000)").fetchall()) == 20_000
    db.pgconn.prepare(b"p", b"SELECT day FROM listing_events WHERE price > $1")
    described = db.pgconn.describe_prepared(b"p")
    assert (described.param_type(0), described.ftype(0)) == (20, 1082)
    db.rollback()


def other_drivers(db):
    """Sends the forms that JDBC, SQLAlchemy and asyncpg use."""
    for number in "100000.5", "-0.00025", "0", "1E+20":
        assert db.execute("SELECT %b", [Decimal(number)]).fetchone() == (Decimal(number),)
    day = "2020-06-15 +09"
    assert db.execute("SELECT count(*) FROM listing_sales WHERE day = %s", [day]).fetchone() == (2,)
    assert db.execute("SELECT %s", [day]).fetchone() == (day,)
    for query, rows in [
        ("SELECT 123456789::float", [(123456789,)]),
        ("SELECT (pg_catalog.current_schemas(true))[1]", [("pg_catalog",)]),
        (
            "SELECT relname FROM pg_class WHERE relkind = ANY (ARRAY['v', 'm'])",
            [("listing_sales",)],
        ),
        ("SELECT c.relname, i.indkey[0] AS k FROM pg_class c JOIN pg_index i ON true", []),
        (
            "SELECT relname FROM pg_class LEFT JOIN pg_index ON true ORDER BY 1 DESC LIMIT 1",
            [("zip_days",)],
        ),
        ("SELECT pg_advisory_unlock_all(); CLOSE ALL; UNLISTEN *; RESET ALL", [(None,)]),
    ]:
        assert db.execute(query).fetchall() == rows, query
    fails("incomplete", db.execute, "SELECT relname FROM pg_class LEFT JOIN pg_locks ON true")


def notices(db):
    found = []
    db.add_notice_handler(lambda notice: found.append(notice.message_primary))
    count = "SELECT count(close_price / list_price) FROM listing_changes"
    assert db.execute(count).fetchone() == (4,) and "integer division" in found.pop()
    sales = Path("sales.ndjson")
    sales.write_text(sales.read_text().replace("400000", "410000"))
    platbook("warehouse import sales.ndjson --as-of 2026-12-03 --warehouse warehouse")
    assert db.execute(count).fetchone() == (5,)
    db.execute("@trends 98103")
    assert "stale" in found.pop()
    log = Path("warehouse/listing_changes/_delta_log")
    version = max(int(path.stem) for path in log.glob("*.json")) + 1
    gap = {"domain": "platbook.gaps-1", "configuration": "[[5,9]]", "removed": False}
    (log / f"{version:020}.json").write_text(json.dumps({"domainMetadata": gap}))
    db.execute("SELECT id FROM listings_at(%s)", ["2026-12-02"])
    assert "covers a gap in the history at an unknown time" in found.pop()


def limits(db):
    Path("outside.csv").write_text("a\n1\n")
    outside = Path("outside.csv").resolve()
    for text, query in [
        ("read-only", "DELETE FROM zip_days"),
        ("read-only", f"CREATE EXTERNAL TABLE t STORED AS PARQUET LOCATION '{outside}'"),
        ("read-only", f"COPY zip_days TO '{outside}'"),
        ("read-only", "COPY zip_days FROM STDIN"),
        ("read-only", "COPY (DELETE FROM zip_days) TO STDOUT"),
        ("read-only", "DECLARE c CURSOR FOR DELETE FROM zip_days"),
        ("not supported", "SELECT 1 INTO t"),
        ("not supported", "EXPLAIN ANALYZE DELETE FROM zip_days"),
        ("not found", f"SELECT * FROM '{outside}'"),
        ("cannot be changed", "SET datafusion.runtime.memory_limit = '99G'"),
        ("cannot be changed", "SET TIME ZONE 'America/Chicago'"),
        ("at most 64", "SELECT 1" + "::int" * 900),
        ("at most 2000", "SELECT 1" + "+1" * 50_000),
    ]:
        fails(text, db.execute, query)
    assert db.execute("SELECT 1" + "+1" * 400 + " AS n").fetchone() == (401,)
    db.execute("SET statement_timeout = '100ms'")
    fails("timed out", db.execute, ENDLESS)
    db.execute("RESET statement_timeout")
    done = threading.Event()

    def cancel():
        while not done.wait(0.2):
            db.cancel_safe()

    thread = threading.Thread(target=cancel, daemon=True)
    thread.start()
    fails("cancelled", db.execute, ENDLESS)
    done.set()
    thread.join()
    assert db.execute("SELECT 1").fetchone() == (1,)
    # The reset of the connection can overtake the message.
    fails("", db.execute, f"SELECT '{'x' * (2 << 20)}'")
    assert db.closed


def credentials(address):
    address += " sslmode=verify-full sslrootcert=server/ca.crt"

    def token(subject, permission):
        return f" password={platbook(f'certs token {subject} --ca ca --allow {permission}')}"

    for text, more in [
        ("no password", ""),
        ("JWT", " password=guess"),
        ("browse permission", token("loader", "ingest")),
        ("ZIP limit", token("local", "follow")),
    ]:
        fails(text, psycopg.connect, address + more)
    for more, parcels in [
        (token("analyst", "browse"), "0"),
        (token("analyst", "follow"), "0"),
        (token("analyst", "private"), "4"),
        (" sslcert=client/tls.crt sslkey=client/tls.key", "0"),
    ]:
        assert psql(address + more, "SELECT count(*) FROM listing_sales") == "4"
        assert psql(address + more, "SELECT count(parcel_number) FROM listings_at()") == parcels
        with psycopg.connect(address + more) as db:
            assert db.pgconn.ssl_in_use and db.execute("SELECT 1").fetchone() == (1,)


with server() as address:
    assert psql(address, "@sale_to_list 98103;") == "2020-01|0.89|2\n2020-06|1.05|2"
    assert "public|zip_days|table" in psql(address, r"\dt")
    assert "home|Utf8" in psql(address, "DESCRIBE listing_sales")
    for check in values, other_drivers, notices, limits:
        with psycopg.connect(address) as db:
            check(db)

with server("--seconds 1 --connections-max 1") as address, psycopg.connect(address) as db:
    fails("too many sessions", psycopg.connect, address)
    db.execute("SET statement_timeout = '1h'")
    fails("timed out", db.execute, ENDLESS)

platbook("certs init ca")
platbook("certs issue client sql --host 127.0.0.1 --ca ca --out server")
platbook("certs issue client analyst --ca ca --out client")
Path("access.toml").write_text(
    '[issuers.platbook.subjects.local]\nallow = ["follow"]\nzips = ["98"]\n'
)
with server("--tls server --auth --access access.toml") as address:
    credentials(address)
