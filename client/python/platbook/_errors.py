"""The exceptions of the client.

A write is done, not done or unknown. Only `UnknownOutcome` means that it may have been applied.
"""

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from ._write import Write

FIELDS_SHOWN_MAX = 5


class PlatbookError(Exception):
    """The base of every exception that the client raises."""


class InvalidArgument(PlatbookError, ValueError):
    """An argument or a setting is invalid. Nothing was sent."""


class WouldEraseFields(InvalidArgument):
    """A write is a projection of the stored listing, or lacks its opt-out. It was not sent."""

    def __init__(self, listing_id: str, fields: list[str]) -> None:
        super().__init__(listing_id, fields)
        self.id = listing_id
        self.fields = fields
        """The stored fields that the write lacks."""

    def __str__(self) -> str:
        remedy = "use update or update_many to merge, or pass replace=True"
        return f"writing {self.id} would erase {field_names(self.fields)}; {remedy}"


class StaleRow(InvalidArgument):
    """A row would undo an opt-out or another writer's change since its read. It was not sent."""

    def __init__(self, listing_id: str, fields: list[str]) -> None:
        super().__init__(listing_id, fields)
        self.id = listing_id
        self.fields = fields
        """The fields that have changed, or none if the listing has been deleted."""

    def __str__(self) -> str:
        names = ", ".join(self.fields[:FIELDS_SHOWN_MAX])
        change = f"changed in {names}" if names else "was deleted"
        return f"{self.id} {change} after the frame was read; read it again"


class StaleUndo(StaleRow):
    """A row differs in `lost` from the listing that this client has deleted."""

    def __init__(self, listing_id: str, lost: list[str]) -> None:
        super().__init__(listing_id, [])
        self.args = (listing_id, lost)
        self.lost = lost

    def __str__(self) -> str:
        loss = f"this row would not restore its last {field_names(self.lost)}"
        remedy = 'correct the row, and use put with only_if="absent"'
        return f"{self.id} was deleted after the frame was read, and {loss}; {remedy}"


class Refused(PlatbookError):
    """The server rejected the request, which had no effect."""

    def __init__(self, status: int, problem: Mapping[str, Any]) -> None:
        super().__init__(status, problem)
        self.status = status
        """The HTTP status, or 0 for one message of a bulk write."""
        self.problem = problem
        """The whole problem document."""
        self.code = str(problem.get("code", ""))
        """A stable code such as `bad_zip`. It is empty if a proxy responded."""
        self.detail = str(problem.get("detail", "the response is not from Platbook"))

    def __str__(self) -> str:
        return f"{self.status or ''} {self.code or 'no_code'}: {self.detail}".lstrip()


class AccessDenied(Refused):
    """The credentials are missing or invalid, or lack a permission."""


class PreconditionFailed(Refused):
    """The condition of a write did not hold."""

    @property
    def revision(self) -> int | None:
        """The current revision of the listing, if it has one."""
        revision = self.problem.get("revision")
        return None if revision is None else int(revision)


class Unavailable(PlatbookError):
    """No attempt succeeded before the deadline. The call had no effect and can be repeated."""


class UnknownOutcome(PlatbookError):
    """A write may have been applied, or may still be."""

    write: "Write | None" = None
    """For a single write, pass this to `Client.send` to repeat it without applying it twice."""


class BadResponse(PlatbookError):
    """A response is not what Platbook sends."""


class BrokenStream(PlatbookError):
    """A response ended early. What it delivered is correct but incomplete."""


def field_names(fields: list[str]) -> str:
    """Lists the first few of `fields` for a message."""
    names = ", ".join(fields[:FIELDS_SHOWN_MAX])
    more = len(fields) - FIELDS_SHOWN_MAX
    return f"{names} and {more} more" if more > 0 else names


def refusal(status: int, problem: Mapping[str, Any]) -> Refused:
    """Returns the most specific exception for an error response."""
    kinds = {401: AccessDenied, 403: AccessDenied, 412: PreconditionFailed}
    return kinds.get(status, Refused)(status, problem)
