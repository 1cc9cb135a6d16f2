"""Tests the client's decisions against a server that plays back responses."""

import base64
import json
import logging
import os
import random
import socket
import tempfile
import threading
import unittest
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, NamedTuple
from unittest import mock

import numpy
import pandas

import platbook
from platbook import _events, _json, _settings, _token, _transport

APPLIED = (200, {"outcome": "applied", "revision": "18446744073709551615"})
# Closes the connection without a response.
LOST = (0, None)
logging.getLogger("platbook").setLevel(logging.ERROR)


class Request(NamedTuple):
    path: str
    headers: dict[str, str]
    body: bytes


def token(seq: int, incarnation: int = 1) -> str:
    """Returns a token that follows shard 1, without a valid checksum."""
    data = bytes([1, *[7] * 16, incarnation, 1, 1, 1, 1, seq, 0, 0, 0, 0])
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def change(seq: int) -> dict[str, Any]:
    row = {"id": f"L{seq}", "zip": "98103", "revision": "9", "listing": {"Text": "a\u2028b"}}
    return {"shard": 1, "seq": str(seq), "op": "upsert", **row}


def stream(*lines: dict[str, Any] | tuple[str, str]) -> tuple[int, bytes]:
    objects = (
        one if isinstance(one, dict) else {"control": one[0], "token": one[1]} for one in lines
    )
    return 200, "".join(json.dumps(one, ensure_ascii=False) + "\n" for one in objects).encode()


class Scripted(unittest.TestCase):
    def serve(self, *responses: tuple[int, Any], **settings: Any) -> platbook.Client:
        """Returns a client of a server that sends `responses`, and then repeats the last one."""
        requests: list[Request] = []
        self.requests = requests

        class Handler(BaseHTTPRequestHandler):
            def respond(self) -> None:
                received = self.rfile.read(int(self.headers.get("Content-Length", 0)))
                status, body = responses[min(len(requests), len(responses) - 1)]
                requests.append(Request(self.path, dict(self.headers), received))
                if status:
                    data = body if isinstance(body, bytes) else json.dumps(body).encode()
                    self.send_response_only(status)
                    self.send_header("Content-Length", str(len(data)))
                    self.send_header("Location", "/elsewhere")
                    self.send_header("Platbook-Revision", str(len(requests)))
                    self.send_header("Platbook-Zip", "98103")
                    self.end_headers()
                    self.wfile.write(data)

            do_GET = do_PUT = do_POST = do_DELETE = respond

        server = self.enterContext(ThreadingHTTPServer(("127.0.0.1", 0), Handler))
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        self.addCleanup(server.shutdown)
        self.url = f"http://127.0.0.1:{server.server_port}"
        defaults: dict[str, Any] = {"deadline": 30, "search": self.url, "comps": self.url}
        return self.enterContext(platbook.Client(self.url, **{**defaults, **settings}))

    def sent(self, header: str) -> list[str]:
        return [request.headers[header] for request in self.requests]


class Writes(Scripted):
    def test_a_retry_repeats_the_time_and_the_write_id(self) -> None:
        client = self.serve(LOST, (504, {"code": "outcome_unknown"}), APPLIED)
        self.assertEqual(client.put("..", {}, only_if=7).revision, 2**64 - 1)
        client.put("a/b", {}, only_if=7)
        for header in ("Platbook-Sent", "Platbook-Write-Id"):
            first, second, third, other = self.sent(header)
            self.assertTrue(first == second == third != other, header)
        paths = [request.path for request in self.requests[2:]]
        self.assertEqual(paths, ["/v1/listings/%2E%2E", "/v1/listings/a%2Fb"])

    def test_only_a_definite_rejection_is_reported_as_not_done(self) -> None:
        conflict = (412, {"code": "precondition_failed", "revision": "8"})
        cases: list[tuple[list[tuple[int, Any]], type[Exception]]] = [
            ([conflict], platbook.PreconditionFailed),
            ([(503, {"code": "not_ready"}), conflict], platbook.PreconditionFailed),
            ([(507, {"code": "disk_full"})], platbook.Refused),
            ([(403, b"<html>")], platbook.AccessDenied),
            ([(307, b""), APPLIED], platbook.Refused),
            ([LOST, conflict], platbook.UnknownOutcome),
            ([(503, b"no upstream"), conflict], platbook.UnknownOutcome),
            ([(408, {"code": "request_timeout"}), conflict], platbook.UnknownOutcome),
            ([(500, {"code": "internal"}), conflict], platbook.UnknownOutcome),
            ([(200, b"<html>")], platbook.UnknownOutcome),
        ]
        for responses, expected in cases:
            with self.subTest(responses), self.assertRaises(platbook.PlatbookError) as caught:
                self.serve(*responses).delete("a", only_if=7)
            self.assertIs(type(caught.exception), expected, responses)

    def test_a_page_from_another_server_does_not_confirm_a_deletion(self) -> None:
        group = self.serve((200, b"<html>Welcome</html>"), (204, b"")).group("g")
        with self.assertRaises(platbook.UnknownOutcome):
            group.delete()
        group.delete()

    def test_an_unknown_write_stays_unknown_until_it_succeeds(self) -> None:
        refused = (507, {"code": "disk_full"})
        client = self.serve(LOST, refused, refused, APPLIED)
        write = platbook.Write.create("a", {})
        for _ in range(2):
            with self.assertRaises(platbook.UnknownOutcome) as caught:
                client.send(write)
            assert caught.exception.write is not None
            write = caught.exception.write
        self.assertEqual(client.send(write).outcome, "applied")
        self.assertEqual(len(set(self.sent("Platbook-Sent"))), 1)

    def test_an_unreachable_router_is_skipped_and_leaves_no_doubt(self) -> None:
        self.serve(APPLIED)
        closed = self.enterContext(socket.socket())
        closed.bind(("127.0.0.1", 0))
        url = f"http://127.0.0.1:{closed.getsockname()[1]}"
        with platbook.Client([url, self.url]) as client:
            self.assertEqual(client.delete("a").outcome, "applied")
        with platbook.Client(url, deadline=0.1) as client, self.assertRaises(platbook.Unavailable):
            client.delete("a")

    def test_a_bulk_write_resends_only_unfinished_messages(self) -> None:
        rejected = [{"line": 3, "code": "no_id"}, {"line": 4, "code": "shard_unavailable"}]
        client = self.serve(
            (200, {"applied": 1, "busy": [2], "rejected": rejected}), (507, {"code": "disk_full"})
        )
        listings = [{"n": number} for number in (0, 1, 2, 3, float("nan"))]
        with self.assertRaises(platbook.BulkError) as caught:
            client.write_many(listings)
        report = caught.exception.report
        errors = {failure.index: type(failure.error).__name__ for failure in report.failures}
        expected = {1: "UnknownOutcome", 2: "Refused", 3: "Refused", 4: "InvalidArgument"}
        self.assertEqual(errors, expected)
        self.assertEqual((report.outcomes["applied"], report.failed, report.unknown), (1, 3, 1))
        resent = [json.loads(line)["listing"] for line in self.requests[1].body.splitlines()]
        self.assertEqual(resent, [{"n": 1}, {"n": 3}])
        times = {str(failure.message.sent) for failure in report.failures}
        self.assertEqual(times, set(self.sent("Platbook-Sent")))

    def test_a_bulk_response_must_account_for_every_message(self) -> None:
        with self.assertRaises(platbook.BulkError) as caught:
            self.serve((200, {})).write_many({"n": number} for number in range(1_500))
        report = caught.exception.report
        self.assertEqual((report.unknown, report.stopped_at), (1_000, 1_000))


class Streams(Scripted):
    def test_changes_after_the_last_token_are_delivered_once(self) -> None:
        client = self.serve(
            stream(("heartbeat", token(0)), change(1), ("resolved", token(1)), change(2)),
            stream(("heartbeat", token(1)), change(3), ("heartbeat", token(3))),
            stream(("heartbeat", token(1)), change(2), change(3), ("end", token(3))),
        )
        changes = [one for batch in client.changes(token(0)) for one in batch.changes]
        self.assertEqual([one.seq for one in changes], [1, 2, 3])
        self.assertEqual(changes[0].listing, {"Text": "a\u2028b"})
        starts = [json.loads(request.body)["from"] for request in self.requests]
        self.assertEqual(starts, [token(0), token(1), token(1)])

    def test_a_persistent_gap_is_an_error(self) -> None:
        client = self.serve(stream(("heartbeat", token(0)), ("heartbeat", token(2))))
        with self.assertRaisesRegex(platbook.BadResponse, "gap"):
            list(client.changes(token(0)))

    def test_an_expired_position_starts_a_snapshot(self) -> None:
        client = self.serve(
            (410, {"code": "token_too_old", "resync": "again"}),
            stream(("resync-begin", token(5)), ("end", token(5))),
        )
        self.assertEqual([batch.reset for batch in client.changes(token(0))], [True])
        self.assertEqual(json.loads(self.requests[1].body)["from"], "again")

    def test_a_new_cluster_is_followed_only_after_its_restore(self) -> None:
        client = self.serve(
            (400, {"code": "token_cluster"}),
            (200, {"state": "empty"}),
            (200, {"state": "serving"}),
            stream(("end", token(0, incarnation=2))),
        )
        self.assertEqual([batch.reset for batch in client.changes(token(0))], [True])
        self.assertEqual(json.loads(self.requests[3].body)["from"], "beginning")

    def test_a_consumer_can_give_up(self) -> None:
        client = self.serve((503, {"code": "not_ready"}), deadline=0.05)
        with self.assertRaises(platbook.Unavailable):
            list(client.changes(give_up_after=0.1))

    def test_a_truncated_zip_is_read_again(self) -> None:
        client = self.serve((200, b'{"n":1}\n{"n"'), (200, b'{"n":1}\n{"n":2}\n'))
        self.assertEqual(client.zip("98103"), [{"n": 1}, {"n": 2}])

    def test_corrupt_streams_raise_only_the_clients_errors(self) -> None:
        _, intact = stream(("heartbeat", token(0)), change(1), ("end", token(1)))
        for seed in range(2_000):
            generator = random.Random(seed)
            data = bytearray(intact)
            data[generator.randrange(len(data))] = generator.choice(b'"{}[],:\n0A_\xff')
            try:
                list(_events.deliveries(_transport.split_lines(iter([bytes(data)]))))
            except (platbook.BadResponse, platbook.BrokenStream):
                continue
            except Exception as error:
                self.fail(f"seed {seed}: {error!r}")
        self.assertEqual(_token.decode(token(5) + ".~eras.seal").followed, {1: 5})


class Groups(Scripted):
    def test_a_member_presents_its_tokens_without_moving_the_group(self) -> None:
        cluster = (200, {"cluster": "07" * 16, "incarnation": 1})
        done: tuple[int, Any] = (200, {})
        # Routers that issue tokens without eras do not know `seen`.
        for suffix, expected in [(".~eras.seal", [token(1) + ".~eras.seal"]), (".seal", None)]:
            first, second = token(0) + suffix, token(1) + suffix
            broken = stream(("heartbeat", first), change(1), ("resolved", second))
            ended = stream(("end", second))
            client = self.serve(cluster, done, broken, done, done, cluster, ended, done)
            self.assertEqual(len(list(client.group("g").consume("a", live=False))), 1)
            joins = [json.loads(one.body) for one in self.requests if one.path.endswith("/changes")]
            self.assertEqual([join.get("seen") for join in joins], [None, expected])
            self.assertNotIn("from", joins[1])


class Frames(unittest.TestCase):
    def test_numbers_keep_every_digit(self) -> None:
        listings: list[platbook.Listing] = [
            {"Pin": 2**63 + 1, "Latitude": 47.123456789012345, "Beds": 3, "Media": [{"a": None}]},
            {"Pin": 2**53 + 1, "Tax": 2**70, "Area": 1e-12, "Media": [], "Pool": True},
            {"PostalCode": "02134"},
        ]
        rows = platbook.from_frame(platbook.to_frame(listings))
        self.assertEqual([json.loads(_json.encode(row)) for row in rows], listings)

    def test_a_search_becomes_a_frame_of_its_ids_and_listings(self) -> None:
        page = platbook.SearchPage(1, [platbook.Hit("a", {"Beds": 3}, [])], None, 0, {})
        for found in (page, page.hits):
            rows = platbook.to_frame(found).to_dict("records")
            self.assertEqual(rows, [{"ListingKey": "a", "Beds": 3}])
        self.assertEqual(list(platbook.to_frame(page, id_field="Ref")["Ref"]), ["a"])
        self.assertEqual(list(platbook.to_frame([])["ListingKey"]), [])

    def test_the_values_of_pandas_and_numpy_are_encoded(self) -> None:
        frame = pandas.DataFrame(
            {"Sold": pandas.to_datetime(["2024-01-05", ""]), "Beds": pandas.array([None, 3])}
        )
        rows = [_json.encode(row) for row in platbook.from_frame(frame)]
        self.assertEqual(rows, [b'{"Sold":"2024-01-05T00:00:00"}', b'{"Beds":3}'])
        values = {"a": numpy.int64(2**62), "b": numpy.array([True]), "c": pandas.NaT}
        self.assertEqual(json.loads(_json.encode(values)), {"a": 2**62, "b": [True], "c": None})
        with self.assertRaises(platbook.InvalidArgument):
            _json.encode({"a": numpy.timedelta64(5, "ns")})
        with self.assertRaisesRegex(platbook.InvalidArgument, "named 'Beds'"):
            list(platbook.from_frame(frame[["Beds", "Beds"]]))


class Settings(Scripted):
    def test_arguments_override_the_environment_which_overrides_the_file(self) -> None:
        path = Path(self.enterContext(tempfile.TemporaryDirectory())) / "platbook.toml"
        path.write_text(
            'routers = ["http://a:1", "http://b:1/"]\nbearer_file = "service"\ndeadline_ms = 1\n'
            'comps = "http://c:1"\n[search]\ntls = "search"\n[client]\ntls = "admin"\n'
        )
        variables = {"PLATBOOK_DEADLINE_MS": "2000", "PLATBOOK_COMPS": "http://d:1"}
        with mock.patch.dict(os.environ, {**variables, "PLATBOOK_CONFIG": str(path)}, clear=True):
            found = _settings.resolve({"comps": "http://e:1"}, None, None)
        self.assertEqual(found.router, ("http://a:1", "http://b:1"))
        self.assertEqual((found.tls, found.bearer_file), (Path("admin"), None))
        self.assertEqual((found.deadline_s, found.comps), (2, ("http://e:1",)))

    def test_unsafe_settings_are_refused_without_revealing_the_secret(self) -> None:
        cases: list[dict[str, Any]] = [
            {"router": "http://router.example:8080", "bearer_token": "secret"},
            {"router": "https://user:secret@router.example"},
            {"bearer_token": "secret\nX: 1"},
            {"router": "127.0.0.1:8080"},
            {"deadline": 0},
        ]
        for settings in cases:
            with self.assertRaises(platbook.InvalidArgument) as caught:
                platbook.Client(**settings)
            self.assertNotIn("secret", str(caught.exception))

    def test_a_renewed_token_is_used(self) -> None:
        path = Path(self.enterContext(tempfile.TemporaryDirectory())) / "token"
        path.write_text("old\n")
        client = self.serve(APPLIED, bearer_file=path)
        for text in ("old\n", "", "new\n"):
            path.write_text(text)
            client.delete("a")
        self.assertEqual(self.sent("Authorization"), ["Bearer old", "Bearer old", "Bearer new"])
