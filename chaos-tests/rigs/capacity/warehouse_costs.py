"""Measures the warehouse's inputs of `platbook plan` as the CPU time and memory of its commands.

    warehouse_costs.py PLATBOOK_WAREHOUSE [SCALE]
"""

import json
import os
import random
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

SCALE = float(sys.argv[2]) if len(sys.argv) > 2 else 1.0
# 200 million listings in 41,000 ZIPs.
LISTINGS_PER_ZIP = 4_900
RANGES = 64
RNG = random.Random(1)
WORDS = [RNG.randbytes(RNG.randrange(2, 6)).hex() for _ in range(300)]


@dataclass
class Usage:
    cpu_us: float
    peak_bytes: int


def run(tables: Path, *words: object) -> Usage:
    command = [sys.argv[1], *map(str, words), "--warehouse", str(tables), "--log", "warn"]
    process = subprocess.Popen(command, stdout=subprocess.DEVNULL)
    _, status, usage = os.wait4(process.pid, 0)
    assert status == 0, command
    return Usage((usage.ru_utime + usage.ru_stime) * 1e6, usage.ru_maxrss * 1_024)


def listing(number: int, cuts: int, words: int = 0) -> dict[str, object]:
    mixed = number * 2_654_435_761 % 2**32
    sale = {"ClosePrice": 290_000 + mixed % 600_000, "CloseDate": f"2025-{1 + mixed % 12:02}-15"}
    return {
        "ListingKey": f"L{mixed:012}",
        "PostalCode": str(10_000 + number // LISTINGS_PER_ZIP),
        "StandardStatus": "Closed" if number % 2 else "Active",
        "PropertyType": "Residential",
        "ListPrice": 300_000 + mixed % 600_000 - cuts * 1_000,
        "LivingArea": 600 + mixed % 3_000,
        "BedroomsTotal": 1 + mixed % 5,
        "YearBuilt": 1_900 + mixed % 120,
        "Latitude": 47 + mixed % 9_973 / 1e4,
        "Longitude": -122 - mixed % 9_967 / 1e4,
        "UnparsedAddress": f"{number} Oak Street",
        "ParcelNumber": str(mixed),
        "ListAgentKey": f"A{mixed % 5_000}",
        "OnMarketDate": "2025-01-02",
        "PublicRemarks": " ".join(RNG.choices(WORDS, k=words)),
        **(sale if number % 2 else {}),
    }


def load(tables: Path, seconds_ago: int, listings: Iterable[dict[str, object]]) -> int:
    """Imports a snapshot, and returns its size."""
    file = tables.with_suffix(".ndjson")
    with file.open("w") as out:
        out.writelines(json.dumps(one) + "\n" for one in listings)
    moment = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() - seconds_ago))
    run(tables, "import", file, "--as-of", moment)
    return file.stat().st_size


def stored_bytes(tables: Path, *names: str) -> int:
    """Returns the bytes in the data files of some tables."""
    files = (file for name in names for file in (tables / name).glob("**/month=*/*.parquet"))
    return sum(file.stat().st_size for file in files)


def full_listing(number: int) -> dict[str, object]:
    """Returns a listing with a value for almost every column. Nine in ten sold within ten years."""
    listed = time.time() - RNG.uniform(100, 3_650 if number % 10 else 200) * 86_400

    def moment(days: int) -> str:
        later = listed + RNG.uniform(days, days + 25) * 86_400
        return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(later))

    price = RNG.randrange(200, 1_500) * 1_000
    office = RNG.randrange(len(WORDS))
    sale = {
        "StandardStatus": "Closed",
        "PurchaseContractDate": moment(25)[:10],
        "CloseDate": moment(50)[:10],
        "ClosePrice": price + RNG.randrange(-40, 40) * 500,
    }
    return {
        "ListingKey": RNG.randbytes(8).hex(),
        "PostalCode": str(10_000 + number // LISTINGS_PER_ZIP),
        "StandardStatus": "Active",
        "PropertyType": "Residential",
        "PropertySubType": RNG.choice(["Single Family Residence", "Townhouse"]),
        "ListPrice": price,
        "OriginalListPrice": price + RNG.randrange(4) * 10_000,
        "LivingArea": RNG.randrange(600, 4_000),
        "LotSizeSquareFeet": RNG.randrange(2_000, 20_000),
        "BedroomsTotal": RNG.randrange(1, 6),
        "BathroomsTotalInteger": RNG.randrange(1, 4),
        "YearBuilt": RNG.randrange(1_900, 2_020),
        "Latitude": round(47 + RNG.random() / 10, 6),
        "Longitude": round(-122 - RNG.random() / 10, 6),
        "UnparsedAddress": f"{RNG.randrange(1, 20_000)} {RNG.choice(WORDS)} Street",
        "City": WORDS[number // LISTINGS_PER_ZIP % len(WORDS)],
        "StateOrProvince": "WA",
        "SubdivisionName": RNG.choice(WORDS),
        "ParcelNumber": str(RNG.randrange(10**9, 10**10)),
        "ListAgentKey": f"A{RNG.randrange(5_000)}",
        "ListOfficeKey": f"O{office}",
        "ListOfficeName": f"{WORDS[office]} Realty",
        "PhotosCount": RNG.randrange(40),
        "OnMarketDate": moment(0)[:10],
        "OriginalEntryTimestamp": moment(-25),
        "StatusChangeTimestamp": moment(50),
        "ModificationTimestamp": moment(75),
        **(sale if number % 10 else {}),
    }


def sizes(tables: Path) -> dict[str, float]:
    """Measures the derived tables after their first round."""
    count = int(100_000 * SCALE)
    load(tables, 60, map(full_listing, range(count)))
    run(tables, "rebuild")
    market = stored_bytes(tables, "listing_events", "market_days", "zip_days", "_by_zip")
    return {
        "history_bytes_per_row": stored_bytes(tables, "listing_history") / count,
        "derivation_bytes_per_listing": stored_bytes(tables, "_derivation") / count,
        "market_bytes_per_listing": market / count,
    }


def derivation(tables: Path) -> dict[str, float]:
    """Separates the costs of a round by changing 1% of the listings, and then the others.

    The first round also changes sales, so that it rewrites the files of all listings.
    """
    count = int(500_000 * SCALE)
    load(tables, 60, (listing(at, 0) for at in range(count)))
    rebuild = run(tables, "rebuild")
    rounds = []
    for step in 101, 1:
        load(tables, 1, (listing(at, at % step == 0) for at in range(count)))
        # Forgetting an unknown listing runs a round without compaction.
        rounds.append(run(tables, "forget", "unknown"))
    return {
        "rebuild_us_per_row": rebuild.cpu_us / count,
        "round_us_per_listing": rounds[0].cpu_us / count,
        "round_us_per_change": (rounds[1].cpu_us - rounds[0].cpu_us) / count / 0.98,
        "round_peak_mib": rounds[1].peak_bytes / 2**20,
    }


def compaction(tables: Path, seconds_ago: int) -> float:
    """Merges listings of 10 KB. Those of a past month are compressed as for clustering."""
    size = 0
    for cuts in range(4):
        size += load(tables, seconds_ago - cuts, (listing(at, cuts, 1_200) for at in range(4_000)))
    run(tables, "rebuild")
    return run(tables, "compact").cpu_us / (size / 1e3)


def log(tables: Path) -> dict[str, float]:
    """Lists clustered files of all ranges, and as many tombstones, without their data."""
    load(tables, 60, [listing(0, 0)])
    count = int(200_000 * SCALE)
    folder = tables / "listing_changes/_delta_log"

    def commit(actions: Iterable[object]) -> None:
        version = len(list(folder.glob("*.json")))
        with (folder / f"{version:020}.json").open("w") as out:
            out.writelines(json.dumps(action) + "\n" for action in actions)

    def action(kind: str, at: int) -> object:
        first = at % RANGES * 1_024
        name = f"slots-{first:05}-{first + 1_023:05}-clustered-{RNG.randbytes(16).hex()}.parquet"
        bound = {"zip": f"{at % 99_999:05}", "changed_at": "2025-01-01T00:00:00.000Z"}
        now = int(time.time() * 1_000)
        return {kind: {
            "path": f"month=2025-01/{name}", "partitionValues": {"month": "2025-01"}, "size": 2**27,
            "modificationTime": now, "deletionTimestamp": now, "dataChange": False,
            "stats": json.dumps({"numRecords": 56_000, "minValues": bound, "maxValues": bound}),
        }}

    run(tables, "compact")
    for _ in range(count // 1_000):
        commit(action(kind, at) for at in range(1_000) for kind in ("add", "remove"))
    run(tables, "compact")
    # Only the second of these has a checkpoint to write.
    idle = run(tables, "compact")
    commit([action("add", 0)])
    busy = run(tables, "compact")
    status = run(tables, "status")
    return {
        "checkpoint_us_per_entry": (busy.cpu_us - idle.cpu_us) / (2 * count),
        "list_us_per_file": status.cpu_us / count,
        "list_bytes_per_file": status.peak_bytes / count,
    }


def main() -> None:
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        figures = derivation(folder / "derived") | sizes(folder / "sized") | log(folder / "log")
        figures["merge_us_per_kb"] = compaction(folder / "merged", 60)
        figures["cluster_us_per_kb"] = compaction(folder / "clustered", 40 * 86_400)
    print(json.dumps({key: round(value, 1) for key, value in figures.items()}, indent=2))


if __name__ == "__main__":
    main()
