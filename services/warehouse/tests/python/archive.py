"""Imports five years of versions as shuffled parts, and compares the tables with an oracle.

    archive.py PROGRAM DIR VERSIONS SEED

PROGRAM is `platbook-warehouse`. The generator records the events and the inventory of each story as
it tells it, so the oracle has no rule for ordering messages or for inferring events.
"""

import json
import os
import statistics
import subprocess
import sys
import time
from collections import Counter, defaultdict
from dataclasses import dataclass, field, replace
from datetime import UTC, date, datetime, timedelta
from pathlib import Path
from random import Random
from typing import Any, NamedTuple

import duckdb
import duckdb_extension_delta

MINUTE = 60_000
HOUR = 60 * MINUTE
DAY = 24 * HOUR
TODAY = int(time.time()) * 1_000 // DAY
FIRST_DAY = TODAY - 5 * 365
FILES = 12
PARTS = 5
VERSIONS_PER_ZIP = 5_000


class Event(NamedTuple):
    zip: str
    id: str
    day: int
    event: str
    price: int | None
    price_before: int | None


@dataclass(frozen=True)
class Version:
    zip: str
    price: int
    modified: int
    status: str = "Active"
    status_day: int = 0
    is_public: bool = True
    exists: bool = True

    @property
    def is_offer(self) -> bool:
        return self.exists and self.is_public and self.status in ("Active", "Pending")


def iso_day(day: int) -> str:
    return str(date(1970, 1, 1) + timedelta(day))


@dataclass
class Story:
    """The versions and events of one listing."""

    id: str
    random: Random
    versions: list[Version]
    events: list[Event] = field(default_factory=list)

    def tell(self, zips: list[str]) -> None:
        now = self.versions[0]
        self.announce(now, "new", now.price)
        visited = {now.zip}
        while now.exists:
            # A version is sent within ten minutes, which is never on the next day.
            day = now.modified // DAY + self.random.choice([0, 1, 3, 9, 20])
            at = max(day * DAY + self.random.randrange(20 * HOUR), now.modified + HOUR)
            if at // DAY >= TODAY or at % DAY > 23 * HOUR:
                break
            before, now = now, replace(now, modified=at)
            match self.random.choice(self.choices(now)):
                case "cut" | "rise" as action:
                    now = replace(now, price=now.price + self.random.randint(1, 9) * (-500 if action == "cut" else 500))
                    self.announce(now, f"price_{action}", now.price, before.price)
                case "Pending" | "Closed" | "Withdrawn" as status:
                    now = replace(now, status=status, status_day=at // DAY)
                    self.announce(now, {"Withdrawn": "off_market"}.get(status, status.lower()), now.price)
                case "move" if others := [other for other in zips if other not in visited]:
                    self.announce(now, "removed")
                    now = replace(now, zip=self.random.choice(others))
                    visited.add(now.zip)
                case "toggle":
                    now = replace(now, is_public=not now.is_public)
                    self.announce(now, *(("shown", now.price) if now.is_public else ("hidden", None)))
                case "delete":
                    if now.is_offer:
                        self.announce(now, "removed")
                    now = replace(now, exists=False)
                case "end":
                    break
            self.versions.append(now)
        # A listing and its sale count in the ZIP where the home turned out to be.
        last = self.versions[-1].zip
        self.events = [one._replace(zip=last) if one.event in ("new", "closed") else one for one in self.events]

    @staticmethod
    def choices(now: Version) -> list[str]:
        if not now.is_public:
            return ["toggle", "toggle", "edit", "delete"]
        if now.status == "Active":
            return 4 * ["cut", "edit"] + 2 * ["Pending"] + ["rise", "Withdrawn", "move", "toggle", "delete"]
        return ["Closed", "Closed", "edit"] if now.status == "Pending" else ["delete", "delete", "end"]

    def announce(self, now: Version, event: str, price: int | None = None, before: int | None = None) -> None:
        self.events.append(Event(now.zip, self.id, now.modified // DAY, event, price, before))

    def body(self, version: Version) -> dict[str, Any]:
        dates = {"Pending": "PurchaseContractDate", "Closed": "CloseDate", "Withdrawn": "WithdrawnDate"}
        body = {
            "ListingKey": self.id, "PostalCode": version.zip, "StandardStatus": version.status,
            "ListPrice": version.price, "InternetEntireListingDisplayYN": version.is_public,
            "OnMarketDate": iso_day(self.versions[0].modified // DAY),
            "ModificationTimestamp": datetime.fromtimestamp(version.modified / 1_000, UTC).isoformat(),
            # Only bodies of some size are compressed while they are staged.
            "PublicRemarks": "A sunny porch. " * (40 if self.id.endswith("0") else 1),
        }
        if version.status in dates:
            body[dates[version.status]] = iso_day(version.status_day)
        return body | ({"ClosePrice": version.price} if version.status == "Closed" else {})

    def messages(self) -> list[dict[str, Any]]:
        """Returns the records. Some are published after their successor, repeated or duplicated."""
        found: list[dict[str, Any]] = []
        for number, version in enumerate(self.versions):
            sent = version.modified + self.random.randrange(10 * MINUTE)
            if not version.exists:
                found.append({"op": "delete", "id": self.id, "sent": sent})
                continue
            late = self.versions[min(number + 1, len(self.versions) - 1)].modified + 30 * MINUTE
            message = {"op": "upsert", "sent": sent, "listing": self.body(version)}
            match self.random.randrange(20):
                # The successor of a late version is prompt, or the two could be in order again.
                case 0 | 1 if number % 2 == 0 and number + 1 < len(self.versions):
                    found.append(message | {"sent": late})
                case 2:
                    found += [message, message | {"sent": late}]
                case 3:
                    found += [message, message]
                case choice:
                    found.append(message if choice < 12 else self.body(version))
        return found


@dataclass
class Oracle:
    events: list[Event] = field(default_factory=list)
    rows: int = 0
    active: defaultdict[tuple[str, int], list[int]] = field(default_factory=lambda: defaultdict(list))
    pending: Counter[tuple[str, int]] = field(default_factory=Counter)

    def add(self, story: Story) -> None:
        self.events += story.events
        self.rows += len(story.versions) + len({version.zip for version in story.versions}) - 1
        ends = [version.modified // DAY for version in story.versions[1:]] + [TODAY]
        for version, end in zip(story.versions, ends):
            for day in range(version.modified // DAY, end) if version.is_offer else ():
                if version.status == "Active":
                    self.active[version.zip, day].append(version.price)
                else:
                    self.pending[version.zip, day] += 1

    def days(self) -> list[tuple[Any, ...]]:
        happened = defaultdict(list)
        for event in self.events:
            happened[event.zip, event.day].append(event)
        rows = []
        for key in {*happened, *self.active, *self.pending}:
            kinds = Counter(event.event for event in happened[key])
            asking = self.active[key]
            closing = [event.price for event in happened[key] if event.event == "closed" and event.price]
            medians = [statistics.median(prices) if prices else None for prices in (asking, closing)]
            counts = [kinds[kind] for kind in ("new", "closed", "price_cut", "price_rise")]
            rows.append((*key, len(asking), self.pending[key], *counts, *medians))
        return rows


def generate(directory: Path, count: int, random: Random) -> Oracle:
    zips = [str(98_001 + number) for number in range(max(3, count // VERSIONS_PER_ZIP))]
    oracle = Oracle()
    files: list[list[str]] = [[] for _ in range(FILES)]
    while count > 0:
        listed = random.randrange(FIRST_DAY, TODAY) * DAY + random.randrange(12 * HOUR)
        first = Version(random.choice(zips), random.randrange(400_000, 600_000, 1_000), listed)
        story = Story(f"L{count}", random, [first])
        story.tell(zips)
        oracle.add(story)
        count -= len(story.versions)
        for message in story.messages():
            random.choice(files).append(json.dumps(message) + "\n")
    directory.mkdir()
    for number, lines in enumerate(files):
        random.shuffle(lines)
        (directory / f"{number:02}.ndjson").write_text("".join(lines))
    return oracle


def import_parts(program: str, directory: Path, random: Random) -> None:
    """Runs the parts in any order. One is killed while it reads, and the last while it merges."""
    archive = directory / "archive"
    tables = ["--warehouse", str(directory / "tables")]

    def command(part: int) -> list[str]:
        return [program, "import-versions", str(archive), "--part", f"{part}/{PARTS}", "--ranges", "2", *tables]

    def run(*words: str) -> Any:
        return json.loads(subprocess.run(words, check=True, stdout=subprocess.PIPE).stdout)

    parts = list(range(1, PARTS + 1))
    while parts == sorted(parts):
        random.shuffle(parts)
    # The part cannot finish while its second file is a pipe that stays open.
    second = archive / f"{parts[1] - 1 + PARTS:02}.ndjson"
    saved = second.rename(directory / "saved")
    os.mkfifo(second)
    with subprocess.Popen(command(parts[1])) as victim, second.open("wb"):
        victim.kill()
    saved.replace(second)
    for part in parts[:-1] + parts[:1]:
        assert not run(*command(part))["is_merged"]
    status = run(program, "status", "-o", "json", *tables)
    assert status["rows"] == 0 and f"part {parts[-1]} has not finished" in status["unfinished_imports"][0], status
    with subprocess.Popen(command(parts[-1])) as victim:
        while victim.poll() is None and not any(directory.glob("tables/listing_changes/month=*/*.parquet")):
            time.sleep(0.005)
        victim.kill()
    assert run(*command(parts[-1]))["is_merged"]
    assert run(*command(parts[0]))["rows"] == 0
    assert not [path for path in directory.glob("tables/_archive/1/[sm]*/**/*") if path.is_file()]
    for part in random.sample(range(2), 2):
        run(program, "compact", "--part", f"{part}/2", "-o", "json", *tables)


def compare(name: str, expected: list[Any], found: list[Any]) -> None:
    missing = Counter(map(tuple, expected)) - Counter(found)
    surplus = Counter(found) - Counter(map(tuple, expected))
    assert expected and not missing and not surplus, (
        f"{name} lacks {len(missing)} rows, such as {list(missing)[:5]}, and adds {len(surplus)}: {list(surplus)[:5]}")
    print(f"{name}: {len(found)} rows match")


def check(tables: Path, oracle: Oracle) -> None:
    (extension,) = Path(duckdb_extension_delta.__file__).parent.rglob("*.duckdb_extension")
    db = duckdb.connect(config={"allow_unsigned_extensions": True})
    db.execute(f"SET enable_progress_bar_print = false; LOAD '{extension}'")

    def select(columns: str, table: str, condition: str = "true") -> list[Any]:
        return db.sql(f"SELECT {columns} FROM delta_scan('{tables / table}') WHERE {condition}").fetchall()

    day = "day - DATE '1970-01-01'"
    compare("listing_changes", [(oracle.rows,)], select("count(*)", "listing_changes"))
    compare("listing_events", oracle.events, select(f"zip, id, {day}, event, price, price_before", "listing_events"))
    # The inventory is null before a ZIP's first version, but a listing that moves there has an earlier date.
    figures = 'coalesce(active, 0), coalesce(pending, 0), "new", closed, price_cuts, price_rises'
    found = select(f"zip, {day}, {figures}, median_list_price, median_close_price", "zip_days", f"{day} < {TODAY}")
    compare("zip_days", oracle.days(), found)


def main(program: str, path: str, count: str, seed: str) -> None:
    print(f"{count} versions, seed {seed}")
    random = Random(int(seed))
    oracle = generate(Path(path) / "archive", int(count), random)
    import_parts(program, Path(path), random)
    check(Path(path) / "tables", oracle)


main(*sys.argv[1:])
