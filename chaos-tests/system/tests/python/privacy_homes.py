"""The listings of privacy.py, and the secrets in them."""

import functools
import hashlib
import random
import re
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

ZIP = "98103"
# Every listing has a price cut in each round after the first.
ROUNDS = 3
# Fields that the catalog does not know, and that must therefore stay private.
UNKNOWN = ("PrivateRemarks", "OwnerName", "ShowingInstructions", "ListAgentEmail", "XYZ_AddedNextYear")
# Private fields whose valid values the public view shows in another form. They still get a secret that is not a valid value.
DERIVED = {
    "PreviousListPrice": "the price before a cut",
    "PriceChangeTimestamp": "the day of a cut",
    "StatusChangeTimestamp": "the day of an event",
    "ContractStatusChangeDate": "the day of an event",
    "ModificationTimestamp": "the day of an event",
    "DaysOnMarket": "the days on the market",
}
# The permissions that do not allow display by being true.
ALLOWING = {
    "IDXOptOutYN": False, "HideAddressYN": False, "IDXMustRemovePhotosYN": False, "IDXMustRemovePrimaryPhotoYN": False,
    "MlgCanUse": ["IDX"], "FeedTypes": ["IDX"],
}
# The search filter that selects the planted homes, which are newer than their neighbours.
PLANTED = "min_year=1961"
WORD = re.compile("zq[a-z]{9}o")
WITHHELD = {"InternetAddressDisplayYN": False}
OPTED_OUT = {"InternetEntireListingDisplayYN": False}


@dataclass(frozen=True)
class Secret:
    label: str
    # A lowercase regular expression.
    pattern: str
    # Whether it is public until the seller changes their mind.
    is_late: bool = False

    def is_in(self, lowercase: str) -> bool:
        return re.search(self.pattern, lowercase) is not None


def finder(secrets: list[Secret]) -> Callable[[str], list[Secret]]:
    """Returns a function that finds the secrets in a lowercase text. Most are words, and most responses are repeated."""
    words = {secret.pattern: secret for secret in secrets if WORD.fullmatch(secret.pattern)}
    others = [(re.compile(secret.pattern), secret) for secret in secrets if secret.pattern not in words]

    @functools.cache
    def find(text: str) -> list[Secret]:
        found = [words[word] for word in sorted(words.keys() & WORD.findall(text))]
        return found + [secret for pattern, secret in others if pattern.search(text)]

    return find


def word(label: str) -> str:
    """Returns a word that survives any tokenizer, and is no typing error of another."""
    return "zq" + "".join("bcdfghjklmnprtvw"[byte % 16] for byte in hashlib.sha256(label.encode()).digest()[:9]) + "o"


def number(digits: object) -> str:
    """Returns the pattern of a number that is not part of a longer one."""
    literal = re.escape(str(digits))
    return rf"{literal}(?<![\w.]{literal})(?!\w|\.\d*[1-9])"


def days_ago(days: int) -> str:
    return time.strftime("%Y-%m-%d", time.gmtime(time.time() - days * 86_400))


def listing(key: str, price: int, is_sold: bool, days: int = 10) -> dict[str, Any]:
    status = {"StandardStatus": "Closed", "ClosePrice": price, "CloseDate": days_ago(days)} if is_sold else {"StandardStatus": "Active"}
    return {
        "ListingKey": key, "PostalCode": ZIP, "City": "Seattle", "StateOrProvince": "WA", "PropertyType": "Residential",
        "PropertySubType": "Single Family Residence", "BedroomsTotal": 3, "BathroomsTotalInteger": 2, "LivingArea": 1800,
        "LotSizeSquareFeet": 5000, "YearBuilt": 1960, "TaxAnnualAmount": 5000, "AssociationFee": 10,
        "AssociationFeeFrequency": "Monthly", "ListPrice": price, "OnMarketDate": days_ago(days + 20 if is_sold else 1), **status,
    }


def neighbours() -> list[dict[str, Any]]:
    """Returns enough sales for valuations, and enough offers that no quartile is the price of a planted home."""
    draw = random.Random(1)
    homes = []
    for index in range(150):
        area = draw.randrange(1500, 2100, 10)
        price = int(round(area * 300 * draw.uniform(0.96, 1.04), -3))
        homes.append(listing(f"N{index}", price, is_sold=index < 120, days=10 + index % 8 * 20) | {
            "UnparsedAddress": f"{index + 1} Example Way", "LivingArea": area,
            "Latitude": round(draw.uniform(47.67, 47.674), 4), "Longitude": round(draw.uniform(-122.356, -122.352), 4),
        })
    return homes


class Home:
    """A listing with private fields. It is a bargain if it is for sale, and else the best comparable of the bargains."""

    def __init__(self, index: int, name: str, catalog: list[dict[str, str]], restriction: dict[str, bool]) -> None:
        self.name, self.restriction = name, restriction
        self.is_late = name.startswith("late")
        self.is_sold = name.endswith("sale")
        self.is_hidden = bool(restriction) and restriction != WITHHELD
        self.id = word(name)
        self.secrets: list[Secret] = []
        first_price = (601_371 if self.is_sold else 401_371) + index * 2
        self.prices = [first_price - (0 if self.is_sold else cuts * 25_000) for cuts in range(ROUNDS)]
        self.record = listing(self.id, first_price, self.is_sold) | {"YearBuilt": 1961 + index}
        self.place(index, [field["name"] for field in catalog if field["access"] == "Address"])
        private = [field for field in catalog if field["access"] == "Private"]
        for name in (*UNKNOWN, *(field["name"] for field in private if field["kind"] == "Text")):
            self.record[name] = self.plant(name)
        self.record["Media"] = [
            {"MediaURL": f"https://img.example/{self.house_number}-{self.street}.jpg"},
            {"MediaURL": f"https://img.example/{self.plant('Media')}.jpg", "Permission": ["Private"]},
        ]
        if self.is_hidden:
            self.record["SubdivisionName"] = self.plant("SubdivisionName", is_restricted=True)
            prices = "|".join(number(text) for price in sorted(set(self.prices)) for text in (price, f"{price:,}"))
            self.restrict("ID", self.id)
            self.restrict("price", prices)

    def plant(self, field: str, is_restricted: bool = False) -> str:
        secret = word(f"{self.name} {field}")
        if is_restricted:
            self.restrict(field, secret)
        else:
            self.secrets.append(Secret(f"{field} of the {self.name}", secret))
        return secret

    def restrict(self, what: str, pattern: str) -> None:
        if self.restriction:
            self.secrets.append(Secret(f"{what} of the {self.name}", pattern, self.is_late))

    def place(self, index: int, fields: list[str]) -> None:
        # Homes lie the further out the sooner they are restricted, so that no centre of public homes equals a secret position.
        step = 801 + index + (0 if not self.restriction else 15 if self.is_late else 30)
        self.position = f"47.6{step}3", f"-122.3{step - 200}3"
        self.house_number = 70_311 + index
        self.street = self.plant("street", is_restricted=True)
        self.record |= {name: self.plant(name, is_restricted=True) for name in fields if name.startswith(("StreetDir", "Unit"))}
        self.record |= {
            "UnparsedAddress": f"{self.house_number} O'{self.street} Fifth Ave", "StreetNumber": str(self.house_number),
            "StreetName": f"O'{self.street} Fifth", "StreetSuffix": self.plant("StreetSuffix", is_restricted=True),
            "Latitude": float(self.position[0]), "Longitude": float(self.position[1]),
            "PublicRemarks": f"A bright home at {self.house_number} O{self.street} 5th Avenue.",
        }
        assert set(fields) <= set(self.record), f"plant a secret in {set(fields) - set(self.record)}"
        # A bare number of five digits could be an adjustment.
        self.restrict("house number", number(self.house_number) + r'(?=["\\ -])')
        self.restrict("latitude", re.escape(self.position[0][:-1]))
        self.restrict("longitude", re.escape(self.position[1][1:-1]))

    def fill_with_words(self, private: list[dict[str, str]]) -> None:
        """Any private field can hold text, except a permission, which would hide the listing. Its name is its secret."""
        for field in private:
            name = field["name"]
            if field["kind"] == "Permission":
                self.record[name] = ALLOWING.get(name, True)
                self.secrets.append(Secret(f"{name} of the {self.name}", rf'{name.lower()}\\?"+: ?(true|false|\[)'))
            elif name not in self.record:
                self.record[name] = self.plant(name)

    def fill_with_values(self, private: list[dict[str, str]]) -> None:
        """A valid value also reaches the columns that hold numbers and dates."""
        for index, field in enumerate(private):
            day = time.strftime("%Y-%m-%d", time.gmtime(1_300_000_000 + index * 86_400))
            whole, fraction = 7_310_000 + index, float(f"3.14{index:02}7")
            values = {"Money": whole, "Count": whole, "Area": fraction, "Date": day, "Time": f"{day}T12:00:00Z"}
            if field["kind"] in values and field["name"] not in DERIVED:
                value = self.record[field["name"]] = values[field["kind"]]
                self.secrets.append(Secret(f"{field['name']} of the {self.name}", day if isinstance(value, str) else number(value)))

    def version(self, cuts: int) -> dict[str, Any]:
        """Returns the listing in a round. A late restriction begins with the second."""
        return self.record | {"ListPrice": self.prices[cuts]} | ({} if self.is_late and not cuts else self.restriction)


def planted(catalog: list[dict[str, str]]) -> dict[str, Home]:
    """Returns the homes by name. The first is the control, which every route that returns listings must show."""
    restrictions = {"control": {}, "wordy offer": {}, "numeric offer": {}, "public sale": {}, "revoked offer": {"MlgCanView": False}}
    for when in ("early", "late"):
        for state in ("offer", "sale"):
            restrictions |= {f"{when} withheld {state}": WITHHELD, f"{when} hidden {state}": OPTED_OUT}
    homes = {name: Home(index, name, catalog, restriction) for index, (name, restriction) in enumerate(restrictions.items())}
    private = [field for field in catalog if field["access"] == "Private"]
    homes["wordy offer"].fill_with_words(private)
    homes["numeric offer"].fill_with_values(private)
    assert {field["name"] for field in private} <= set(homes["wordy offer"].record)
    return homes
