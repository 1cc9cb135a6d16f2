"""Describes the machine-readable interfaces of a running installation, one fact per line.

A release's facts must remain a subset of the current ones. They cover status codes, JSON fields and
their types, metrics with their labels, and table columns. The router and the services are also
described by their OpenAPI documents, which other tests check against real responses.
"""

import json
import re
from collections.abc import Iterable, Iterator
from typing import Any

from installation import TABLES, Installation, address, call, request, wait

SEARCH = {"email": "u2@example.com", "zip": ["98103"], "max_price": 700000, "events": ["price"]}
FILTERS = (
    "q=garden&zip=98103&city=Seattle&status=Active&type=Residential&min_price=1&max_price=900000"
    "&min_beds=1&max_beds=9&min_area=1&max_area=9000&near=47.6,-122.3&km=5&min_at=1&sort=-price"
)
BOUNCE = "Final-Recipient: rfc822; u3@example.com\nAction: failed\nStatus: 5.1.1\n"
# Each request is a server, a method and a path, optionally followed by a body and headers.
# These requests and commands exist since 2d7497f.
REQUESTS: list[tuple[Any, ...]] = [
    ("search", "GET", f"/v1/search?{FILTERS}&facets=true&limit=1"),
    ("search", "POST", "/v1/search", {"polygon": "47,-123,48,-123,48,-121", "body": False}),
    ("search", "GET", "/v1/suggest?q=sea"),
    ("search", "GET", "/v1/clusters?bounds=47,-123,48,-122&zoom=11"),
    ("search", "GET", "/v1/search/status"),
    ("alerts", "PUT", "/v1/users/u2/searches/a", SEARCH),
    ("alerts", "GET", "/v1/users/u2/searches/a"),
    ("alerts", "DELETE", "/v1/users/u2/searches/a"),
    ("alerts", "GET", "/v1/users/u2/searches/missing"),
    ("alerts", "DELETE", "/v1/users/u2"),
    ("alerts", "GET", "/v1/users/u1/searches"),
    ("alerts", "GET", "/v1/users/u1/mails"),
    ("alerts", "POST", "/v1/searches/preview", SEARCH),
    ("alerts", "POST", "/v1/bounces", BOUNCE),
    *[("alerts", method, path) for method in ["GET", "POST"] for path in ["/u/0", "/c/0"]],
    ("console", "GET", "/"),
    ("console", "GET", "/api/about"),
    ("console", "GET", "/api/search?q=garden&limit=1"),
    ("console", "GET", "/api/suggest?q=sea"),
    ("console", "GET", "/api/clusters?bounds=47,-123,48,-122&zoom=11"),
    ("console", "GET", "/api/zips/98103"),
    ("console", "GET", "/api/listings?ids=S3,S20"),
    ("console", "GET", "/api/history/S3"),
    ("console", "GET", "/api/live?id=S3&zip=98103"),
    ("console", "GET", "/api/alerts/users/u1/searches"),
    ("console", "PUT", "/api/alerts/users/u2/searches/a", SEARCH),
    ("console", "GET", "/api/cluster"),
    ("console", "POST", "/api/quarantine/Q1/retry"),
    ("console", "GET", "/reports/run.html"),
    ("console", "POST", "/api/verify/search"),
    ("search", "POST", "/v1/search/verify"),
    ("search", "POST", "/v1/search/rebuild"),
]
COMMANDS = [
    "version",
    "warehouse status --at warehouse",
    "warehouse verify --at warehouse",
    "backup verify --from backup",
    "search verify --data search",
    "sql --at warehouse @market 98103",
    "sql --at warehouse @prices 98103",
    "sql --at warehouse @days 98103",
    "sql --at warehouse @compare S3 S15",
]
TYPES = {
    dict: "object",
    list: "array",
    str: "string",
    bool: "boolean",
    int: "number",
    float: "number",
}
PROSE = {"description", "summary", "title", "example", "examples", "tags"}


def shape(path: str, value: Any) -> Iterator[str]:
    """Yields the path and type of every non-null JSON value."""
    if value is not None:
        yield f"{path} {TYPES[type(value)]}"
    if isinstance(value, dict):
        for key, item in value.items():
            yield from shape(f"{path}.{key}", item)
    elif isinstance(value, list):
        for item in value:
            yield from shape(f"{path}[]", item)


def openapi(path: str, value: Any) -> Iterator[str]:
    """Yields every value of an OpenAPI document except its prose."""
    if isinstance(value, dict):
        # JSON Schema defines `const` as an enumeration with one value.
        if len(value.get("enum", ())) == 1:
            yield f"{path}.const {value['enum'][0]}"
        for key, item in value.items():
            if key not in PROSE or path.endswith(".properties"):
                yield from openapi(f"{path}.{key}", item)
    elif isinstance(value, list):
        for item in value:
            name = item.get("name", "") if isinstance(item, dict) else ""
            yield from openapi(f"{path}[{name}]", item)
    else:
        yield f"{path} {value}"


def metrics(server: str) -> Iterator[str]:
    for line in request(server, "GET", "/metrics").text.splitlines():
        if line.startswith("# TYPE "):
            yield f"{server} metric {line.removeprefix('# TYPE ')}"
        elif sample := re.match(r"\w+", line):
            yield f"{server} series {sample[0]}"
            for label in re.findall(r'\w+="[^"]*"', line):
                # Every release has another version.
                label = "version" if label.startswith("version=") else label
                # `released.sh` builds without debug assertions, unlike the tests.
                label = 'build="development"' if label == 'build="release"' else label
                yield f"{server} series {sample[0]} {label}"


def start_remaining_servers(site: Installation, console_flags: str) -> None:
    (site.data / "run.html").write_text("<p>Report</p>")
    services = f"--search http://{address('search')} --alerts http://{address('alerts')}"
    flags = f"--warehouse warehouse --reports . --operator {console_flags}"
    site.start("console", f"console {services} {flags}")
    site.start("feed", "feed serve")
    queue = f"http://{address('feed')}/000000000000/listings"
    site.start("ingest", f"ingest --no-sign-request --queue-url {queue}")
    message = {"message_id": "Q1", "code": "bad_json", "detail": "", "attributes": {}}
    message["sent"] = call("search", "GET", "/v1/search")["at"]
    call("router", "POST", "/v1/quarantine", message | {"body": '{"ListingKey":"Q1"}'})
    # The remaining steps populate fields that are null at first.
    wait(
        "the node is scrubbed",
        lambda: call("router", "GET", "/v1/cluster")["nodes"][0].get("scrubbed"),
    )
    for sink in ["search", "warehouse"]:
        assert request("console", "POST", f"/api/verify/{sink}").status == 202
        wait(
            f"{sink} is verified",
            lambda: "different" in json.dumps(call("console", "GET", "/api/cluster")[sink]),
        )


def security_metrics(site: Installation) -> Iterator[str]:
    """Yields the metrics that exist only with certificates and an access file."""
    site.run("certs", "init", "ca")
    site.run("certs", "issue", "router", "r", "--ca", "ca", "--out", "tls")
    (site.data / "access.toml").touch()
    flags = f"--nodes {address('node')} --tls tls --access access.toml"
    site.start("tls-router", f"router {flags}", probe="/healthz")
    yield from (
        fact for fact in metrics("tls-router") if re.search("metric .*_(tls|access)_", fact)
    )
    site.kill("tls-router")


def document(server: str) -> Iterator[str]:
    found = call(server, "GET", "/v1/openapi.json")
    for section in ["paths", "components"]:
        yield from openapi(f"{server} {section}", found[section])


def outputs(site: Installation, commands: Iterable[str]) -> Iterator[str]:
    for command in commands:
        yield from shape(f"platbook {command} $", site.run(*command.split()))


def columns(site: Installation, tables: Iterable[str]) -> Iterator[str]:
    for table in tables:
        for column in site.sql(f"DESCRIBE {table}"):
            yield f"table {table} {column['column_name']} {column['data_type']}"


def responses(requests: Iterable[tuple[Any, ...]]) -> Iterator[str]:
    for server, method, path, *rest in requests:
        response = request(server, method, path, *rest)
        route = f"{server} {method} {path.split('?')[0]}"
        media_type = "" if response.status == 204 else response.media_type
        yield f"{route} {response.status} {media_type}".strip()
        if media_type.endswith(("/json", "+json")):
            body = json.loads(response.text)
            yield from shape(f"{route} $", body)
            if media_type == "application/problem+json":
                yield f"{route} {response.status} code {body['code']}"


def observe(site: Installation, console_flags: str = "") -> Iterator[str]:
    """Yields the interfaces that exist since 2d7497f, and the metrics of every running server."""
    yield from security_metrics(site)
    start_remaining_servers(site, console_flags)
    yield from document("router")
    yield from outputs(site, COMMANDS)
    yield from columns(site, [*TABLES, "warehouse_gaps"])
    for server in site.processes:
        yield f"{server} GET /healthz {request(server, 'GET', '/healthz').status}"
        yield from metrics(server)
    yield from responses(REQUESTS)
