"""Sends the same records through every way in. Usage: ways.py PROGRAMS_DIRECTORY"""

import json
import re
import sys
import tempfile
import time
import urllib.request
from pathlib import Path

from rigs.pull.odata import Record
from rigs.pull.provider import MODIFIED, Provider
from rigs.pull.stage import Stage, command, credentials, free_address, get, wait_until

MAPPING = """id_prefix = "{way}-"
deletes = {{ "/action" = "withdraw" }}
required = ["/City"]
[fields]
id = "/ListingKey"
"""
OLD, NEW, GONE = 500_000, 480_000, None
HOME = {"PostalCode": "97057", "City": "Shaniko", "StandardStatus": "Active", "BedroomsTotal": 3, "ListPrice": OLD}
CUT = HOME | {"ListPrice": NEW}
# The record that follows each listing, and the price that the listing must then have.
CASES: dict[str, tuple[Record, int | None]] = {
    "whole": (CUT, NEW),
    "typed": (CUT | {"type": "Condo", "action": "update"}, NEW),
    "marked": ({"action": "withdraw"}, GONE),
    "markedwhole": (CUT | {"action": "WITHDRAW"}, GONE),
    "unmarked": ({"eventType": "listing.deleted"}, OLD),
    "unmarkedwhole": (CUT | {"deleted": True}, OLD),
    "patch": (CUT | {"action": "patch"}, OLD),
    "fragment": ({"PostalCode": "97057", "ListPrice": NEW}, OLD),
    "bare": ({}, OLD),
}
# A bare key deletes only on a queue.
DIFFERENCES = {"queue": {"bare": GONE}, "retry": {"bare": GONE}}


def post(stage: Stage, path: str, lines: list[Record], prefer: str = "") -> Record:
    headers = {"Platbook-Sent": str(int(time.time() * 1000)), "Prefer": prefer}
    request = urllib.request.Request(stage.router + path, "\n".join(map(json.dumps, lines)).encode(), headers)
    with urllib.request.urlopen(request, timeout=60) as response:
        return dict(json.load(response))


def listed(stage: Stage, name: str) -> list[Record]:
    return list(json.loads(get(f"{stage.router}/v1/{name}")[1]))


class Ways:
    def __init__(self, stage: Stage) -> None:
        self.stage, self.provider, self.ingester, self.queued = stage, Provider(), "", 0

    def run(self, *words: str) -> str:
        """Most commands fail, because they reject some records. The test checks their effect."""
        done = self.stage.run(*words, "--mapping", "mapping.toml", env=credentials(self.provider))
        print(*words, done.stdout, done.stderr)
        return done.stderr

    def file(self, records: list[Record]) -> str:
        (self.stage.directory / "in.ndjson").write_text("".join(json.dumps(one) + "\n" for one in records))
        return "in.ndjson"

    def load(self, records: list[Record]) -> None:
        self.run("load", self.file(records))

    def reconcile(self, records: list[Record]) -> None:
        """It repairs nothing while a line is rejected, so such lines are reduced to their keys."""
        rejected = set(map(int, re.findall(r"in\.ndjson:(\d+):", self.run("reconcile", self.file(records)))))
        records = [{"ListingKey": one["ListingKey"]} if n in rejected else one for n, one in enumerate(records, 1)]
        self.run("reconcile", self.file(records), "--apply", "--max-deletes", "100%")

    def pull(self, records: list[Record]) -> None:
        self.provider.listings = {one["ListingKey"]: {MODIFIED: self.provider.now()} | one for one in records}
        self.run(*command(self.provider, ("--media", "inline")), "--until-now")

    def retry(self, records: list[Record]) -> None:
        shared = {"code": "bad_field", "detail": "", "sent": int(time.time() * 1000)}
        shared["attributes"] = {"platbook.unmapped": "retry-"}
        lines = [shared | {"message_id": one["ListingKey"], "body": json.dumps(one)} for one in records]
        post(self.stage, "/v1/quarantine", lines)
        assert json.loads(self.stage.run("quarantine", "retry", "--all").stdout)["done"] == {}
        self.run("quarantine", "retry", "--all")

    def queue(self, records: list[Record]) -> None:
        if not self.ingester:
            address = free_address()
            self.stage.start("feed", "serve", "--listen", address)
            self.stage.env |= {"AWS_ACCESS_KEY_ID": "x", "AWS_SECRET_ACCESS_KEY": "x", "AWS_REGION": "us-east-1"}
            self.stage.env["PLATBOOK_QUEUE_URL"] = f"http://{address}/000000000000/listings"
            wait_until("the queue serves", lambda: get(f"http://{address}/metrics")[0] == 200)
            self.ingester = free_address()
            self.stage.start("ingest", "--mapping", "mapping.toml", "--listen", self.ingester)
        assert self.stage.run("feed", "send", self.file(records)).returncode == 0
        self.queued += len(records)
        done = f"\nplatbook_ingest_messages_done_total {self.queued}\n".encode()
        wait_until("the queue is empty", lambda: done in get(f"http://{self.ingester}/metrics")[1])

    def prices(self, way: str) -> dict[str, int]:
        (self.stage.directory / "mapping.toml").write_text(MAPPING.format(way=way))
        first = [HOME | {"ListingKey": key, MODIFIED: self.provider.now(60)} for key in CASES]
        if way != "import":
            getattr(self, way)(first)
        now = {MODIFIED: self.provider.now()}
        second = [{"ListingKey": key} | (one and one | now) for key, (one, _) in CASES.items()]
        if way == "import":
            self.run("warehouse", "import", self.file(first + second), "--as-of", now[MODIFIED], "--warehouse", "w")
            query = "SELECT id, list_price AS price FROM listings_at(now())"
            rows = self.stage.run("sql", "--warehouse", "w", query, "-o", "json")
            assert rows.returncode == 0, rows.stderr
            return {row["id"]: row["price"] for row in json.loads(rows.stdout)}
        getattr(self, way)(second)
        return {key: one["ListPrice"] for key, one in self.stage.listings().items() if key.startswith(way)}


def check_store(stage: Stage) -> None:
    """Checks what the store does with the records that no mapping holds back."""
    sent = int(time.time() * 1000) - 1000

    def upsert(key: str, step: int, listing: Record) -> Record:
        return {"op": "upsert", "sent": sent + step, "listing": {"ListingKey": key} | listing}

    fragment = CASES["fragment"][0]
    metro, coast = (HOME | {"OriginatingSystemName": name, "UnparsedAddress": f"1 {name} Rd"} for name in ("M", "C"))
    expected = {}
    for reason, versions in {"partial_record": [HOME, fragment], "key_conflict": [metro, coast]}.items():
        for order in ([0, 1], [1, 0]):
            key = f"{reason}{order[0]}"
            expected[key] = reason
            post(stage, "/v1/listings", [upsert(key, step, versions[step]) for step in order])
    for flag in ("InternetEntireListingDisplayYN", "InternetAddressDisplayYN"):
        answer = post(stage, "/v1/listings", [upsert(flag, 0, HOME | {flag: False}), upsert(flag, 1, fragment)])
        assert "opt-out" in answer["rejected"][0]["detail"] and stage.listings()[flag][flag] is False, answer
        assert post(stage, "/v1/listings", [upsert(flag, 1, fragment)], "replace")["applied"] == 1
    assert {one["id"]: one["reason"] for one in listed(stage, "suspects")} == expected


def main() -> None:
    with tempfile.TemporaryDirectory(prefix="platbook-ways-") as directory:
        stage = Stage(Path(sys.argv[1]), Path(directory))
        try:
            stage.start_store()
            ways, wrong = Ways(stage), {}
            for way in ("queue", "retry", "load", "reconcile", "pull", "import"):
                prices = {key: price for key, (_, price) in CASES.items()} | DIFFERENCES.get(way, {})
                found = ways.prices(way)
                if found != {f"{way}-{key}": price for key, price in prices.items() if price is not GONE}:
                    wrong[way] = found
            check_store(stage)
            assert not wrong and get(f"{stage.router}/v1/zips/unknown/listings")[1].strip() == b"[]", wrong
        finally:
            stage.stop()


if __name__ == "__main__":
    main()
