"""Plants secrets in listings, and looks for them wherever the public view is shown: privacy.py PLATBOOK WORK

WORK has the catalog of fields in catalog.json. Every route, table, export and email is searched three times: after the first load, after
some sellers have restricted their homes, and after a restore."""

import contextlib
import email.policy
import json
import re
import ssl
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from http.client import HTTPConnection, HTTPResponse, HTTPSConnection
from pathlib import Path
from typing import Any

import privacy_requests
import psycopg
from journey_keep import lose, restore
from privacy_homes import PLANTED, WORD, ZIP, Secret, finder, neighbours, planted
from privacy_requests import MEMBER, REPORT, WITHOUT_LISTINGS, Ask, Covered
from rigs.launcher import until
from rigs.served import ROOT, Server

REFUSED = (401, 403)
GATEWAY = ("router", "search", "comps")
# `serve` runs these only for a source or a topic. They have nothing but probes and metrics.
NOT_STARTED = ("ingest", "kafka", "pull")


@dataclass
class Credential:
    name: str
    headers: dict[str, str] = field(default_factory=dict)
    # Whether it calls each service's own port, instead of the site.
    is_direct: bool = False
    certificate: Path | None = None
    # For a seller's link, the listing that it opens.
    listing: str = ""

    @staticmethod
    def bearer(name: str, secret: str, is_direct: bool = False) -> "Credential":
        return Credential(name, {"Authorization": f"Bearer {secret}"}, is_direct)

    @property
    def password(self) -> str:
        return self.headers.get("Authorization", "").removeprefix("Bearer ")


def all_routes() -> Iterator[tuple[str, str, str, str]]:
    """Yields the service, the method, the path and a sample request of every route."""
    for line in (ROOT / "services/console/tests/access/routes.txt").read_text().splitlines():
        if line and not line.startswith("#"):
            service, _policy, methods, target = line.split()
            for method in methods.split(","):
                yield service, method, target.split("?")[0], re.sub(r"\{.*?\}", "a", target.replace("{zip}", ZIP))


class Installation:
    def __init__(self, program: Path, work: Path) -> None:
        self.server = Server(work, program)
        self.homes = planted(json.loads((work / "catalog.json").read_text()))
        self.control = self.homes["control"]
        self.secrets = [secret for home in self.homes.values() for secret in home.secrets]
        self.find = finder(self.secrets)
        self.cuts = 0
        self.stage = "after the first load"
        self.faults: set[str] = set()
        # The places that showed a late secret while it was public.
        self.published: dict[str, set[str]] = {}
        self.searched_emails: set[str] = set()
        self.guests: list[Credential] = []
        self.past = ""

    def port(self, service: str) -> int:
        return json.loads((self.server.data / "ports.json").read_text())[service]

    def connect(self, credential: Credential, service: str = "console") -> HTTPConnection:
        if not credential.is_direct:
            return HTTPConnection("127.0.0.1", self.server.port, timeout=60)
        context = ssl.create_default_context(cafile=self.server.data / "ca/ca.crt")
        if credential.certificate:
            context.load_cert_chain(credential.certificate / "tls.crt", credential.certificate / "tls.key")
        return HTTPSConnection("127.0.0.1", self.port(service), timeout=60, context=context)

    def send(self, connection: HTTPConnection, credential: Credential, method: str, ask: Ask) -> HTTPResponse:
        headers = {"Content-Type": "application/json", **credential.headers, **ask.headers}
        connection.request(method, ask.path, None if ask.body is None else json.dumps(ask.body), headers)
        return connection.getresponse()

    def call(self, credential: Credential, path: str, method: str = "GET", body: Any = None) -> str:
        with contextlib.closing(self.connect(credential)) as connection:
            response = self.send(connection, credential, method, Ask(path, body))
            text = response.read().decode()
        if response.status >= 300:
            raise OSError(f"{method} {path} as {credential.name}: {response.status} {text}")
        return text

    def sql(self, credential: Credential) -> psycopg.Connection[Any]:
        options: dict[str, Any] = {"port": self.server.port, "sslmode": "disable"}
        if credential.is_direct:
            options = {"port": self.port("sql"), "sslmode": "verify-ca", "sslrootcert": self.server.data / "ca/ca.crt"}
        if credential.certificate:
            options |= {"sslcert": credential.certificate / "tls.crt", "sslkey": credential.certificate / "tls.key"}
        return psycopg.connect(host="127.0.0.1", user="analyst", password=credential.password, autocommit=True, **options)

    def rows(self, credential: Credential, query: str) -> str:
        try:
            with self.sql(credential) as session:
                return text_of(session, query)
        except psycopg.Error as error:
            raise OSError(f"{query}: {error}") from error

    def inbox(self) -> dict[str, str]:
        """Returns the subject and all parts of each email, by its file."""
        emails = {}
        for file in self.server.data.glob("alerts/mailbox/new/*"):
            message: Any = email.message_from_bytes(file.read_bytes(), policy=email.policy.default)
            parts = [part.get_content() for part in message.walk() if part.get_content_maintype() == "text"]
            emails[file.name] = "\n".join([message["Subject"], *parts])
        return emails

    def all_emails(self) -> str:
        return "\n".join(self.inbox().values())

    def fault(self, text: str) -> None:
        self.faults.add(f"{self.stage}: {text}")

    def search(self, place: str, text: str, asked: str = "", telling: tuple[Secret, ...] = ()) -> None:
        """Records each secret in `text`, unless it only repeats what was `asked`."""
        text, asked = text.lower(), asked.lower()
        found = [secret for secret in self.find(text) if not secret.is_in(asked)]
        found += [secret for secret in telling if secret.is_in(text)]
        if not self.cuts:
            self.published.setdefault(place, set()).update(secret.label for secret in found if secret.is_late)
            found = [secret for secret in found if not secret.is_late]
        if found:
            at = max(re.search(found[0].pattern, text).start() - 60, 0)
            self.fault(f"LEAK: {place} shows {len(found)}: {', '.join(secret.label for secret in found[:6])}: {text[at:at + 120]!r}")

    def start(self) -> None:
        server = self.server
        server.data.mkdir(mode=0o700)
        (server.data / "serve.toml").write_text("[warehouse]\nevery = 1\n[backup]\nevery = 1\n[alerts]\nwait = 0\n")
        server.start(f"--backup={server.work / 'backup'}", "--members=@example.com")
        server.sign_in("admin@example.com")

        def key(name: str, purpose: str, **grant: bool) -> Credential:
            status, text = server.request("/api/keys", "POST", {"name": name, "purpose": purpose, **grant})
            assert status < 300, text
            return Credential.bearer(name, json.loads(text)["secret"])

        def token(permission: str) -> Credential:
            secret = server.run("certs", "token", permission, f"--ca={server.data / 'ca'}", f"--allow={permission}")
            return Credential.bearer(f"a token for {permission}", secret.strip(), is_direct=True)

        self.read_key, self.sql_key, self.load_key = (key(f"a key for {purpose}", purpose) for purpose in ("read", "sql", "load"))
        self.private_read_key, self.private_sql_key = (key(f"a private key for {purpose}", purpose, private=True) for purpose in ("read", "sql"))
        self.browse_token, self.follow_token = token("browse"), token("follow")
        self.certificate = Credential("a default certificate", is_direct=True, certificate=server.work / "analyst")
        server.run("certs", "issue", "client", "analyst", f"--ca={server.data / 'ca'}", f"--out={self.certificate.certificate}")
        self.call(self.load_key, "/v1/listings", "POST", neighbours())
        assert server.request("/auth/link", "POST", {"email": MEMBER, "next": "/"})[0] < 300
        until("the link arrives", lambda: "/sign-in" in self.all_emails())
        assert server.request("/auth/session", "POST", {"token": re.findall(r"/sign-in\S*#([\w-]+)", self.all_emails())[0]})[0] == 200
        until("the market is valued", lambda: "p10" in self.call(self.read_key, "/v1/estimates/N149"))
        wanted = {"zip": [ZIP], "max_price": 420_000, "level": "possible", "confidence": "medium"}
        self.call(self.member, "/api/account/searches/Homes", "PUT", wanted | {"events": ["new", "price", "status", "opportunity"]})

    @property
    def member(self) -> Credential:
        return Credential("a member", {"Cookie": self.server.cookie, "Origin": self.server.url})

    def write(self) -> None:
        """Writes the present version of each home, and waits until every service has it."""
        self.call(self.load_key, "/v1/listings", "POST", [home.version(self.cuts) for home in self.homes.values() if home is not self.control])
        self.write_control()

    def write_control(self) -> None:
        """A ZIP's changes are delivered in order, so a service that has this one has all earlier ones."""
        self.call(self.load_key, "/v1/listings", "POST", [self.control.version(self.cuts)])
        price = self.control.prices[self.cuts]
        until("search has it", lambda: str(price) in self.call(self.read_key, f"/v1/search?{PLANTED}&limit=50"))
        estimate = f"/v1/estimates/{self.control.id}?comparables=50"
        until("comps has it", lambda: all(it in self.call(self.read_key, estimate) for it in (str(price), self.homes["public sale"].id)))
        until("the warehouse has it", lambda: str(price) in self.rows(self.private_sql_key, "SELECT list_price FROM listing_changes"))
        until("the tables are derived", lambda: self.control.id in self.rows(self.private_sql_key, "SELECT id FROM listing_events"))
        until("it is emailed", lambda: f"{price:,}" in self.all_emails())
        until("the email is listed", lambda: f"{price:,}" in self.call(self.member, "/api/account/mails"))

    def save_and_share(self) -> None:
        for home in self.homes.values():
            if home is self.control or home.is_late:
                self.call(self.member, f"/api/account/favourites/{home.id}", "PUT")
                self.call(self.member, f"/api/account/entries/notes/{home.id}", "PUT", {"text": "Worth a visit"})
        added = "&".join(f"include={home.id}" for home in self.homes.values() if home.is_late and home.is_sold)
        for name in ("control", "late withheld offer", "late hidden offer"):
            for page, edits in (("report", REPORT), ("valuation", added)):
                shared = {"listing": self.homes[name].id, "edits": edits}
                token = json.loads(self.call(self.member, "/api/account/shares", "POST", shared))["token"]
                self.guests.append(Credential(f"the link to the {page} of the {name}", {"Platbook-Share": token}, listing=shared["listing"]))

    def exports(self) -> list[str]:
        return [f"/v1/export?shard={shard['id']}" for shard in json.loads(self.call(self.private_read_key, "/v1/cluster"))["shards"]]

    def search_routes(self) -> None:
        covered = privacy_requests.routes(self.homes, [guest.headers["Platbook-Share"] for guest in self.guests], self.exports())
        exempt = {route.strip() for routes in WITHOUT_LISTINGS.values() for route in routes.split(";")}
        known = {f"{name} {method} {path}" for service, method, path, _ in all_routes() for name in (service, "*")}
        assert known >= {*covered, *exempt}, f"these routes no longer exist: { {*covered, *exempt} - known}"
        readers = [self.member, self.read_key, self.certificate, self.browse_token, *self.guests[:2]]
        credentials = [*readers, *self.guests[2:], self.sql_key, self.load_key, Credential("a stranger")]

        def search_as(credential: Credential) -> set[str]:
            answered, connections = set(), {}
            for service, method, path, sample in all_routes():
                route = f"{service} {method} {path}"
                is_exempt = bool({route, f"* {method} {path}"} & exempt)
                if service in NOT_STARTED:
                    assert is_exempt, f"start {service} for {route}"
                elif credential.is_direct or service == "console" or (service in GATEWAY and path.startswith("/v1/")):
                    if service not in connections:
                        connections = {service: self.connect(credential, service)}
                    if not is_exempt:
                        requests = covered.get(route, Covered([Ask(sample, statuses=())], ""))
                    elif method in ("GET", "ANY"):
                        requests = Covered([Ask(sample, statuses=tuple(range(200, 600)))], "", has_counters=True)
                    else:
                        continue
                    if self.search_route(connections[service], credential, route, requests):
                        answered.add(route)
            return answered & set(covered)

        with ThreadPoolExecutor(2) as pool:
            answered = list(pool.map(search_as, credentials))
        for route in set(covered) - set().union(*answered):
            self.fault(f"{route} refuses every credential, so it needs no requests")
        for credential, routes in zip(readers, answered):
            if len(routes) < 2:
                self.fault(f"{credential.name} opens only {routes}")

    def search_route(self, connection: HTTPConnection, credential: Credential, route: str, covered: Covered) -> bool:
        """Returns whether the route admits the credential."""
        method = route.split()[1].replace("ANY", "GET")
        answers = []
        for ask in covered.asks:
            # Links differ only in their listing, so those of the control stand for the others elsewhere.
            if credential.listing not in ("", self.control.id) and credential.listing not in ask.path:
                continue
            response = self.send(connection, credential, method, ask)
            # The response of a route without requests may be an endless stream too.
            if "event-stream" in response.getheader("Content-Type", "") or (response.status == 200 and not ask.statuses):
                text = response.read1().decode(errors="replace")
                connection.close()
            else:
                text = response.read().decode(errors="replace")
            if covered.has_counters:
                text = " ".join(WORD.findall(text.lower()))
            asked = " ".join(home.id for home in self.homes.values() if home.is_late) if covered.is_own_work else ""
            headers = "\n".join(value for name, value in response.getheaders() if name.lower() not in ("date", "content-length"))
            self.search(f"{route} to {credential.name}", f"{text}\n{headers}", f"{ask.path} {ask.body} {asked}", ask.telling)
            # A link ends when its home is hidden.
            if response.status in REFUSED or (response.status == 404 and credential.listing):
                # Only a link's access depends on the listing.
                if ask is covered.asks[0] and not credential.listing:
                    return False
                continue
            answers.append(text.lower())
            if not ask.statuses:
                self.fault(f"{route} admits {credential.name} with {response.status}: give it requests in privacy_requests.py")
            elif response.status not in ask.statuses:
                self.fault(f"{method} {ask.path} fails for {credential.name}: {response.status} {text[:300]}")
        is_for_control = credential.listing in ("", self.control.id)
        if answers and is_for_control and not any(re.search(covered.shows, text) for text in answers):
            self.fault(f"{route} does not show {covered.shows!r} to {credential.name}: {answers[0][:200]}")
        return bool(answers)

    def search_tables(self) -> None:
        tables = privacy_requests.tables(self.homes)
        listed = set(self.rows(self.private_sql_key, "SELECT relname FROM pg_class").split())
        assert listed == {name for name in tables if "(" not in name}, f"name each table in privacy_requests.py: {listed}"
        # The catalog does not list table functions.
        functions = sum(file.read_text().count("register_udtf(") for file in (ROOT / "services/sql/src").rglob("*.rs"))
        assert functions == len(tables) - len(listed), "name each table function in privacy_requests.py"
        self.past = self.past or time.strftime("%Y-%m-%d %H:%M:%S+00", time.gmtime(time.time() + 1))
        everything = {f"SELECT * FROM {name}": shows for name, shows in tables.items()}
        with self.sql(self.sql_key) as session:
            for query, shows in (everything | dict.fromkeys(privacy_requests.queries(self.homes, self.past), "")).items():
                text = text_of(session, query)
                self.search(f"{query} with {self.sql_key.name}", text, query)
                if not re.search(shows, text.lower()):
                    self.fault(f"{query} does not show {shows!r}")
            with session.cursor().copy("COPY (SELECT * FROM listing_changes) TO STDOUT (FORMAT csv)") as export:
                self.search("COPY", b"".join(export).decode())
            for query in privacy_requests.probes(self.homes):
                try:
                    self.search(query, text_of(session, query), query)
                except psycopg.Error as error:
                    self.search(f"the error of {query}", str(error), query)
        # All sessions without the grant share one view, so the widest table stands for the others.
        for credential in (self.follow_token, self.browse_token, self.certificate, self.read_key, self.load_key):
            try:
                session = self.sql(credential)
            except psycopg.OperationalError as refusal:
                assert "FATAL" in str(refusal) and credential is not self.follow_token, refusal
                continue
            with session:
                self.search(f"listing_changes with {credential.name}", text_of(session, "SELECT * FROM listing_changes"))

    def search_emails(self) -> None:
        """An email that was delivered before a restriction cannot be recalled, so each is searched once."""
        for name, text in self.inbox().items():
            if name not in self.searched_emails:
                self.searched_emails.add(name)
                self.search("an email", text)

    def find_with_grant(self) -> None:
        def expect(place: str, text: str, secrets: list[Secret]) -> None:
            if missing := [secret.label for secret in secrets if not secret.is_in(text.lower())]:
                self.fault(f"with the grant, {place} lacks {len(missing)}: {missing[:6]}")

        expect("the ZIP", self.call(self.private_read_key, f"/v1/zips/{ZIP}/listings"), self.secrets)
        expect("the export", "".join(self.call(self.private_read_key, path) for path in self.exports()), self.secrets)
        expect("listing_changes", self.rows(self.private_sql_key, "SELECT body FROM listing_changes"), self.secrets)
        listed = [secret for home in self.homes.values() if not home.is_hidden for secret in home.secrets]
        expect("search", self.call(self.private_read_key, f"/v1/search?{PLANTED}&limit=50&view=full"), listed)
        sales = [Secret(home.name, home.street) for home in self.homes.values() if home.is_sold]
        expect("a valuation", self.call(self.private_read_key, f"/v1/estimates/{self.control.id}?view=full&comparables=50"), sales)

    def search_everything(self) -> None:
        for step in (self.search_routes, self.search_tables, self.search_emails, self.find_with_grant):
            began = time.monotonic()
            step()
            print(f"{self.stage}: {step.__name__}: {time.monotonic() - began:.1f} s", flush=True)

    def load(self) -> None:
        self.write()
        self.save_and_share()
        self.search_everything()
        # A later absence proves nothing unless the secret was there while it was public.
        for place, state in (
            ("an email", "offer"),
            ("console GET /api/account/mails to a member", "offer"),
            ("console GET /api/report/{id} to the link to the report of the control", "sale"),
            (f"SELECT * FROM listing_history with {self.sql_key.name}", "sale"),
        ):
            for restriction in ("withheld", "hidden"):
                if f"street of the late {restriction} {state}" not in self.published.get(place, ()):
                    self.fault(f"{place} never showed the late {restriction} {state}")

    def restrict(self) -> None:
        with contextlib.closing(self.connect(self.member)) as connection:
            events = self.send(connection, self.member, "GET", Ask(f"/api/live?zip={ZIP}"))
            self.search_emails()
            self.cuts, self.stage = 1, "after the late restrictions"
            self.write()
            received = ""
            while self.control.id not in received and "everything" not in received:
                chunk = events.read1().decode()
                assert chunk, f"the live updates ended after {received!r}"
                received += chunk
        self.search("live updates", received)
        self.search_everything()

    def restore(self) -> None:
        self.stage = "after the restore"
        restore(self.server, self.server.work / "backup", lose(self.server), MEMBER, self.all_emails)
        self.cuts = 2
        # Writing the other homes again would repair a restriction that the restore has lost.
        self.write_control()
        self.search_everything()


def text_of(session: psycopg.Connection[Any], query: str) -> str:
    """Returns the rows as the server has spelled them. The driver could not convert every type."""
    result = session.execute(query).pgresult
    cells = ([result.get_value(row, column) or b"" for column in range(result.nfields)] for row in range(result.ntuples))
    return b"\n".join(b"\t".join(row) for row in cells).decode()


def main() -> None:
    installation = Installation(*map(Path, sys.argv[1:]))
    try:
        for step in (installation.start, installation.load, installation.restrict, installation.restore):
            began = time.monotonic()
            step()
            print(f"{step.__name__}: {time.monotonic() - began:.0f} s", flush=True)
        installation.server.stop()
    finally:
        print("\n".join(sorted(installation.faults)))
    sys.exit(bool(installation.faults))


if __name__ == "__main__":
    main()
