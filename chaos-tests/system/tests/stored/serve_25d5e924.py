"""Checks that the programs in a directory run the stored `platbook serve` of release 25d5e924.

    serve_25d5e924.py check PROGRAMS
    serve_25d5e924.py check-restore PROGRAMS    rebuilds the server from its backup location

The sample has a data directory, its backup location and the recovery key. The server has an
administrator, a member with a search and a note, an open invitation, a removed member, a key of each
purpose and a revoked one. One upload has been loaded, the next awaits its review, and a finding has
been emailed. All its secrets were generated for the sample, and protect nothing.
"""

import email.policy
import json
import re
import shutil
import subprocess
import sys
import time
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import psycopg
from installation import ADMINISTRATOR, TIMEOUT, Installation, Response, address, endpoint, request, wait
from sample import Sample, includes

MEMBER = "member@example.com"
INVITED = "invited@example.com"
REMOVED = "removed@example.com"
ZIP = "98103"
UPLOAD = "/api/operations/upload"
# The responses that a restore must keep too, for the administrator and for the member.
MEMBERS = "/api/members"
WORK = ["/api/account/searches", "/api/account/entries/notes"]
MAPPING = '[fields]\nid = "/ML#"\nzip = "/Zip Code"\nstatus = "/Status"\nUnparsedAddress = "/Address"\n'
HISTORY = "SELECT id, list_price FROM listing_changes"
# Stands for the sample's own directory in the files that name it.
PLACEHOLDER = "/platbook-sample"
PROCESSES = "node router search comps alerts warehouse sql backup console".split()
# A finding is emailed after three checks, which are a minute apart by default.
SETTINGS = "[console]\ndoctor_every = 4\n"


class Caller(NamedTuple):
    """A session or a key, at the public port."""

    header: str
    value: str

    def headers(self) -> dict[str, str]:
        return {self.header: self.value}

    def request(self, method: str, path: str, body: Any = None) -> Response:
        return request("serve", method, path, body, self.headers())

    def call(self, method: str, path: str, body: Any = None) -> Any:
        response = self.request(method, path, body)
        assert response.status < 300, f"{method} {path}: {response}"
        return json.loads(response.text or "null")


class Server:
    """What differs between this release and later ones whose samples have the same parts."""

    # The node must get its port back, so each sample uses ports that no other server chooses.
    first_port = 65_100

    def create_additions(self, administrator: Caller) -> None:
        """Creates further parts."""

    def check_additions(self, administrator: Caller) -> None:
        """Checks those parts, which the directory and the backup location both hold."""

    def check_restored_additions(self, administrator: Caller) -> None:
        """Continues from what only this release's backup restores."""

    def main(self, sample: Sample, restored_host: str, usage: str | None) -> None:
        match sys.argv[1:]:
            case ["create", programs]:
                sample.create(Path(programs), partial(create, self))
            case ["check", programs]:
                sample.check(Path(programs), partial(check, self))
            case ["check-restore", programs]:
                # With a host of its own, this can run beside `check`.
                sample._replace(host=restored_host).check(Path(programs), partial(check_restore, self))
            case _:
                sys.exit(usage)


def holder(secret: str) -> Caller:
    return Caller("Authorization", f"Bearer {secret}")


def redeem(path: str, body: dict[str, str]) -> Caller:
    response = request("serve", "POST", path, body)
    assert response.status == 200, response
    return Caller("Cookie", response.cookie)


def output(site: Installation, *words: str) -> str:
    """Returns what a command prints, also if it fails, as `doctor` does when it finds a problem."""
    options: dict[str, Any] = {"cwd": site.data, "env": site.env, "timeout": TIMEOUT}
    return subprocess.run([site.binary, *words], stdout=subprocess.PIPE, text=True, **options).stdout


def await_email(site: Installation, recipient: str, pattern: str) -> str:
    def found() -> list[str]:
        files = (site.data / "server/alerts/mailbox/new").iterdir()
        emails: list[Any] = [
            email.message_from_bytes(file.read_bytes(), policy=email.policy.default) for file in files
        ]
        texts = [each.get_body(("plain",)).get_content() for each in emails if recipient in each["To"]]
        return re.findall(pattern, "\n".join(texts))

    wait(f"{recipient} receives {pattern}", found)
    return found()[0]


def follow_link(site: Installation, recipient: str) -> Caller:
    return redeem("/auth/session", {"token": await_email(site, recipient, r"/sign-in\S*#([\w-]+)")})


def configure(site: Installation) -> None:
    """Lets commands find the server, and keeps it from registering in the user's home."""
    del site.env["PLATBOOK_ROUTER"]
    site.env["PLATBOOK_SERVE_DATA"] = str(site.data / "server")
    site.env["XDG_STATE_HOME"] = str(site.data / "state")


def start(site: Installation) -> None:
    site.start("serve", "serve", probe="/sign-in")
    # Only an answer from the alerts service can refuse an unknown key.
    wait("the members are known", lambda: holder("pbk_0").request("GET", "/auth/key").status == 401)


def replace_directory(site: Installation, old: str, new: str) -> None:
    """Edits the files of the server that contain absolute paths."""
    for pattern in ["*.toml", "*.json"]:
        for file in (site.data / "server").rglob(pattern):
            if old in (text := file.read_text()):
                file.write_text(text.replace(old, new))


def act(administrator: Caller, action: dict[str, object]) -> int:
    """Applies an action to the current upload, and returns the new revision."""
    revision = administrator.call("GET", UPLOAD)["revision"]
    return int(administrator.call("POST", f"{UPLOAD}?revision={revision}", action)["revision"])


def await_stage(administrator: Caller, stage: str) -> None:
    wait(f"the stage is {stage}", lambda: administrator.call("GET", UPLOAD)["upload"]["stage"] == stage)


def upload(administrator: Caller, name: str, numbers: range) -> None:
    """Uploads an export whose columns need a mapping, and whose last record has no ID."""
    rows = [f"U{n},{ZIP},{n} Example Way,Active,{500_000 + n}\n" for n in numbers]
    text = f"ML#,Zip Code,Address,Status,ListPrice\n{''.join(rows)},{ZIP},,Active,400000\n"
    revision = act(administrator, {"action": "begin", "name": name, "bytes": len(text)})
    administrator.call("PUT", f"{UPLOAD}?revision={revision}&offset=0", text)
    await_stage(administrator, "review")


def load_upload(administrator: Caller) -> None:
    act(administrator, {"action": "load"})
    await_stage(administrator, "loaded")


def listings(reader: Caller) -> Any:
    return reader.call("GET", f"/v1/zips/{ZIP}/listings")


def findings(site: Installation) -> Any:
    return json.loads((site.data / "server/findings.json").read_text())["state"]


def create_members(site: Installation, administrator: Caller) -> Caller:
    for person in [MEMBER, INVITED, REMOVED]:
        assert administrator.call("PUT", f"{MEMBERS}/{person}")["emailed"]
    administrator.call("DELETE", f"{MEMBERS}/{REMOVED}")
    await_email(site, INVITED, "/sign-in")
    member = follow_link(site, MEMBER)
    member.call("PUT", "/api/account/searches/nearby", {"email": MEMBER, "zip": ZIP})
    member.call("PUT", "/api/account/entries/notes/U1", {"text": "Ask about the roof."})
    return member


def create_keys(administrator: Caller) -> dict[str, str]:
    """Returns the secrets by the names of their keys."""
    purposes = {"read": "read", "load": "load", "sql": "sql", "revoked": "read"}
    keys = {
        name: administrator.call("POST", "/api/keys", {"name": name, "purpose": purpose})
        for name, purpose in purposes.items()
    }
    administrator.call("DELETE", f"/api/keys/{keys['revoked']['id']}")
    return {name: key["secret"] for name, key in keys.items()}


def await_backup(site: Installation) -> None:
    now = (time.time() + site.clock_offset) * 1000

    def is_backed_up() -> bool:
        parts = json.loads(output(site, "doctor", "-o", "json"))["backups"]
        # The listings, users' data, the history and the configuration.
        return sum(part.get("until", 0) > now for part in parts) == 4

    wait("every part is backed up", is_backed_up)


def create(release: Server, site: Installation) -> dict[str, Any]:
    configure(site)
    server = site.data / "server"
    server.mkdir()
    ports = {name: release.first_port + number for number, name in enumerate(PROCESSES)}
    (server / "ports.json").write_text(json.dumps(ports))
    (server / "serve.toml").write_text(SETTINGS)
    site.run("serve", "--prepare", "--backup", str(site.data / "backup"), "--listen", address("serve"))
    (server / "recovery.key").rename(site.data / "recovery.key")
    start(site)
    token = output(site, "console", "invite").strip().split("#")[1]
    administrator = redeem("/auth/setup", {"token": token, "email": ADMINISTRATOR})
    upload(administrator, "first.csv", range(1, 11))
    act(administrator, {"action": "review", "mapping": MAPPING, "options": {}})
    await_stage(administrator, "review")
    load_upload(administrator)
    keys = create_keys(administrator)
    # A modification time in the future makes a listing a suspect, which `doctor` reports.
    suspect = {"ListingKey": "S1", "PostalCode": ZIP, "ModificationTimestamp": "2100-01-01T00:00:00Z"}
    holder(keys["load"]).call("PUT", "/v1/listings/S1", suspect)
    member = create_members(site, administrator)
    release.create_additions(administrator)
    upload(administrator, "second.csv", range(6, 16))
    await_email(site, ADMINISTRATOR, "suspect")
    await_backup(site)
    expected = {
        "sessions": {ADMINISTRATOR: administrator, MEMBER: member},
        "keys": keys,
        "responses": {path: member.call("GET", path) for path in WORK},
        "members": administrator.call("GET", MEMBERS),
        "upload": administrator.call("GET", UPLOAD),
        "listings": listings(holder(keys["read"])),
        "history": site.run("sql", HISTORY),
    }
    site.stop("serve")
    # These describe the machine.
    shutil.rmtree(server / "logs")
    shutil.rmtree(site.data / "state")
    replace_directory(site, str(site.data), PLACEHOLDER)
    return expected


def check_contents(release: Server, site: Installation, expected: Any, administrator: Caller, member: Caller) -> None:
    """Checks what the directory and the backup location both hold."""
    assert includes(administrator.call("GET", MEMBERS), expected["members"])
    for path, response in expected["responses"].items():
        assert includes(member.call("GET", path), response), path
    release.check_additions(administrator)
    assert member.request("GET", MEMBERS).status == 403
    assert request("serve", "POST", "/auth/link", {"email": REMOVED}).status == 403
    keys = expected["keys"]
    assert includes(site.run("zip", ZIP), expected["listings"])
    # The released key lacks the grant `private`, so it gets these listings in the public view.
    assert len(listings(holder(keys["read"]))) == len(expected["listings"])
    assert holder(keys["revoked"]).request("GET", "/v1/listings/U1").status == 401
    host, port = endpoint("serve")

    def has_history() -> bool:
        try:
            with psycopg.connect(host=host, port=port, user="any", password=keys["sql"]) as session:
                rows = {(key, price) for key, price in session.execute(HISTORY)}
        except psycopg.OperationalError as error:
            raise ConnectionError from error
        return rows == {(row["id"], row.get("list_price")) for row in expected["history"]}

    wait("the SQL key reads the history", has_history)


def check_new_listing(site: Installation, expected: Any, member: Caller) -> None:
    """Follows a write with the released key to the member's inbox, search and the backup."""
    home = {"ListingKey": "N1", "PostalCode": ZIP, "StandardStatus": "Active", "ListPrice": 450_000}
    loader = holder(expected["keys"]["load"])
    loader.call("PUT", "/v1/listings/N1", home | {"UnparsedAddress": "1 Sample Street"})
    await_email(site, MEMBER, "1 Sample Street")
    for words, key in [("sample", "N1"), ("example", "U1")]:
        path = f"/api/search?q={words}"
        wait(f"search finds {key}", lambda: f'"{key}"' in member.request("GET", path).text)
    await_backup(site)


def check(release: Server, site: Installation, expected: Any) -> None:
    configure(site)
    server = site.data / "server"
    replace_directory(site, PLACEHOLDER, str(site.data))
    released = findings(site)
    version = json.loads((server / "release.json").read_text())["release"]
    start(site)
    administrator = Caller(*expected["sessions"][ADMINISTRATOR])
    member = Caller(*expected["sessions"][MEMBER])
    check_contents(release, site, expected, administrator, member)
    follow_link(site, INVITED).call("GET", WORK[0])
    # Without the suspect, the next check changes the record of findings.
    site.run("suspects", "clear", "S1")
    check_new_listing(site, expected, member)
    assert includes(administrator.call("GET", UPLOAD), expected["upload"])
    load_upload(administrator)
    assert holder(expected["keys"]["read"]).call("GET", "/v1/listings/U15")["PostalCode"] == ZIP
    wait("the findings are saved again", lambda: findings(site) != released)
    assert includes(findings(site)["events"][: len(released["events"])], released["events"])
    assert [each.name for each in (site.data / "backup").iterdir()] == ["generation-1"]
    [series] = site.run("backup", "verify")
    assert (series["series"], series["faults"]) == (1, []), series
    # The release's own programs can run this check too.
    if not version.startswith(site.run("version")[0]["version"]):
        assert (server / f"rollback/alerts-{version}.redb").exists(), "a rollback lacks its copy"
    site.stop("serve")


def check_restore(release: Server, site: Installation, expected: Any) -> None:
    configure(site)
    shutil.rmtree(site.data / "server")
    site.run("serve", "--prepare", "--restore", "backup", "--recovery-key", "recovery.key")
    assert SETTINGS in (site.data / "server/serve.toml").read_text()
    start(site)
    for person in [ADMINISTRATOR, MEMBER]:
        assert request("serve", "POST", "/auth/link", {"email": person}).status == 202
    member = follow_link(site, MEMBER)
    administrator = follow_link(site, ADMINISTRATOR)
    check_contents(release, site, expected, administrator, member)
    check_new_listing(site, expected, member)
    release.check_restored_additions(administrator)
    site.stop("serve")


if __name__ == "__main__":
    Server().main(Sample("serve-25d5e924", "127.0.0.99"), "127.0.0.100", __doc__)
