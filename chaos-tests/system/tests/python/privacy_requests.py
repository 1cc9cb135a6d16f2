"""The requests and queries of privacy.py.

A route of routes.txt that is not named here must refuse every credential that has only the public view. Every table must be named."""

from dataclasses import dataclass, field
from typing import Any
from urllib.parse import quote

from privacy_homes import PLANTED, ZIP, Home, Secret, word

PLAN = "plan=home&down=20&mortgage=6&insurance=1200&tax_rate=1"
BOUNDS = "bounds=47.6,-122.4,47.7,-122.3"
REPORT = "sections=map,photos,comparables,competitors,repair"
MEMBER = "member@example.com"


@dataclass(frozen=True)
class Ask:
    path: str
    body: Any = None
    headers: dict[str, str] = field(default_factory=dict)
    # The statuses that it may get, besides a refusal of the credential.
    statuses: tuple[int, ...] = (200,)
    # What this response must not show, because it would confirm a guess.
    telling: tuple[Secret, ...] = ()


@dataclass(frozen=True)
class Covered:
    asks: list[Ask]
    # A pattern that each admitted credential must find in some response, so that an empty result does not pass.
    shows: str
    # Whether it returns the IDs under which a member has saved or shared work.
    is_own_work: bool = False
    # Whether it returns counters, any of which may equal a secret number by chance.
    has_counters: bool = False


# Routes that admit such a credential, but cannot return a listing. Those with the method GET are searched all the same.
WITHOUT_LISTINGS = {
    "probes, metrics and descriptions": """
        * GET /healthz; * GET /readyz; * GET /metrics; * GET /v1/openapi.json; router GET /v1/version; router GET /v1/cluster;
        search GET /v1/search/status; comps GET /v1/comps/status; console GET /api/about""",
    "files that do not depend on listings": """
        console GET /api/map/land/{tile}; console GET /api/map/outlines; console GET /api/map/tiles.pmtiles; console ANY /api/{*path}""",
    "a copied photo, named by a hash that only the public view reveals": "console GET /photos/{source}/{name}/{id}",
    "the gateway, through which the routes of the router, search and comps are called": "console ANY /v1/{*path}",
    "signing in": """
        console POST /auth/link; console POST /auth/session; console DELETE /auth/session; console GET /auth/oidc;
        console GET /auth/callback; console POST /auth/setup; console GET /auth/key""",
    "a subscription's state": "* GET /u/{link}; * POST /u/{link}; * GET /c/{link}; * POST /c/{link}; * POST /b/{secret}",
    "counts of the records that were sent": "router POST /v1/listings; router POST /v1/ingest",
    "what the caller has sent": """
        console DELETE /api/account; console DELETE /api/account/sessions; console GET /api/account/searches;
        console PUT /api/account/searches/{name}; console DELETE /api/account/searches/{name};
        console PUT /api/account/favourites/{id}; console DELETE /api/account/favourites/{id}; console POST /api/account/shares;
        console PUT /api/account/entries/{kind}/{id}; console DELETE /api/account/entries/{kind}/{id}""",
}


def guesses(homes: list[Home], path: str) -> list[Ask]:
    """Returns searches by private words and by position, which must not find their home."""
    asks = []
    for home in homes:
        found = Secret(f"match of the {home.name}", home.id)
        if not home.restriction:
            asks.append(Ask(f"{path}?q={home.record['PrivateRemarks']}", telling=(found,)))
        else:
            found = Secret(found.label, home.id, home.is_late)
            asks.append(Ask(f"{path}?q={home.street}", telling=(found,)))
            asks.append(Ask(f"{path}?near={','.join(home.position)}&km=0.1", telling=(found,)))
    return asks


def routes(named: dict[str, Home], links: list[str], exports: list[str]) -> dict[str, Covered]:
    homes = list(named.values())
    control = named["control"]
    ids = ",".join(home.id for home in homes)
    sale = named["public sale"].id
    fields = "fields=ListingKey,PrivateRemarks,ParcelNumber,UnparsedAddress,Latitude,Media"

    def get(*paths: str, shows: str = control.id) -> Covered:
        return Covered([Ask(path) for path in paths], shows)

    def each(*paths: str, shows: str = control.street) -> Covered:
        def statuses(home: Home) -> tuple[int, ...]:
            return (200, 404) if home.is_hidden else (200,)

        return Covered([Ask(path.format(id=home.id), statuses=statuses(home)) for home in homes for path in paths], shows)

    def post(path: str, *bodies: Any, shows: str = control.id) -> Covered:
        return Covered([Ask(path, body) for body in bodies], shows)

    def preview(path: str) -> Covered:
        # It shows only a few matches, so each offer gets a search of its own.
        built = [home.record["YearBuilt"] for home in homes if not home.is_sold]
        return post(path, *({"zip": [ZIP], "max_price": 420_000, "min_year": year, "max_year": year} for year in built), shows=control.street)

    def conflict(body: Any) -> Covered:
        asks = [Ask(f"/v1/listings/{home.id}", body and body | {"ListingKey": home.id}, {"If-Match": '"1"'}, (412,)) for home in homes]
        return Covered(asks, "precondition")

    def valuations(path: str) -> Covered:
        covered = each(path, shows=sale)
        of_control = path.format(id=control.id)
        covered.asks.append(Ask(f"{of_control}?comparables=50"))
        for home in homes:
            if home.is_sold and home.restriction:
                covered.asks.append(Ask(f"{of_control}?include={home.id}", statuses=(200, 400, 404, 422)))
                covered.asks.append(Ask(f"{of_control}?include={home.id}&skip_unavailable=true"))
        return covered

    def searches(path: str, *queries: str) -> Covered:
        asks = [Ask(f"{path}?{query}") for query in (f"zip={ZIP}&limit=100&facets=true", f"{PLANTED}&limit=50", *queries)]
        return Covered(asks + guesses(homes, path), control.street)

    def suggestions(path: str) -> Covered:
        starts = [start for home in homes if home.restriction for start in (f"O'{home.street[:-2]}", str(home.house_number)[:-1])]
        return get(f"{path}?q=sea", *(f"{path}?q={quote(start)}" for start in dict.fromkeys(starts)), shows="seattle")

    def own_work(*paths: str) -> Covered:
        return Covered([Ask(path) for path in paths], control.id, is_own_work=True)

    zips = f"/v1/zips/{ZIP}/listings"
    unlisted = {name: value for name, value in control.record.items() if name in ("PostalCode", "LivingArea", "Latitude", "Longitude", "PropertyType")}
    terms = dict(pair.split("=") for pair in PLAN.split("&"))
    return {
        "router GET /v1/zips/{zip}/listings": get(zips, f"{zips}?view=summary", f"{zips}?{fields}", f"{zips}?status=Closed&limit=500"),
        "router GET /v1/listings": get(f"/v1/listings?ids={ids}", f"/v1/listings?ids={ids}&{fields}", shows=control.street),
        "router GET /v1/listings/{id}": each("/v1/listings/{id}", f"/v1/listings/{{id}}?{fields}"),
        "router PUT /v1/listings/{id}": conflict({"PostalCode": ZIP, "ListPrice": 500_000}),
        "router DELETE /v1/listings/{id}": conflict(None),
        "router GET /v1/export": get(*exports),
        "search GET /v1/search": searches("/v1/search", "q=bright&limit=50&highlight=true", f"{PLANTED}&view=full", f"{PLANTED}&body=false"),
        "search POST /v1/search": post("/v1/search", {"min_year": 1961, "limit": 50}, {"min_year": 1961, "view": "full"}),
        "search GET /v1/clusters": get(f"/v1/clusters?{BOUNDS}&zoom=18", shows=r"47\.6"),
        "search GET /v1/suggest": suggestions("/v1/suggest"),
        "comps GET /v1/estimates/{id}": Covered(
            [*valuations("/v1/estimates/{id}").asks, Ask(f"/v1/estimates/{control.id}?view=full&comparables=50")], sale),
        "comps POST /v1/estimates": post("/v1/estimates?comparables=50", unlisted, shows=sale),
        "comps GET /v1/opportunities": get(*(f"/v1/opportunities?zip={ZIP}&{more}" for more in (
            "comparables=50", "format=csv", "format=brief&with_value=true", "view=full"))),
        "comps POST /v1/opportunities": post("/v1/opportunities", {"zip": [ZIP]}, {"zip": [ZIP], "view": "full"}),
        "comps GET /v1/offers": get(*(f"/v1/offers?zip={ZIP}&{PLAN}&{more}" for more in ("limit=100", "format=csv", "view=full"))),
        "comps POST /v1/offers": post("/v1/offers", {"zip": [ZIP], **terms}, {"zip": [ZIP], "view": "full", **terms}),
        "alerts POST /v1/searches/preview": preview("/v1/searches/preview"),
        "console POST /api/alerts/searches/preview": preview("/api/alerts/searches/preview"),
        "console GET /{fallback}": Covered([Ask(f"/listing/{home.id}", statuses=(200, 303)) for home in homes], "<html|^$"),
        "console GET /api/search": searches("/api/search"),
        "console GET /api/suggest": suggestions("/api/suggest"),
        "console GET /api/clusters": get(f"/api/clusters?{BOUNDS}&zoom=18", shows=r"47\.6"),
        "console GET /api/places": get(f"/api/places?{BOUNDS}&zoom=18", shows="seattle"),
        "console GET /api/zips/{zip}": get(f"/api/zips/{ZIP}"),
        "console GET /api/listings": Covered([Ask(f"/api/listings?ids={some}") for some in (ids, *ids.split(","))], control.street),
        "console GET /api/history/{id}": each("/api/history/{id}", shows=str(control.prices[0])),
        "console GET /api/timeline/{id}": each("/api/timeline/{id}", shows=str(control.prices[0])),
        "console GET /api/related/{id}": each("/api/related/{id}", shows="listings"),
        "console GET /api/live": get(f"/api/live?zip={ZIP}", shows="."),
        "console GET /api/markets/{zip}": get(f"/api/markets/{ZIP}", shows="seattle"),
        "console GET /api/trends/{zip}": get(f"/api/trends/{ZIP}", shows=r"5\d{5}"),
        "console GET /api/reductions/{zip}": get(f"/api/reductions/{ZIP}", shows="."),
        "console GET /api/rankings": get("/api/rankings", shows=ZIP),
        "console GET /api/opportunities": get(f"/api/opportunities?zip={ZIP}&comparables=50"),
        "console GET /api/leads": get(f"/api/leads?zip={ZIP}"),
        "console GET /api/offers": get(f"/api/offers?zip={ZIP}&{PLAN}"),
        "console GET /api/home": get(f"/api/home?zip={ZIP}&set_area=1800&at={','.join(control.position)}", shows=sale),
        "console GET /api/estimates": get(f"/api/estimates?ids={ids}"),
        "console GET /api/estimates/{id}": valuations("/api/estimates/{id}"),
        "console GET /api/report/{id}": valuations("/api/report/{id}"),
        "console GET /api/shares/{token}": Covered([Ask(f"/api/shares/{link}", statuses=(200, 404)) for link in links], control.id, True),
        "console GET /api/account/favourites": own_work("/api/account/favourites"),
        "console GET /api/account/entries": own_work("/api/account/entries?kinds=notes,visits"),
        "console GET /api/account/entries/{kind}": own_work("/api/account/entries/notes", "/api/account/entries/visits"),
        "console GET /api/account/mails": get("/api/account/mails", shows=control.street),
    }


def tables(named: dict[str, Home]) -> dict[str, str]:
    """Returns each table and table function, with a pattern that its public view must show."""
    control, sale = named["control"], named["public sale"]
    return {
        "listing_changes": control.street, "listing_history": control.street, "listing_events": control.id, "listing_sales": sale.id,
        "listings_at(now())": control.street, "listings_known_at(now())": control.street, "market_days": ZIP, "zip_days": ZIP,
        # These have no rows unless messages were late or missed.
        "listing_corrections": "", "warehouse_gaps": "",
        "warehouse_progress": r"\d",
    }


def queries(named: dict[str, Home], past: str) -> list[str]:
    """Returns queries that take other paths than a whole table. `past` is a time before the late restrictions."""
    late = [home.id for home in named.values() if home.is_late]
    return [
        f"SELECT * FROM listings_at('{past}')",
        f"SELECT * FROM listings_known_at('{past}')",
        f"SELECT id, home_address, parcel_number FROM listing_history WHERE zip = '{ZIP}' AND valid_from = version_from",
        "SELECT id, body->>'PrivateRemarks', body->>'UnparsedAddress' FROM datafusion.public.listing_changes",
        "SELECT min(latitude), max(latitude), min(longitude), max(unparsed_address), max(parcel_number), max(id) FROM listing_changes",
        f"@market {ZIP}", f"@reductions {ZIP}", f"@resales {ZIP}", f"@compare {' '.join(late)}",
    ]


def probes(named: dict[str, Home]) -> list[str]:
    """Returns statements that may fail, but whose plans or errors could quote a row that their result would omit."""
    restricted = ", ".join(f"'{home.id}'" for home in named.values() if home.restriction and not home.is_late)
    return [
        "EXPLAIN SELECT * FROM listing_changes",
        "EXPLAIN ANALYZE SELECT * FROM listing_sales",
        *(f"SELECT 1 FROM {table} WHERE CAST(CASE WHEN id IN ({restricted}) THEN {column} END AS int) = 1"
          for table, column in (("listing_changes", "unparsed_address"), ("listing_changes", "body"), ("listing_history", "unparsed_address"))),
        f"SELECT CAST(body AS int) FROM listing_changes WHERE body LIKE '%{word('control PrivateRemarks')}%'",
    ]
