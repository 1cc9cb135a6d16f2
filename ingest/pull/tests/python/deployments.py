"""Scenarios with what a production installation has: a bucket, TLS and separate identities."""

import json
import ssl
import urllib.request
import zipfile
from pathlib import Path
from typing import Any
from xml.etree import ElementTree

from rigs.pull.provider import JPEG, SECRET, Provider
from rigs.pull.stage import Stage, free_address, get, wait_until


def bucket(stage: Stage) -> None:
    # The import takes seconds, and no other scenario needs it.
    from moto.server import ThreadedMotoServer

    server = ThreadedMotoServer(ip_address="127.0.0.1", port=0, verbose=False)
    server.start()
    address = f"127.0.0.1:{server.get_host_and_port()[1]}"
    urllib.request.urlopen(urllib.request.Request(f"http://{address}/media", method="PUT")).close()
    stage.env |= {"AWS_ENDPOINT_URL": f"http://{address}", "AWS_REGION": "us-east-1"}
    stage.env |= {"AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test"}

    def objects() -> list[str]:
        listed = ElementTree.fromstring(get(f"http://{address}/media?list-type=2")[1])
        return [key.text or "" for key in listed.iterfind("{*}Contents/{*}Key")]

    provider = Provider("mlsgrid")
    for key in "abc":
        provider.put(key)
        provider.add_photo(key, key)
    flags = ("--photos", "s3://media/homes")
    assert stage.pull(provider, *flags)["photos"] == 3
    assert [name.startswith("homes/mlsgrid/") for name in objects()] == [True] * 3
    console = stage.serve("console", *flags)
    photo = console + stage.listings()["a"]["Media"][0]["MediaURL"]
    assert get(photo) == (200, JPEG + b"/img/a")
    provider.delete("a")
    assert stage.pull(provider, *flags)["photos"] == 0
    assert len(objects()) == 2 and get(photo)[0] == 404

    # A new position does not know of this delete, so the bucket is compared with the store.
    provider.listings.pop("b")
    stage.post({"op": "delete", "id": "b"})
    assert stage.pull(provider, *flags, "--filter", "MlgCanView eq true")["photos"] == 0
    assert len(objects()) == 1


def install(stage: Stage, provider: Provider) -> dict[str, str]:
    """Starts the services as `platbook setup` configures them, and returns their URLs."""
    addresses = {name: free_address() for name in ("node", "router", "pull", "console")}
    ports = "\n".join(f"{name} = {address.split(':')[1]}" for name, address in addresses.items())
    (stage.directory / "site.toml").write_text(f"""
        [hosts]
        "127.0.0.1" = {{ node = 1, run = ["router", "pull", "console"] }}
        [ports]
        {ports}
        [pull]
        url = "{provider.url}"
        source = "metro"
        photos = "{stage.directory}/photos"
        budget = ["50/s"]
        poll_every = 1
        sweep_every = 2
    """)
    del stage.env["PLATBOOK_ROUTER"]
    done = stage.run("setup", "site.toml", "--out", "site")
    assert done.returncode == 0, done.stderr
    host = stage.directory / "site/hosts/127.0.0.1"
    for name in addresses:
        text = (host / name / "platbook.toml").read_text().replace('"/etc/platbook', f'"{host}')
        config = stage.directory / f"{name}.toml"
        config.write_text(text.replace('"/var/lib/platbook', f'"{stage.directory}/state'))
        secrets = {"PLATBOOK_PULL_TOKEN": SECRET} if name == "pull" else {}
        stage.start(name, env={"PLATBOOK_CONFIG": str(config)} | secrets)
    stage.env["PLATBOOK_CONFIG"] = "site/admin.toml"
    return {name: f"https://{address}" for name, address in addresses.items()}


def identity(directory: Path) -> ssl.SSLContext:
    context = ssl.create_default_context(cafile=directory / "ca.crt")
    context.load_cert_chain(directory / "tls.crt", directory / "tls.key")
    return context


def installed(stage: Stage) -> None:
    provider = Provider()
    provider.fill(10)
    provider.add_photo("L0", "front")
    provider.put("nameless", ListingKey="")
    urls = install(stage, provider)
    admin = identity(stage.directory / "site/admin")

    def stored() -> dict[str, Any]:
        status, body = get(f"{urls['router']}/v1/zips/97057/listings", admin)
        return {one["ListingKey"]: one for one in json.loads(body)} if status == 200 else {}

    # These steps use every permission: writes, groups, the quarantine, reads and conditional deletes.
    wait_until("the listings are copied", lambda: len(stored()) == 10)
    wait_until("the bad record is quarantined", lambda: "no_id" in stage.run("quarantine", "list").stdout)
    wait_until("the photo is linked", lambda: stored()["L0"]["Media"][0]["MediaURL"])
    photo = urls["console"] + stored()["L0"]["Media"][0]["MediaURL"]
    wait_until("the photo is served", lambda: get(photo, admin) == (200, JPEG + b"/img/front"))
    provider.delete("nameless")
    provider.delete("L0")
    wait_until("a sweep has deleted the listing", lambda: len(stored()) == 9)
    wait_until("its photo is removed", lambda: not any(map(Path.is_file, (stage.directory / "photos").rglob("*"))))
    assert '"refused"' not in (stage.directory / "router.log").read_text()
    assert get(f"{urls['router']}/v1/quarantine", identity(stage.directory / "site/hosts/127.0.0.1/pull"))[0] == 403

    assert "has stored the provider's changes" in stage.run("explain", "L1").stdout
    doctor = stage.run("doctor").stdout
    assert "verdict" in doctor and "pull-metro" not in doctor, doctor
    stage.run("debug", "bundle", env={"PLATBOOK_PULL_TOKEN": SECRET})
    with zipfile.ZipFile(stage.directory / "platbook-bundle.zip") as archive:
        bundle = b"".join(archive.read(name) for name in archive.namelist())
    assert b"platbook_pull_active 1" in bundle
    assert b"s3cret" not in bundle + stage.log.read_bytes()
