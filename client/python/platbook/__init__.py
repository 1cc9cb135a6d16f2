"""A client for Platbook. Start with `Client`."""

from ._bulk import BulkError, BulkFailure, BulkReport, Delete, Update, Upsert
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
    StaleRow,
    Unavailable,
    UnknownOutcome,
    WouldEraseFields,
)
from ._events import Change
from ._frames import to_frame
from ._group import Group, GroupBatch
from ._json import Listing
from ._mirror import Mirror, MirrorOutOfStep
from ._reads import Versioned
from ._rows import from_frame
from ._services import Estimate, Hit, Opportunity, SearchPage
from ._write import Write, Written

__version__ = "0.6.0"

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
    "Opportunity",
    "PlatbookError",
    "PreconditionFailed",
    "Refused",
    "SearchPage",
    "StaleRow",
    "Unavailable",
    "UnknownOutcome",
    "Update",
    "Upsert",
    "Versioned",
    "WouldEraseFields",
    "Write",
    "Written",
    "from_frame",
    "to_frame",
]
