"""A client for Platbook. Start with `Client`."""

from ._bulk import BulkError, BulkFailure, BulkReport, Delete, Upsert
from ._changes import Batch
from ._client import Client
from ._errors import (
    AccessDenied,
    BadResponse,
    BrokenStream,
    InvalidArgument,
    PlatbookError,
    PreconditionFailed,
    Refused,
    Unavailable,
    UnknownOutcome,
)
from ._events import Change
from ._frames import from_frame, to_frame
from ._group import Group, GroupBatch
from ._json import Listing
from ._mirror import Mirror, MirrorOutOfStep
from ._reads import Versioned
from ._services import Estimate, Hit, SearchPage
from ._write import Write, Written

__version__ = "0.4.0"

__all__ = [
    "AccessDenied",
    "BadResponse",
    "Batch",
    "BrokenStream",
    "BulkError",
    "BulkFailure",
    "BulkReport",
    "Change",
    "Client",
    "Delete",
    "Estimate",
    "Group",
    "GroupBatch",
    "Hit",
    "InvalidArgument",
    "Listing",
    "Mirror",
    "MirrorOutOfStep",
    "PlatbookError",
    "PreconditionFailed",
    "Refused",
    "SearchPage",
    "Unavailable",
    "UnknownOutcome",
    "Upsert",
    "Versioned",
    "Write",
    "Written",
    "from_frame",
    "to_frame",
]
