"""Homes, their listings, and the JSON that the provider sends. Times are Unix milliseconds."""

import csv
import gzip
import json
import time
from contextvars import ContextVar
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta
from functools import cached_property
from pathlib import Path
from typing import Literal

MINUTE = 60_000
HOUR = 60 * MINUTE
DAY = 24 * HOUR
EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
SALES = Path(__file__).resolve().parents[3] / "ops/demo/data/king-county-sales.csv.gz"
# Only the remarks of hidden versions have this word.
SECRET = "confidential"

# These zones have no daylight saving time. The values are their distances from UTC.
ZONES = {"UTC": 0, "Pacific/Honolulu": -10 * HOUR, "Asia/Kolkata": 5 * HOUR + 30 * MINUTE}
# The time zone of the market. Each seed runs in a thread of its own, and sets it first.
ZONE: ContextVar[str] = ContextVar("zone", default="UTC")

Status = Literal["Active", "Pending", "Closed", "Expired"]


def now() -> int:
    return time.time_ns() // 1_000_000


def timestamp(at: int) -> str:
    return (EPOCH + timedelta(milliseconds=at)).isoformat(timespec="milliseconds").replace("+00:00", "Z")


def day_of(at: int) -> date:
    return EPOCH.date() + timedelta(days=(at + ZONES[ZONE.get()]) // DAY)


def midnight(at: int) -> int:
    """Returns the start of the market's day."""
    return at - (at + ZONES[ZONE.get()]) % DAY


@dataclass(frozen=True)
class Home:
    """A home of the county's records, which the demo's feed also uses."""

    parcel: str
    zip: str
    value: int
    beds: int
    area: int
    latitude: float
    longitude: float


def recorded_homes() -> list[Home]:
    with gzip.open(SALES, "rt") as file:
        rows = {row["id"]: row for row in csv.DictReader(file)}
    return [
        Home(parcel, row["zipcode"], int(float(row["price"])), int(row["bedrooms"]), int(row["sqft_living"]),
             float(row["lat"]), float(row["long"]))
        for parcel, row in rows.items()
    ]


@dataclass(frozen=True)
class Listing:
    """One version of a listing."""

    id: str
    home: Home
    zip: str
    price: int
    original_price: int
    listed: int
    modified: int
    status_changed: int
    # Without timestamps, only send times order the versions, and a body can recur byte for byte.
    has_timestamps: bool
    status: Status = "Active"
    is_public: bool = True
    previous_price: int | None = None
    price_changed: int | None = None
    close_price: int | None = None

    @property
    def is_inventory(self) -> bool:
        return self.is_public and self.status in ("Active", "Pending")

    @cached_property
    def body(self) -> str:
        home = self.home
        status_day = str(day_of(self.status_changed))
        fields = {
            "ListingKey": self.id,
            "PostalCode": self.zip,
            "StandardStatus": self.status,
            "ListPrice": self.price,
            "OriginalListPrice": self.original_price,
            "ClosePrice": self.close_price,
            "OnMarketDate": str(day_of(self.listed)),
            "PurchaseContractDate": status_day if self.status == "Pending" else None,
            "CloseDate": status_day if self.status == "Closed" else None,
            "ExpirationDate": status_day if self.status == "Expired" else None,
            "InternetEntireListingDisplayYN": self.is_public,
            "PropertyType": "Residential",
            "PropertySubType": "Single Family Residence",
            "ParcelNumber": home.parcel,
            "UnparsedAddress": f"{home.area} Alder St",
            "StateOrProvince": "WA",
            "Latitude": home.latitude,
            "Longitude": home.longitude,
            "BedroomsTotal": home.beds,
            "LivingArea": home.area,
            "PublicRemarks": "A sunny porch." if self.is_public else f"A sunny porch. The sale is {SECRET}.",
            # The ingester forwards messages of more than 2 KiB in other forms than small ones.
            "PrivateRemarks": "Call before showing. " * (100 if home.beds > 2 else 1),
        }
        if self.has_timestamps:
            fields |= {
                "ModificationTimestamp": timestamp(self.modified),
                "StatusChangeTimestamp": timestamp(self.status_changed),
                "PriceChangeTimestamp": timestamp(self.price_changed) if self.price_changed else None,
                "PreviousListPrice": self.previous_price,
            }
        return json.dumps(fields, separators=(",", ":"))
