"""Runs one scenario of `platbook pull`. Usage: scenarios.py PROGRAMS_DIRECTORY SCENARIO"""

import email
import email.policy
import gzip
import html
import json
import random
import re
import shutil
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable
from datetime import datetime, timedelta, timezone
from pathlib import Path
from typing import Any
from urllib.parse import unquote

from deployments import bucket, installed
from lifetime import SWEEP, deleted_group, lifetime, providers, selection
from rigs.pull.odata import Record
from rigs.pull.provider import JPEG, SECRET, Provider, Response, document
from rigs.pull.stage import Stage, get, wait_until


def churn(provider: Provider, prefix: str) -> None:
    """Changes, adds or deletes a listing."""
    key = f"{prefix}{provider.random.randrange(len(provider.listings) + 3)}"
    if provider.random.random() < 0.25:
        provider.delete(key)
    else:
        visible = {"MlgCanView": True} if provider.dialect == "mlsgrid" else {}
        provider.put(key, "", ListPrice=provider.random.randrange(300_000, 900_000), **visible)


def presets(stage: Stage) -> None:
    for dialect in ("reso", "plain", "mlsgrid", "trestle", "bridge", "spark"):
        provider = Provider(dialect)
        provider.fill(90, dialect, ties=25)
        provider.put(f"{dialect}'s & ü/1")

        def interfere(_: str, provider: Provider = provider) -> None:
            churn(provider, provider.dialect)
            if len(provider.requests) in (7, 12):
                provider.links.clear()
                provider.tokens.clear()

        provider.intercept = interfere
        stage.pull(provider, "--page-size", "20", "--max-deletes", "50%")
        provider.intercept = lambda _: None
        provider.listings.pop(f"{dialect}'s & ü/1")
        # This run has the preset's own page sizes, which the provider checks.
        stage.pull(provider, *SWEEP, "--max-deletes", "50%")
        assert stage.differences(provider, dialect) == [], (dialect, stage.differences(provider, dialect))
        copies = stage.log.read_text().count("copying all listings")
        assert stage.pull(provider)["written"] == 0
        assert stage.log.read_text().count("copying all listings") == copies > 0, f"{dialect} was copied again"
    stage.check_secrecy()


def is_key_list(path: str) -> bool:
    return "select=ListingKey,Mod" in unquote(path)


def formats(stage: Stage) -> None:
    """Numeric keys, one timestamp with an offset and seven digits, a BOM, relative links and capped pages."""

    def localize(found: re.Match[bytes]) -> bytes:
        at = datetime.fromisoformat(found[0].decode()).astimezone(timezone(timedelta(hours=5, minutes=30)))
        return at.isoformat(timespec="microseconds").replace("+", "0+").encode()

    for first, dialect in ((5, "reso"), (1005, "plain"), (2005, "mlsgrid")):
        provider = Provider(dialect)
        keys, at = set(range(first, first + 30)), provider.now(9000)
        for key in keys:
            provider.put(str(key), at, ListingKey=key, Media=None)
        provider.add_photo(str(first), "p")
        provider.silent_cap = 7 if dialect == "reso" else None

        def edit(body: bytes, root: bytes = f"{provider.url}/".encode()) -> bytes:
            return b"\xef\xbb\xbf" + re.sub(rb"[\d-]{10}T[\d:.]{12}Z", localize, body).replace(root, b"")

        provider.edit = edit
        assert stage.pull(provider, "--page-size", "8", "--no-sweep")["written"] == 30
        stored: dict[Any, Record] = stage.listings(dialect)
        assert stored.keys() == keys and len(stored[first]["Media"]) == 1, (dialect, stored)

        # The overlap repeats records, which must not become changes.
        before = stage.run("explain", str(first)).stdout.splitlines()[0]
        provider.put(str(first + 1), ListPrice=450_000)
        provider.listings.pop(str(first + 2))
        assert stage.pull(provider, "--page-size", "8")["deleted"] == 1
        current: dict[Any, Record] = stage.listings(dialect)
        assert current.keys() == keys - {first + 2} and current[first + 1]["ListPrice"] == 450_000
        assert "revision" in before and before in stage.run("explain", str(first)).stdout


def history(stage: Stage) -> None:
    provider = Provider()

    def poll(price: int, *flags: str, **fields: Any) -> dict[str, int]:
        provider.put("L0", ListPrice=price, **fields)
        assert stage.pull(provider, *flags)["written"] == 1
        found: dict[str, int] = stage.listings()["L0"].get("@platbook.history", {})
        return found

    def revision() -> str:
        return stage.run("explain", "L0").stdout.splitlines()[0]

    assert poll(510_000) == poll(500_000) == {}
    cut = poll(470_000, "--track-history")
    assert (cut["first_price"], cut["cuts"]) == (500_000, 1), cut
    # The overlap repeats the record, and the sweep compares it.
    before = revision()
    assert stage.pull(provider, "--track-history", *SWEEP)["written"] == 0
    assert "revision" in before and revision() == before
    # The history is kept up to date without the flag.
    assert poll(470_000, PublicRemarks="Freshly painted") == cut
    assert poll(450_000)["cuts"] == 2


def slow_sweeps(stage: Stage) -> None:
    provider = Provider()
    provider.fill(60)
    stage.pull(provider)
    provider.requests.clear()
    provider.intercept = lambda path: provider.put("L0", ListPrice=450_000) if is_key_list(path) else None
    stage.pull(provider, *SWEEP, "--page-size", "3", "--budget", "10/s", "--poll-every", "1")
    steps = "".join("k" if is_key_list(one.path) else "p" for one in provider.requests)
    assert re.search("kp+k", steps), f"no poll between the pages of keys: {steps}"

    # The polls between two attempts succeed, which must not hide that nothing is ever deleted.
    provider.intercept = lambda path: Response(403) if is_key_list(path) else None
    _, url = stage.start_pull(provider, "--sweep-every", "2")
    wait_until("the failure shows", lambda: re.search(rb"pull_failing_seconds [3-9]", get(f"{url}/metrics")[1]))
    assert b"pull_failing_seconds Last error: " in get(f"{url}/metrics")[1]


def sweeps(stage: Stage) -> None:
    provider = Provider()
    provider.fill(60)
    home = {"PostalCode": "97057", "ListPrice": 400_000, "OriginatingSystemName": "metro"}
    stage.post(home | {"ListingKey": "other-1"}, home | {"ListingKey": "m-old", "Source.ListingKey": "old"})
    (stage.directory / "m.toml").write_text('id_prefix = "m-"')
    flags = (*SWEEP, "--mapping", "m.toml", "--overlap", "0")
    assert stage.pull(provider, *flags)["deleted"] == 1

    # L1 is gone, L2 is only missing from the list, and the queue delivers L3 and L99 meanwhile.
    provider.delete("L1")
    provider.delete("L3")

    def interfere(path: str) -> Response | None:
        if not is_key_list(path):
            return None
        if "m-L99" not in stage.listings():
            stage.post(*(home | {"ListingKey": f"m-{key}", "Source.ListingKey": key} for key in ("L3", "L99")))
        return document({"value": [one for key, one in provider.listings.items() if key != "L2"]})

    provider.intercept = interfere
    assert stage.pull(provider, *flags)["deleted"] == 1
    assert {"m-L1", "m-L2", "m-L3", "m-L99", "other-1"} - stage.listings().keys() == {"m-L1"}

    # An empty list of keys deletes nothing. Even without a limit, the lookups find the listings.
    provider.intercept = lambda path: document({"value": []}) if is_key_list(path) else None
    assert stage.pull(provider, *flags, error="more than a sweep may delete")["deleted"] == 0
    assert stage.pull(provider, *flags, "--max-deletes", "100%")["deleted"] == 2
    stage.post(*(home | {"ListingKey": f"m-{key}", "Source.ListingKey": key} for key in ("L3", "L99")))

    provider.intercept = lambda path: Response(403) if is_key_list(path) else None
    provider.listings = dict(list(provider.listings.items())[:30])
    stage.pull(provider, *flags, error="the sweep failed")
    provider.intercept = lambda _: None
    stage.pull(provider, *flags, error="--max-deletes 30")
    assert len(stage.listings()) == 61
    # A listing that was deleted by mistake returns, although its timestamp is old.
    stage.post({"op": "delete", "id": "m-L0"})
    assert stage.pull(provider, *flags, "--max-deletes", "30")["deleted"] == 30
    assert stage.listings().keys() == {"other-1", *(f"m-{key}" for key in provider.listings)}

    # Another MLS with the same key must neither replace nor withdraw the listing.
    grid = Provider("mlsgrid")
    grid.put("other-1", OriginatingSystemName="coast", PostalCode="98103")
    stage.pull(grid, "--originating-system", "coast", error="quarantine list")
    assert "key_conflict" in stage.run("quarantine", "list").stdout
    # A prefix resolves the conflict, and the sweep removes the listings that had none.
    grid.put("only", OriginatingSystemName="coast")
    stage.pull(grid, "--originating-system", "coast", error="--source mlsgrid")
    assert stage.listings("mlsgrid").keys() == {"only"}
    (stage.directory / "c.toml").write_text('id_prefix = "c-"')
    prefixed = ("--originating-system", "coast", "--mapping", "c.toml", "--max-deletes", "1")
    assert stage.pull(grid, *prefixed)["deleted"] == 1
    assert stage.listings("mlsgrid").keys() == {"c-only"} and {"other-1", "m-L0"} <= stage.listings().keys()
    grid.delete("other-1")
    stage.pull(grid, "--originating-system", "coast", "--no-sweep")
    assert "other-1" in stage.listings()


def clocks(stage: Stage) -> None:
    for source, offset in (("behind", -7200), ("ahead", 7200)):
        provider = Provider("mlsgrid", offset)
        provider.fill(3, source)
        provider.put(f"{source}-future", provider.now(-864_000))
        flags = ("--source", source, "--no-sweep")
        stage.pull(provider, *flags)
        for change in ({"MlgCanView": False}, {"MlgCanView": True}, {"ListPrice": 450_000}):
            provider.put(f"{source}0", "", **change)
            stage.pull(provider, *flags)
            assert stage.differences(provider, source) == [], (source, change)


def refusals(stage: Stage) -> None:
    provider, other = Provider("spark"), Provider("spark")
    provider.fill(3)
    stage.pull(provider, env={"PLATBOOK_PULL_TOKEN": "s3cret-but-wrong"}, error="check the credentials")
    stage.pull(Provider("trestle"), env={"PLATBOOK_PULL_CLIENT_SECRET": "s3cret-no"}, error="check the client ID")
    assert b"pull-" not in get(f"{stage.router}/v1/groups")[1]
    assert b"pull" not in get(f"{stage.router}/v1/checkpoints")[1]
    page = {"value": [provider.listings["L0"]], "@odata.nextLink": f"{other.url}/Property?access_token={SECRET}"}
    provider.intercept = lambda path: None if "top=1&" in path + "&" else document(page)
    stage.pull(provider, error="not on the origin")
    provider.intercept = lambda _: Response(302, headers={"Location": f"{other.url}/Property"})
    stage.pull(provider, error="not on the origin")
    provider.intercept = lambda path: Response(302, headers={"Location": path})
    stage.pull(provider, error="302")
    provider.intercept = lambda _: document({"error": f"cannot serve {SECRET}"}, 400)
    stage.pull(provider, error="cannot serve ***")
    escaped = json.dumps({"error": f"cannot serve {SECRET}"}).replace("/", "\\/").replace("+", "\\u002B")
    provider.intercept = lambda _: Response(400, escaped.encode())
    stage.pull(provider, "--log", "trace", error="cannot serve ***")
    stage.pull(provider, f"--token={SECRET}", error="set PLATBOOK_PULL_TOKEN")
    assert other.requests == []

    # A page that is too large or too slow is requested again in halves, and a pause is obeyed.
    bomb = Response(200, gzip.compress(b" " * (1 << 20)) * 200, {"Content-Encoding": "gzip"})
    replies = [bomb, Response(200, b'{"value":[{"ListingKey":"L'), Response(429, headers={"Retry-After": "2"})]
    replies += [Response(200, b"<!DOCTYPE html><title>Sign in</title>"), Response(504), Response(504)]
    provider.requests.clear()
    provider.intercept = lambda path: replies.pop(0) if replies and "expand" in path else None
    stage.pull(provider)
    pages = [one for one in provider.requests if "expand" in one.path]
    assert "top=500" in pages[1].path and pages[3].at - pages[2].at >= 2, pages
    assert "top=250" in pages[6].path and "HTML or XML instead of JSON" in stage.log.read_text(), pages
    assert stage.differences(provider, "spark") == []
    stage.check_secrecy()

    cheap = Provider()
    for number in range(20):
        cheap.put(f"cheap{number}", ListPrice=1500)
    stage.pull(cheap, error="--accept low-prices")
    assert stage.listings("reso") == {}


def media(stage: Stage) -> None:
    provider = Provider("plain")
    provider.put("elm", provider.now(9000), ListingId="24681357", ListOfficeName="Sample Realty")
    provider.put("oak", provider.now(9000), ListingId="ACT7654321", ListOfficeName="Other Homes", MlgCanView=True)
    provider.add_photo("elm", "m1", MediaURL="https://img.example/1.jpg", Order=2)
    provider.add_photo("elm", "agent", MediaURL="https://img.example/agent.jpg", ResourceName="Member")
    stage.pull(provider)
    search = stage.serve("search", "--data", "search")

    def found(query: str) -> list[tuple[str, list[str]]]:
        hits = json.loads(get(f"{search}/v1/search?view=public&{query}")[1]).get("hits", [])
        return [(hit["id"], [url[20:] for url in hit["listing"]["Pictures"]]) for hit in hits]

    wait_until("the number finds the listing", lambda: found("q=24681357") == [("elm", ["1.jpg"])])
    assert found("q=MLS%23+24681357") == found("office=Sample+Realty") == [("elm", ["1.jpg"])]
    wait_until("the prefixed number finds the other", lambda: found("q=ACT7654321") == [("oak", [])])
    assert found("q=7654321") == [("oak", [])]
    # No other resource can become listings, because none is read.
    assert {one.path.split("?")[0] for one in provider.requests} == {"/odata/Property", "/odata/Media"}
    assert stage.listings().keys() == {"elm", "oak"}
    # Neither change of the photos touches the listing's ModificationTimestamp.
    provider.add_photo("elm", "m2", MediaURL="https://img.example/2.jpg", Order=1)
    stage.pull(provider)
    wait_until("the new photo is first", lambda: found("q=24681357") == [("elm", ["2.jpg", "1.jpg"])])
    provider.media["elm"].pop(0)
    provider.listings["elm"]["PhotosChangeTimestamp"] = provider.now()
    stage.pull(provider)
    wait_until("the old photo is gone", lambda: found("q=24681357") == [("elm", ["2.jpg"])])


def photos(stage: Stage) -> None:
    provider, cdn = Provider("mlsgrid"), Provider()
    console = stage.serve("console", "--photos", "photos")
    flags = ("--data", "alerts", "--wait", "1", "--smtp", "maildir:mail", "--pictures")
    alerts = stage.serve("alerts", *flags, "--listing-page", console + "/listing/{id}")
    search = json.dumps({"email": "buyer@example.com", "zip": ["97057"]}).encode()
    urllib.request.urlopen(urllib.request.Request(f"{alerts}/v1/users/u/searches/s", search, method="PUT")).close()
    # Unlike those of a first copy, polled listings are stored with their photos.
    stage.pull(provider, "--photos", "photos")
    for key in ("a/1", "b", "c", "d"):
        provider.put(key)
        provider.add_photo(key, key[0])
    provider.add_photo("a/1", "far")
    provider.add_photo("a/1", "script.svg")
    provider.add_photo("a/1", "private", Permission=["Private"])
    moved = Response(302, headers={"Location": f"{cdn.origin}/img/far"})
    provider.intercept = lambda path: moved if path == "/img/far" else None

    def files() -> list[bytes]:
        paths = (path for path in (stage.directory / "photos").rglob("*") if ".failed." not in path.name)
        return sorted(path.read_bytes().removeprefix(JPEG + b"/img/") for path in paths if path.is_file())

    def pictures(key: str) -> list[str]:
        return json.loads(get(f"{console}/api/listings?ids={key}")[1])["listings"][0]["listing"]["Pictures"]

    summary = stage.pull(provider, "--photos", "photos")
    assert (summary["written"], summary["photos"]) == (4, 5) and summary["photos_failed"] > 0, summary
    assert files() == [b"a", b"b", b"c", b"d", b"far"]
    assert len(cdn.requests) == 1 and "s3cret" not in str(cdn.requests)
    assert provider.origin not in json.dumps(stage.listings())
    served = [get(console + path) for path in pictures("a%2F1")]
    assert [status for status, _ in served] == [200, 200] and served[0][1] == JPEG + b"/img/a"

    def mailed() -> str:
        paths = (stage.directory / "mail" / "new").glob("*")
        mails = [email.message_from_bytes(path.read_bytes(), policy=email.policy.default) for path in paths]
        return "".join(part.get_content() for mail in mails for part in mail.walk() if not part.is_multipart())

    wait_until("an email shows the copy", lambda: console + pictures("b")[0] in html.unescape(mailed()))

    # While no puller runs, the queue deletes b and hides c. Neither photo is served any longer.
    gone = [console + pictures(key)[0] for key in "bc"]
    provider.listings.pop("b")
    provider.put("c", InternetEntireListingDisplayYN=False)
    hidden = stage.listings()["c"] | provider.listings["c"]
    stage.post({"op": "delete", "id": "b"}, hidden)
    assert [get(url)[0] for url in gone] == [404, 404]
    provider.delete("d")
    provider.media["a/1"].pop(0)
    provider.add_photo("a/1", "new")
    provider.put("a/1")
    assert stage.pull(provider, "--photos", "photos")["photos"] == 1
    assert files() == [b"far", b"new"] and stage.listings().keys() == {"a/1", "c"}

    # Without its position, the puller compares the copies with the store.
    assert stage.run("pull", "--source", "mlsgrid", "--retire", "keep").returncode == 0
    provider.listings.pop("a/1")
    stage.post({"op": "delete", "id": "a/1"})
    stage.pull(provider, "--photos", "photos")
    assert files() == []


def finds_nothing(provider: Provider, url: str) -> bool:
    """Waits for a whole poll of the puller at `url`, and returns whether it received no listing."""
    bodies: list[bytes] = []

    def keep(body: bytes) -> bytes:
        bodies.append(body)
        return body

    def polls() -> int:
        return int(re.findall(rb"(?m)^platbook_pull_polls_total (\d+)", get(f"{url}/metrics")[1])[0])

    provider.edit = keep
    before = polls()
    wait_until("a whole poll has ended", lambda: polls() >= before + 2)
    return not any(b"ListingKey" in body for body in bodies)


def standby(stage: Stage) -> None:
    provider = Provider()
    provider.fill(20)
    pullers = [stage.start_pull(provider, "--no-sweep", "--overlap", "0") for _ in range(2)]

    def active() -> list[int]:
        return [at for at, (_, url) in enumerate(pullers) if b"platbook_pull_active 1" in get(f"{url}/metrics")[1]]

    def is_current() -> bool:
        return stage.differences(provider, "reso") == []

    wait_until("both have joined", lambda: all(get(f"{url}/readyz")[0] == 200 for _, url in pullers))
    wait_until("one is active", lambda: is_current() and len(active()) == 1)
    monitors = [f"--monitor=pull-{at}={url}" for at, (_, url) in enumerate(pullers)]
    wait_until("one has polled", lambda: "up to its last poll" in stage.run("explain", "L1", *monitors).stdout)
    doctor = stage.run("doctor", *monitors).stdout
    assert "pull-reso" not in doctor and "pull-0" not in doctor.partition("problem")[2], doctor
    stage.check_secrecy(*(get(f"{url}/metrics")[1] for _, url in pullers))
    first = active()[0]
    pullers[first][0].kill()
    survivor = pullers[1 - first][1]
    provider.requests.clear()
    provider.put("L1", ListPrice=400_000)
    wait_until("the standby has taken over", is_current)
    assert all("filter" in request.path for request in provider.requests), "it copied everything again"

    # The disk returns to an earlier state, and then the store is replaced, under a running puller.
    node = stage.processes[0]
    node.kill()
    node.wait()
    shutil.copytree(stage.directory / "data", stage.directory / "earlier")
    node = stage.start_store()
    provider.put("L2", ListPrice=300_000)
    wait_until("the change is stored", is_current)
    for data in ("earlier", "empty"):
        provider.put(f"before-{data}")
        wait_until("the listing is stored", is_current)
        # A write that is still in flight would be retried into the new store.
        wait_until("the position has passed it", lambda: finds_nothing(provider, survivor))
        node.kill()
        node.wait()
        node = stage.start_store(data)
        if data == "empty":
            wait_until("it waits for a restore", lambda: b"platbook restore" in stage.log.read_bytes())
            assert stage.listings() == {}
            stage.post({"ListingKey": "restored", "PostalCode": "97057"})
        wait_until(f"the gap in the {data} store is closed", is_current)


def kills(stage: Stage, dialect: str) -> None:
    provider = Provider(dialect)
    provider.fill(1500, ties=60)
    provider.token_seconds = 4
    provider.fault_share = 0.1
    for number in range(0, 1500, 50):
        provider.add_photo(f"L{number}", f"p{number}")
    provider.intercept = lambda _: churn(provider, "L")
    limits = [(1, 8, False), (12, 64, False), (12, 100_000, True)]
    flags = ["--budget", "8/s,64/12s,100KB/12s", "--page-size", "50", "--response-timeout", "2", "--overlap", "5"]
    flags += ["--member", "a", "--photos", "photos", "--sweep-every", "15", "--max-deletes", "50%"]
    timing = random.Random(74)
    for _ in range(20):
        process, _ = stage.start_pull(provider, *flags)
        wanted = len(provider.requests) + timing.randrange(1, 16)
        wait_until("it has sent requests", lambda: len(provider.requests) >= wanted or process.poll())  # noqa: B023
        time.sleep(timing.random() / 5)
        assert process.poll() is None, stage.log.read_text()[-2000:]
        process.kill()
        process.wait()
    assert len(provider.faults) >= 6, provider.faults
    provider.intercept = lambda _: None
    provider.fault_share = 0
    stage.start_pull(provider, *flags)
    wait_until("the store equals the provider", lambda: stage.differences(provider, dialect) == [])
    wanted_files = sum(key in provider.live() for key in provider.media)

    def files() -> int:
        return sum(path.is_file() and path.name.isalnum() for path in (stage.directory / "photos").rglob("*"))

    wait_until("exactly the live photos are copied", lambda: files() == wanted_files)
    assert provider.impatient == []
    for seconds, most, counts_bytes in limits:
        requests = list(provider.requests)
        windows = [[one for one in requests if first.at <= one.at < first.at + seconds] for first in requests]
        used = max(sum(one.size if counts_bytes else 1 for one in window) for window in windows)
        print(f"{len(requests)} requests; at most {used} of {most} in {seconds} s")
        assert used <= most
    stage.check_secrecy()


def main() -> None:
    programs, name, *arguments = sys.argv[1:]
    with tempfile.TemporaryDirectory(prefix="platbook-pull-") as directory:
        stage = Stage(Path(programs), Path(directory))
        try:
            imported = {one.__name__: one for one in (bucket, deleted_group, installed, lifetime, providers, selection)}
            scenario: Callable[..., None] = imported.get(name) or globals()[name]
            if scenario is not installed:
                stage.start_store()
            scenario(stage, *arguments)
        except BaseException:
            for log in sorted(stage.directory.glob("*.log")):
                print(f"--- {log.name}\n{log.read_text()[-3000 if log == stage.log else -400 :]}", file=sys.stderr)
            raise
        finally:
            stage.stop()


if __name__ == "__main__":
    main()
