"""Checks that the programs in a directory continue from the stored sample of release eae539f.

    release_eae539f.py check PROGRAMS

The sample has a node at format level 4 with a split shard and two dictionaries, warehouse tables
with their derivation state, a backup, a search index, the comps database, and the alerts state as a
file, as a PostgreSQL dump and as a backup. The services were stopped three changes before the node
was killed, so each must resume from its stored position. `expected.json` holds the release's own
responses.

The samples of later releases have the same parts, and add their own in a subclass of `Release`.
"""

import email
import json
import random
import re
import socket
import sys
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

from installation import (
    TABLES,
    TIMEOUT,
    WAREHOUSE,
    Installation,
    address,
    call,
    changes,
    emails,
    endpoint,
    link_token,
    listing,
    listings,
    metric,
    put,
    request,
    search_ids,
    sign_in,
    stream,
    wait,
)
from postgres import Database, postgres
from sample import Sample, check_restart, check_restore, has, includes

ALERTS = ["alerts", "postgres-alerts"]
WEEKLY = {
    "zip": "98103",
    "when": "weekly",
    "hour": 9,
    "time_zone": "America/Chicago",
    "quiet": "22-7",
}
USER = "/v1/users/u1"
# The state that an alerts backup holds.
ALERTS_PATHS = [f"{USER}/searches", f"{USER}/favourites", "/v1/suppressions"]
STORE_PATHS = ["/v1/quarantine", "/v1/suspects", "/v1/zips/98103/listings?min_price=460000"]
BOUNCE = "Final-Recipient: rfc822; u3@example.com\nAction: failed\nStatus: 5.1.1\n"
DAY_SECONDS = 86_400


class Release:
    """What differs between this release and later ones whose samples have the same parts."""

    tables: tuple[str, ...] = (*TABLES, "listing_events", "market_days")
    # Further paths of the alerts service and of the router whose responses must not change.
    alerts_paths: tuple[str, ...] = ()
    store_paths: tuple[str, ...] = ()
    # The warehouse rebuilds the derived tables of releases before 0.5.0.
    has_current_derivation = False
    # Further environment variables of every program.
    env: dict[str, str] = {}

    def fill_store(self) -> None:
        """Writes the release's own kinds of data, before the services start."""

    def fill_alerts(self, server: str) -> None:
        """Saves the release's own kinds of user data."""

    def create_additions(self, site: Installation) -> dict[str, Any]:
        """Creates further parts while the services run, and returns what their check needs."""
        return {}

    def check_additions(self, site: Installation, released: Any) -> None:
        """Continues from those parts."""

    def main(self, sample: Sample, usage: str | None) -> None:
        match sys.argv[1:]:
            case ["create", programs]:
                sample.create(Path(programs), partial(create, self))
            case ["check", programs]:
                sample.check(Path(programs), partial(check, self))
            case _:
                sys.exit(usage)


def load(documents: list[Any]) -> None:
    call("router", "POST", "/v1/listings", documents)


def train_dictionary(number: int) -> None:
    """Repeats one listing until the router adopts a dictionary for it, and then updates it."""
    text = random.Random(number).randbytes(200).hex() * 75
    document = {"ListingKey": f"D{number}", "PostalCode": "10001", "Padding": text}

    def is_adopted() -> bool:
        load([document] * 200)
        return bool(call("router", "GET", "/v1/cluster")["dictionary"] == number)

    wait(f"dictionary {number} is adopted", is_adopted)
    load([document | {"ListPrice": 900_000}])


def sale(number: int) -> dict[str, Any]:
    """Returns a closed listing. Comps needs 100 of them to value the others."""
    generator = random.Random(number)
    closed = time.gmtime(time.time() - (number - 90) * DAY_SECONDS)
    return listing(number, 500_000) | {
        "StandardStatus": "Closed",
        "ClosePrice": generator.randrange(490_000, 530_000, 100),
        "CloseDate": time.strftime("%Y-%m-%d", closed),
        "OnMarketDate": None,
        "LivingArea": generator.randrange(1_450, 1_600),
        "Latitude": 47.595 + generator.random() / 100,
        "Longitude": -122.305 + generator.random() / 100,
    }


def start_alerts(site: Installation, database: Database, relay: str = "") -> None:
    for server, state in zip(ALERTS, ["--data alerts", f"--database {database.url}"]):
        smtp = relay or f"maildir:{server}-mailbox"
        site.start(
            server, f"alerts {state} --wait 1 --smtp {smtp} --comps http://{address('comps')}"
        )


def stop_alerts(site: Installation) -> None:
    for server in ALERTS:
        site.stop(server)


def has_email(server: str, search: str, listing_id: str) -> bool:
    sent = [each for each in emails(server) if each["search"] == search]
    return f'"{listing_id}"' in json.dumps(sent)


def fill_alerts(server: str) -> None:
    wait("the listings are read", lambda: metric(server, "platbook_alerts_baseline_complete"))
    search = {"email": "u1@example.com", "zip": "98103"}
    call(server, "PUT", f"{USER}/searches/instant", search)
    call(server, "PUT", f"{USER}/searches/weekly", search | WEEKLY)
    deals = {"zip": "98101", "events": ["opportunity"], "level": "possible", "confidence": "medium"}
    call(server, "PUT", f"{USER}/searches/deals", search | deals)
    call(server, "PUT", f"{USER}/account", {"email": "u1@example.com"})
    assert request(server, "PUT", f"{USER}/favourites/S3").status == 204
    call(server, "POST", "/v1/bounces", BOUNCE)


def queue_emails(site: Installation, database: Database) -> None:
    """Leaves an email in each outbox, by using a relay that refuses connections."""
    with socket.socket() as relay:
        relay.bind(endpoint("relay"))
        start_alerts(site, database, f"smtp://{address('relay')}")
        put(27, 470_000)
        for server in ALERTS:
            wait("an attempt has failed", lambda: metric(server, "platbook_alerts_delayed_total"))
        stop_alerts(site)


def create_alerts(release: Release, site: Installation, database: Database) -> dict[str, Any]:
    start_alerts(site, database)
    for server in ALERTS:
        fill_alerts(server)
        release.fill_alerts(server)
    site.run("cluster", "split", "1")
    for number in range(12):
        put(number, 350_000 if number == 1 else 480_000)
    call("router", "DELETE", "/v1/listings/S20")
    site.start_public_console()
    expected: dict[str, Any] = {"cookie": sign_in(), "additions": release.create_additions(site)}
    site.stop("public-console")
    paths = [*ALERTS_PATHS, *release.alerts_paths]
    for server in ALERTS:
        wait("the price cut is emailed", lambda: has_email(server, "instant", "S3"))
        wait("the opportunity is emailed", lambda: has_email(server, "deals", "S1"))
        expected[server] = {
            "responses": {path: call(server, "GET", path) for path in paths},
            "account": call(server, "GET", f"{USER}/account"),
            "emails": emails(server),
            "link": link_token(server, "u5@example.com"),
        }
    site.run("alerts", "backup", "--alerts", f"http://{address('alerts')}", "--to", "alerts.ndjson")
    stop_alerts(site)
    queue_emails(site, database)
    (site.data / "alerts.sql").write_text(database.dump())
    return expected


def comps_state() -> dict[str, Any]:
    status = call("comps", "GET", "/v1/comps/status")
    return {field: status[field] for field in ["listings", "sales", "pending_markets"]}


def create(release: Release, site: Installation) -> dict[str, Any]:
    site.env |= release.env
    site.start_store()
    train_dictionary(1)
    train_dictionary(2)
    release.fill_store()
    load([listing(number, 500_000 + number) for number in range(48)])
    load([sale(number) for number in range(100, 260)])
    # A modification time in the future makes a listing a suspect.
    load([listing(50, 500_000) | {"ModificationTimestamp": "2100-01-01T00:00:00Z"}])
    message: dict[str, object] = {"message_id": "Q0", "code": "bad_json", "detail": ""}
    message |= {"attributes": {"a": "b"}}
    message |= {"sent": int(time.time() * 1000), "body": '{"ListingKey":"Q0"}'}
    call("router", "POST", "/v1/quarantine", message)
    site.run(*WAREHOUSE.split(), "--until-now", "--time-zone", "America/Chicago")
    site.catch_up()
    site.start("search", "search --data search")
    site.start("comps", "comps --data comps")
    with postgres(site) as database:
        expected = create_alerts(release, site, database)
    wait("search has caught up", lambda: "S27" in search_ids("max_price=470000"))
    site.catch_up()
    site.run("group", "create", "readers", "--from", "now")
    expected |= {
        "backup": listings(),
        "tables": {table: site.sql(f"SELECT * FROM {table}") for table in release.tables},
        "index": call("search", "GET", "/v1/search/status")["current"],
        "comps": comps_state(),
        "estimate": call("comps", "GET", "/v1/estimates/S1")["estimate"],
        "cursor": call("comps", "GET", "/v1/opportunities/changes")["cursor"],
        "token": stream("now")[-1]["token"],
    }
    # A clean stop flushes the state store; the remaining changes exist only in the log.
    for server in ["search", "comps", "router", "node"]:
        site.stop(server)
    site.start_store()
    put(15, 400_000)
    put(48, 400_000)
    call("router", "DELETE", "/v1/listings/S21")
    expected |= {"state": changes(), "later": changes(expected["token"])}
    expected["store"] = {path: documents(path) for path in [*STORE_PATHS, *release.store_paths]}
    site.kill_store()
    return expected


def documents(path: str) -> list[Any]:
    response = request("router", "GET", path, headers={"Accept": "application/x-ndjson"})
    assert response.status == 200, response
    return [json.loads(line) for line in response.text.splitlines()]


def check_comps_resumes(site: Installation) -> None:
    """Comps could rebuild its database unnoticed, so this intercepts its request for changes."""
    with socket.create_server(endpoint("router")) as router:
        router.settimeout(TIMEOUT)
        site.start("comps", "comps --data comps --http1", probe="/healthz")
        line = b""
        while not line.startswith(b"GET /v1/changes"):
            with router.accept()[0] as connection:
                line = connection.recv(8_192).split(b"\r\n")[0]
    assert re.search(rb"from=[\w-]{20}", line), f"comps has no resume token: {line!r}"


def check_without_store(site: Installation, expected: Any) -> None:
    """Search could rebuild its index, so it must show the released one before the store starts."""
    site.start("search", "search --data search", probe="/healthz")
    index = {field: expected["index"][field] for field in ["name", "listings"]}
    wait(
        "the released index is open",
        lambda: includes(call("search", "GET", "/v1/search/status").get("current") or {}, index),
    )
    for table, rows in expected["tables"].items():
        if table == "listing_sales":
            # The releases spelled out a home's address. It is now the smallest ID among its sales.
            rows = [row | {"home": min(other["id"] for other in rows if other["home"] == row["home"])} for row in rows]
        assert rows and includes(site.sql(f"SELECT * FROM {table}"), rows), table


def check_store(expected: Any) -> None:
    cluster = call("router", "GET", "/v1/cluster")
    # The system shard, the two initial shards and the one that was split off.
    assert len(cluster["shards"]) == 4, cluster
    assert includes(changes(), expected["state"]) and changes().keys() == expected["state"].keys()
    later = list(expected["later"].values())
    assert includes(list(changes(expected["token"]).values()), later)
    for path, released in expected["store"].items():
        assert released and includes(documents(path), released), path
    share = documents("/v1/groups/readers/changes?member=one&live=false")
    assert includes([line for line in share if "op" in line], later), share


def check_warehouse(release: Release, site: Installation, expected: Any) -> None:
    site.start("warehouse", f"{WAREHOUSE} --every 1")
    wait(
        "a round has run",
        lambda: metric("warehouse", "platbook_warehouse_derived_timestamp_seconds"),
    )
    if release.has_current_derivation:
        derived = metric("warehouse", "platbook_warehouse_derived_rows_total")
        assert derived <= len(expected["later"]), "the derived tables were rebuilt instead of continued"
    site.run("warehouse", "verify", "--warehouse", "warehouse")
    site.run("warehouse", "compact", "--warehouse", "warehouse")
    added = [
        {"id": key, "op": row["op"], "reason": "feed"} for key, row in expected["later"].items()
    ]
    rows = site.sql("SELECT * FROM listing_changes")
    assert includes(rows, expected["tables"]["listing_changes"] + added), len(rows)
    # The previous price comes from the release's data.
    added = [
        {"id": "S15", "event": "price_cut", "price_before": 500_015},
        {"id": "S48", "event": "new"},
        {"id": "S21", "event": "removed"},
    ]
    rows = site.sql("SELECT * FROM listing_events")
    assert includes(rows, expected["tables"]["listing_events"] + added), len(rows)


def check_search_and_comps(site: Installation, expected: Any) -> None:
    homes = {key for key in listings() if key.startswith("S")}
    wait(
        "the new prices are indexed", lambda: search_ids("max_price=400000") == {"S1", "S15", "S48"}
    )
    query = "/v1/search?q=gardn+%22corner+house%22&city=Seattle&min_beds=3&bounds=47,-123,48,-122"
    wait("the delete is indexed", lambda: call("search", "GET", query)["total"] == len(homes))
    site.run("search", "verify", "--data", "search")

    def flagged() -> set[str]:
        page = call("comps", "GET", "/v1/opportunities")
        return {each["id"] for each in page["opportunities"]}

    wait("comps is ready", lambda: request("comps", "GET", "/readyz").status == 200)
    # The missed changes add one listing and delete another.
    wait("comps has every row", lambda: comps_state() == expected["comps"])
    wait("the new prices are flagged", lambda: flagged() == {"S1", "S15", "S48"})
    # The tolerance leaves room for improvements of the model.
    estimate = call("comps", "GET", "/v1/estimates/S1")["estimate"]
    assert abs(estimate / expected["estimate"] - 1) < 0.03, estimate
    page = call("comps", "GET", f"/v1/opportunities/changes?cursor={expected['cursor']}")
    assert not page["gap"] and has(page["changes"], {"op": "enter", "id": "S48"}), page


def unsubscribe_links(mailbox: Path) -> Iterator[str]:
    for file in (mailbox / "new").iterdir():
        header = email.message_from_bytes(file.read_bytes())["List-Unsubscribe"]
        yield from re.findall(r"/u/\w+", header)


def by_hour(response: Any) -> Any:
    """Reduces the times of digests to their hours, which is all that a search asks for."""
    searches = [
        each | {"next_digest": each["next_digest"] // 3_600_000} if "next_digest" in each else each
        for each in response.get("searches", [])
    ]
    return response | {"searches": searches}


def check_saved(server: str, released: Any, links: list[str]) -> None:
    for path, response in released["responses"].items():
        assert includes(by_hour(call(server, "GET", path)), by_hour(response)), f"{server} {path}"
    for link in links:
        assert "u1@example.com" in request(server, "GET", link).text, f"{server} {link}"


def without_comparables(mail: Any) -> Any:
    """The log does not say which listings they are, so it cannot know that they are still public."""
    return mail | {"text": re.sub(r"  Comparable sales:\n(  - .*\n)+", "", mail["text"])} if "text" in mail else mail


def check_alerts(site: Installation, expected: Any, links: dict[str, list[str]]) -> None:
    site.run("alerts", "restore", "--from", "alerts.ndjson", "--data", "restored-alerts")
    site.start("restored-alerts", "alerts --data restored-alerts")
    check_saved("restored-alerts", expected["alerts"], links["alerts"])
    site.kill("restored-alerts")
    for server in ALERTS:
        released = expected[server]
        check_saved(server, released, links[server])
        assert includes(call(server, "GET", f"{USER}/account"), released["account"]), server
        account = call(server, "POST", "/v1/sign-ins", {"token": released["link"]})
        assert account["email"] == "u5@example.com", account
        wait(f"{server} sends the queued email", lambda: has_email(server, "instant", "S27"))
        wait(f"{server} emails the missed price cut", lambda: has_email(server, "instant", "S15"))
        assert includes(emails(server), [*map(without_comparables, released["emails"])] + [{"search": "instant"}] * 2), server
    site.start_public_console()
    session = {"Cookie": expected["cookie"]}
    response = request("public-console", "GET", "/api/account/searches", headers=session)
    assert response.status == 200, f"the released session is invalid: {response}"


def check_work_follows_its_home(release: Release) -> None:
    """The release stored its favourite and entries under a listing that is now relisted."""
    load([listing(3, 480_000) | change for change in ({"StandardStatus": "Canceled"}, {"ListingKey": "R3"})])
    kinds = ("/notes", "/dismissals", "/valuations")
    paths = [f"{USER}/favourites", *(path for path in release.alerts_paths if path.endswith(kinds))]
    for server in ALERTS:
        for path in paths:
            moved = '"listings":["R3","S3"]'
            wait(f"{server} migrates {path}", lambda: moved in request(server, "GET", path).text)


def check_digests(site: Installation, database: Database, expected: Any) -> None:
    """The weekly search holds the matches of the release until its next Monday."""
    # A digest leaves out what the instant search has sent to the same address.
    for server in ALERTS:
        call(server, "PUT", f"{USER}/searches/weekly", WEEKLY | {"email": "digest@example.com"})
    stop_alerts(site)
    # A late digest waits for the end of quiet hours, so this is around noon in Chicago.
    site.set_clock((expected["time"] // DAY_SECONDS + 8.75) * DAY_SECONDS)
    start_alerts(site, database)
    for server in ALERTS:
        wait(f"{server} sends the digest", lambda: has_email(server, "weekly", "S3"))


def check(release: Release, site: Installation, expected: Any) -> None:
    site.env |= release.env
    links = {name: list(unsubscribe_links(site.data / f"{name}-mailbox")) for name in ALERTS}
    assert all(links.values()), links
    with postgres(site) as database:
        database.restore((site.data / "alerts.sql").read_text())
        check_comps_resumes(site)
        check_without_store(site, expected)
        site.start_store()
        start_alerts(site, database)
        check_store(expected)
        check_restore(site, expected["backup"])
        site.start("backup", "backup --to backup --every 1")
        check_warehouse(release, site, expected)
        check_search_and_comps(site, expected)
        check_alerts(site, expected, links)
        for server in ["warehouse", "backup", "search", "comps", *ALERTS]:
            assert metric(server, "platbook_sink_gaps_total") == 0, f"{server} did not resume"
        [series] = site.run("backup", "verify", "--from", "backup")
        assert series["series"] == 1, "the backup started again instead of continuing"
        check_restore(site, listings())
        site.run("cluster", "verify")
        site.run("comps", "verify", "--comps", f"http://{address('comps')}")
        release.check_additions(site, expected.get("additions"))
        check_restart(site)
        check_digests(site, database, expected)
        check_work_follows_its_home(release)
        stop_alerts(site)


if __name__ == "__main__":
    Release().main(Sample("release-eae539f", "127.0.0.95"), __doc__)
