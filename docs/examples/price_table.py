#!/usr/bin/env python3
"""Keeps the ZIP and price of every listing in SQLite, as a member of a consumer group.

PLATBOOK_ROUTER lists the routers, PLATBOOK_BEARER_FILE names a bearer token file, and
SSL_CERT_FILE names a private CA. docs/new-service.md explains the design.
"""

import argparse
import http.client
import itertools
import json
import os
import random
import sqlite3
import sys
import time
from pathlib import Path
from typing import Any
from urllib.error import HTTPError
from urllib.parse import quote
from urllib.request import Request, urlopen

Json = dict[str, Any]

GROUP = "/v1/groups/price-table"
SCHEMA = """
    CREATE TABLE IF NOT EXISTS listings (
        id TEXT PRIMARY KEY, version INTEGER, zip TEXT, price REAL, unconfirmed INTEGER);
    CREATE VIEW IF NOT EXISTS prices AS SELECT id, zip, price FROM listings WHERE version % 2 = 1"""
# The highest version wins, so neither a repeated event nor the order of the shards matters.
STORE = """
    REPLACE INTO listings SELECT :id, :version, :zip, :price, 0
    WHERE NOT EXISTS (SELECT 1 FROM listings WHERE id = :id AND version > :version)"""
MARK = "UPDATE listings SET unconfirmed = unconfirmed + 1 WHERE version % 2 = 1"
MARKED = "SELECT id, version, unconfirmed FROM listings WHERE unconfirmed > 0"
# Adding 1 turns an upsert into a delete. A row that another member has touched since is left alone.
SETTLE = """
    UPDATE listings SET version = version + ?, unconfirmed = 0
    WHERE id = ? AND version = ? AND unconfirmed = ?"""


class Refused(Exception):
    """The router rejected a request, and would reject it again."""


def call(url: str, body: Json | None = None) -> http.client.HTTPResponse:
    """Sends a GET request, or a POST request if there is a body."""
    headers = {"Content-Type": "application/json", "Prefer": "ownership"}
    if path := os.environ.get("PLATBOOK_BEARER_FILE"):
        # Tokens expire, so the file is read for every request.
        headers["Authorization"] = f"Bearer {Path(path).read_text().strip()}"
    data = None if body is None else json.dumps(body).encode()
    try:
        return urlopen(Request(url, data, headers), timeout=60)
    except HTTPError as error:
        if error.code >= 500 or error.code in (408, 429):
            raise
        problem = json.load(error)
        raise Refused(problem["code"], problem["detail"]) from error


def apply(db: sqlite3.Connection, events: list[Json]) -> None:
    """Stores a batch in one transaction."""
    with db:
        for event in events:
            if "op" in event:
                # Both halves of a move have the same revision, and the upsert must win.
                version = 2 * int(event["revision"]) + (event["op"] == "upsert")
                price = event.get("listing", {}).get("ListPrice")
                price = float(price) if isinstance(price, (int, float)) else None
                db.execute(STORE, {**event, "version": version, "price": price})
            elif event["control"] == "resync-begin":
                db.execute(MARK)


def exists(router: str, listing_id: str) -> bool:
    try:
        call(f"{router}/v1/listings/{quote(listing_id, safe='')}").close()
        return True
    except Refused as error:
        if error.args[0] != "listing_not_found":
            raise
        return False


def sweep(db: sqlite3.Connection, router: str) -> None:
    """Looks up the rows that a snapshot omitted: they were deleted, or are in another shard."""
    for listing_id, version, mark in db.execute(MARKED).fetchall():
        is_gone = not exists(router, listing_id)
        with db:
            db.execute(SETTLE, (is_gone, listing_id, version, mark))


def consume(db: sqlite3.Connection, router: str, member: str) -> None:
    """Processes one connection, which the router ends when the group is rebalanced."""
    call(router + GROUP, {"from": "beginning", "mode": "state"}).close()  # Succeeds if the group exists.
    batch: list[Json] = []
    with call(f"{router}{GROUP}/changes", {"member": member, "fields": "ListPrice"}) as stream:
        for line in stream:
            event = json.loads(line)
            if "op" in event or event["control"] in ("resync-begin", "state-end"):
                batch.append(event)
            if "token" in event and batch:
                apply(db, batch)
                if any(item.get("control") == "state-end" for item in batch):
                    sweep(db, router)
                # Acknowledge last, so that a crash repeats the batch instead of losing it.
                call(f"{router}{GROUP}/ack", {"token": event["token"]}).close()
                batch = []


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("database", help="SQLite file, shared by all members")
    parser.add_argument("member", help="name of this process, unique in the group")
    args = parser.parse_args()
    db = sqlite3.connect(args.database, timeout=30)
    db.executescript(SCHEMA)
    routers = os.environ.get("PLATBOOK_ROUTER", "http://127.0.0.1:8080").split(",")
    for router in itertools.cycle(routers):
        try:
            consume(db, router, args.member)
        except Refused as error:
            # After a rebalance, the unacknowledged changes go to the shard's new member.
            if error.args[0] != "stale_generation":
                sys.exit(": ".join(error.args))
        except (OSError, http.client.HTTPException, json.JSONDecodeError) as error:
            print(f"{router}: {error}; reconnecting", file=sys.stderr)
        time.sleep(random.uniform(0.2, 1.0))


if __name__ == "__main__":
    main()
