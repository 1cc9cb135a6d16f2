"""Tests reads, writes, the services and credentials against real processes."""

import datetime
import importlib.metadata
import re
import shutil
import subprocess
import sys
import time
import tomllib
import unittest
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import numpy
from cluster import PACKAGE, ROOT, Cluster, wait
from packaging.requirements import Requirement

import platbook


def home(number: int) -> platbook.Listing:
    """Returns a recent sale in a small neighbourhood."""
    area = 1_200 + 20 * number
    return {
        "ListingKey": f"S{number}",
        "PostalCode": "98103",
        "StandardStatus": "Closed",
        "PropertyType": "Residential",
        "ClosePrice": 300 * area + 1_000 * (number % 7),
        "CloseDate": datetime.date.today() - datetime.timedelta(days=5 + number),
        "LivingArea": area,
        "BedroomsTotal": 3,
        "Latitude": 47.66 + number % 10 / 1_000,
        "Longitude": -122.34 + number // 10 / 1_000,
        "ListOfficeName": "Elm Realty" if number % 2 else "Oak Homes",
        "PrivateRemarks": "lockbox",
    }


def copy_installed(requirements: list[str], site: Path) -> None:
    """Copies packages and their dependencies from this environment, so that no index is needed."""
    for requirement in map(Requirement, requirements):
        if requirement.marker is None or requirement.marker.evaluate({"extra": ""}):
            package = importlib.metadata.distribution(requirement.name)
            for file in package.files or []:
                if file.parts[0] != ".." and file.suffix != ".pyc":
                    (site / file).parent.mkdir(parents=True, exist_ok=True)
                    shutil.copy(file.locate(), site / file)
            copy_installed(package.requires or [], site)


class Api(unittest.TestCase):
    def setUp(self) -> None:
        self.cluster = Cluster(self)
        self.client = self.cluster.client

    def test_reads_and_writes(self) -> None:
        self.cluster.start()
        client = self.client
        ids = ["a/b,c %2F?é", "..", "x" * 255]
        for listing_id in ids:
            listing = {"PostalCode": "02134", "Text": "a\u2028b"}
            self.assertEqual(client.put(listing_id, listing, only_if="absent").outcome, "applied")
        found = client.get_many([*ids, "absent"] * 60, fields=["Text"])
        self.assertEqual(found, [*[{"Text": "a\u2028b"}] * 3, None] * 60)
        self.assertIsNone(client.get("absent"))

        read = client.get_versioned("..")
        assert read is not None
        written = client.put("..", {**read.listing, "ListPrice": 5}, only_if=read.revision)
        with self.assertRaises(platbook.PreconditionFailed) as conflict:
            client.delete("..", only_if=read.revision)
        self.assertEqual(conflict.exception.revision, written.revision)
        with self.assertRaises(platbook.PreconditionFailed):
            client.put("absent", {"ListPrice": 1}, only_if="present")
        self.assertEqual(client.zip("02134", min_price=5, fields="ListPrice"), [{"ListPrice": 5}])
        with self.assertRaisesRegex(platbook.Refused, "bad_zip"):
            client.zip("021")

        frame = client.zip_frame("02134")
        self.assertEqual(list(frame["PostalCode"]), ["02134"] * 3)
        frame["ListingKey"] = ["f1", "f2", "f3"]
        frame["PostalCode"] = "02135"
        client.write_many(frame)
        self.assertEqual(
            repr(client.zip("02135", fields="ListPrice")), "[{'ListPrice': 5}, {}, {}]"
        )

        edits = [{"ListingKey": "e", "ListPrice": price} for price in range(1, 30)]
        many = [{"ListingKey": f"m{number}", "PostalCode": "98199"} for number in range(2_500)]
        with self.assertRaises(platbook.BulkError) as caught:
            client.write_many([*edits, {"ListPrice": 1}, *many, platbook.Delete("m2499")])
        report = caught.exception.report
        self.assertEqual((report.outcomes["applied"], report.failures[0].index), (2_530, 29))
        self.assertEqual(client.get("e"), edits[-1])
        self.assertEqual(len(client.zip("98199", view="summary")), 2_499)
        self.check_updates()
        self.check_export()

    def check_updates(self) -> None:
        client = self.client
        hidden = {
            "ListingKey": "7",
            "PostalCode": "02136",
            "StandardStatus": "Active",
            "InternetEntireListingDisplayYN": False,
            "ModificationTimestamp": datetime.datetime.now(datetime.UTC).isoformat(),
        }
        client.put(numpy.int64(7), hidden)
        frame = client.zip_frame(2136, fields=["ListingKey", "StandardStatus"]).assign(Score=0.5)
        self.assertRaisesRegex(platbook.BulkError, "would erase", client.write_many, frame)
        self.assertEqual(client.update_many(frame.set_index("ListingKey")).outcomes["applied"], 1)
        added = {f"F{number}": number for number in range(8)}
        with ThreadPoolExecutor(8) as threads:
            list(threads.map(lambda name: client.update(7, {name: added[name]}), added))
        self.assertEqual(client.get(7), {**hidden, "Score": 0.5, **added})

        steps = [{"ListingKey": 7, "Score": number} for number in range(3)]
        with self.assertRaises(platbook.BulkError) as caught:
            client.update_many([{"ListingKey": "no"}, {}, *steps, platbook.Update(7, {}, added)])
        self.assertEqual([failure.index for failure in caught.exception.report.failures], [0, 1])
        self.assertEqual(client.get_many(["no", "7"]), [None, {**hidden, "Score": 2}])

    def check_export(self) -> None:
        client = self.client
        client.update(7, {"PostalCode": "02137"})
        everything = client.export()
        self.assertEqual(len(everything), len(self.cluster.run("export").split("\n")) - 1)
        self.assertEqual(everything["7"], client.get("7"))
        frame = client.export_frame(zips=numpy.array([2136, 2137]), fields="Score")
        self.assertEqual(frame.to_dict("records"), [{"ListingKey": "7", "Score": 2}])
        frame = client.zip_frame(2137)
        self.assertEqual(client.write_many(frame.iloc[:, ::-1]).outcomes, {"unchanged": 1})
        client.delete(7)
        self.assertWarnsRegex(UserWarning, "undoes this client's delete", client.write_many, frame)
        self.assertEqual(client.get(7), everything["7"])
        self.cluster.run("delete 7")
        self.assertRaisesRegex(platbook.BulkError, "was deleted", client.write_many, frame)

        modified = "2020-01-05T10:00:00Z"
        old = {"ListingKey": "S1", "PostalCode": "02138", "ModificationTimestamp": modified}
        client.put("S1", old)
        frame = client.zip_frame(2138)
        client.delete("S1")
        self.assertWarnsRegex(UserWarning, "undoes this client's delete", client.write_many, frame)
        self.assertEqual(client.get("S1"), old)

    def test_a_batch_is_acknowledged_only_after_it_was_handled(self) -> None:
        self.cluster.start()
        self.client.write_many(map(home, range(5)))
        group = self.client.group("g", zips=["98103"])

        def consume(fails: bool) -> int:
            count = 0
            for batch in group.consume("a", live=False, session=3):
                if batch.changes and fails:
                    # The session must outlast a slow handler.
                    time.sleep(5)
                    [member] = group.status()["members"]
                    self.assertGreater(member["until"], time.time() * 1_000)
                    raise KeyError
                count += len(batch.changes)
            return count

        self.assertRaises(KeyError, consume, fails=True)
        self.assertEqual(group.status()["members"], [])
        self.assertEqual([consume(fails=False), consume(fails=False)], [5, 0])

        mirror = platbook.Mirror(":memory:")
        self.addCleanup(mirror.close)
        self.client.delete("S0")
        self.assertRaises(platbook.MirrorOutOfStep, mirror.follow, group, "a", live=False)
        for expected in (4, 3):
            self.cluster.run("group seek g --to beginning")
            mirror.follow(group, "a", live=False)
            self.assertEqual(len(mirror.db.execute("SELECT * FROM listings").fetchall()), expected)
            self.client.put("S1", {**home(1), "PostalCode": "98104"})
        group.delete()
        self.assertRaisesRegex(platbook.Refused, "group_not_found", group.status)

    def test_a_mirror_notices_a_rewind_that_only_its_database_remembers(self) -> None:
        cluster = self.cluster
        cluster.start()
        mirror = platbook.Mirror(":memory:")
        self.addCleanup(mirror.close)

        def follow(member: str) -> list[tuple[int]]:
            mirror.follow(self.client.group("g"), member, live=False, give_up_after=10)
            query = "SELECT json_extract(listing, '$.ListPrice') FROM listings"
            return mirror.db.execute(query).fetchall()

        def take_snapshot(name: str) -> None:
            cluster.kill("node")
            shutil.copytree(cluster.dir / "node", cluster.dir / name)
            cluster.start_node()

        self.client.put("a", {"ListPrice": 1})
        take_snapshot("without-group")
        self.client.put("a", {"ListPrice": 2})
        self.assertEqual(follow("first"), [(2,)])
        cluster.replace_disk("without-group")
        with self.assertRaisesRegex(platbook.Unavailable, "declare-rewind"):
            mirror.follow(self.client.group("g"), "first", live=False, give_up_after=0)
        cluster.run("cluster declare-rewind")
        self.assertEqual(follow("first"), [(1,)])

        take_snapshot("with-group")
        self.client.put("a", {"ListPrice": 3})
        self.assertEqual(follow("first"), [(3,)])
        cluster.replace_disk("with-group")
        self.assertEqual(follow("second"), [(1,)])

    def test_search_and_estimates(self) -> None:
        self.cluster.start()
        client = self.client
        client.write_many(map(home, range(120)))
        self.cluster.serve("search", "search --data search")
        self.cluster.serve("comps", "comps --data comps")
        page = client.search("3 bed", office="elm realty", bounds=(47, -123, 48, -122), limit=3)
        self.assertEqual((page.total, len(page.hits)), (60, 3))
        self.assertNotIn("PrivateRemarks", page.hits[0].listing)
        self.assertEqual(len({hit.id for hit in client.iter_search(zip=["98103"], limit=50)}), 120)
        self.assertRaisesRegex(platbook.Refused, "bad_query", client.search, speed=1)

        subject = {**home(40), "ListingKey": "new", "StandardStatus": "Active", "ListPrice": 1}
        del subject["ClosePrice"], subject["CloseDate"]
        wait("the model is fitted", lambda: client.estimate(subject).estimate)
        self.assertAlmostEqual(client.estimate(subject).estimate or 0, 600_000, delta=90_000)
        self.assertEqual(client.estimate("S1").details["id"], "S1")

        frame = platbook.to_frame(page)
        self.assertEqual(list(frame["ListingKey"]), [hit.id for hit in page.hits])
        self.assertRaisesRegex(platbook.BulkError, "PrivateRemarks", client.write_many, frame)
        self.assertRaisesRegex(platbook.BulkError, "computed", client.update_many, frame)
        hit = page.hits[0]
        self.assertRaises(platbook.WouldEraseFields, client.put, hit.id, hit.listing)
        sales = client.export_frame()
        smaller = client.search(zip=sales["PostalCode"].unique(), max_area=sales.LivingArea.mean())
        self.assertEqual(smaller.total, 60)
        self.assertIsNotNone(client.estimate(sales.iloc[1], exclude=[]).estimate)

        client.put("new", {**subject, "ListPrice": 400_000})
        wait("the price is flagged", lambda: client.opportunities(zip=98103))
        [row] = platbook.from_frame(platbook.to_frame(client.opportunities(limit=5)))
        self.assertEqual((row["ListingKey"], row["LivingArea"]), ("new", 2_000))
        self.assertAlmostEqual(row["discount"], 1 - 400_000 / row["estimate"], places=2)
        self.assertEqual(client.opportunities(min_discount=numpy.float32(0.9)), [])

    def test_certificates_and_tokens(self) -> None:
        cluster = self.cluster
        cluster.run("certs init ca")
        cluster.run("certs init other-ca")
        for role, name in [("node", "1"), ("operator", "admin")]:
            cluster.run(f"certs issue {role} {name} --ca ca --out {role}")
        cluster.start_node(f"--auth --tls node --router {cluster.address('tls')}", ready="tls")
        url = f"https://{cluster.address('tls')}"
        with platbook.Client(url, tls=cluster.dir / "operator", deadline=60) as client:
            self.assertEqual(client.put("a", {"ListPrice": 1}).outcome, "applied")

        trust = cluster.dir / "trust"
        trust.mkdir()
        shutil.copy(cluster.dir / "other-ca/ca.crt", trust)
        token = cluster.run("certs token reader --ca ca --allow read").strip()
        with platbook.Client(url, tls=trust, bearer_token=token, deadline=3) as client:
            self.assertRaisesRegex(platbook.Unavailable, "CERTIFICATE_VERIFY", client.get, "a")
            shutil.copy(cluster.dir / "ca/ca.crt", trust)
            self.assertEqual(client.get("a"), {"ListPrice": 1})
            self.assertRaises(platbook.AccessDenied, client.delete, "a")
            self.assertRaises(platbook.AccessDenied, list, client.changes())

    def test_the_wheel_runs_the_manuals_example_in_a_clean_environment(self) -> None:
        cluster = self.cluster
        pip = [sys.executable, "-m", "pip", "--quiet", "--disable-pip-version-check"]
        build = ["wheel", "--no-index", "--no-build-isolation", "--no-deps", "--no-cache-dir"]
        subprocess.check_call([*pip, *build, "--wheel-dir", cluster.dir, PACKAGE])
        [wheel] = cluster.dir.glob("*.whl")
        workspace = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]
        self.assertEqual(wheel.name, f"platbook-{workspace['package']['version']}-py3-none-any.whl")
        subprocess.check_call([sys.executable, "-m", "venv", "--without-pip", cluster.dir / "venv"])
        python = cluster.dir / "venv/bin/python"
        [site] = cluster.dir.glob("venv/lib/*/site-packages")
        project = tomllib.loads((PACKAGE / "pyproject.toml").read_text())["project"]
        copy_installed(project["dependencies"], site)
        install = [*pip, "--python", str(python), "install", "--no-index", str(wheel)]
        # With the checkout on its path, pip would see more than the new environment.
        subprocess.check_call(install, env={})
        self.assertTrue((site / "platbook/py.typed").exists())

        cluster.start()
        manual = (ROOT / "docs/python.md").read_text()
        examples = re.findall(r"```python\n([^`]*)```\n\n```text\n([^`]*)```", manual)
        # Only the first example works without pandas. The others continue it.
        (first, expected), *others = examples
        args = [str(python), "-I", "-c", first]
        printed = subprocess.check_output(args, cwd=cluster.dir, env=cluster.env, text=True)
        self.assertEqual(printed, expected)
        script = "import platbook\nclient = platbook.Client(deadline=60)\n"
        args = [sys.executable, "-c", script + "".join(code for code, _ in others)]
        printed = subprocess.check_output(args, cwd=cluster.dir, env=cluster.env, text=True)
        self.assertEqual(printed, "".join(output for _, output in others))
