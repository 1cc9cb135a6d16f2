"""Checks that the programs in a directory continue from the stored sample of release 2d7497f.

    format_2.py check PROGRAMS

The sample has a node with a split shard, warehouse tables, a backup, a search index and the alerts
database. The services were stopped three changes before the node was killed, so each must resume
from its stored position. `expected.json` holds the release's own responses.
"""

import email
import json
import re
import sys
from pathlib import Path
from typing import Any

from installation import (
    Installation,
    call,
    changes,
    emails,
    listings,
    request,
    search_ids,
    wait,
)
from sample import Sample, check_restart, check_restore, has, includes

SEARCHES = "/v1/users/u1/searches"


def check_store(expected: Any) -> None:
    cluster = call("router", "GET", "/v1/cluster")
    # The system shard, the two initial shards and the one that was split off.
    assert len(cluster["shards"]) == 4, cluster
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
    site.start("search", "search --data search", probe="/healthz")
    site.start("alerts", "alerts --data alerts --wait 1")
    wait("the old index is open", lambda: call("search", "GET", "/v1/search/status")["current"])
    index = call("search", "GET", "/v1/search/status")["current"]
    assert index["name"] == expected["index"] and index["outdated"], index
    for path in ("/readyz", "/v1/search?q=garden"):
        assert request("search", "GET", path).status == 503, f"{path} uses the old index"
    obstacle.rmdir()
    wait("search is ready", lambda: request("search", "GET", "/readyz").status == 200)
    wait("search has caught up", lambda: search_ids() == set(listings()))
    wait("the new prices are indexed", lambda: search_ids("max_price=400000") == {"S15", "S48"})
    status = call("search", "GET", "/v1/search/status")
    assert not status["current"].get("outdated"), f"the index was not rebuilt: {status}"

    assert includes(call("alerts", "GET", SEARCHES), expected["searches"])
    wait("the missed price cut is emailed", lambda: "S15" in json.dumps(emails()))
    assert len(emails()) == 2 and has(emails(), expected["emails"][0]), emails()
    [link] = re.findall(r"/u/\w+", email.message_from_bytes(sent.read_bytes())["List-Unsubscribe"])
    assert "u1@example.com" in request("alerts", "GET", link).text, "the old link is invalid"


def check(site: Installation, expected: Any) -> None:
    site.start_store()
    check_store(expected)
    check_warehouse_and_backup(site, expected)
    check_search_and_alerts(site, expected)
    check_restart(site)
    site.catch_up()
    site.run("warehouse", "verify", "--warehouse", "warehouse")
    wait("search has caught up", lambda: search_ids() == set(listings()))


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["check", programs]:
            Sample("format-2", "127.0.0.88").check(Path(programs), check)
        case _:
            sys.exit(__doc__)
