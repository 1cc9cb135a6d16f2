"""Runs a store with its services, and accounts for their CPU time."""

import http.client
import itertools
import json
import os
import re
import socketserver
import subprocess
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any

import workload
from processes import MockKafka, Postgres, Server, free_port, session, wait_until

TIMEOUT_S = 600
# Microseconds of CPU time by component.
Usage = dict[str, float]


class Relay(socketserver.StreamRequestHandler):
    """Accepts and discards email."""

    def handle(self) -> None:
        self.wfile.write(b"220 ready\r\n")
        for line in self.rfile:
            if line == b"DATA\r\n":
                self.wfile.write(b"354 continue\r\n")
                any(line == b".\r\n" for line in self.rfile)
            self.wfile.write(b"250 ok\r\n")


def cpu_us(pid: int) -> float:
    """Includes the children of the process."""
    ticks = 0
    for stat in Path("/proc").glob("[0-9]*/stat"):
        try:
            fields = stat.read_text().rsplit(")", 1)[1].split()
        except OSError:
            continue  # The process has ended.
        if str(pid) in (stat.parent.name, fields[1]):
            ticks += sum(map(int, fields[11:15]))
    return ticks * 1e6 / os.sysconf("SC_CLK_TCK")


def memory(server: Server, field: str = "VmRSS") -> int:
    status = Path(f"/proc/{server.process.pid}/status").read_text()
    return int(status.split(f"{field}:")[1].split()[0]) * 1_024


def get(server: Server, path: str) -> Any:
    response = session.get(server.url + path, timeout=TIMEOUT_S)
    assert response.ok, f"{path}: {response.text}"
    return response.json()


def metric(server: Server, name: str) -> float:
    page = session.get(f"{server.url}/metrics", timeout=TIMEOUT_S).text
    return sum(map(float, re.findall(rf"^platbook_{name}(?:{{.*}})? (\S+)", page, re.M)))


def call_each(server: Server, method: str, calls: Iterable[tuple[str, str]], **headers: str) -> int:
    """Sends paths and bodies over one connection, and returns the size of the responses."""
    connection = http.client.HTTPConnection("127.0.0.1", server.port, timeout=TIMEOUT_S)
    size = 0
    for path, body in calls:
        names = {name.replace("_", "-"): text for name, text in headers.items()}
        connection.request(method, path, body.encode(), names)
        response = connection.getresponse()
        text = response.read()
        assert response.status < 300, (path, text)
        size += len(text)
    connection.close()
    return size


def batches(items: Iterable[str], size: int) -> Iterable[list[str]]:
    rest = iter(items)
    return iter(lambda: list(itertools.islice(rest, size)), [])


class Site:
    def __init__(self, platbook: str, directory: Path) -> None:
        self.platbook = platbook
        self.directory = directory
        self.servers: dict[str, list[Server]] = defaultdict(list)
        self.others: dict[str, int] = {}
        self.postgres: Postgres | None = None

    def __getitem__(self, component: str) -> Server:
        return self.servers[component][0]

    def serve(self, component: str, *arguments: str, port: int | None = None) -> Server:
        name = f"{component}-{len(self.servers[component])}"
        command = [self.platbook, *(word.replace("NAME", name) for word in arguments)]
        self.servers[component].append(Server(name, command, port or free_port(), self.directory))
        return self.servers[component][-1]

    def start_store(self, nodes: int) -> None:
        addresses = {str(n): f"127.0.0.1:{free_port()}" for n in range(1, nodes + 1)}
        router = self.serve("store", "router", "--nodes", ",".join(addresses.values()))
        peers = ",".join(map("=".join, addresses.items()))
        for number, address in addresses.items():
            self.serve("store", "node", "--id", number, "--data", "NAME", "--peers", peers,
                       "--shards", "4", port=int(address.split(":")[1]))
        os.environ["PLATBOOK_ROUTER"] = router.url
        self.queue_url = self.serve("queue", "feed", "serve").url + "/000000000000/listings"
        self["queue"].wait_ready()
        self.serve("ingesters", "ingest", "--queue-url", self.queue_url)
        self.settle()

    def start_services(self, programs: Path) -> None:
        """Starts two replicas of the services whose replicas each read every change."""
        self.postgres = Postgres(programs, self.directory)
        self.postgres.crash()
        self.postgres.options += " -c shared_buffers=1GB -c max_wal_size=8GB"
        self.postgres.start()
        self.others["PostgreSQL"] = int((self.postgres.data / "postmaster.pid").read_text().split()[0])
        socketserver.ThreadingTCPServer.request_queue_size = 64
        relay = socketserver.ThreadingTCPServer(("127.0.0.1", 0), Relay)
        relay.daemon_threads = True
        threading.Thread(target=relay.serve_forever, daemon=True).start()
        for _ in range(2):
            self.serve("comps", "comps", "--data", "NAME")
            search = self.serve("search", "search", "--data", "NAME")
            self.serve("console", "console", "--search", search.url)
        self.serve("alerts", "alerts", "--database", self.postgres.url, "--wait", "0",
                   "--smtp", f"smtp://127.0.0.1:{relay.server_address[1]}",
                   "--comps", self["comps"].url, "--listing-page", "https://example.com/homes/{id}")
        self.serve("warehouse", "warehouse", "--to", "tables", "--every", "10")
        self.serve("backup", "backup", "--to", "backup", "--every", "5")
        self.broker = MockKafka("listings")
        self.serve("kafka", "kafka", "--brokers", self.broker.address, "--topic", "listings")
        self.settle()

    def sql(self, text: str) -> float:
        assert self.postgres
        command = [str(self.postgres.programs / "psql"), "-XAtq", "-v", "ON_ERROR_STOP=1",
                   self.postgres.url]
        script = f"SET search_path = platbook_alerts; {text}"
        return float(subprocess.check_output(command, input=script, text=True).strip() or 0)

    def table_bytes(self, pattern: str) -> float:
        return self.sql("SELECT sum(pg_total_relation_size(oid)) FROM pg_class "
                        f"WHERE relkind = 'r' AND relname ~ '^({pattern})$'")

    def save_searches(self, whole_zips: int, indexed_zips: int) -> float:
        """Saves the searches of one ZIP, and copies them. A ZIP that never sends email needs only
        its part of the index. Returns the size of a search."""
        count = workload.SEARCHES_PER_ZIP
        call_each(self["alerts"], "PUT", (
            (f"/v1/users/email-{n:032}/searches/home", json.dumps(workload.search(n)))
            for n in range(count)))

        def copy_index(first: int, last: int) -> None:
            self.sql("".join(
                f"""INSERT INTO {table} SELECT bucket + k, search + k * {count} {columns}
                FROM generate_series({first}, {last}) k, {table} WHERE search <= {count} ORDER BY 2;"""
                for table, columns in (
                    ("digest_index", ""),
                    ("instant_index", ", min_price, max_price, min_beds, max_beds, conditions"))))

        self.sql(f"""
            INSERT INTO searches SELECT new, 'email-' || md5('u' || new), name, md5('l' || new),
                replace(replace(replace(json, user_id, 'email-' || md5('u' || new)),
                    link, md5('l' || new)), '"zip","10000', '"zip","' || (10000 + k))
                FROM searches, generate_series(1, {whole_zips - 1}) k,
                    LATERAL (SELECT id + k * {count} AS new) next;
            INSERT INTO schedules (search) SELECT generate_series({count + 1}, {whole_zips * count});
            INSERT INTO digests (search, due) SELECT search + k * {count}, due
                FROM digests, generate_series(1, {whole_zips - 1}) k""")
        copy_index(1, whole_zips - 1)
        size = self.table_bytes("searches|schedules|digests|digest_index|instant_index")
        copy_index(whole_zips, indexed_zips - 1)
        self.sql(f"ALTER TABLE searches ALTER id RESTART WITH {indexed_zips * count + 1}")
        self.sql("VACUUM ANALYZE; CHECKPOINT")
        return size / whole_zips / count

    def send_digests(self, zips: range) -> None:
        self.sql(f"""UPDATE digests SET due = (search - 1) / {workload.SEARCHES_PER_ZIP}
            WHERE search > {(zips.start - workload.FIRST_ZIP) * workload.SEARCHES_PER_ZIP}
            AND search <= {(zips.stop - workload.FIRST_ZIP) * workload.SEARCHES_PER_ZIP}""")

    def post(self, listings: Iterable[str]) -> None:
        bodies = (("/v1/listings", "\n".join(batch)) for batch in batches(listings, 500))
        call_each(self["store"], "POST", bodies, x_deadline_ms="60000")

    def call_queue(self, action: str, documents: Iterable[dict[str, object]]) -> None:
        bodies = (("/", json.dumps({"QueueUrl": self.queue_url, **one})) for one in documents)
        call_each(self["queue"], "POST", bodies, x_amz_target=f"AmazonSQS.{action}",
                  content_type="application/x-amz-json-1.0")

    def enqueue(self, listings: Iterable[str]) -> None:
        self.call_queue("SendMessageBatch", (
            {"Entries": [{"Id": str(n), "MessageBody": body} for n, body in enumerate(batch)]}
            for batch in batches(listings, 10)))

    def is_queue_empty(self) -> bool:
        names = ["ApproximateNumberOfMessages", "ApproximateNumberOfMessagesNotVisible"]
        headers = {"x-amz-target": "AmazonSQS.GetQueueAttributes",
                   "content-type": "application/x-amz-json-1.0"}
        body = json.dumps({"QueueUrl": self.queue_url, "AttributeNames": names})
        found = session.post(self["queue"].url, body, headers=headers, timeout=30).json()
        return all(found["Attributes"][name] == "0" for name in names)

    def settle(self) -> None:
        """Waits until every process has finished the work that it was given."""
        wait_until("the queue is empty", self.is_queue_empty, TIMEOUT_S)
        started = time.monotonic()
        for server in itertools.chain(*self.servers.values()):
            server.wait_ready()
            if server.name.startswith(("store", "queue", "ingesters", "api")):
                continue
            while (metric(server, "sink_lag_seconds") > time.monotonic() - started
                   or metric(server, "comps_pending_markets")):
                assert time.monotonic() - started < TIMEOUT_S, f"{server.name} has stalled"
                time.sleep(0.5)
        work = ["transitions WHERE due > 0", "evaluations", "schedules WHERE due > 0", "outbox",
                "digests WHERE due < 1000000"]
        is_busy = " OR ".join(f"EXISTS (SELECT FROM {rows})" for rows in work)
        while self.servers["alerts"] and self.sql(f"SELECT ({is_busy})::int"):
            assert time.monotonic() - started < TIMEOUT_S, "alerts has stalled"
            time.sleep(1)

    def cost(self, count: float, work: Callable[[], object], settle: bool = True) -> Usage:
        """Returns the CPU time per unit of work."""
        def used() -> Usage:
            own = {name: sum(cpu_us(server.process.pid) for server in servers)
                   for name, servers in self.servers.items()}
            return own | {name: cpu_us(pid) for name, pid in self.others.items()}

        before = used()
        work()
        if settle:
            self.settle()
        return {name: (after - before.get(name, 0)) / count for name, after in used().items()}

    def stop(self, *components: str) -> None:
        for name in components or list(self.servers):
            for server in self.servers.pop(name):
                server.kill()
        if self.postgres and not components:
            self.postgres.crash()
