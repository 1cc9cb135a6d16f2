"""Checks the emails of one stage against its `News`."""

import contextlib
import email
import json
import re
from collections import Counter
from pathlib import Path
from typing import NamedTuple

from rigs.launcher import until

from .listing import Home, Listing
from .news import News
from .report import Report
from .site import TIMEOUT_S, Site, call

CARD = re.compile(
    r"^[^$\n]*\$(?P<price>[\d,]+)(?: \(before: \$(?P<before>[\d,]+)\))?\n"
    r".*· (?P<status>Active|Pending|Closed|Expired).*\n.*\n.*/listing/(?P<id>\S+)$", re.MULTILINE)


class Card(NamedTuple):
    """What an email says about a listing. An email that is sent again has the same cards."""

    id: str
    status: str
    price: int
    price_before: int | None
    message_id: str


def cards_in(path: Path, recipient: str) -> list[Card]:
    message = email.message_from_bytes(path.read_bytes())
    if recipient not in message["to"]:
        return []
    payload = next(part for part in message.walk() if part.get_content_type() == "text/plain").get_payload(decode=True)
    assert isinstance(payload, bytes)
    text = payload.decode().replace("\r\n", "\n")
    cards = [
        Card(one["id"], one["status"], int(one["price"].replace(",", "")),
             int(one["before"].replace(",", "")) if one["before"] else None, message["message-id"])
        for one in CARD.finditer(text)
    ]
    if not cards or len(cards) != text.count("/listing/"):
        raise RuntimeError(f"cannot read the listings of {path}")
    return cards


class Subscriber:
    """A user who watches each home with a search of its own.

    A search sends six emails an hour, and the weeks pass in seconds, so every stage has a new user.
    """

    def __init__(self, site: Site, name: str, zips: list[str]) -> None:
        self.site = site
        self.address = f"{name}@example.com"
        self.url = f"{site.url('alerts')}/v1/users/{name}"
        self.zips = zips
        self.mailbox = site.directory / "mailbox/new"
        self.files: dict[Path, list[Card]] = {path: [] for path in self.mailbox.glob("*")}

    def watch(self, home: Home) -> None:
        search = {"email": self.address, "zip": self.zips, "min_area": home.area, "max_area": home.area}
        call("PUT", f"{self.url}/searches/{home.parcel}", json.dumps(search))

    def cards(self) -> set[Card]:
        for path in set(self.mailbox.glob("*")) - self.files.keys():
            self.files[path] = cards_in(path, self.address)
        return {card for cards in self.files.values() for card in cards}

    def check(self, report: Report, news: News) -> None:
        """Checks the emails, and deletes the user.

        The last change must be a new listing. Its email is sent only when every shard has been read
        past it, and so shows that an absent email is not merely slow.
        """
        permitted = news.permitted()
        homes = {listing.id: listing.home for listing in permitted}

        def reported() -> list[Listing]:
            # The email about one listing of a home also stands for its twin.
            mentioned = {homes.get(card.id) for card in self.cards()}
            return [listing for listing in news.required() if listing.home in mentioned]

        def is_complete() -> bool:
            return reported() == news.required() and self.site.metric("alerts", "platbook_alerts_outbox") == 0

        with contextlib.suppress(TimeoutError):  # The comparison names the missing emails.
            until("the emails have arrived", is_complete, TIMEOUT_S)
        report.compare("emails", map(facts, news.required()), map(facts, reported()))
        cards = self.cards()
        true = set(map(facts, permitted))
        earlier = [change.listing for change in news.before.values() if change.listing and change.listing.is_public]
        prices = {(listing.id, price) for listing in earlier + permitted for price in (listing.price, None)}
        untrue = [card for card in cards if card[:3] not in true or (card.id, card.price_before) not in prices]
        report.compare("emails about late or hidden versions", [], untrue)
        sent = Counter(key for key, _ in {(card.id, card.message_id) for card in cards})
        report.compare("more emails than changes", [], (sent - Counter(one.id for one in permitted)).items())
        call("DELETE", self.url)


def facts(listing: Listing) -> tuple[str, str, int]:
    return listing.id, listing.status, listing.close_price or listing.price
