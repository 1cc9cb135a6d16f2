"""Tests the decoding of stored listings."""

import random
import struct
import unittest

import zstandard

import platbook
from platbook import _records

DICTIONARY = b'{"ListingKey":"","City":"Seattle"}' * 8
LISTINGS = [b'{"ListingKey":"1","City":"Seattle"}', b'{"ListingKey":"2"}']


def record(content: bytes) -> bytes:
    return struct.pack("<I", len(content)) + content


def row(listing: bytes, dictionary: int) -> bytes:
    known = zstandard.ZstdCompressionDict(DICTIONARY) if dictionary else None
    frame = zstandard.ZstdCompressor(1, known, write_checksum=True, write_content_size=False)
    fields = b"\x0598103\x011\x00\x00\x00\x02\x00ab"
    head = struct.pack("<BII", 1, dictionary, len(listing))
    return record(b"\x02\x01\x03" + bytes(37) + fields + head + frame.compress(listing))


RESPONSE = b"".join(
    [
        record(b"\x00\x01"),
        record(b"\x03\x07\x00\x00\x00" + DICTIONARY),
        row(LISTINGS[0], 7),
        record(b"\x63a later kind of record"),
        row(LISTINGS[1], 0),
    ]
)


class Records(unittest.TestCase):
    def test_listings_do_not_depend_on_chunk_boundaries(self) -> None:
        for size in (1, 7, len(RESPONSE)):
            chunks = (RESPONSE[at : at + size] for at in range(0, len(RESPONSE), size))
            self.assertEqual(list(_records.listings(chunks)), LISTINGS)

    def test_a_truncated_record_breaks_the_stream(self) -> None:
        with self.assertRaises(platbook.BrokenStream):
            list(_records.listings(iter([RESPONSE[:-1]])))

    def test_damage_raises_only_the_clients_errors_and_changes_no_listing(self) -> None:
        generator, refused = random.Random(1), 0
        for _ in range(3_000):
            data = bytearray(RESPONSE)
            data[generator.randrange(len(data))] = generator.randrange(256)
            try:
                self.assertLessEqual(set(_records.listings(iter([bytes(data)]))), set(LISTINGS))
            except (platbook.BadResponse, platbook.BrokenStream):
                refused += 1
        self.assertGreater(refused, 0)
