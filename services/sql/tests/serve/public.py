"""Checks the public view of `platbook sql serve`: public.py PLATBOOK"""

import json
import subprocess
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import psycopg
from servers import PLATBOOK, fails, platbook, psql, server

OPT_OUT = {"InternetEntireListingDisplayYN": False}
SECRETS = ["LATE_OUT", "GONE", "Hiddenville", "Withheld", "47.123", "4711", "lockbox", "987654"]
# The key of an earlier release's console has no `private`.
KEYS = {"pbk_public": {}, "pbk_private": {"private": True}}


class Console(BaseHTTPRequestHandler):
    def do_GET(self):
        key = KEYS[self.headers["Authorization"].removeprefix("Bearer ")]
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps({"name": "a", "owner": "b", "purpose": "sql"} | key).encode())

    def log_message(self, *_):
        pass


def sale(address, day, **more):
    terms = {"StandardStatus": "Closed", "ClosePrice": 400_000 + day}
    return terms | {"CloseDate": f"2020-01-{day}", "UnparsedAddress": address} | more


listings = {
    "OPEN": sale("1 Open St", 10, ParcelNumber="4711", PrivateRemarks="lockbox"),
    "RESOLD": sale("1 Open Street", 20, ParcelNumber="47-11", CloseDate="2022-01-20"),
    "LATE_OUT": sale("2 Open St", 11),
    "GONE": sale("3 Open St", 12),
    "ADDRESS": sale("77 Withheld Ln", 13, Latitude=47.123, Longitude=-122.3)
    | {"PublicRemarks": "Visit 77 Withheld Ln", "SubdivisionName": "77 Withheld"},
    "BACK": {"StandardStatus": "Active", "City": "Seattle"},
    "PENDING": {"StandardStatus": "Pending", "ClosePrice": 987_654},
}


def snapshot(day, **changes):
    """Imports the listings with some changes. `None` deletes one."""
    for key, change in changes.items():
        listings[key] = change and listings[key] | change
    common = {"PostalCode": "98103", "ListPrice": 500_000}
    rows = [common | {"ListingKey": key} | row for key, row in listings.items() if row]
    Path("listings.ndjson").write_text("\n".join(map(json.dumps, rows)))
    flags = f"--as-of 2026-12-0{day} --max-deletes 1 --warehouse warehouse"
    platbook(f"warehouse import listings.ndjson {flags}")


def everything(db):
    """Returns the text of every table, view, function and predefined query."""
    tables = "SELECT table_name FROM information_schema.tables WHERE table_schema = 'public'"
    sources = [name for (name,) in db.execute(tables)]
    for function in "listings_at", "listings_known_at":
        sources += [f"{function}('2026-12-0{day} 12:00')" for day in (1, 2, 4)]
    queries = [f"SELECT * FROM {source}" for source in sources]
    queries += ["@market 98103", "@resales 98103", "@history PENDING", "@compare GONE LATE_OUT"]
    text = str([db.execute(query).fetchall() for query in queries])
    with db.cursor().copy("COPY listing_changes TO STDOUT") as copy:
        return text + b"".join(copy).decode()


def leaks(db):
    text = everything(db)
    # Times, revisions and medians can have the same digits.
    marks = {"4711": "'4711'", "987654": " 987654,"}
    return [secret for secret in SECRETS if marks.get(secret, secret) in text]


def column(db, query):
    return [row[0] for row in db.execute(query)]


def rows_and_values(db):
    visible = ["ADDRESS", "BACK", "OPEN", "PENDING", "RESOLD"]
    for table in "listing_changes", "listing_history", "listing_events", "listings_at()":
        assert column(db, f"SELECT DISTINCT id FROM {table} ORDER BY 1") == visible, table
    assert column(db, "SELECT count(*) FROM listing_changes") == [7]
    assert len(column(db, "SELECT id FROM listing_changes LIMIT 7")) == 7
    # A hidden version ends the one before it.
    for function in "listings_at", "listings_known_at":
        back = f"SELECT count(*) FROM {function}(%s) WHERE id = 'BACK'"
        counts = [db.execute(back, [f"2026-12-0{day} 12:00"]).fetchone()[0] for day in (1, 2, 3)]
        assert counts == [1, 0, 1], (function, counts)
    bodies = "SELECT body FROM listing_changes WHERE id = 'OPEN'"
    body = json.loads(column(db, bodies)[0])
    assert (body["UnparsedAddress"], body["@platbook.view"]) == ("1 Open St", "public"), body
    withheld = "SELECT DISTINCT id FROM listing_history WHERE visibility = 'address_withheld'"
    assert column(db, withheld) == ["ADDRESS"]


def filters_and_errors(db):
    for condition in [
        "id = 'LATE_OUT'",
        "city = 'Hiddenville'",
        "unparsed_address LIKE '77%'",
        "latitude > 47",
        "close_price = 987654",
        "parcel_number IS NOT NULL",
        "visibility = 'hidden'",
        "home_address IN (SELECT '77 withheld lane')",
        # Each of these casts would fail if it saw a hidden row.
        "city <> 'Seattle' AND city::int = 1",
        "id = 'GONE' AND (random()::text || 'x')::int = 1",
    ]:
        for table in "listing_changes", "listing_history", "listings_at('2026-12-02 12:00')":
            assert column(db, f"SELECT id FROM {table} WHERE {condition}") == [], (table, condition)
    for explain in "EXPLAIN", "EXPLAIN ANALYZE":
        fails("`private`", db.execute, f"{explain} SELECT id FROM listing_changes")
    found = []
    db.add_notice_handler(lambda notice: found.append(notice.message_primary))
    db.execute("SELECT id, parcel_number FROM listing_changes")
    assert found[-1].endswith("`private`: parcel_number"), found


def sales(address):
    """The view is the same for every reader."""
    query = "SELECT id || ':' || coalesce(home, '') AS sale FROM listing_sales ORDER BY id"
    script = platbook("sql --warehouse warehouse --duckdb", query)
    answers = [psql(f"{address} password={key}", query) for key in KEYS] + [
        platbook("sql --warehouse warehouse -o csv", query),
        subprocess.check_output(["duckdb", "-csv", "-c", script], text=True),
    ]
    for answer in answers:
        assert answer.split()[-3:] == ["ADDRESS:", "OPEN:OPEN", "RESOLD:OPEN"], answer
        assert answer.count(":") == 3, answer
    # The console shows this result as it is.
    pipe = [PLATBOOK, "sql", "@pipe", "--warehouse", "warehouse"]
    trends = subprocess.check_output(pipe, input='[1,["@trends","98103"]]', text=True)
    assert '"median_close_price":400011.5' in trends, trends


snapshot(1)
snapshot(2, BACK=OPT_OUT | {"City": "Hiddenville"}, GONE=OPT_OUT)
snapshot(3, BACK={"InternetEntireListingDisplayYN": True, "City": "Seattle"}, GONE=None)
platbook("warehouse compact --warehouse warehouse")
console = ThreadingHTTPServer(("127.0.0.1", 0), Console)
threading.Thread(target=console.serve_forever, daemon=True).start()
with (
    server(f"--keys http://127.0.0.1:{console.server_port}") as address,
    psycopg.connect(f"{address} password=pbk_public", autocommit=True) as public,
    psycopg.connect(f"{address} password=pbk_private", autocommit=True) as private,
):
    assert column(public, "SELECT count(*) FROM listing_sales") == [4]
    # The derived tables do not get these changes.
    snapshot(4, LATE_OUT=OPT_OUT, ADDRESS={"InternetAddressDisplayYN": False})
    assert leaks(private) == SECRETS, leaks(private)
    assert leaks(public) == [], leaks(public)
    rows_and_values(public)
    filters_and_errors(public)
    sales(address)
    private.execute("DECLARE c CURSOR WITH HOLD FOR SELECT body FROM listing_changes")
    KEYS["pbk_private"] = {"private": False}
    fails("", private.execute, "FETCH ALL FROM c")
    fails("", private.execute, "SELECT body FROM listing_changes")

Path("other.toml").write_text('[fields]\nUnparsedAddress = "/Where"\n')
with server(f"--config other.toml --keys http://127.0.0.1:{console.server_port}") as address:
    with psycopg.connect(f"{address} password=pbk_public") as db:
        fails("another field mapping", db.execute, "SELECT body FROM listing_changes")
