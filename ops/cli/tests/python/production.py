"""Runs the commands of docs/production.md as written, and checks the resulting installation.

Usage: production.py PLATBOOK DIR

Hosts are loopback addresses, and their file systems are directories. `ssh` and `sudo` are replaced
by scripts that install into those directories. This script takes the place of systemd: it starts
what the installed units specify. The queue, the email relay and Kafka are local.
"""

import email
import email.policy
import http.client
import json
import os
import re
import shutil
import ssl
import subprocess
import sys
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

import confluent_kafka

BINARY, DIR = Path(sys.argv[1]), Path(sys.argv[2])
PAGE = Path(__file__).resolve().parents[4] / "docs/production.md"
# A network of its own lets the test use the documented ports beside other tests.
NET = f"127.{1 + os.getpid() // 256 % 250}.{os.getpid() % 256}."
QUEUE = f"http://{NET}9:9324/000000000000/listings"
ROUTER, ALERTS, CONSOLE = f"{NET}1:8080", f"{NET}2:8082", f"{NET}3:8083"
LISTING = {"ListingKey": "A1", "PostalCode": "98103", "ListPrice": 750000, "StandardStatus": "Active"}
TIMEOUT_S = 180
ENV = {
    "PATH": f"{DIR}/bin:{BINARY.parent}:/usr/bin:/bin",
    "HOME": str(DIR),
    "AWS_ACCESS_KEY_ID": "dummy",
    "AWS_SECRET_ACCESS_KEY": "dummy",
    "AWS_REGION": "us-west-2",
    "AWS_ENDPOINT_URL": f"http://{NET}9:9324",
    "AWS_EC2_METADATA_DISABLED": "true",
}
running: dict[str, subprocess.Popen[bytes]] = {}
exports: list[str] = []


def shell(command: str) -> str:
    script = "\n".join([*exports, command])
    done = subprocess.run(["sh", "-ec", script], cwd=DIR, env=ENV, capture_output=True, text=True, timeout=TIMEOUT_S)
    assert done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"
    return done.stdout


def eventually(check: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while True:
        for name, process in running.items():
            assert process.poll() is None, f"{name} exited: {(DIR / f'{name}.log').read_text()[-2000:]}"
        try:
            check()
            return
        except (AssertionError, OSError):
            if time.monotonic() > deadline:
                raise
        time.sleep(0.5)


def start(name: str, words: list[str], env: dict[str, str]) -> None:
    with open(DIR / f"{name}.log", "w") as log:
        running[name] = subprocess.Popen(words, cwd=DIR, env=ENV | env, stdout=log, stderr=log)


def expect(status: int, address: str, request: str, tls: str = "", token: str = "", body: object = None) -> str:
    """Sends a request with the certificate in the directory `tls`, or the token in the file `token`."""
    context = ssl.create_default_context(cafile=DIR / "site/ca/ca.crt")
    if tls:
        context.load_cert_chain(DIR / tls / "tls.crt", DIR / tls / "tls.key")
    headers = {"Content-Type": "application/json"}
    if token:
        headers["Authorization"] = f"Bearer {(DIR / token).read_text().strip()}"
    connection = http.client.HTTPSConnection(address, context=context, timeout=30)
    method, path = request.split()
    connection.request(method, path, None if body is None else json.dumps(body), headers)
    response = connection.getresponse()
    text = response.read().decode()
    connection.close()
    assert response.status == status, f"{request} at {address} as {tls or token}: {response.status} {text}"
    return text


def prepare(page: str, brokers: str) -> None:
    (site,) = re.findall(r"```toml\n(.*?)```", page, re.S)
    for key, local in {"queue_url": QUEUE, "smtp": f"maildir:{DIR}/mail", "brokers": brokers, "to": DIR / "backup"}.items():
        site, count = re.subn(rf"(?m)^{key} = .*", f'{key} = "{local}"', site)
        assert count == 1, key
    (DIR / "site.toml").write_text(site)
    (DIR / "bin").mkdir()
    for name, script in {"ssh": 'DESTDIR="$HOME/roots/$2" exec sh -c "$3"', "sudo": '[ -n "$DESTDIR" ] && exec "$@"'}.items():
        (DIR / "bin" / name).write_text(f"#!/bin/sh\n{script}\n")
        (DIR / "bin" / name).chmod(0o755)
    start("feed", [str(BINARY), "feed", "serve", "--listen", f"{NET}9:9324", "--data", "queue"], {})
    (DIR / "listing.ndjson").write_text(json.dumps(LISTING))
    eventually(partial(shell, f"platbook feed send --queue-url {QUEUE} listing.ndjson"))


def boot() -> None:
    """Starts every installed unit, and waits until Prometheus could scrape it."""
    for path in sorted(DIR.glob("roots/*/etc/systemd/system/*.service")):
        root = path.parents[3]
        name = f"{path.stem}-{root.name}"
        text = path.read_text().replace("/usr/bin/platbook", str(BINARY))
        (DIR / f"{name}.service").write_text(text)
        unit = dict(re.findall(r"(?m)^(\w+)=(.*)", text))
        (root / "var/lib" / unit["StateDirectory"]).mkdir(parents=True)
        variable, file = unit["Environment"].split("=")
        config = re.sub(r'"(/etc|/var/lib)/platbook', rf'"{root}\1/platbook', Path(f"{root}{file}").read_text())
        (DIR / f"{name}.toml").write_text(config)
        start(name, unit["ExecStart"].split(), {variable: f"{name}.toml"})
    if shutil.which("systemd-analyze"):
        assert "platbook" not in shell("systemd-analyze verify --man=no ./*.service 2>&1")
    (job,) = json.loads((DIR / "site/prometheus/prometheus.yml").read_text())["scrape_configs"]
    targets = job["static_configs"][0]["targets"]
    assert len(targets) == len(running) - 1, targets
    assert len({target.split(":")[1] for target in targets}) == 10, "every service runs"
    for target in targets:
        eventually(partial(expect, 200, target, "GET /readyz"))
        expect(200, target, "GET /metrics", "site/prometheus")


def step(command: str, shown: str) -> None:
    printed = shell(command)
    assert re.fullmatch(".*".join(map(re.escape, shown.split("..."))), printed, re.S), f"{command}: {printed}"
    print(f"$ {command}\n{printed}", end="", flush=True)


def follow(page: str) -> None:
    steps = re.findall(r"(?m)^\$ (.*)\n((?:[^$`\n].*\n|\n)*)", page)
    assert len(steps) <= 8 and steps[-1][0].startswith("platbook doctor"), steps
    for command, shown in steps:
        if command.startswith("export "):
            exports.append(command)
        elif exports:
            # The remaining commands only read, and the services may still be catching up.
            eventually(partial(step, command, shown))
        else:
            step(command, shown)
        if command.endswith("deploy.sh"):
            boot()


def redeem_link() -> None:
    mails = list(DIR.glob("mail/new/*"))
    assert mails, "no sign-in email"
    message = email.message_from_bytes(mails[0].read_bytes(), policy=email.policy.default)
    text = "".join(part.get_content() for part in message.walk() if part.get_content_type() == "text/plain")
    expect(200, CONSOLE, "POST /auth/session", body={"token": re.findall(r"sign-in#(\S+)", text)[0]})


def check_permissions() -> None:
    assert "A1" in expect(200, CONSOLE, "GET /api/search?zip=98103")
    expect(200, CONSOLE, "GET /api/opportunities")
    expect(202, CONSOLE, "POST /auth/link", body={"email": "user@example.com"})
    eventually(redeem_link)
    assert '"/v1/sign-ins"' in (DIR / f"platbook-alerts-{NET}2.log").read_text(), "sign-ins are audited"
    shell("platbook comps verify; platbook alerts backup --to alerts.ndjson")
    for log in DIR.glob("*.log"):
        refused = [line for line in log.read_text().splitlines() if '"refused"' in line]
        assert not refused, f"a service lacks a permission: {log.name}: {refused[:3]}"
    expect(401, ROUTER, "GET /v1/listings/A1")
    for holder in [*(key.parent for key in DIR.glob("site/hosts/*/*/tls.key")), DIR / "site/prometheus"]:
        expect(403, ROUTER, "GET /v1/quarantine", str(holder))
        if holder.name != "ingest":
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
        log = (DIR / f"platbook-search-{NET}3.log").read_text()
        expect(200, f"{NET}3:8081", "GET /metrics", "site/prometheus")
        assert "certificates renewed" in log
        shell(f"echo '{json.dumps(LISTING | {'ListingKey': 'A2'})}' >2.json; platbook put 2.json")
        assert "A2" in expect(200, CONSOLE, "GET /api/search?zip=98103")

    eventually(has_recovered)
    eventually(partial(shell, "platbook doctor"))


def main() -> None:
    page = PAGE.read_text().replace("10.0.0.", NET)
    # The mock broker lives as long as this client, and creates a topic when asked about it.
    kafka = confluent_kafka.Producer({"test.mock.num.brokers": 1, "log_level": 3})
    (broker,) = kafka.list_topics("listings", timeout=TIMEOUT_S).brokers.values()
    try:
        prepare(page, f"{broker.host}:{broker.port}")
        follow(page)
        check_permissions()
        check_revocation()
    finally:
        for process in running.values():
            process.kill()
            process.wait()


if __name__ == "__main__":
    main()
