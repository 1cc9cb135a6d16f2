"""Remembers a client's latest projections and frames, and its own writes since each frame.

Each list is copied before it is searched, because another thread may append to it.
"""

import re
from collections import deque
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field

from ._json import Listing, decode_object, field_list
from ._origins import Origin, checksum

SELECTIONS_MAX = 256
SELECTION_IDS_MAX = 100_000
FRAMES_MAX = 256
FRAME_ROWS_MAX = 500_000


@dataclass
class Selection:
    """The `fields` of some reads, and the listings that these have returned."""

    names: frozenset[str]
    ids: set[str] = field(default_factory=set)
    zips: set[str] = field(default_factory=set)
    """The ZIPs of the listings whose IDs the client has not seen."""
    has_all: bool = False

    def add_ids(self, ids: Iterable[str]) -> None:
        if not self.has_all:
            self.ids.update(ids)
        if len(self.ids) > SELECTION_IDS_MAX:
            self.has_all = True
            self.ids.clear()

    def add_zips(self, zips: Collection[str]) -> None:
        """An empty list stands for all ZIPs, as in a request."""
        self.zips.update(one[:5] for one in zips)
        self.has_all |= not zips

    def includes(self, key: str, stored: Listing) -> bool:
        if self.has_all or key in self.ids:
            return True
        # If the ZIP is under another name, it could be any.
        found = re.match(r"\d{5}", str(stored.get("PostalCode")))
        return found[0] in self.zips if found else bool(self.zips)


@dataclass(eq=False)
class Frame:
    """A frame that was read, and what this client has changed in its listings since."""

    origin: Origin
    written: dict[str, dict[str, int]] = field(default_factory=dict)
    """The checksum of the latest value, by ID and field. A removed field has that of `None`."""
    deleted: dict[str, Listing] = field(default_factory=dict)
    """The listings that this client has deleted, as they were just before."""

    def has_written(self, key: str, name: str, value: object) -> bool:
        return self.written.get(key, {}).get(name) == checksum(name, value)


class History:
    def __init__(self) -> None:
        self.selections: deque[Selection] = deque(maxlen=SELECTIONS_MAX)
        self.frames: deque[Frame] = deque(maxlen=FRAMES_MAX)

    def selection(self, fields: Iterable[str] | None) -> Selection:
        """Returns the entry in which a read with `fields` notes its results."""
        text = field_list(fields)
        if not text:
            # A read of whole listings need not be remembered.
            return Selection(frozenset(), has_all=True)
        names = frozenset(text.split(","))
        found = next((one for one in self.selections.copy() if one.names == names), None)
        if found is None:
            found = Selection(names)
            self.selections.append(found)
        return found

    def note_frame(self, origin: Origin) -> None:
        self.frames.append(Frame(origin))
        while len(kept := self.frames.copy()) > 1:
            if sum(len(one.origin.cells) for one in kept) <= FRAME_ROWS_MAX:
                break
            # Another thread may have removed it.
            with suppress(ValueError):
                self.frames.remove(kept[0])

    def frame(self, origin: Origin) -> Frame:
        """Returns a frame without own writes if this client has not read it, or has forgotten."""
        return next((one for one in self.frames.copy() if one.origin == origin), Frame(origin))

    def frames_with(self, key: str | None) -> list[Frame]:
        return [one for one in self.frames.copy() if key in one.origin.cells]

    def can_restore(self, key: str) -> bool:
        """Returns whether a frame has the whole listing."""
        return any(one.origin.fields is None for one in self.frames_with(key))

    def note_delete(self, key: str, before: Mapping[str, Listing | None]) -> None:
        """Notes a delete. `before` lacks the ID if it is unknown what the delete has removed."""
        for frame in self.frames_with(key):
            if key not in before:
                frame.deleted.pop(key, None)
            elif (removed := before[key]) is not None and frame.origin.fields is None:
                frame.deleted[key] = removed

    def note_put(self, key: str, body: bytes, changed: Collection[str] | None) -> None:
        """Notes a whole listing, whose fields beyond `changed` may be another writer's work."""
        frames = self.frames_with(key)
        after: Listing = {}
        # The store accepts some bodies that Python does not, such as very deep ones.
        with suppress(ValueError, RecursionError):
            after = decode_object(body) if frames else {}
        for frame in frames:
            frame.deleted.pop(key, None)
            names = frame.origin.names.union(after) if changed is None else changed
            read = set(frame.origin.cells[key])
            for name in names:
                if (value := checksum(name, after.get(name))) in read:
                    frame.written.get(key, {}).pop(name, None)
                else:
                    frame.written.setdefault(key, {})[name] = value
