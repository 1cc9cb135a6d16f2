"""Checks a router's responses against its OpenAPI document.

Every operation must succeed at least once through a generated client, and every response must have
a documented status, content type, headers and body.

usage: openapi.py ROUTER [DESCRIPTION]"""

import json
import sys
import time

import requests
from jsonschema import Draft202012Validator
from openapi_spec_validator import validate

sys.dont_write_bytecode = True
from generated_client import GeneratedClient

PROBLEM = "application/problem+json"
TIMEOUT_S = 90
# The default deadline can be too short on a busy machine.
PATIENT = {"X-Deadline-Ms": "60000"}

router = sys.argv[1]
if len(sys.argv) > 2:
    with open(sys.argv[2]) as file:
        description = json.load(file)
else:
    description = requests.get(router + "/v1/openapi.json", timeout=TIMEOUT_S).json()
succeeded = set()
generated = GeneratedClient(description, router, TIMEOUT_S)


def closed(schema):
    """Returns a version of the schema that rejects undocumented fields."""
    if isinstance(schema, list):
        return [closed(item) for item in schema]
    if not isinstance(schema, dict):
        return schema
    found = {name: closed(value) for name, value in schema.items()}
    if isinstance(schema.get("properties"), dict):
        found.setdefault("additionalProperties", False)
    return found


SCHEMAS = closed(description["components"]["schemas"])


def resolved(item):
    """Resolves a `$ref`."""
    while "$ref" in item:
        found = description
        for part in item["$ref"].removeprefix("#/").split("/"):
            found = found[part]
        item = found
    return item


def check(value, schema, place):
    whole = {"allOf": [closed(schema)], "components": {"schemas": SCHEMAS}}
    errors = list(Draft202012Validator(whole).iter_errors(value))
    assert not errors, f"{place}: {errors[0].message} at {errors[0].json_path} of {value}"


def check_headers(answer, response, place):
    described = {name.lower(): item for name, item in response.get("headers", {}).items()}
    for name, value in answer.headers.items():
        name = name.lower()
        if name.startswith("platbook-") or name in ("etag", "retry-after"):
            assert name in described, f"{place}: the header {name} is not described"
            schema = resolved(described[name])["schema"]
            check(int(value) if schema["type"] == "integer" else value, schema, f"{place} {name}")


def check_body(answer, response, place):
    kind = answer.headers.get("Content-Type", "").split(";")[0]
    if "content" not in response:
        assert not answer.content, f"{place}: a body of type {kind}"
        return
    assert kind in response["content"], f"{place}: {kind} is not described"
    media = response["content"][kind]
    lines = answer.text.splitlines()
    if kind == "text/event-stream":
        lines = [line.removeprefix("data: ") for line in lines if line.startswith("data: ")]
    if "x-itemSchema" in media:
        assert lines, f"{place}: no line to check"
        for line in lines:
            check(json.loads(line), media["x-itemSchema"], place)
    else:
        is_json = kind in ("application/json", PROBLEM)
        check(answer.json() if is_json else answer.text, media["schema"], place)


def ask(method, template, status=200, query="", body=None, headers=None, **values):
    """Sends a request, then validates and returns the response."""
    path = template.format(**values)
    operation = description["paths"][template][method.lower()]
    headers = {**PATIENT, **(headers or {})}
    # Generated functions send neither raw text nor an Accept header.
    is_generated = not isinstance(body, str) and "Accept" not in headers
    if is_generated:
        answer = generated.call(operation, query, {**values, **headers, "body": body})
    else:
        data = body if body is None or isinstance(body, str) else json.dumps(body)
        url = router + path + query
        answer = requests.request(method, url, data=data, headers=headers, timeout=TIMEOUT_S)
    place = f"{method} {path}{query}: {answer.status_code}"
    assert answer.status_code == status, f"{place} in place of {status}: {answer.text}"
    responses = operation["responses"]
    response = resolved(responses.get(str(status)) or responses["default"])
    check_headers(answer, response, place)
    check_body(answer, response, place)
    if status >= 400:
        assert answer.json()["code"] in SCHEMAS["Code"]["x-extensible-enum"], place
    elif is_generated:
        succeeded.add(operation["operationId"])
    return answer


def listings():
    one, zips = "/v1/listings/{id}", "/v1/zips/{zip}/listings"
    home = {"ListingKey": "A1", "PostalCode": "98103", "ListPrice": 500000}
    tag = ask("PUT", one, id="A1", body=home).headers["ETag"]
    ask("PUT", one, id="A2", body={"ListingKey": "A2", "PostalCode": "?"})
    ask("PUT", one, 412, id="A1", body=home, headers={"If-None-Match": "*"})
    ask("PUT", one, 400, id="A1", body="{")
    ask("GET", one, id="A1")
    ask("GET", one, 304, id="A1", headers={"If-None-Match": tag})
    ask("GET", one, 404, id="A9")
    lines = '{"ListingKey":"B1","PostalCode":"98103"}\n{"ListingKey":"B2","ListPrice":"?"}\n{'
    ask("POST", "/v1/listings", body=lines)
    ask("POST", "/v1/listings", 400, body="{", headers={"X-Deadline-Ms": None})
    ask("POST", "/v1/ingest", 415, body=lines)
    bulk = ask("POST", "/v1/listings", body=[home], headers={"Platbook-Resend": "promised"})
    assert bulk.json()["rejected"] == [], bulk.text
    found = ask("GET", "/v1/listings", query="?ids=A1,A9&fields=ListPrice,ListingKey").json()
    assert found == [{"ListingKey": "A1", "ListPrice": 500000}, None], found
    found = ask("GET", zips, zip="98103")
    ask("GET", zips, 304, zip="98103", headers={"If-None-Match": found.headers["ETag"]})
    ask("GET", zips, zip="98103", query="?limit=1", headers={"Accept": "application/x-ndjson"})
    ask("GET", zips, 400, zip="9810")
    ask("DELETE", one, id="A2")
    ask("DELETE", one, 412, id="A1", headers={"If-Match": '"1"'})


def changes():
    path, state = "/v1/changes", {"from": "beginning", "live": "false"}
    ask("GET", path, query="?from=beginning&live=false")
    ask("GET", path, query="?from=beginning&live=false&mode=history&zip=98103&min_price=1")
    ask("POST", path, body=state)
    ask("POST", path, body=state, headers={"Accept": "text/event-stream"})
    ask("GET", path, 400, query="?from=nowhere")


def groups():
    one, following = "/v1/groups/{name}", "/v1/groups/{name}/changes"
    settings = {"from": "beginning", "zip": ["98103", "98004"]}
    ask("POST", one, 201, name="g", body=settings)
    ask("POST", one, name="g", body=settings)
    ask("POST", one, 409, name="g")
    ask("POST", one + "/members/{member}", name="g", member="m")
    events = ask("GET", following, name="g", query="?member=m&live=false").text.splitlines()
    token = json.loads(events[-1])["token"]
    ask("POST", following, name="g", body={"member": "m", "live": "false", "from": [token]})
    ask("POST", one + "/ack", name="g", body={"token": token})
    ask("GET", one, name="g")
    ask("GET", "/v1/groups")
    ask("POST", one + "/owner", name="g", body={"owner": "token:platbook#app"})
    ask("POST", one + "/owner", name="g", body={"owner": None})
    ask("POST", one + "/pause", name="g")
    ask("POST", one + "/resume", name="g")
    ask("DELETE", one + "/members/{member}", 204, name="g", member="m")
    ask("POST", one + "/seek", name="g", body={"to": "now", "dry_run": True})
    ask("DELETE", one, 204, name="g")
    ask("GET", one, 404, name="g")


def quarantine():
    every, one = "/v1/quarantine", "/v1/quarantine/{message_id}"
    message = {"message_id": "m1", "code": "bad_json", "detail": "a test", "body": "{"}
    message["sent"] = int(time.time() * 1000)
    ask("POST", every, body=message)
    ask("POST", every, body=json.dumps(message, indent=2))
    ask("GET", every)
    ask("GET", every, headers={"Accept": "application/x-ndjson"})
    ask("GET", one, message_id="m1")
    ask("POST", one + "/retry", 400, message_id="m1")
    mended = {"ListingKey": "C1", "PostalCode": "98103"}
    ask("POST", one + "/retry", message_id="m1", body=mended)
    ask("GET", one, 404, message_id="m1")
    ask("DELETE", one, 204, message_id="m1")
    # An update that is older than the delete that came before it.
    ask("DELETE", "/v1/listings/{id}", id="S1")
    late = {"op": "upsert", "modified": 1, "listing": {"ListingKey": "S1", "PostalCode": "98103"}}
    ask("POST", "/v1/listings", body=json.dumps(late))
    for listing_id in ("S1", "C1", "never-sent"):
        ask("GET", "/v1/explain/{id}", id=listing_id)
    ask("GET", "/v1/suspects")
    ask("GET", "/v1/suspects", headers={"Accept": "application/x-ndjson"})
    ask("DELETE", "/v1/suspects/{id}", 204, id="S1")


def cluster():
    shards = ask("GET", "/v1/cluster", query="?hashes=true").json()["shards"]
    shard = next(s for s in shards if s["replicas"][0]["seq"] != "0")
    ask("GET", "/v1/export", query=f"?shard={shard['id']}")
    ask("GET", "/v1/export", query=f"?shard={shard['id']}", headers={"Accept": "text/plain"})
    other = next(r for r in shard["replicas"] if r["node"] != shard["leader"])
    leads = {"shard": shard["id"], "to": other["node"]}
    ask("POST", "/v1/cluster/transfer-leader", body=leads)
    ask("POST", "/v1/cluster/transfer-leader", 400, body={"shard": shard["id"], "to": 99})
    # Leadership may return to the previous leader, so replace the third replica.
    other = next(r for r in shard["replicas"] if r["node"] not in (other["node"], shard["leader"]))
    place = {"shard": shard["id"], "replica": other["replica"], "on": other["node"]}
    ask("POST", "/v1/cluster/replace-replica", body=place)
    ask("POST", "/v1/cluster/finish-upgrade")
    ask("POST", "/v1/cluster/repair-clock")
    ask("POST", "/v1/cluster/compare-rows")
    ask("POST", "/v1/cluster/republish", body={"ids": ["absent"]})
    ask("POST", "/v1/cluster/republish", 400, body={"ids": "absent"})
    ask("POST", "/v1/cluster/add-node", body={"node": 9, "address": "127.0.0.9:1", "zone": "z"})
    ask("POST", "/v1/cluster/add-node", 400, body={"node": 9, "address": "nowhere"})
    ask("GET", "/v1/cluster/plan", query="?steps=5")
    ask("POST", "/v1/cluster/split", body={"shard": shard["id"]})
    ask("POST", "/v1/cluster/split", 400, body={"shard": 99})
    ask("POST", "/v1/cluster/drain", body={"node": 9})
    ask("POST", "/v1/cluster/drain", body={"node": 9, "stop": True})
    ask("POST", "/v1/cluster/remove", body={"node": 9})
    ask("POST", "/v1/cluster/remove", 400, body={"node": 1})
    ended = {"incarnation": ask("GET", "/v1/cluster").json()["incarnation"]}
    for _ in range(2):
        declared = ask("POST", "/v1/cluster/declare-rewind", body=ended).json()
        assert declared["incarnation"] == ended["incarnation"] + 2
    ask("POST", "/v1/cluster/declare-rewind", 412, body={"incarnation": 99})


def checkpoints():
    path = "/v1/checkpoints/{name}"
    for _ in range(2):
        ask("PUT", path, 204, name="c", body={"version": "1", "value": "first"})
    ask("PUT", path, 412, name="c", body={"version": "2", "value": "rival"})
    ask("PUT", path, 204, name="c", body={"expected": "1", "version": "3", "value": "next"})
    ask("PUT", path, 400, name="c", body={"expected": "3", "version": "3", "value": "same"})
    ask("PUT", path, 413, name="d", body={"version": "1", "value": "x" * (128 << 10)})
    ask("PUT", path, 400, name="d" * 65, body={"version": "1", "value": 1})
    assert ask("GET", path, name="c").json()["checkpoint"] == {"version": "3", "value": "next"}
    # The ingester creates its checkpoint in its own time.
    names = [name for name in ask("GET", "/v1/checkpoints").json()["names"] if not name.startswith("gap.")]
    assert names == ["c", "restore.source"], names
    ask("DELETE", path, 412, name="c", query="?expected=1")
    ask("DELETE", path, 204, name="c", query="?expected=3")
    assert ask("GET", path, name="c").json()["checkpoint"] is None


def restore():
    assert ask("GET", "/v1/restore").json()["state"] == "empty"
    ask("POST", "/v1/restore/begin")
    ask("GET", "/v1/listings/{id}", 503, id="R1")
    tombstones = [{"id": key, "replay": {"delete": 1}} for key in ("R1", "")]
    rejected = ask("POST", "/v1/restore/batch", body={"listings": tombstones, "quarantine": []})
    assert [record["index"] for record in rejected.json()] == [1]
    ask("POST", "/v1/restore/batch", 400, body={"listings": tombstones * 501, "quarantine": []})
    source = {"Platbook-Restore-Source": "a"}
    ask("POST", "/v1/restore/batch", body={"listings": [], "quarantine": []}, headers=source)
    ask("POST", "/v1/restore/finish", 412, headers={"Platbook-Restore-Source": "b"})
    assert ask("POST", "/v1/restore/finish", headers=source).json()["source"] == "a"
    ask("POST", "/v1/backup/ordering", body={"first": 0, "last": 65535})


def process():
    for path in ("/healthz", "/readyz", "/metrics", "/v1/version", "/v1/openapi.json"):
        ask("GET", path)


validate(description)
for part in (process, restore, listings, changes, groups, quarantine, checkpoints, cluster):
    part()
operations = [
    operation["operationId"]
    for item in description["paths"].values()
    for method, operation in item.items()
    if method in ("get", "put", "post", "delete")
    # Only an ingester can build such a request; `digests.rs` covers it.
    and not operation.get("x-internal")
]
missing = set(operations) - succeeded
assert not missing, f"never answered with success: {sorted(missing)}"
