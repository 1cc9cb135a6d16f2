"""Follows docs/serve.md, with the commands of that page: journey.py UNPACKED_PACKAGE WORK

The test stands in for sudo and systemd, Pebble for Let's Encrypt, and a local server for the relay."""

import contextlib
import email.policy
import json
import os
import re
import shlex
import signal
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

from aiosmtpd.controller import Controller
from rigs.served import ROOT, Server, stat
from journey_keep import grow, lose, restore
from rigs.launcher import free_port, run, until
from pebble import Pebble

PAGE = (ROOT / "docs/serve.md").read_text().replace("\\\n", "")
DOMAIN = "homes.localhost"
ADMINISTRATOR = "admin@example.com"
COLLEAGUE = "colleague@example.net"
ZIP = "98103"
UPLOADED = 150
HEADER = "ListingKey,PostalCode,UnparsedAddress,PropertyType,LivingArea,ListPrice,StandardStatus,ClosePrice,CloseDate\n"


def documented(start: str, replacements: dict[str, object] | None = None) -> list[str]:
    """Returns the words of the page's command that begins with `start`."""
    (line,) = (line for line in PAGE.splitlines() if line.startswith(start))
    for old, new in (replacements or {}).items():
        assert old in line, line
        line = line.replace(old, str(new))
    return shlex.split(line)


class Relay:
    def __init__(self) -> None:
        self.port = free_port()
        self.emails: list[tuple[str, str]] = []

    async def handle_DATA(self, _server: object, _session: object, envelope: Any) -> str:
        message: Any = email.message_from_bytes(envelope.content, policy=email.policy.default)
        self.emails.append((envelope.rcpt_tos[0], message.get_body(("plain",)).get_content()))
        return "250 OK"

    def received(self, recipient: str, pattern: str) -> str:
        def found() -> list[str]:
            return re.findall(pattern, "\n".join(text for to, text in self.emails if to == recipient))

        until(f"{recipient} receives {pattern}", found)
        return found()[0]


def browse(*words: str) -> dict[str, str]:
    return json.loads(run("node", str(ROOT / "services/console/tests/browser/one-server.mjs"), *words))


class Journey:
    def __init__(self, package: Path, work: Path) -> None:
        self.unit = (package / "usr/lib/systemd/system/platbook.service").read_text()
        self.server = Server(work, package / "usr/bin/platbook")
        self.relay = Relay()
        self.backup = work / "backup"
        self.added = 0

    def start(self, acme_flags: list[str]) -> None:
        server = self.server
        (data,) = re.findall(r"^ExecStart=/usr/bin/platbook serve --data (\S+)$", self.unit, re.M)
        words = documented("sudo -u platbook platbook serve", {
            data: server.data, "homes.example.com": DOMAIN, "/mnt/backup/platbook": self.backup,
        })
        # Only the package's own data directory reads serve.env.
        (variable,) = re.findall(r"^(\w+)=smtps://", PAGE, re.M)
        server.env[variable] = f"smtp://127.0.0.1:{self.relay.port}"
        assert "recovery.key" in server.run(*words[4:], f"--listen=127.0.0.1:{server.port}", *acme_flags)
        del server.env[variable]
        # The unit passes no settings, so a lost one would send the request to the real authority.
        assert acme_flags[1] in (server.data / "serve.toml").read_text()
        (server.data / "recovery.key").rename(server.work / "recovery.key")
        server.start()
        assert "Not yet protected:\n  the backup is on the same disk as the data\nData" in server.output(), server.output()
        until("the certificate is trusted", lambda: server.request("/sign-in")[0] == 200)

    def upload_and_invite(self) -> None:
        file = self.server.work / "export.csv"
        closed = time.strftime("%Y-%m-%d", time.gmtime(time.time() - 40 * 86_400))
        statuses = ["Active,,", f"Closed,512000,{closed}"]
        file.write_text(HEADER + "".join(
            f"U{n},{ZIP},{n + 1} Example Way,Residential,{1500 + n},{500_000 + n * 100},{statuses[n % 2]}\n"
            for n in range(UPLOADED)))
        self.key = browse("administrator", self.server.first_link(), ADMINISTRATOR, str(file), COLLEAGUE)["key"]
        assert self.server.request("/api/listings?ids=U1")[0] == 401, "a stranger can read listings"
        link = self.relay.received(COLLEAGUE, r"https://\S+/sign-in#\S+")
        self.server.cookie = browse("colleague", link, ZIP)["cookie"]
        self.shows(f"/api/trends/{ZIP}", "512000")

    def shows(self, path: str, text: str) -> None:
        until(f"{path} shows {text}", lambda: text in self.server.request(path)[1])

    def add_listing(self) -> None:
        """Follows a new listing to the colleague's inbox and session, and to psql with the key."""
        self.added += 1
        address = f"{self.added} Sample Street"
        (self.server.work / "new.csv").write_text(f"{HEADER}A{self.added},{ZIP},{address},Residential,1600,490000,Active,,\n")
        self.server.run(*documented("sudo platbook load")[2:])
        self.relay.received(COLLEAGUE, address)
        self.shows("/api/search?q=sample", address)
        psql = documented("psql", {
            "homes.example.com port=443": f"{DOMAIN} hostaddr=127.0.0.1 port={self.server.port}",
            "/etc/ssl/certs/ca-certificates.crt": self.server.root,
        })
        env = self.server.env | {"PGPASSWORD": self.key}
        until("psql counts every listing", lambda: int(run(*psql, "-XAtw", env=env)) == UPLOADED + self.added)

    def administer(self) -> None:
        assert ZIP in self.server.run(*documented("sudo platbook explain")[2:])
        (changes,) = json.loads(self.server.run(*documented("sudo platbook sql")[2:])).values()
        assert changes >= UPLOADED
        self.await_health()

    def await_health(self) -> None:
        doctor = documented("sudo platbook doctor")[1:]
        with contextlib.suppress(TimeoutError):
            return until("it is healthy", lambda: not subprocess.run(doctor, env=self.server.env, capture_output=True).returncode)
        # This fails with the findings.
        self.server.run("doctor", "-o", "table")

    def kill_everything(self) -> None:
        server = self.server
        children = server.children()
        assert sorted(children) == "alerts backup comps console node router search sql warehouse".split(), children
        for name in children:
            pid = server.children()[name]
            os.kill(pid, signal.SIGKILL)
            until(f"{name} is restarted", lambda: server.children().get(name, pid) != pid)
        self.await_health()
        children = server.children()
        server.kill()
        server.start()
        assert not any(map(stat, children.values())), "a process outlived the supervisor"
        self.await_health()
        assert "open this link" not in server.output(), "a second administrator was invited"

    def restore(self) -> None:
        restore(self.server, self.backup, lose(self.server, self.backup), COLLEAGUE,
                lambda: "\n".join(text for to, text in self.relay.emails if to == COLLEAGUE))
        self.shows("/api/account/searches", "Nearby")
        self.shows(f"/api/trends/{ZIP}", "512000")
        self.await_health()

    def grow(self) -> None:
        grow(self.server, UPLOADED + self.added)


def main() -> None:
    package, work = map(Path, sys.argv[1:])
    journey = Journey(package, work)
    # The relay's thread and the server end with this process.
    Controller(journey.relay, hostname="127.0.0.1", port=journey.relay.port, server_hostname="localhost", ready_timeout=60).start()
    with Pebble(work / "pebble", journey.server.port) as authority:
        journey.server.root = authority.root
        journey.start(authority.flags)
        for step in (journey.upload_and_invite, journey.add_listing, journey.administer, journey.kill_everything,
                     journey.restore, journey.add_listing, journey.grow, journey.add_listing):
            began = time.monotonic()
            step()
            print(f"{step.__name__}: {time.monotonic() - began:.0f} s", flush=True)


if __name__ == "__main__":
    main()
