"""Runs the `python` blocks of the manual on the demo, after the quick start.

    python_examples.py PLATBOOK DIR ROUTER

The demo's data is in DIR/demo. A block that no test covers is an error.
"""

import itertools
import os
import re
import socket
import sys
import threading
from typing import Any

import platbook
import psycopg
from rigs.launcher import Process, free_port, until
from shell_examples import ROOT, addresses, pages

TIMEOUT_S = 180
Variables = dict[str, Any]


class Manual:
    """The blocks that have not been checked yet, by page."""

    def __init__(self) -> None:
        self.blocks: dict[str, list[str]] = {}
        scripts = [path.read_text() for path in ROOT.glob("docs/examples/*.py")]
        for page in [*pages(), ROOT / "client/python/README.md"]:
            name = str(page.relative_to(ROOT))
            for code, output in re.findall(r"```python\n(.*?)```(\n\n```text)?", page.read_text(), re.DOTALL):
                # The client's own tests run the example scripts, and compare the output of its guide.
                if not (name == "docs/python.md" and output) and not any(code in script for script in scripts):
                    self.blocks.setdefault(name, []).append(code)


def run(code: str, **variables: Any) -> Variables:
    exec(code, variables)
    return variables


def check_client(manual: Manual, client: platbook.Client, router: str) -> None:
    printed: list[int] = []
    (code,) = manual.blocks.pop("client/python/README.md")
    run(code.replace("127.0.0.1:8080", router), print=printed.append)
    assert printed[0] > 0, printed

    (code,) = manual.blocks.pop("docs/python.md")
    found = run(code, platbook=platbook, client=client)
    assert set(found["matches"].City) == {"Seattle"}, found["matches"]

    (code,) = manual.blocks.pop("docs/new-service.md")
    assert [run(code, event={"revision": "8", "op": op})["version"] for op in ("upsert", "delete")] == [17, 16]


def check_group(manual: Manual, client: platbook.Client) -> None:
    (code,) = manual.blocks.pop("docs/reference/python.md")
    notified = threading.Event()
    prices = itertools.count(500_000)

    def notify(change: platbook.Change) -> None:
        if change.id == "NOTIFIED":
            notified.set()
            # This ends only the consumer's thread.
            sys.exit()

    def is_notified() -> bool:
        # The group misses what is written before it exists.
        client.write_many([{"ListingKey": "NOTIFIED", "PostalCode": "97215", "ListPrice": next(prices)}])
        return notified.wait(1)

    threading.Thread(target=lambda: run(code, client=client, notify=notify), daemon=True).start()
    until("the group delivers a change", is_notified, TIMEOUT_S)


def has_sales(port: int) -> bool:
    with psycopg.connect(host="127.0.0.1", port=port) as connection:
        try:
            return connection.execute("SELECT 1 FROM listing_sales LIMIT 1").fetchone() is not None
        except psycopg.errors.UndefinedTable:
            return False


def check_notebook(manual: Manual, program: str) -> None:
    port = free_port()
    query, chart, tables = (code.replace(":5433", f":{port}") for code in manual.blocks.pop("docs/sql-clients.md"))
    server = Process("sql", [program, "sql", "serve", "--warehouse", "demo/warehouse", "--listen", f"127.0.0.1:{port}"])
    try:
        server.await_ready(lambda: socket.create_connection(("127.0.0.1", port)), TIMEOUT_S)
        until("the warehouse has sales", lambda: has_sales(port), TIMEOUT_S)
        axes = run(f"{query}axes = {chart}")["axes"]
        assert [line.get_label() for line in axes.lines] == ["98103", "98118"], axes.lines
        assert run(tables)["sales"].height > 0
    finally:
        server.crash()


def main(program: str, directory: str, router: str) -> None:
    os.chdir(directory)
    os.environ.update(addresses(router), MPLBACKEND="agg", MPLCONFIGDIR=directory)
    manual = Manual()
    client = platbook.Client(deadline=60)
    check_client(manual, client, router)
    check_group(manual, client)
    check_notebook(manual, program)
    assert not manual.blocks, f"no test runs these blocks: {manual.blocks}"


if __name__ == "__main__":
    main(*sys.argv[1:])
