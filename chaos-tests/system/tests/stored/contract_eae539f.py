"""The interfaces that release eae539f added to those in `contract.py`."""

import re
from collections.abc import Iterator
from typing import Any

import contract
from contract import SEARCH
from installation import Installation, address, call, listing, request

ADMINISTRATOR = "admin@example.com"
NEW_TABLES = ["listing_events", "market_days"]
MAP = "bounds=47,-123,48,-122&zoom=12"
REQUESTS: list[tuple[Any, ...]] = [
    ("search", "GET", "/v1/search?q=3+bed+garden+under+600k&highlight=true&view=public&limit=1"),
    ("search", "GET", "/v1/search?q=9+bed+garden&status=actve"),
    ("search", "GET", "/v1/search?limit=text"),
    ("comps", "GET", "/v1/estimates/S1"),
    ("comps", "GET", "/v1/estimates/missing"),
    ("comps", "POST", "/v1/estimates", listing(1, 400_000) | {"OnMarketDate": None}),
    ("comps", "GET", "/v1/opportunities"),
    ("comps", "GET", "/v1/opportunities/changes"),
    ("comps", "GET", "/v1/comps/status"),
    ("alerts", "GET", "/v1/users/u1/account"),
    ("alerts", "GET", "/v1/users/u1/favourites"),
    ("alerts", "GET", "/v1/suppressions"),
    ("alerts", "POST", "/v1/sign-ins", {"token": "0"}),
    ("console", "GET", "/api/timeline/S3"),
    ("console", "GET", "/api/markets/98103"),
    ("console", "GET", "/api/trends/98103"),
    ("console", "GET", "/api/reductions/98103"),
    ("console", "GET", "/api/opportunities"),
    ("console", "GET", "/api/estimates/S1"),
    ("console", "GET", f"/api/places?{MAP}"),
    ("console", "GET", "/api/map/land/world"),
    ("console", "GET", "/api/map/outlines"),
    ("console", "GET", "/api/map/tiles.pmtiles", None, {"Range": "bytes=0-7"}),
    ("console", "GET", "/api/alerts/users/u1/searches/instant"),
    ("console", "GET", "/api/alerts/users/u1/mails"),
    ("console", "POST", "/api/alerts/searches/preview", SEARCH),
    ("console", "DELETE", "/api/alerts/users/u2/searches/a"),
    ("console", "DELETE", "/api/alerts/users/u2"),
    ("console", "GET", "/api/operations"),
    ("console", "GET", "/api/operations/reports/run.html"),
    ("console", "POST", "/api/operations/quarantine/Q0/retry"),
    ("console", "POST", "/api/operations/verify/comps"),
    ("console", "GET", "/api/missing"),
    *[
        ("console", "GET", page)
        for page in "/opportunities /listing/S3 /compare /zip/98103".split()
    ],
    *[("console", "GET", page) for page in "/saved /cluster /sign-in".split()],
    ("public-console", "GET", "/api/account/searches"),
    ("public-console", "POST", "/auth/link", {"email": "u4@example.com"}),
]
# Requests with a session. Each ends with its body.
ACCOUNT_REQUESTS: list[tuple[str, str, Any]] = [
    ("GET", "/api/about", None),
    ("PUT", "/api/account/searches/a", SEARCH | {"email": ADMINISTRATOR}),
    ("GET", "/api/account/searches", None),
    ("DELETE", "/api/account/searches/a", None),
    ("PUT", "/api/account/favourites/S3", None),
    ("GET", "/api/account/favourites", None),
    ("DELETE", "/api/account/favourites/S3", None),
    ("GET", "/api/account/mails", None),
    ("GET", "/api/operations/reports/run.html", None),
    ("DELETE", "/api/account/sessions", None),
    ("DELETE", "/auth/session", None),
]
COMMANDS = [
    "cluster status",
    "cluster verify",
    "group list",
    "group show readers",
    "quarantine list",
    "warehouse compact --at warehouse",
    "warehouse repair --at warehouse --dry-run",
    "sql --at warehouse @trends 98103",
    "sql --at warehouse @reductions 98103",
    "sql --at warehouse @history S3",
    "comps estimate S1",
    "comps opportunities",
    "comps verify",
]
# The console's samples depend on when it last scraped its targets. `/api/operations` has the fields
# of `/api/cluster`, but is requested while search is verifying and rebuilding. The member of
# the group `readers` expires during the test.
TIMING_DEPENDENT = re.compile(
    r"\$\.(samples|busy)\[\]|\$\.services\[\]\.(?!name|url)|/api/operations \$\.\w+[.\[]"
    r"|group show readers \$\[\]\.(members\[\]|shards\[\]\.member)"
)


def link_token(server: str, email: str) -> str:
    link = {"email": email, "url": "https://example.com/{token}", "send": False}
    return str(call(server, "POST", "/v1/sign-in-links", link, status=202)["token"])


def start_public_console(site: Installation) -> None:
    flags = f"--sign-in --session-key {'0' * 32} --administrator {ADMINISTRATOR} --reports ."
    site.start("public-console", f"console --alerts http://{address('alerts')} {flags}", "/healthz")


def sign_in(email: str = ADMINISTRATOR) -> str:
    """Returns the cookie of a new session."""
    token = link_token("alerts", email)
    response = request("public-console", "POST", "/auth/session", {"token": token})
    assert response.status == 200, response
    return response.cookie


def facts(site: Installation) -> Iterator[str]:
    comps = f"http://{address('comps')}"
    site.env["PLATBOOK_COMPS"] = comps
    (site.data / "outlines.json").write_text('{"type":"Point","coordinates":[-122,47]}')
    # The header of an archive of vector tiles.
    (site.data / "map.pmtiles").write_bytes(b"PMTiles\x03".ljust(99, b"\0") + b"\x01\0\x0e")
    flags = f"--comps {comps} --outlines outlines.json --tiles map.pmtiles --map-attribution a"
    yield from contract.observe(site, flags)
    for server in ["search", "alerts", "comps"]:
        yield from contract.document(server)
    yield from contract.outputs(site, COMMANDS)
    yield from contract.columns(site, NEW_TABLES)
    yield from contract.responses(REQUESTS)
    token = {"token": link_token("alerts", ADMINISTRATOR)}
    yield from contract.responses([("public-console", "POST", "/auth/session", token)])
    session = {"Cookie": sign_in()}
    yield from contract.responses(("public-console", *each, session) for each in ACCOUNT_REQUESTS)
    erase = ("public-console", "DELETE", "/api/account", None, {"Cookie": sign_in()})
    yield from contract.responses([erase])


def observe(site: Installation) -> set[str]:
    return {fact for fact in facts(site) if not TIMING_DEPENDENT.search(fact)}
