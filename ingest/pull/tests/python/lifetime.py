"""Scenarios that a source meets over months: filters, renewed tokens, outages and its retirement."""

import json
import urllib.request
from typing import Any
from urllib.parse import unquote

from rigs.pull.provider import Provider, Response, document
from rigs.pull.stage import Stage, get, wait_until

SWEEP = ("--sweep-every", "0")


def checkpoints(stage: Stage) -> dict[str, Any]:
    names = json.loads(get(f"{stage.router}/v1/checkpoints")[1])["names"]
    return {name: json.loads(get(f"{stage.router}/v1/checkpoints/{name}")[1])["checkpoint"] for name in names}


def copies(stage: Stage) -> int:
    return stage.log.read_text().count("copying all listings")


def predicted(stage: Stage, provider: Provider, *flags: str, error: str = "") -> tuple[int, ...]:
    """Checks that a dry run changes nothing and predicts the run. Returns written, deleted and rejected."""
    before = stage.listings(), checkpoints(stage)
    dry = stage.pull(provider, *flags, "--dry-run", error=error)
    assert (stage.listings(), checkpoints(stage)) == before and dry["dry_run"]
    real = stage.pull(provider, *flags, error=error)
    counts = [tuple(summary[name] for name in ("written", "deleted", "rejected")) for summary in (dry, real)]
    assert counts[0] == counts[1], counts
    return counts[0]


def filters(stage: Stage) -> None:
    active = ("--filter", "StandardStatus eq 'Active'")
    for dialect, remaining in (("reso", 4), ("mlsgrid", 19)):
        provider = Provider(dialect)
        provider.fill(20, dialect)
        assert predicted(stage, provider, *active) == (20, 0, 0)
        # The last of these was never for sale, and must not be fetched.
        for number in (*range(15), 99):
            provider.put(f"{dialect}{number}", StandardStatus="Closed")
        assert predicted(stage, provider, *active) == (15, 0, 0)
        assert sum(one["StandardStatus"] == "Active" for one in stage.listings(dialect).values()) == 5
        # Only the listing that has vanished counts against the limit.
        provider.listings.pop(f"{dialect}19")
        assert predicted(stage, provider, *active, *SWEEP, "--max-deletes", "1") == (0, 20 - remaining, 0)
        assert len(stage.listings(dialect)) == remaining


def source_rules(stage: Stage) -> None:
    mapping = 'id_prefix = "r-"\nrequired = ["/Price"]\ndeletes = { "/Gone" = [true] }\n[fields]\nListPrice = "/Price"'
    (stage.directory / "r.toml").write_text(mapping)
    flags = ("--source", "rules", "--mapping", "r.toml", "--no-sweep", "--overlap", "0")
    provider = Provider()
    for key in "abc":
        provider.put(key, provider.now(9000), Price=400_000)
    stage.pull(provider, *flags)
    before = copies(stage)
    (stage.directory / "r.toml").write_text(f"# A comment changes nothing.\n{mapping}")
    provider.listings["a"] = {"ListingKey": "a", "ModificationTimestamp": provider.now(), "Gone": True}
    provider.listings["b"] = {"ListingKey": "b", "ModificationTimestamp": provider.now(), "City": "Shaniko"}
    assert predicted(stage, provider, *flags, error="rejected") == (0, 1, 1)
    assert {key: one["ListPrice"] for key, one in stage.listings("rules").items()} == {"r-b": 400_000, "r-c": 400_000}
    [held] = json.loads(get(f"{stage.router}/v1/quarantine")[1])
    assert (held["code"], held["attributes"]) == ("partial_record", {"platbook.unmapped": "r-"}), held
    assert copies(stage) == before


def selection(stage: Stage) -> None:
    filters(stage)
    source_rules(stage)


def lifetime(stage: Stage) -> None:
    provider = Provider("spark")
    provider.fill(12)
    stage.post({"ListingKey": "foreign", "PostalCode": "97057"})
    stage.pull(provider)

    # The position returns to the form of release 61b3f478, and is migrated without a new copy.
    released = checkpoints(stage)["pull.spark"]["value"] | {"format": 1}
    del released["position"]["parsed_settings"], released["position"]["feed"]
    retired = stage.run("pull", "--source", "spark", "--retire", "keep")
    assert retired.returncode == 0, retired.stderr
    assert len(stage.listings()) == 13 and checkpoints(stage) == {}
    group = json.dumps({"from": "now", "status": json.dumps(released)}).encode()
    urllib.request.urlopen(f"{stage.router}/v1/groups/pull-spark.7", group).close()
    stage.pull(provider)
    assert checkpoints(stage)["pull.spark"]["value"]["format"] == 2
    assert b"pull-spark." not in get(f"{stage.router}/v1/groups")[1]

    # The renewed token also has another MLS, whose listings come first.
    provider.secret = "s3cret-renewed"
    for number in range(300):
        provider.put(f"A{number}", provider.now(900_000), OriginatingSystemName="bay")
    assert stage.pull(provider)["written"] == 0 and copies(stage) == 1

    provider.secret = "s3cret-of-another-mls"
    provider.listings = {key: one for key, one in provider.listings.items() if key[0] == "A"}
    stage.pull(provider, *SWEEP, error='--accept-system "bay"')
    assert len(stage.listings()) == 13
    for flags in (("--accept-system", "bay"), SWEEP):
        stage.pull(provider, *flags, error="--max-deletes 12")
        assert len(stage.listings()) == 313
    assert stage.pull(provider, "--max-deletes", "12")["deleted"] == 12

    # The second of these key sweeps knows the new listing only from the store's changes.
    process, _ = stage.start_pull(provider, "--key-sweep-every", "0")
    provider.delete("A0")
    wait_until("a key sweep has deleted", lambda: "A0" not in stage.listings())
    provider.put("new", OriginatingSystemName="bay")
    wait_until("a poll has added", lambda: "new" in stage.listings())
    provider.delete("new")
    wait_until("another key sweep has deleted", lambda: "new" not in stage.listings())

    retire = ("pull", "--source", "spark", "--retire", "delete")
    assert "pull-spark" in stage.run("group", "list").stdout
    assert "still pulls" in stage.run(*retire).stderr
    process.terminate()
    process.wait()
    stage.check_secrecy(json.dumps(checkpoints(stage)).encode())
    assert [json.loads(stage.run(*retire, *more).stdout)["deleted"] for more in (["--dry-run"], [])] == [299, 299]
    assert stage.listings().keys() == {"foreign"} and checkpoints(stage) == {}
    assert "there is no source" in stage.run(*retire).stderr


def deleted_group(stage: Stage) -> None:
    provider = Provider("mlsgrid")
    provider.fill(3)
    stage.pull(provider)
    stage.pull(provider)
    assert copies(stage) == 1

    assert stage.run("group", "delete", "pull-mlsgrid").returncode == 0
    before = checkpoints(stage)
    stage.pull(provider, "--dry-run")
    assert copies(stage) == 2 and checkpoints(stage) == before
    stage.pull(provider)
    assert copies(stage) == 3 and len(stage.listings()) == 3
    stage.pull(provider)
    assert copies(stage) == 3


def shared_token(stage: Stage) -> None:
    provider = Provider("mlsgrid")
    processes = []
    for system in "xyz":
        provider.put(system, OriginatingSystemName=system)
        flags = ("--source", system, "--originating-system", system, "--budget", "4/s")
        processes.append(stage.start_pull(provider, *flags, *SWEEP)[0])
    wait_until("all have polled", lambda: len(provider.requests) > 20 and stage.listings().keys() >= set("xyz"))
    for process in processes:
        process.kill()
    times = [request.at for request in provider.requests]
    assert max(sum(start <= at < start + 1 for at in times) for start in times) <= 4


def replication_without_time_filters(stage: Stage) -> None:
    provider = Provider("bridge")
    provider.fill(30)
    refusal = document({"error": "cannot filter by time"}, 400)
    provider.intercept = lambda path: refusal if "/replication" in path and " ge " in unquote(path) else None
    stage.pull(provider)
    provider.put("L29", ListPrice=450_000)
    assert stage.pull(provider, "--page-size", "4")["written"] == 1
    assert stage.differences(provider, "bridge") == []


def photo_order(stage: Stage) -> None:
    provider = Provider("trestle")
    for key, status, age in (("sold", "Closed", 9000), ("p", "Active", 8000), ("q", "Active", 7000)):
        provider.put(key, provider.now(age), StandardStatus=status)
        for number in "12":
            provider.add_photo(key, key + number, ModificationTimestamp=provider.now(age))
    provider.intercept = lambda path: Response(404) if path == "/img/q2" else None
    flags = ("--photos", "photos", "--photo-budget", "1000/h")

    def linked() -> set[str]:
        return {m["MediaKey"] for one in stage.listings("trestle").values() for m in one["Media"] if m["MediaURL"]}

    stage.pull(provider, *flags, "--photo-scope", "covers")
    assert linked() == {"p1", "q1"}
    stage.pull(provider, *flags)
    assert linked() == {"p1", "q1", "p2", "sold1", "sold2"}
    order = [one.path[5:] for one in provider.requests if one.path.startswith("/img/")]
    assert order[4:] == ["sold1", "sold2"], order
    [quota] = [one["value"] for name, one in checkpoints(stage).items() if name.endswith(".photos")]
    assert sum(requests for _, requests, _ in quota["ledger"]["uses"]) == 6

    # A file in the place of its directory keeps even root from removing a listing's copies.
    [failure] = (stage.directory / "photos").rglob("*.failed.*")
    moved = failure.parent.rename(stage.directory / "moved")
    failure.parent.touch()
    provider.delete("q")
    stage.post({"op": "delete", "id": "q"})
    provider.put("p", ListPrice=450_000)
    assert stage.pull(provider, *flags)["written"] == 1 and "cannot remove photos" in stage.log.read_text()
    failure.parent.unlink()
    moved.rename(failure.parent)
    stage.pull(provider, *flags)
    assert not failure.parent.exists()


def providers(stage: Stage) -> None:
    shared_token(stage)
    replication_without_time_filters(stage)
    photo_order(stage)
