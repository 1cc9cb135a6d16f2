"""Runs the commands of docs/production.md as written, and checks the resulting installation.

Usage: production.py PLATBOOK DIR [RELEASED]

hosts.py imitates the hosts, and life.py continues with upgrades, replacements and a restore. The queue,
the email relay and Kafka are local. With RELEASED, that earlier `platbook` command makes and runs the
installation until the upgrade.
"""

import email
import email.policy
import json
import re
import shutil
import sys
import zipfile
from functools import partial
from pathlib import Path

import confluent_kafka
import life
import psycopg
from hosts import (BINARY, DIR, NET, QUEUE, TIMEOUT_S, edit, eventually, expect, prepare_hosts, section, shell, step, steps,
                   systemd)

FIRST_BINARY = Path(sys.argv[3]) if len(sys.argv) > 3 else BINARY
ROUTER, ALERTS, CONSOLE = f"{NET}1:8080", f"{NET}2:8082", f"{NET}3:8083"
LISTING = {"ListingKey": "A1", "PostalCode": "98103", "ListPrice": 750000, "StandardStatus": "Active"}
MEMBER: dict[str, str] = {}


def prepare(brokers: str) -> None:
    (site,) = re.findall(r"```toml\n(.*?)```", section("production.md", "Describe the hosts"), re.S)
    (DIR / "site.toml").write_text(site)
    for key, local in {"queue_url": QUEUE, "smtp": f"maildir:{DIR}/mail", "brokers": brokers}.items():
        edit(rf"^{key} = .*", f'{key} = "{local}"')
    edit(r"^\[warehouse\]", "[warehouse]\nevery = 3")
    edit(r"^\[alerts\]", "[alerts]\nbackup_interval = 3\nwait = 0")
    prepare_hosts(FIRST_BINARY)
    systemd.spawn("", "feed", [str(BINARY), "feed", "serve", "--listen", f"{NET}99:9324", "--data", "queue"], {})
    (DIR / "listing.ndjson").write_text(json.dumps(LISTING))
    eventually(partial(shell, f"platbook feed send --queue-url {QUEUE} listing.ndjson"))


def check_processes() -> None:
    """Waits until Prometheus could scrape every process."""
    (job,) = json.loads((DIR / "site/prometheus/prometheus.yml").read_text())["scrape_configs"]
    targets = job["static_configs"][0]["targets"]
    assert len(targets) == len([service for _, service in systemd.running if service not in ("feed", "sql")]), targets
    assert len({target.split(":")[1] for target in targets}) == 10, "every service runs"
    for target in targets:
        eventually(partial(expect, 200, target, "GET /readyz"))
        expect(200, target, "GET /metrics", "site/prometheus")


def install() -> None:
    installing, checking = (steps(section("production.md", heading)) for heading in ("Install", "Check"))
    assert len(installing + checking) == 5 and checking[-1][0].startswith("platbook doctor"), checking
    for command, shown in installing:
        step(command, shown)
    check_processes()
    if shutil.which("systemd-analyze"):
        for path in DIR.glob("roots/*/etc/systemd/system/*.service"):
            (DIR / path.name).write_text(path.read_text().replace("/usr/bin/platbook", str(BINARY)))
        assert "platbook" not in shell("systemd-analyze verify --man=no ./*.service 2>&1")
    # These commands only read, and the services may still be catching up.
    for command, shown in checking + steps(section("production-change.md", "Running a service's commands")):
        eventually(partial(step, command, shown))


def check_sql() -> None:
    def query(allow: str) -> object:
        token = shell(f"platbook certs token analyst --ca site/ca --allow {allow}").strip()
        with psycopg.connect(host=f"{NET}3", port=5433, user="analyst", password=token, sslmode="verify-full",
                             sslrootcert=str(DIR / "site/ca/ca.crt")) as connection:
            return connection.execute("SELECT list_price FROM listing_changes WHERE id = 'A1'").fetchall()

    shell("site/restart.sh --changed sql")
    assert query("follow") == [(750000,)]
    try:
        query("ingest")
    except psycopg.OperationalError as error:
        assert "permission" in str(error), error
    else:
        raise AssertionError("a token that only writes can query the tables")


def check_bundle() -> None:
    shell(f"platbook debug bundle --config site/hosts/{NET}3/search/platbook.toml --tls site/admin")
    with zipfile.ZipFile(DIR / "platbook-bundle.zip") as bundle:
        assert len(json.loads(bundle.read("cluster.json"))["nodes"]) == 3
        assert "[search]" in bundle.read("configuration.toml").decode()


def redeem_link() -> None:
    mails = list(DIR.glob("mail/new/*"))
    assert mails, "no sign-in email"
    message = email.message_from_bytes(mails[0].read_bytes(), policy=email.policy.default)
    text = "".join(part.get_content() for part in message.walk() if part.get_content_type() == "text/plain")
    expect(200, CONSOLE, "POST /auth/session", body={"token": re.findall(r"sign-in#(\S+)", text)[0]}, browser=MEMBER)


def check_permissions() -> None:
    expect(202, CONSOLE, "POST /auth/link", body={"email": "user@example.com"})
    eventually(redeem_link)
    assert "A1" in expect(200, CONSOLE, "GET /api/search?zip=98103", browser=MEMBER)
    expect(200, CONSOLE, "GET /api/opportunities", browser=MEMBER)
    assert '"/v1/sign-ins"' in systemd.log(f"{NET}2", "alerts"), "sign-ins are audited"
    shell("platbook comps verify; platbook kafka verify; platbook alerts backup --to alerts.ndjson")
    for log in DIR.glob("*.log"):
        refused = [line for line in log.read_text().splitlines() if '"refused"' in line]
        assert not refused, f"a service lacks a permission: {log.name}: {refused[:3]}"
    expect(401, CONSOLE, "GET /api/search?zip=98103")
    expect(401, ROUTER, "GET /v1/listings/A1")
    for holder in [*(key.parent for key in DIR.glob("site/hosts/*/*/tls.key")), DIR / "site/prometheus"]:
        expect(403, ROUTER, "GET /v1/quarantine", str(holder))
        # The console writes on behalf of the keys for loading.
        if holder.name not in ("ingest", "console"):
            expect(403, ROUTER, "PUT /v1/listings/A1", str(holder), body=LISTING)
        expect(200 if holder.name == "console" else 403, ALERTS, "GET /v1/users/a/searches", str(holder))


def check_revocation() -> None:
    read, search = "GET /v1/listings/A1", f"site/hosts/{NET}3/search"
    shell(f"cp -r {search} leaked; for t in old new; do platbook certs token app --ca site/ca --allow read >$t; done")
    expect(200, ROUTER, read, "leaked")
    expect(200, ROUTER, read, token="old")
    ids = [row["revocation_id"] for row in json.loads(shell("platbook certs show leaked/tls.crt old -o json"))]
    with open(DIR / "site.toml", "a") as site:
        site.write(f"[access.revoked]\nids = {json.dumps(ids)}\n")
    assert " 1 issued" in shell("platbook setup site.toml --out site")
    assert "restart" not in shell("site/deploy.sh")
    eventually(partial(expect, 403, ROUTER, read, "leaked"))
    assert "revoked" in expect(401, ROUTER, read, token="old")
    expect(200, ROUTER, read, search)
    expect(200, ROUTER, read, token="new")

    def has_recovered() -> None:
        log = systemd.log(f"{NET}3", "search")
        expect(200, f"{NET}3:8081", "GET /metrics", "site/prometheus")
        assert "certificates renewed" in log
        shell(f"echo '{json.dumps(LISTING | {'ListingKey': 'A2'})}' >2.json; platbook put 2.json")
        assert "A2" in expect(200, CONSOLE, "GET /api/search?zip=98103", browser=MEMBER)

    eventually(has_recovered)
    eventually(partial(shell, "platbook doctor"))


def main() -> None:
    # The mock broker lives as long as this client, and creates a topic when asked about it.
    kafka = confluent_kafka.Producer({"test.mock.num.brokers": 1, "log_level": 3})
    (broker,) = kafka.list_topics("listings", timeout=TIMEOUT_S).brokers.values()
    try:
        prepare(f"{broker.host}:{broker.port}")
        install()
        assert "PlatbookQueueUnavailable" in (DIR / "site/prometheus/alarms.yml").read_text()
        check_permissions()
        check_sql()
        check_bundle()
        check_revocation()
        # This halves the time of the remaining steps.
        life.remove_optional_services()
        life.live()
    finally:
        systemd.kill(lambda _: True)


if __name__ == "__main__":
    main()
