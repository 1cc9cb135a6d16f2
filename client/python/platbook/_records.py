"""Decodes listings that are sent as they are stored. docs/changes.md specifies the format."""

import struct
from collections.abc import Iterator

import zstandard

from ._errors import BadResponse, BrokenStream

MEDIA_TYPE = "application/vnd.platbook.changes"
LISTING_BYTES_MAX = 1 << 20
RECORD_BYTES_MAX = 4 << 20

HEAD = b"\x00\x01"
ROW = 2
DICTIONARY = 3
LENGTH = struct.Struct("<I")
# The kind, the operation, the reason, the filter, the shard and four 64-bit numbers.
ROW_HEAD_BYTES = 40
# The widths of the lengths of the ZIP, the ID, the next ZIP and the two summaries.
FIELD_WIDTHS = (1, 1, 1, 2, 2)
# The format, the dictionary and the size of the listing.
FRAME_HEAD = struct.Struct("<BII")
FRAME_FORMAT = 1


def listings(chunks: Iterator[bytes]) -> Iterator[bytes]:
    """Yields the JSON of each listing in a response."""
    records = _split(chunks)
    if next(records, None) != HEAD:
        raise BadResponse("the response does not begin with version 1 of the binary format")
    decompressors = {0: zstandard.ZstdDecompressor()}
    for record in records:
        try:
            if record[0] == DICTIONARY:
                dictionary = zstandard.ZstdCompressionDict(record[1 + LENGTH.size :])
                (number,) = LENGTH.unpack_from(record, 1)
                decompressors[number] = zstandard.ZstdDecompressor(dictionary)
            elif record[0] == ROW:
                yield _decompress(record, decompressors)
        except (struct.error, zstandard.ZstdError, ValueError) as error:
            raise BadResponse(f"a record of the response is malformed: {error}") from error


def _decompress(row: bytes, decompressors: dict[int, zstandard.ZstdDecompressor]) -> bytes:
    at = ROW_HEAD_BYTES
    for width in FIELD_WIDTHS:
        at += width + int.from_bytes(row[at : at + width], "little")
    kind, dictionary, size = FRAME_HEAD.unpack_from(row, at)
    if kind != FRAME_FORMAT or dictionary not in decompressors or size > LISTING_BYTES_MAX:
        raise ValueError(f"format {kind}, dictionary {dictionary}, {size} bytes")
    # Unlike `decompress`, a reader never allocates a size that the zstd frame declares.
    listing = decompressors[dictionary].stream_reader(row[at + FRAME_HEAD.size :]).read(size + 1)
    if len(listing) != size:
        raise ValueError(f"a listing has {len(listing)} bytes instead of {size}")
    return listing


def _split(chunks: Iterator[bytes]) -> Iterator[bytes]:
    buffer = bytearray()
    for chunk in chunks:
        buffer += chunk
        while len(buffer) >= LENGTH.size:
            (length,) = LENGTH.unpack_from(buffer)
            if not 0 < length <= RECORD_BYTES_MAX:
                raise BadResponse(f"a record of the response has {length} bytes")
            end = LENGTH.size + length
            if len(buffer) < end:
                break
            yield bytes(buffer[LENGTH.size : end])
            del buffer[:end]
    if buffer:
        raise BrokenStream("the last record of the response is truncated")
