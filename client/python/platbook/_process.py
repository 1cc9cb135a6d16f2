"""Tells the process that created an object from a forked copy of it.

A child inherits its parent's sockets, so each could read the response to the other's request.
"""

import os

from ._errors import InvalidArgument


class Process:
    """The process in which this object was created."""

    def __init__(self) -> None:
        self._id = os.getpid()

    def is_current(self) -> bool:
        return self._id == os.getpid()

    def require(self, what: str) -> None:
        if not self.is_current():
            raise InvalidArgument(f"{what} was opened before a fork; open another in this process")
