"""Generates the listings of 10 KB and the saved searches that `make bench-plan` uses."""

import json
import random
import time
from collections.abc import Iterable

LISTINGS_PER_ZIP = 4_900
SEARCHES_PER_ZIP = 2_440
LISTINGS_PER_MARKET = 358_000
MATCHES_PER_EMAIL = 5
# Each search accepts one band of prices.
BANDS = 10
FIRST_ZIP = 10_000
RNG = random.Random(1)
WORDS = ["kitchen", *("".join(RNG.choices("aeioulnrstdm", k=RNG.randrange(3, 9))) for _ in range(400))]
TERMS = [[" ".join(RNG.choices(WORDS, k=3)) for _ in range(2)] for _ in range(190)]
# The provider's other fields, which bring a listing to 10 KB.
DETAILS = [
    json.dumps({
        "PublicRemarks": " ".join(RNG.choices(WORDS, k=130)),
        "Media": [{"MediaURL": f"https://example.com/{RNG.randbytes(24).hex()}.jpg"} for _ in range(10)],
        **{f"ProviderField{at}": RNG.choice(terms) for at, terms in enumerate(TERMS)},
    }, separators=(",", ":"))[1:]
    for _ in range(2_003)
]


def home(number: int, zip_code: int, is_full: bool = True, **fields: object) -> str:
    """Returns an offer at its market value, or a sale if `fields` has a `CloseDate`."""
    rng = random.Random(number)
    area = rng.randrange(900, 3_400)
    listing = {
        "ListingKey": f"NWM{number * 7_919 % 10**7:07}", "PostalCode": str(zip_code),
        "City": f"Town {zip_code % 20}", "StateOrProvince": "WA", "StandardStatus": "Active",
        "PropertyType": "Residential", "PropertySubType": "Single Family Residence",
        "UnparsedAddress": f"{number} {rng.choice(WORDS).title()} Street", "LivingArea": area,
        "BedroomsTotal": rng.randrange(2, 6), "BathroomsTotalInteger": rng.randrange(1, 4),
        "YearBuilt": rng.randrange(1930, 2020), "LotSizeSquareFeet": rng.randrange(3_000, 12_000),
        "Latitude": round(46.8 + rng.random() * 0.9, 6), "OnMarketDate": day(rng.randrange(20)),
        "Longitude": round(-122.7 + rng.random() * 0.9, 6), "ListPrice": value(number), **fields,
    }
    if "CloseDate" in fields:
        price = round(value(number) * rng.lognormvariate(0, 0.1))
        listing |= {"StandardStatus": "Closed", "ClosePrice": price}
    text = json.dumps(listing, separators=(",", ":"))
    return f"{text[:-1]},{DETAILS[number % len(DETAILS)]}" if is_full else text


def value(number: int) -> int:
    return random.Random(number).randrange(900, 3_400) * 330


def day(ago: int) -> str:
    return time.strftime("%Y-%m-%d", time.gmtime(time.time() - ago * 86_400))


def sales(numbers: range, is_full: bool = True) -> Iterable[str]:
    for number in numbers:
        zip_code = 20_000 + number // LISTINGS_PER_ZIP
        yield home(number, zip_code, is_full, CloseDate=day(1 + number % 700))


def matching_homes(zip_code: int) -> Iterable[str]:
    """Returns listings of which each search of the ZIP matches five."""
    for at in range(BANDS * MATCHES_PER_EMAIL):
        price = 250_000 + at % BANDS * 100_000 + at * 100
        yield home(zip_code * 100 + at, zip_code, ListPrice=price, LivingArea=price // 330,
                   LotSizeSquareFeet=30_000)


def search(number: int) -> dict[str, object]:
    """An ordinary listing fails on its lot size."""
    low = 200_000 + number % BANDS * 100_000
    return {
        "email": f"{RNG.choice(WORDS)}.{RNG.choice(WORDS)}{number}@example.com", "zip": str(FIRST_ZIP),
        "hour": (time.gmtime().tm_hour + 12) % 24,
        "min_price": low, "max_price": low + 99_000, "min_beds": 2, "min_lot": 20_000 + number,
    }
