"""Tests one client in several threads and processes, against a server that keeps connections."""

import json
import multiprocessing
import pickle
import threading
import unittest
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from test_scripted import Scripted, change, stream, token

import platbook
from platbook import _write

TIMEOUT_S = 60
THREADS = 48


class Echo(BaseHTTPRequestHandler):
    """Responds with the requested ID and the port of the client's connection."""

    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self) -> None:
        body = json.dumps({"id": self.path.split("/")[-1], "port": self.client_address[1]}).encode()
        self.send_response_only(200)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("Platbook-Revision", "1")
        self.send_header("Platbook-Zip", "98103")
        self.end_headers()
        self.wfile.write(body)


class Server(ThreadingHTTPServer):
    request_queue_size = 2 * THREADS


def in_child(action: Callable[[], object]) -> None:
    child = multiprocessing.get_context("fork").Process(target=action, daemon=True)
    child.start()
    child.join(TIMEOUT_S)
    assert child.exitcode == 0, "the child has failed or hangs"


class Calls(unittest.TestCase):
    def setUp(self) -> None:
        server = self.enterContext(Server(("127.0.0.1", 0), Echo))
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        self.addCleanup(server.shutdown)
        url = f"http://127.0.0.1:{server.server_port}"
        self.client = self.enterContext(platbook.Client(url, deadline=TIMEOUT_S))

    def test_a_child_has_its_own_connections_and_locks(self) -> None:
        parent = self.client.get("a")

        def child() -> None:
            self.assertNotEqual(self.client.get("a"), parent)
            _write.CLOCK.next_ms()
            self.client.close()

        with self.client._connections._local.lock, _write.CLOCK._lock:
            in_child(child)
        self.assertEqual(self.client.get("a"), parent)

    def test_a_pickled_client_has_its_own_connections(self) -> None:
        original = self.client.get("a")
        with pickle.loads(pickle.dumps(self.client)) as copy:
            self.assertNotEqual(copy.get("a"), original)
        self.assertRaisesRegex(platbook.InvalidArgument, "closed", copy.get, "a")
        self.assertEqual(self.client.get("a"), original)
        error = pickle.loads(pickle.dumps(platbook.WouldEraseFields("a", ["Beds"])))
        self.assertIn("writing a would erase Beds", str(error))

    def test_each_thread_gets_its_own_response_without_a_retry(self) -> None:
        ids = [str(number) for number in range(600)]
        with self.assertNoLogs("platbook", "DEBUG"), ThreadPoolExecutor(THREADS) as threads:
            self.assertEqual([one and one["id"] for one in threads.map(self.client.get, ids)], ids)


class Streams(Scripted):
    def test_only_the_parent_can_continue_a_stream(self) -> None:
        listings = self.serve((200, b'{"n":1}\n{"n":2}\n')).iter_zip("98103")
        next(listings)
        in_child(lambda: self.assertRaisesRegex(platbook.InvalidArgument, "fork", next, listings))
        self.assertEqual(list(listings), [{"n": 2}])

    def test_a_child_neither_acknowledges_nor_leaves_for_its_parent(self) -> None:
        cluster = (200, {"cluster": "07" * 16, "incarnation": 1})
        client = self.serve(cluster, (200, {}), stream(change(1), ("end", token(1))), (200, {}))
        batches = client.group("g").consume("a", live=False, session=600)
        next(batches)
        in_child(batches.close)
        in_child(lambda: self.assertRaisesRegex(platbook.InvalidArgument, "fork", next, batches))
        self.assertEqual(len(self.requests), 3)
        self.assertEqual(list(batches), [])
        paths = [request.path for request in self.requests[3:]]
        self.assertEqual(paths, ["/v1/groups/g/ack", "/v1/groups/g/members/a"])
