"""Creates the stored sample of release 2d7497f, or checks that other programs continue from it.

    format_2.py create PROGRAMS    writes format-2.tar.gz and format-2-contract.txt
    format_2.py check PROGRAMS

PROGRAMS is a directory; `ops/setup/released.sh --all 2d7497f` builds the release's programs.

The sample has a node with a split shard, warehouse tables, a backup, a search index and the alerts
database. The services were stopped three changes before the node was killed, so each must resume
from its stored position. `expected.json` holds the release's own responses.
"""

import email
import json
import re
from typing import Any

import contract
from installation import (
    TABLES,
    Installation,
    call,
    changes,
    emails,
    listings,
    put,
    request,
    search_ids,
    stream,
    wait,
)
from sample import Sample, check_restore, check_upgrade, has, includes

SEARCHES = "/v1/users/u1/searches"


def create(site: Installation) -> dict[str, Any]:
    site.start_store()
    for number in range(48):
        put(number, 500_000 + number)
    site.catch_up()
    site.start_services()
    search = {"email": "u1@example.com", "zip": "98103"}
    call("alerts", "PUT", f"{SEARCHES}/instant", search)
    digest = {"when": "weekly", "hour": 9, "time_zone": "America/Chicago", "quiet": "22-7"}
    call("alerts", "PUT", f"{SEARCHES}/weekly", search | digest)
    site.run("cluster", "split", "1")
    for number in range(12):
        put(number, 450_000)
    call("router", "DELETE", "/v1/listings/S20")
    wait("the price cut is emailed", emails)
    wait("the delete is indexed", lambda: search_ids() == set(listings()))
    site.catch_up()
    expected = {
        "backup": listings(),
        "tables": {table: site.sql(f"SELECT * FROM {table}") for table in TABLES},
        "index": call("search", "GET", "/v1/search/status")["current"]["name"],
        "searches": call("alerts", "GET", SEARCHES),
        "emails": emails(),
        "token": stream("now")[-1]["token"],
    }
    site.stop("search")
    site.stop("alerts")
    # A clean stop flushes the state store; the remaining changes exist only in the log.
    site.stop("router")
    site.stop("node")
    site.start_store()
    put(15, 400_000)
    put(48, 400_000)
    call("router", "DELETE", "/v1/listings/S21")
    expected |= {"state": changes(), "later": changes(expected["token"])}
    site.kill_store()
    return expected


def check_store(expected: Any) -> None:
    cluster = call("router", "GET", "/v1/cluster")
    # The system shard, the two initial shards and the one that was split off.
    assert (cluster["format"], len(cluster["shards"])) == (2, 4), cluster
    assert changes() == expected["state"]
    assert changes(expected["token"]) == expected["later"]


def check_warehouse_and_backup(site: Installation, expected: Any) -> None:
    for table, rows in expected["tables"].items():
        assert rows and includes(site.sql(f"SELECT * FROM {table}"), rows), table
    check_restore(site, expected["backup"])
    site.catch_up()
    added = [
        {"id": key, "op": row["op"], "reason": "feed"} for key, row in expected["later"].items()
    ]
    rows = site.sql("SELECT * FROM listing_changes")
    assert includes(rows, expected["tables"]["listing_changes"] + added), len(rows)
    assert site.sql("SELECT * FROM warehouse_gaps") == []
    check_restore(site, listings())


def check_search_and_alerts(site: Installation, expected: Any) -> None:
    [sent] = (site.data / "alerts/mailbox/new").iterdir()
    # The released index has format 1. This directory delays the promotion of its replacement.
    obstacle = site.data / "search/current.new"
    obstacle.mkdir()
    site.start_services()
    index = call("search", "GET", "/v1/search/status")["current"]
    assert index["name"] == expected["index"], f"the released index does not serve: {index}"
    # The release itself runs this check when the sample is created, and needs no new index.
    if "outdated" in index:
        query = "q=gardn+%22corner+house%22&city=Seattle&min_beds=3&bounds=47,-123,48,-122"
        assert index["outdated"] and search_ids(query) == set(listings()) - {"S48"}
    obstacle.rmdir()
    wait("search has caught up", lambda: search_ids() == set(listings()))
    wait("the new prices are indexed", lambda: search_ids("max_price=400000") == {"S15", "S48"})
    status = call("search", "GET", "/v1/search/status")
    assert not status["current"].get("outdated"), f"the index was not rebuilt: {status}"

    assert includes(call("alerts", "GET", SEARCHES), expected["searches"])
    wait("the missed price cut is emailed", lambda: "S15" in json.dumps(emails()))
    assert len(emails()) == 2 and has(emails(), expected["emails"][0]), emails()
    [link] = re.findall(r"/u/\w+", email.message_from_bytes(sent.read_bytes())["List-Unsubscribe"])
    assert "u1@example.com" in request("alerts", "GET", link).text, "the old link is invalid"


def check(site: Installation, expected: Any) -> set[str]:
    site.start_store()
    check_store(expected)
    check_warehouse_and_backup(site, expected)
    check_search_and_alerts(site, expected)
    check_upgrade(site)
    site.catch_up()
    site.run("warehouse", "verify", "--at", "warehouse")
    wait("search has caught up", lambda: search_ids() == set(listings()))
    return set(contract.observe(site))


if __name__ == "__main__":
    Sample("format-2", "127.0.0.88", create, check).main(__doc__)
