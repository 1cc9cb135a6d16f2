"""Records how far a scale run has loaded its system, so that `--resume` can continue from there.

Loading takes most of a large run. The record also notes that traffic has begun, which a resumed run
must undo. It is removed before the restore, which may delete the data of services."""

import time
from dataclasses import dataclass, field
from pathlib import Path
from typing import Literal

from pydantic import TypeAdapter

from .results import Results

FILE = "progress.json"
# The saved searches have digests and quiet hours that become due 19 hours after the load at the earliest.
AGE_HOURS_MAX = 15

Step = Literal["store", "searches", "services begun", "services", "replica", "traffic"]


@dataclass
class Progress:
    results: Results
    # The dates of the generated listings are relative to this time.
    began: float = field(default_factory=time.time)
    done: list[Step] = field(default_factory=list)

    def save(self, directory: Path, *steps: Step) -> None:
        self.done += [step for step in steps if step not in self.done]
        draft = directory / f"{FILE}.new"
        draft.write_bytes(TypeAdapter(Progress).dump_json(self))
        draft.replace(directory / FILE)

    def note_traffic(self, directory: Path) -> None:
        """Alerts remembers what it has sent, so the searches of a resumed run must be loaded again."""
        self.done.remove("searches")
        self.save(directory, "traffic")

    def save_components(self, directory: Path) -> None:
        """Adds the peaks of memory to the record, if there is one. The rest of an unfinished step is dropped,
        but a resumed run might never use that much memory again."""
        if (directory / FILE).exists():
            recorded = TypeAdapter(Progress).validate_json((directory / FILE).read_bytes())
            recorded.results.components = self.results.components
            recorded.save(directory)

    @staticmethod
    def discard(directory: Path) -> None:
        (directory / FILE).unlink()

    @staticmethod
    def read(directory: Path) -> "Progress":
        if not (directory / FILE).exists():
            if not (directory / "loaded").exists():
                raise ValueError(f"--resume: {directory} has no data of a run, which is in a directory named "
                                 "platbook-scale-XXXXXXXX")
            raise ValueError(f"--resume: {directory} has no run that stopped before its restore began; "
                             "--reuse keeps the store of any other run")
        progress = TypeAdapter(Progress).validate_json((directory / FILE).read_bytes())
        if time.time() - progress.began > AGE_HOURS_MAX * 3_600:
            raise ValueError(f"--resume: the run began over {AGE_HOURS_MAX} hours ago, so all its digests "
                             "would become due; use --reuse")
        return progress
