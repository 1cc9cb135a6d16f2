"""Tests updates, projections, exports and the values of pandas, with scripted responses."""

import datetime
import io
import json
import pickle
import unittest
import warnings
from contextlib import suppress
from typing import Any
from unittest import mock

import numpy
import pandas
import yaml  # type: ignore[import-untyped]
from test_scripted import APPLIED, LOST, Scripted, change, stream, token

import platbook
from platbook import _json, _merge, _rows, _values

FLAG = "InternetEntireListingDisplayYN"
PART = {"ListingKey": "a", "ListPrice": 5}
STORED = {**PART, "PostalCode": "98103", "Beds": 3, FLAG: False, "Pool": None}
CONFLICT = (412, {"code": "precondition_failed", "revision": "8"})
DONE = (200, {"applied": 1})
PUBLIC = {**STORED, FLAG: True}
DELETE = platbook.Delete("a")
ABSENT = (200, [None])


class Updates(Scripted):
    def test_other_fields_keep_their_text(self) -> None:
        body = b' { "a" : 0.12345678901234567890, "f":false,"f":true, "\\u0062":{"c":"}"},"d":1 }'
        expected = b'{"a":0.12345678901234567890,"f":false,"f":true,"b":[2],"e":null}'
        self.assertEqual(_merge.merge(body, {"e": None, "b": [2]}, ["d"]), expected)
        self.assertEqual(_merge.merge(b"{}", {"a": {}}, []), b'{"a":{}}')
        self.assertIsNone(_merge.merge(body, {"d": 1}, ["absent"]))

    def test_a_conflict_merges_into_the_new_version(self) -> None:
        client = self.serve((200, PART), CONFLICT, (200, STORED), APPLIED)
        client.update("a", {"Score": numpy.float32(0.7), FLAG: pandas.NA, "Beds": numpy.nan})
        self.assertEqual(json.loads(self.requests[3].body), {**STORED, "Score": 0.7})
        self.assertEqual([one.headers["If-Match"] for one in self.requests[1::2]], ['"1"', '"3"'])

    def test_a_required_revision_or_a_lost_response_prevents_another_merge(self) -> None:
        cases: list[tuple[Any, list[tuple[int, Any]], type[Exception]]] = [
            (numpy.uint64(9), [], platbook.PreconditionFailed),
            (numpy.uint64(1), [CONFLICT], platbook.PreconditionFailed),
            (None, [LOST, CONFLICT], platbook.UnknownOutcome),
        ]
        for revision, responses, error in cases:
            client = self.serve((200, STORED), *responses)
            self.assertRaises(error, client.update, "a", remove="Beds", only_if=revision)
            self.assertEqual(len(self.requests), 1 + len(responses))

    def test_an_outage_stops_a_bulk_update(self) -> None:
        client = self.serve((503, {"code": "not_ready"}), deadline=0.05)
        with self.assertRaises(platbook.BulkError) as caught:
            client.update_many([PART] * 100)
        report = caught.exception.report
        self.assertEqual((report.failed, report.unknown, report.stopped_at), (1, 0, 1))
        self.assertEqual(report.failures[0].message, platbook.Update("a", {"ListPrice": 5}))


class Projections(Scripted):
    def assert_refused(self, client: platbook.Client, rows: Any) -> platbook.BulkFailure:
        with self.assertRaises(platbook.BulkError) as caught:
            client.write_many(rows)
        [failure] = caught.exception.report.failures
        assert isinstance(failure.error, platbook.WouldEraseFields), failure
        self.assertIn(FLAG, failure.error.fields)
        self.assertFalse(any(request.body for request in self.requests))
        return failure

    def test_a_frame_without_a_stored_opt_out_is_refused_whatever_its_origin(self) -> None:
        client = self.serve((200, [STORED]))
        part = platbook.to_frame([STORED]).drop(columns=FLAG)
        for rows in [
            part,
            part.set_index("ListingKey"),
            part.rename(columns={"ListingKey": "listing_key"}),
            pandas.read_csv(io.StringIO(part.to_csv(index=False))),
            list(platbook.from_frame(part)),
            [part.iloc[0]],
        ]:
            failure = self.assert_refused(client, rows)
            self.assert_refused(client, [failure.message])
        self.assertRaises(platbook.WouldEraseFields, client.put, "a", part.iloc[0])

    def test_a_copy_of_selected_fields_is_refused(self) -> None:
        client = self.serve((200, PART), (200, [STORED]))
        part = client.get("a", fields=PART) or {}
        for row in (part, {**part, "ListPrice": 4, "Beds": 4, "PostalCode": "98103", "Score": 1}):
            self.assert_refused(client, [row])
            self.assertRaises(platbook.WouldEraseFields, client.put, "a", row)
        self.assert_refused(client, platbook.to_frame([part, STORED]).head(1))

    def test_a_summary_is_neither_written_nor_merged(self) -> None:
        summary = {"id": "a", "revision": "1", "price": 5}
        client = self.serve((200, [STORED]), (200, STORED))
        self.assertRaises(platbook.WouldEraseFields, client.put, "a", summary)
        with self.assertRaisesRegex(platbook.BulkError, "computed"):
            client.update_many([summary], id_field="id")

    def test_a_whole_listing_can_lose_a_field(self) -> None:
        client = self.serve((200, PART), *[(200, [STORED]), DONE] * 2, (200, [None]), DONE)
        client.get("a", fields=PART)
        shorter = {name: value for name, value in STORED.items() if name != "Beds"}
        blank = platbook.to_frame([STORED]).assign(Beds=None).drop(columns="Pool")
        cases: list[Any] = [[shorter], blank, platbook.to_frame([PART])]
        for rows in cases:
            self.assertEqual(client.write_many(rows).outcomes["applied"], 1)

    def test_plain_listings_and_explicit_replacements_need_no_read(self) -> None:
        client = self.serve(DONE)
        client.write_many([PART])
        client.write_many(platbook.to_frame([PART]), replace=True)
        self.assertEqual([request.path for request in self.requests], ["/v1/listings"] * 2)
        self.assertEqual([one.headers.get("Prefer") for one in self.requests], [None, "replace"])

    def test_a_check_that_cannot_be_made_is_reported(self) -> None:
        frame = platbook.to_frame([PART])
        with self.assertWarnsRegex(UserWarning, "`read` permission"):
            self.serve((403, {"code": "forbidden"}), DONE).write_many(frame)
        with self.assertWarnsRegex(UserWarning, "id_field"):
            self.serve(DONE).write_many(frame, id_field="Ref")
        with self.assertRaisesRegex(platbook.BulkError, "1 failed, 0 unknown, none sent from 1"):
            self.serve(LOST, deadline=0.05).write_many(frame)
        self.assertFalse(any(request.body for request in self.requests))


class WritingBack(Scripted):
    def read(self, stored: object) -> tuple[platbook.Client, pandas.DataFrame]:
        """Reads a frame of a public listing, which then becomes `stored`."""
        self.cluster = self.enterContext(mock.patch("platbook._reads.cluster", return_value="1"))
        client = self.serve((200, stored), DONE)
        with mock.patch.object(client, "export", return_value={"a": {**STORED, FLAG: True}}):
            return client, client.export_frame()

    def test_a_later_opt_out_or_delete_stays(self) -> None:
        for stored, reason in [(STORED, FLAG), (None, "was deleted")]:
            client, frame = self.read([stored])
            edited = pickle.loads(pickle.dumps(frame[frame.Beds > 1].astype({FLAG: int})))
            self.assertRaisesRegex(platbook.BulkError, reason, client.write_many, edited)
            self.assertEqual(len(self.requests), 1)
        client, frame = self.read([STORED])
        self.assertRaises(platbook.StaleRow, client.put, "a", frame.iloc[0])
        client, frame = self.read(STORED)
        self.assertRaisesRegex(platbook.BulkError, FLAG, client.update_many, frame)

    def test_a_frame_can_be_edited_again_or_copied_to_another_cluster(self) -> None:
        for stored, cluster in [({**STORED, FLAG: True, "ListPrice": 4}, "1"), (None, "2")]:
            client, frame = self.read([stored])
            self.cluster.return_value = cluster
            self.assertEqual(client.write_many(frame.assign(ListPrice=3)).outcomes["applied"], 1)

    def test_records_of_unknown_origin_are_written_with_a_warning(self) -> None:
        for stored, reason in [(STORED, FLAG), (None, "delete")]:
            client, frame = self.read([stored])
            with self.assertWarnsRegex(UserWarning, reason):
                report = client.write_many(pandas.read_csv(io.StringIO(frame.to_csv())))
            self.assertEqual(report.outcomes["applied"], 1)
        client, _ = self.read([STORED])
        self.assertWarnsRegex(UserWarning, "erases PostalCode", client.write_many, [PART])

    def test_an_equal_row_is_not_sent(self) -> None:
        client, frame = self.read([{**STORED, FLAG: True, "Beds": 3.0}])
        self.assertEqual(client.write_many(frame.iloc[:, ::-1]).outcomes, {"unchanged": 1})
        self.assertEqual(len(self.requests), 1)


class DeliberateWrites(Scripted):
    def read(self, *responses: tuple[int, Any], **options: Any) -> tuple[platbook.Client, Any]:
        """Reads a frame of `PUBLIC`, before the server sends `responses`."""
        self.enterContext(mock.patch("platbook._reads.cluster", return_value="1"))
        client = self.serve(*responses)
        listing = {name: PUBLIC[name] for name in options.get("fields", PUBLIC)}
        with mock.patch.object(client, "export", return_value={"a": listing}):
            return client, client.export_frame(**options)

    def assert_written(self, client: platbook.Client, rows: Any, warning: str) -> None:
        with self.assertWarnsRegex(UserWarning, warning):
            self.assertEqual(client.write_many(rows).outcomes, {"applied": 1})

    def test_a_providers_frame_or_a_dropped_column_erases_fields_with_a_warning(self) -> None:
        client = self.serve((200, [PUBLIC]), DONE)
        self.assert_written(client, pandas.DataFrame([PART]), f"PostalCode, Beds, {FLAG}")
        client, frame = self.read((200, [PUBLIC]), DONE)
        self.assert_written(client, frame.drop(columns="Beds"), "erases Beds")

    def test_a_batch_has_one_warning_at_the_callers_line(self) -> None:
        client = self.serve((200, [PUBLIC] * 3), (200, {"applied": 3}))
        with warnings.catch_warnings(record=True) as caught:
            warnings.simplefilter("always", UserWarning)
            client.write_many(pandas.DataFrame({"ListingKey": list("abc")}))
        [warning] = [one for one in caught if one.category is UserWarning]
        self.assertIn("a and 2 more", str(warning.message))
        self.assertEqual(warning.filename, __file__)

    def test_only_a_missing_field_that_restricts_display_is_an_opt_out(self) -> None:
        opt_outs: list[dict[str, Any]] = [
            {FLAG: "N"},
            {FLAG: "unknown"},
            {"InternetAddressDisplayYN": 0},
            {"ACT_IDXOptInYN": "false"},
            {"Owner Opt Out": "Yes"},
            {"DoNotPublish": True},
            {"Block Internet": True},
            {"ShowOnWeb": "Do not display"},
            {"MlgCanView": False},
            {"MlgCanUse": ["VOW"]},
            {"address": {"display": False}},
            {"flags": [{"is_hidden": True}]},
        ]
        others: list[dict[str, Any]] = [
            {FLAG: "Y"},
            {"IDXOptOutYN": False},
            {"MlgCanUse": ["IDX"]},
            {"PoolPrivateYN": True},
            {"WaterfrontYN": False},
            {"DisplayAddress": "1 Ash St"},
            {"PrivateRemarks": "No showings"},
            {"Media": [{"Hidden": True}]},
        ]
        for field in opt_outs + others:
            client = self.serve((200, [PART | field]), APPLIED)
            with self.subTest(field), warnings.catch_warnings(action="ignore"):
                try:
                    client.put("a", pandas.Series(PART))
                except platbook.WouldEraseFields:
                    self.assertIn(field, opt_outs)
                else:
                    self.assertIn(field, others)

    def test_a_selection_concerns_only_the_listings_that_it_returned(self) -> None:
        other = {**PART, "ListingKey": "b"}
        price = {"ListPrice": 5}
        # The response, the read, and whether it has returned the listing `a`.
        reads: list[tuple[Any, Any, bool]] = [
            (b"", lambda client: client.zip(98103, fields=PART), False),
            (stream(other)[1], lambda client: client.zip(98103, fields=PART), False),
            (stream(PART)[1], lambda client: list(client.iter_zip(98103, fields=PART)), True),
            (stream(price)[1], lambda client: client.zip(98199, fields=price), False),
            (stream(price)[1], lambda client: client.zip(98103, fields=price), True),
            (other, lambda client: client.get("b", fields=PART), False),
            ([None, other], lambda client: client.get_many(["a", "b"], fields=PART), False),
            ([price], lambda client: client.get_many(iter("a"), fields=price), True),
            (None, lambda client: client.group("g", zips=[98199], fields=PART), False),
            (None, lambda client: client.group("g", zips=["98103-0001"], fields=PART), True),
            (None, lambda client: client.changes(fields=PART), True),
        ]
        for number, (response, read, is_projection) in enumerate(reads):
            first = [] if response is None else [(200, response)]
            client = self.serve(*first, (200, [PUBLIC]), APPLIED)
            read(client)
            with self.subTest(number):
                if is_projection:
                    self.assertRaises(platbook.WouldEraseFields, client.put, "a", PART)
                else:
                    self.assertWarnsRegex(UserWarning, "erases", client.put, "a", PART)

    def test_a_projected_frame_is_refused_without_an_opt_out(self) -> None:
        client, frame = self.read((200, [PUBLIC]), fields=PART)
        other = platbook.Client(self.url)
        self.addCleanup(other.close)
        from_csv = pandas.read_csv(io.StringIO(frame.to_csv(index=False)))
        for writer, rows in [(client, from_csv), (other, frame.assign(Beds=3))]:
            self.assertRaisesRegex(platbook.BulkError, "would erase", writer.write_many, rows)

    def test_a_frame_undoes_the_clients_own_changes_with_a_warning(self) -> None:
        cut = {**PUBLIC, "ListPrice": 4}
        added = {**PUBLIC, "Score": 1}
        shorter = {name: value for name, value in PUBLIC.items() if name != "Beds"}
        # The responses to a change, the change, and the listing after it.
        changes: list[tuple[list[tuple[int, Any]], Any, Any]] = [
            ([(200, [PUBLIC]), APPLIED], lambda client: client.put("a", cut), cut),
            ([(200, [PUBLIC]), DONE], lambda client: client.write_many([added]), added),
            ([APPLIED], lambda client: client.put("a", shorter, replace=True), shorter),
            ([DONE], lambda client: client.write_many([cut], replace=True), cut),
            ([APPLIED], lambda client: client.send(platbook.Write.create("a", cut)), cut),
            ([(200, PUBLIC), APPLIED], lambda client: client.update("a", {"ListPrice": 4}), cut),
            ([(200, PUBLIC), APPLIED], lambda client: client.update("a", remove="Beds"), shorter),
        ]
        for number, (responses, make_change, stored) in enumerate(changes):
            client, frame = self.read(*responses, (200, [stored]), DONE)
            make_change(client)
            with self.subTest(number):
                self.assert_written(client, frame, "undoes this client's")
        client, frame = self.read((200, PUBLIC), APPLIED, (200, cut), APPLIED)
        client.update("a", {"ListPrice": 4})
        self.assertWarnsRegex(UserWarning, "undoes this client's", client.update_many, frame)

    def test_an_own_write_excuses_neither_an_opt_out_nor_another_writers_change(self) -> None:
        cut = {**PUBLIC, "ListPrice": 4}
        both = {**cut, "Beds": 4}
        found = (200, [PUBLIC])
        rejected = (200, {"rejected": [{"line": 1, "code": "bad_id"}]})
        # As above, with the reason for refusing the frame. Another writer has cut the price.
        changes: list[tuple[list[tuple[int, Any]], Any, Any, str]] = [
            ([(200, cut), APPLIED], lambda one: one.update("a", {"Beds": 4}), both, "in ListPrice"),
            ([(200, [cut]), APPLIED], lambda one: one.put("a", both), both, "in ListPrice"),
            ([(200, PUBLIC), APPLIED], lambda one: one.update("a", {FLAG: False}), STORED, FLAG),
            ([found, CONFLICT], lambda one: one.delete("a", only_if=1), None, "deleted"),
            ([found, rejected], lambda one: one.write_many([DELETE]), None, "deleted"),
        ]
        for responses, make_change, stored, reason in changes:
            client, frame = self.read(*responses, (200, [stored]))
            with suppress(platbook.PreconditionFailed, platbook.BulkError):
                make_change(client)
            self.assertRaisesRegex(platbook.BulkError, reason, client.write_many, frame)

    def test_undoing_a_delete_restores_the_listing_once_and_only_if_it_is_absent(self) -> None:
        for is_bulk in (False, True):
            done = DONE if is_bulk else APPLIED
            client, frame = self.read((200, [PUBLIC]), done, ABSENT, APPLIED, ABSENT)
            if is_bulk:
                client.write_many([DELETE], replace=True)
                self.assert_written(client, frame, "undoes this client's delete; .*absent")
            else:
                client.delete("a")
                self.assertWarnsRegex(UserWarning, "delete", client.put, "a", frame.iloc[0])
            self.assertEqual(self.requests[3].headers["If-None-Match"], "*")
            self.assertRaisesRegex(platbook.BulkError, "was deleted", client.write_many, frame)
        client, frame = self.read((200, [PUBLIC]), APPLIED, ABSENT, CONFLICT, ABSENT, APPLIED)
        client.delete("a")
        with warnings.catch_warnings(action="ignore"):
            self.assertRaisesRegex(platbook.BulkError, "precondition", client.write_many, frame)
        with self.assertWarnsRegex(UserWarning, "may leave it deleted"):
            client.put("a", frame.iloc[0], sent=1)
        self.assertNotIn("If-None-Match", self.requests[-1].headers)

    def test_an_own_delete_excuses_nothing_that_preceded_it(self) -> None:
        # The response to the read before the delete, its outcome, and the reason for the refusal.
        cases: list[tuple[tuple[int, Any], str, str]] = [
            ((200, [STORED]), "applied", FLAG),
            ((200, [{**PUBLIC, "ListPrice": 4}]), "applied", "was deleted.* ListPrice"),
            ((200, [{**PUBLIC, "Score": 1}]), "applied", "was deleted.* Score"),
            (ABSENT, "applied", "was deleted"),
            ((403, {"code": "forbidden"}), "applied", "was deleted"),
            ((200, [PUBLIC]), "stale", "was deleted"),
        ]
        for before, outcome, reason in cases:
            client, frame = self.read(before, (200, {"outcome": outcome}), ABSENT)
            self.assertEqual(client.delete("a").outcome, outcome)
            self.assertRaisesRegex(platbook.InvalidArgument, reason, client.put, "a", frame.iloc[0])
            client, frame = self.read(before, (200, {outcome: 1}), ABSENT)
            client.write_many([DELETE])
            self.assertRaisesRegex(platbook.BulkError, reason, client.write_many, frame)

    def test_undoing_a_delete_may_undo_own_changes_but_no_opt_out(self) -> None:
        for fields in ({"ListPrice": 4}, {FLAG: False}):
            before = (200, [PUBLIC | fields])
            client, frame = self.read((200, PUBLIC), APPLIED, before, APPLIED, ABSENT, APPLIED)
            client.update("a", fields)
            client.delete("a")
            if FLAG in fields:
                self.assertRaisesRegex(platbook.BulkError, FLAG, client.write_many, frame)
            else:
                self.assert_written(client, frame, "undoes this client's delete")
        client = self.serve(stream(STORED), (200, [STORED]), APPLIED, ABSENT)
        frame = client.zip_frame(98103)
        client.delete("a")
        for value in (True, None):
            edited = frame.assign(**{FLAG: value})
            self.assertRaisesRegex(platbook.BulkError, FLAG, client.write_many, edited)

    def test_a_delete_needs_no_read_unless_a_frame_could_undo_it(self) -> None:
        client, frame = self.read(APPLIED, APPLIED, ABSENT, fields=PART)
        client.delete("a")
        client.delete("b")
        self.assertEqual(len(self.requests), 2)
        self.assertRaisesRegex(platbook.BulkError, "was deleted", client.write_many, frame)

    def test_a_summary_is_refused_under_other_names(self) -> None:
        self.enterContext(mock.patch("platbook._reads.cluster", return_value="1"))
        summary = stream({"id": "a", "revision": "1", "price": 5})
        client = self.serve(summary, *[(200, [PUBLIC])] * 4, ABSENT, (200, PUBLIC))
        frame = client.zip_frame(98103, view="summary").rename(columns={"id": "ListingKey"})
        for rows in [
            frame,
            frame.drop(columns="revision").rename(columns={"price": "ListPrice"}),
            frame.to_dict("records"),
            pandas.read_csv(io.StringIO(frame.to_csv(index=False))),
        ]:
            self.assertRaisesRegex(platbook.BulkError, "would erase", client.write_many, rows)
        self.assertRaisesRegex(platbook.BulkError, "was deleted", client.write_many, frame)
        self.assertRaisesRegex(platbook.BulkError, "computed", client.update_many, frame)

    def test_a_missing_value_never_lifts_an_opt_out_silently(self) -> None:
        client = self.serve((200, [STORED]))
        joined = pandas.concat([pandas.DataFrame([PART]), pandas.DataFrame([{FLAG: True}])])
        self.assertRaisesRegex(platbook.BulkError, FLAG, client.write_many, joined.head(1))
        for value in (None, numpy.nan, pandas.NA, ""):
            frame = pandas.DataFrame([{**STORED, FLAG: value}])
            client = self.serve((200, [STORED]), DONE)
            self.assert_written(client, frame, f"lifts the opt-out {FLAG}")

    def test_a_frame_that_was_read_without_its_ids_says_so(self) -> None:
        self.enterContext(mock.patch("platbook._reads.cluster", return_value="1"))
        rejected = (200, {"rejected": [{"line": 1, "code": "no_id"}]})
        client = self.serve(stream({"ListPrice": 5}), rejected)
        frame = client.zip_frame(98103, fields=["ListPrice"])
        cause = "`fields` that do not include ListingKey"
        with self.assertWarnsRegex(UserWarning, cause) as caught:
            self.assertRaisesRegex(platbook.BulkError, "no_id", client.write_many, frame)
        self.assertNotIn("replace", str(caught.warning))
        self.assertRaisesRegex(platbook.BulkError, cause, client.update_many, frame)

    def test_rows_are_plain_dicts_that_are_still_checked(self) -> None:
        client, frame = self.read((200, [STORED]))
        [row] = platbook.from_frame(frame)
        self.assertIs(type(row), dict)
        self.assertEqual(yaml.safe_load(yaml.safe_dump(row)), row)
        row["Score"] = 1
        self.assertRaises(platbook.StaleRow, client.put, row.pop("ListingKey"), row)
        with self.assertRaises(platbook.BulkError) as caught:
            client.write_many(frame)
        self.assertIs(type(caught.exception.report.failures[0].message.listing), dict)

    def test_a_dict_at_the_address_of_a_freed_row_is_not_a_row(self) -> None:
        rows = platbook.from_frame(pandas.DataFrame([PART] * 100))
        copies = [{**row} for row in rows]
        self.assertEqual({type(_rows.record(one)) for one in copies}, {dict})


class Reads(Scripted):
    def test_an_export_has_each_listing_once_despite_moves_and_a_lost_connection(self) -> None:
        moved = {"op": "delete", "moved_to": "98103", "zip": "98104"}
        deleted = {**change(4), "id": "L2", "op": "delete", "revision": "10"}
        client = self.serve(
            stream(change(1), change(2), ("heartbeat", token(2)), change(3)),
            stream({**change(3), **moved, "id": "L1"}, deleted, ("end", token(4))),
            stream(change(5), {**change(6), **moved}, ("end", token(6))),
            (200, PART),
        )
        listing = change(1)["listing"]
        self.assertEqual(client.export(), {"L1": listing, "L5": listing, "L6": PART})

    def test_opportunities_span_pages_without_repeats(self) -> None:
        def page(ids: str) -> tuple[int, Any]:
            found = [{"id": one, "estimate": 9, "asking_price": 5} for one in ids]
            return 200, {"opportunities": found, "cursor": ids}

        client = self.serve(page("ab"), page("bc"), page("d"))
        self.assertEqual([one.id for one in client.opportunities(limit=4)], list("abcd"))
        self.assertEqual(self.requests[2].path, "/v1/opportunities?view=public&cursor=bc&limit=1")


class Values(unittest.TestCase):
    def test_parameters_become_plain_values(self) -> None:
        cases: list[tuple[str, object, object]] = [
            ("zip", pandas.Series([2134.0, 98103.0]), ["02134", "98103"]),
            ("city", pandas.Series(["Kent"], dtype="category").unique(), ["Kent"]),
            ("min_price", numpy.float64(10.5), 11),
            ("max_price", numpy.float64(10.5), 10),
            ("min_baths", numpy.float32(2.5), 2.5),
            ("limit", numpy.array(3), 3),
            ("facets", numpy.True_, True),
            ("bounds", numpy.array([[47.1, -123], [48, -122]], "float32"), "47.1,-123,48,-122"),
            ("min_at", pandas.Timestamp("1970-01-01T01:00:02+01:00"), 2_000),
            ("min_listed", numpy.datetime64("1970-01-02", "ns"), 86_400_000),
            ("max_listed", datetime.date(1970, 1, 2), 86_400_000),
            ("exclude", [], []),
        ]
        for name, value, expected in cases:
            self.assertEqual(repr(_values.parameters({name: value})[name]), repr(expected))

    def test_missing_and_ambiguous_values_are_refused(self) -> None:
        missing = [numpy.nan, numpy.inf, pandas.NA, pandas.NaT, numpy.datetime64("NaT", "ns")]
        others = [numpy.array([]), [None], pandas.DataFrame([PART]), pandas.Timestamp(0)]
        for value in [*missing, *others]:
            self.assertRaises(platbook.InvalidArgument, _values.parameters, {"min_at": value})
        for value in [*missing, *others, 1.5, 2.0**53, True]:
            self.assertRaises(platbook.InvalidArgument, _values.listing_id, value)

    def test_times_and_missing_values_are_encoded_within_arrays(self) -> None:
        times = numpy.array(["2024-01-05", "NaT"], "datetime64[ns]")
        text = _json.encode({"a": times, "b": pandas.array([1, None])})
        self.assertEqual(text, b'{"a":["2024-01-05T00:00:00",null],"b":[1,null]}')
