"""Follows the manual through the life of the installation that production.py has made."""

import http.client
import json
import re
import shutil
import threading
import tomllib
from functools import partial

from hosts import (BINARY, DIR, NET, QUEUE, TIMEOUT_S, apply_diff, destroy, edit, eventually, expect, install_package, refused,
                   section, shell, step, steps, systemd)

SETUP = "platbook setup site.toml --out site"
ADMIN = "site/admin"
SEARCHES = "/v1/users/buyer/searches"
WATCHED_ZIP = "98052"
WRITE_INTERVAL_S = 0.5
# These services can be rebuilt from the store.
OPTIONAL = "search|comps|kafka|console"


def listing(key: str, zip_code: str = "98004") -> dict[str, object]:
    return {"ListingKey": key, "PostalCode": zip_code, "ListPrice": 500000, "StandardStatus": "Active"}


def hosts_of(service: str) -> list[str]:
    hosts = tomllib.loads((DIR / "site.toml").read_text())["hosts"]
    return [name for name, host in hosts.items() if service in ["node", *host["run"]]]


class Load(threading.Thread):
    """Writes listings through any router that runs, and remembers the acknowledged ones."""

    def __init__(self) -> None:
        super().__init__(daemon=True)
        self.acknowledged: list[str] = []
        self.ended = threading.Event()

    def run(self) -> None:
        while not self.ended.wait(WRITE_INTERVAL_S):
            key = f"W{len(self.acknowledged)}"
            for host in [host for host, service in systemd.running.copy() if service == "router"]:
                try:
                    expect(200, f"{host}:8080", f"PUT /v1/listings/{key}", ADMIN, body=listing(key))
                except (AssertionError, OSError, http.client.HTTPException):
                    continue
                self.acknowledged.append(key)
                break

    def await_write(self) -> None:
        count = len(self.acknowledged)

        def has_written() -> None:
            assert len(self.acknowledged) > count, "the store accepts no writes"

        eventually(has_written)


def listings() -> dict[str, object]:
    lines = shell(f"platbook zip 98004 -o ndjson; platbook zip 98103 -o ndjson; platbook zip {WATCHED_ZIP} -o ndjson")
    return {each["ListingKey"]: each for each in map(json.loads, lines.splitlines())}


def searches() -> object:
    return json.loads(expect(200, f"{hosts_of('alerts')[0]}:8082", f"GET {SEARCHES}", ADMIN))


def history() -> set[str]:
    eventually(partial(shell, "site/run.sh warehouse verify"))
    return set(shell("site/run.sh sql -o csv 'SELECT id, revision, list_price FROM listing_changes'").splitlines())


def save_search(name: str) -> None:
    """Saves a search, and waits for a backup that has it."""
    body = {"email": "buyer@example.com", "zip": [WATCHED_ZIP]}
    expect(200, f"{hosts_of('alerts')[0]}:8082", f"PUT {SEARCHES}/{name}", ADMIN, body=body)

    def is_backed_up() -> None:
        newest = max(DIR.glob("mnt/shared/searches/alerts-*"), default=None)
        assert newest and f'"{name}"' in newest.read_text(), newest

    eventually(is_backed_up)


def follow(page: str, heading: str) -> None:
    for command, shown in steps(section(page, heading)):
        if not hosts_of("console"):
            shown = re.sub(rf"(?m)^.* ({OPTIONAL})\n| ({OPTIONAL})@\S+", "", shown)
        step(command, shown)


def remove_optional_services() -> None:
    edit(rf'"({OPTIONAL})", |, "({OPTIONAL})"', "")
    edit(rf"^\[({OPTIONAL})\]\n(.+\n)*", "")
    step(f"{SETUP} && site/retire.sh", "...")
    assert systemd.services() == {"node", "router", "ingest", "alerts", "warehouse", "sql", "backup"}


def replace(old: int, new: int) -> None:
    edit(rf'"{NET}{old}" = {{ node = \d+', f'"{NET}{new}" = {{ node = {new}')


def check_members() -> None:
    nodes = json.loads(shell("platbook cluster status -o json"))["nodes"]
    assert {node["address"] for node in nodes} == {f"{host}:7001" for host in hosts_of("node")}, nodes
    assert {host for host, service in systemd.running if service != "feed"} == set(hosts_of("node"))
    holders = {key.relative_to(DIR).parts[1] for key in DIR.glob("roots/*/etc/platbook/*/tls.key")}
    assert holders == {path.name for path in DIR.glob("site/hosts/*")} == set(hosts_of("node")), holders


def replace_every_host(load: Load) -> None:
    saved = searches()
    replace(2, 4)
    follow("production-replace.md", "Replacing a host")
    check_members()
    assert searches() == saved
    load.await_write()

    replace(3, 5)
    step(f"{SETUP} && site/retire.sh", "...")
    check_members()
    load.await_write()

    destroy(f"{NET}1")
    replace(1, 6)
    assert " 0 kept" in shell(f"{SETUP} --renew")
    refused("site/retire.sh --lost other", "nothing was removed")
    step(f"site/retire.sh --lost {NET}1", "...")
    check_members()
    assert "revocation_id" in shell(f"platbook certs show site/retired/{NET}1/*.crt -o json")
    load.await_write()


def lose_a_disk() -> None:
    host = f"{NET}4"
    systemd.stop(host, "node")
    shutil.rmtree(DIR / f"roots/{host}/var/lib/platbook/node")
    before = systemd.running.copy()
    refused("WAIT_SECONDS=0 site/restart.sh node", f"node on {host} is not ready")
    assert systemd.running == before, "a second node was stopped"
    follow("production-replace.md", "Replacing a disk")


def send(key: str, zip_code: str) -> None:
    shell(f"echo '{json.dumps(listing(key, zip_code))}' >message.json; platbook feed send --queue-url {QUEUE} message.json")


def lose_everything_and_restore() -> None:
    originals, saved, changes = listings(), searches(), history()
    # The continuous backup is seconds behind, which would make the comparison inexact.
    systemd.stop(hosts_of("backup")[0], "backup")
    shell("site/run.sh backup --until-now")
    for host in hosts_of("node"):
        destroy(host)
    send("QUEUED", "98004")
    mails = set(DIR.glob("mail/new/*"))

    for old, new in ((4, 8), (5, 9), (6, 7)):
        replace(old, new)
    guide = section("recovery.md", "Restoring an installation")
    apply_diff(guide)
    refused(SETUP, "--new-cluster")
    commands = steps(guide)
    for command, shown in commands[:2]:
        step(command, shown)
    refused(f"sed '/^\\[restore\\]/,/^from/d' site.toml >early.toml; {SETUP.replace('site.toml', 'early.toml')}", "not finished")
    step(*commands[2])
    assert '"already_complete":true' in shell("site/restore.sh")
    assert systemd.services() == {"node", "router"}
    assert listings() == originals
    diagnosis = shell("platbook doctor -o table || true")
    assert "held back for a restore" in diagnosis and "is unreachable" not in diagnosis, diagnosis

    shell(f"cp -r site/hosts/{hosts_of('backup')[0]}/restore restorer")
    edit(r"^\[restore\]\n.*\n", "")
    for command, shown in commands[3:-1]:
        step(command, shown)
    eventually(partial(step, *commands[-1]))
    eventually(partial(shell, "platbook get QUEUED"))
    assert listings() == originals | {"QUEUED": listing("QUEUED")}
    eventually(partial(expect, 200, f"{hosts_of('alerts')[0]}:8082", "GET /readyz"))
    assert searches() == saved
    assert history() > changes
    eventually(partial(expect, 403, f"{hosts_of('router')[0]}:8080", "PUT /v1/listings/X", "restorer", body=listing("X")))
    check_members()

    send("FRESH", WATCHED_ZIP)

    def has_alerted() -> None:
        assert any("FRESH" in mail.read_text() for mail in DIR.glob("mail/new/*"))

    eventually(has_alerted)
    for mail in set(DIR.glob("mail/new/*")) - mails:
        assert "WATCHED" not in mail.read_text(), "a restored listing was announced"


def live() -> None:
    expect(200, f"{NET}1:8080", "PUT /v1/listings/WATCHED", ADMIN, body=listing("WATCHED", WATCHED_ZIP))
    save_search("redmond")
    cluster = json.loads(shell("platbook cluster status -o json"))["cluster"]
    load = Load()
    load.start()
    load.await_write()
    install_package(BINARY)
    follow("production-change.md", "Restarting and upgrading")
    load.await_write()
    replace_every_host(load)
    lose_a_disk()
    load.await_write()
    load.ended.set()
    load.join(TIMEOUT_S)
    assert json.loads(shell("platbook cluster status -o json"))["cluster"] == cluster
    assert set(load.acknowledged) <= listings().keys()
    print(f"{len(load.acknowledged)} writes were acknowledged and kept", flush=True)
    lose_everything_and_restore()
