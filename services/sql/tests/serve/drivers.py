"""Uses `sql serve` through real drivers. Where possible, PostgreSQL gives the expected result."""

import os
import subprocess
from datetime import date, timedelta
from decimal import Decimal
from pathlib import Path

import pandas
import polars
import psycopg
import sqlalchemy
from comparison import LISTINGS
from servers import SETUP, fails, psql

HERE = Path(__file__).parent
JDBC = "/usr/share/java/postgresql.jar"
NODE_MODULES = subprocess.check_output([SETUP / "sql-drivers.sh"], text=True).strip()


def url(address):
    return "postgresql://postgres@127.0.0.1:" + address.rsplit("=", 1)[1] + "/postgres"


def with_psql(address, reference):
    assert psql(address, r"\d listing_changes") == psql(reference, r"\d listing_changes")
    assert "home|text" in psql(address, r"\d listing_sales")
    assert psql(address, r"\l").startswith("datafusion|platbook|UTF8")
    awkward = (
        r"""SELECT id, close_date, '', E'a\t"b",\n\\' AS "x,y" FROM listing_changes ORDER BY 1"""
    )
    for command in [
        rf"\copy ({awkward}) TO STDOUT",
        rf"\copy ({awkward}) TO STDOUT CSV HEADER",
        rf"\copy ({awkward}) TO STDOUT WITH (FORMAT csv, DELIMITER '|', NULL 'none', HEADER false)",
        r"\copy listing_sales (id, day, close_price) TO STDOUT",
    ]:
        ours, theirs = (sorted(psql(at, command).split("\n")) for at in (address, reference))
        assert len(ours) > 100 and ours == theirs, command


def with_data_frames(address, reference):
    frames = []
    for at in address, reference:
        engine = sqlalchemy.create_engine(
            "postgresql+psycopg://", creator=lambda: psycopg.connect(at)
        )
        frames.append(pandas.read_sql_table("listing_sales", engine, index_col="id").sort_index())
        engine.dispose()
    pandas.testing.assert_frame_equal(*frames)
    query = """SELECT id, day, close_price, revision, round(close_price::numeric / 7, 2) AS part,
        day + interval '36 hours' AS later FROM listing_sales ORDER BY id"""
    with psycopg.connect(reference) as db:
        expected = db.execute(query).fetchall()
    assert polars.read_database_uri(query, url(address)).rows() == expected


def with_jdbc(address, reference):
    target = "jdbc:" + url(address).replace("postgres@", "")
    flags = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", JDBC]
    lines = subprocess.check_output(["java", *flags, HERE / "Metadata.java", target], text=True)
    found = dict(line.split("=") for line in lines.splitlines())
    assert found["schemas"] == "public" and found["privileges"] == "SELECT", found
    assert found["tables"].endswith("zip_days,listing_sales"), found
    assert "day,date,month,text,close_price,float8" in found["columns"], found
    assert [found[call] for call in ("keys", "references", "indexes", "functions")] == [""] * 4
    assert found["catalogs"] and "timestamptz" in found["types"] and "ilike" in found["keywords"]
    query = """SELECT id, round(close_price::numeric / 7, 2) FROM listing_sales
        WHERE zip IN ('98101', '98102') AND day > '2026-01-15' ORDER BY id LIMIT 5"""
    assert found["rows"] == psql(reference, query).replace("|", ",").replace("\n", ",")


def with_node(address, _reference):
    command = ["node", HERE / "parameters.cjs", url(address)]
    subprocess.run(command, env=os.environ | {"NODE_PATH": NODE_MODULES}, check=True)


def tool_queries(address, _reference):
    queries = (HERE / "tool_queries.sql").read_text().split("-- returns: ")[1:]
    assert queries
    with psycopg.connect(address) as db:
        for expected, query in (text.split("\n", 1) for text in queries):
            assert expected in {str(value) for row in db.execute(query) for value in row}, query


def parameters(address, reference):
    row = ([1, None, 2**40], [date(2026, 1, 2)], [], Decimal("-0.00025"), timedelta(3, 4, 5))
    inferred = b"""SELECT $1 + list_price, left(id, $2) FROM listing_changes
        WHERE zip = ANY($3) AND listed_on > $4 AND living_area * $5 > $6::numeric LIMIT $7"""
    types = []
    for at in address, reference:
        with psycopg.connect(at) as db:
            for binary, mark in (False, "%t"), (True, "%b"):
                query = f"SELECT {mark}, {mark}, {mark}::text[], {mark}, {mark}"
                assert db.execute(query, row, binary=binary).fetchone() == row
                query = f"SELECT count(*) FROM listing_changes WHERE id = ANY({mark})"
                assert db.execute(query, [["L001", "L002", "x'); --"]]).fetchone() == (2,)
            db.pgconn.prepare(b"p", inferred)
            described = db.pgconn.describe_prepared(b"p")
            # DataFusion's `left` takes a bigint.
            types.append([described.param_type(at) for at in range(7) if at != 1])
            types[-1] += [described.ftype(0), described.ftype(1)]
    assert types[0] == types[1], types


def cursors(address, _reference):
    with psycopg.connect(address) as db:
        with db.cursor("Ids", binary=True) as cursor:
            cursor.execute("SELECT id FROM listing_changes WHERE list_price > %s ORDER BY 1", [0])
            assert cursor.fetchmany(2) == [("L000",), ("L001",)]
            cursor.scroll(3)
            assert cursor.fetchone() == ("L005",)
            assert len(cursor.fetchall()) == LISTINGS - 6 and cursor.fetchone() is None
        db.execute(
            "DECLARE kept CURSOR WITH HOLD FOR VALUES (1), (2); DECLARE lost CURSOR FOR SELECT 1"
        )
        db.commit()
        fails("does not exist", db.execute, "FETCH lost")
        fails("only moves forward", db.execute, "FETCH PRIOR FROM kept")
        fails("already exists", db.execute, "DECLARE kept CURSOR FOR SELECT 1")
        assert db.execute("FETCH ALL IN kept").fetchall() == [(1,), (2,)]
        for number in range(7):
            db.execute(f"DECLARE c{number} CURSOR FOR SELECT 1")
        assert db.execute("FETCH c6", binary=True).fetchall() == [(1,)]
        fails("too many open", db.execute, "DECLARE more CURSOR FOR SELECT 1")


CHECKS = [with_psql, with_data_frames, with_jdbc, with_node, tool_queries, parameters, cursors]
