"""Starts every service of the chart, and checks that each does its work with its own identity."""

import http.client
import json
import os
import ssl
import subprocess
import threading
from http.server import ThreadingHTTPServer
from typing import Any

from rigs.launcher import until
from rigs.pull import provider

from . import outside, release
from .api import create_secret, items
from .load import Load
from .release import NAMESPACE

PROVIDER_PORT = 8443
ZIP = "97057"
# The chart's values of each service, by the name of its identity.
SERVICES = {"ingest": "ingesters", "pull": "pull", "search": "search", "comps": "comps", "alerts": "alerts",
            "kafka": "kafka", "warehouse": "warehouse", "backup": "backup", "console": "console", "sql": "sql"}
VALUES = [
    *[f"{key}.replicas=1" for key in SERVICES.values()],
    *[f"{key}.enabled=true" for key in ("comps", "alerts", "sql", "admin")],
    *[f"{key}.envFrom[0].secretRef.name=s3" for key in ("warehouse", "backup", "sql")],
    "alerts.envFrom[0].secretRef.name=smtp",
    f"ingesters.queueUrl={outside.QUEUE_URL}", "ingesters.envFrom[0].secretRef.name=sqs",
    "warehouse.to=s3://platbook/warehouse", "backup.to=s3://platbook/backup",
    f"kafka.brokers={outside.ADDRESS}:{outside.KAFKA_PORT}",
    f"pull.sources.metro.url=https://{outside.ADDRESS}:{PROVIDER_PORT}/odata", "pull.sources.metro.secret=provider",
]


def start_provider(authority: Any) -> None:
    """Serves a RESO Web API with one listing, with a certificate from the release's CA."""
    authority.run("issue", "client", "provider", "--ca", "ca", "--out", "provider", "--host", outside.ADDRESS)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(authority.directory / "provider/tls.crt", authority.directory / "provider/tls.key")
    source = provider.Provider()
    source.put("PULLED", source.now(3600))
    server = ThreadingHTTPServer((outside.ADDRESS, PROVIDER_PORT), source.server.RequestHandlerClass)
    server.socket = context.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    create_secret(NAMESPACE, "provider", {"PLATBOOK_PULL_TOKEN": provider.SECRET, "SSL_CERT_FILE": "/tls/ca.crt"})


def check_identities() -> None:
    """Checks that each service runs, has never restarted, and mounts only its own certificate."""
    for service in SERVICES:
        [pod] = [pod for pod in items("pods", NAMESPACE) if "deletionTimestamp" not in pod["metadata"]
                 and pod["metadata"]["labels"]["app.kubernetes.io/component"] == service]
        [volume] = [each for each in pod["spec"]["volumes"] if each["name"] == "tls"]
        assert volume["secret"]["secretName"] == f"platbook-{service}-identity", volume
        assert pod["status"]["containerStatuses"][0]["restartCount"] == 0, pod["status"]


def call(load: Load, service: str, method: str, path: str, body: object = None) -> tuple[int, str]:
    host, port = release.address(service)
    connection = http.client.HTTPSConnection(host, port, timeout=30, context=load.context)
    connection.request(method, path, None if body is None else json.dumps(body))
    response = connection.getresponse()
    return response.status, response.read().decode()


def history(authority: Any) -> str:
    """Returns the IDs of the ZIP's listings in the warehouse, through the SQL server."""
    host, port = release.address("sql")
    files = authority.directory / "client"
    settings = f"host={host} port={port} sslmode=require sslcert={files}/tls.crt sslkey={files}/tls.key"
    query = f"SELECT string_agg(DISTINCT id, ' ') FROM listing_changes WHERE zip = '{ZIP}'"
    words = [f"{os.environ['POSTGRESQL_BIN']}/psql", "-XAt", "-c", query, settings]
    return subprocess.run(words, capture_output=True, text=True, check=True).stdout


def is_healthy() -> bool:
    """Returns whether the doctor finds every process, and no service or consumer group behind."""
    words = ["kubectl", "exec", "--namespace", NAMESPACE, "deployment/platbook-admin", "--",
             "platbook", "doctor", "--lag-seconds-max", "120"]
    report = json.loads(subprocess.run(words, capture_output=True, text=True).stdout)
    for finding in report["findings"]:
        print(f"doctor: {finding['cause']}: {finding['detail']}", flush=True)
    checked = {process["name"].split("-")[0] for process in report["processes"]}
    # The SQL server has no metrics, and the console is not exposed.
    assert checked >= SERVICES.keys() - {"sql", "console"}, checked
    return bool(report["verdict"] == "healthy")


def check(plane: Any, authority: Any, load: Load, settings: str) -> None:
    """Follows a queued and a pulled listing through the services."""
    relay = outside.start(plane)
    start_provider(authority)
    release.deploy("upgrade", settings + "\nwarehouse.every = 5", *VALUES)
    search = {"email": "buyer@example.com", "zip": [ZIP], "max_price": 400_000}
    saved = call(load, "alerts", "PUT", "/v1/users/buyer/searches/home", search)
    assert saved[0] in (200, 201), saved
    listing = {"ListingKey": "QUEUED", "PostalCode": ZIP, "ListPrice": 300_000, "StandardStatus": "Active"}
    message = json.dumps({"op": "upsert", "listing": listing})
    outside.aws("sqs", outside.SQS_PORT).send_message(QueueUrl=outside.QUEUE_URL, MessageBody=message)

    def has_both(text: str) -> bool:
        return "QUEUED" in text and "PULLED" in text

    until("the store has both listings", lambda: has_both(call(load, "router", "GET", f"/v1/zips/{ZIP}/listings")[1]))
    until("search has both", lambda: has_both(call(load, "search", "GET", f"/v1/search?zip={ZIP}")[1]))
    until("comps responds", lambda: call(load, "comps", "GET", f"/v1/opportunities?zip={ZIP}")[0] == 200)
    until("the email arrives", lambda: relay.received["buyer@example.com"] > 0)
    until("the SQL server has both", lambda: has_both(history(authority)))
    until("the doctor passes", is_healthy)
    files = outside.aws("s3", outside.S3_PORT).list_objects_v2(Bucket="platbook", Prefix="backup/")
    assert files["KeyCount"] > 1, files
    check_identities()
    print(f"{len(SERVICES)} services work, each with its own identity", flush=True)
