"""Starts, awaits and stops the processes of the Python rigs. It needs only the standard library."""

import contextlib
import subprocess
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any


class Process(subprocess.Popen[bytes]):
    """A background process. Its output is appended to `log`, or else joins that of the rig."""

    def __init__(self, name: str, command: Sequence[str | Path], log: Path | None = None, **options: Any) -> None:
        self.name, self.log = name, log
        with log.open("ab") if log else contextlib.nullcontext() as output:
            super().__init__(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output, **options)

    def check(self) -> None:
        """Raises an error with the end of the log if the process has exited."""
        if self.poll() is not None:
            tail = self.log.read_text(errors="replace")[-2000:] if self.log else ""
            raise RuntimeError(f"{self.name} exited with {self.returncode}\n{tail}")

    def await_ready(self, is_ready: Callable[[], object], seconds: float) -> None:
        def holds() -> object:
            self.check()
            return is_ready()

        until(f"{self.name} is ready", holds, seconds)

    def crash(self) -> None:
        self.kill()
        self.wait()

    def stop(self, seconds: float) -> int:
        """Asks the process to shut down, and returns its exit status."""
        self.terminate()
        return self.wait(seconds)


def run(*command: str, **options: Any) -> str:
    """Returns the output of a command, or exits with its errors."""
    done = subprocess.run(command, capture_output=True, text=True, **options)
    if done.returncode != 0:
        raise SystemExit(f"{' '.join(command)} exited with {done.returncode}: {done.stdout[-2000:]}{done.stderr}")
    return done.stdout


def until(what: str, holds: Callable[[], object], seconds: float = 300) -> None:
    """Polls a condition. It may fail with an I/O error while a server is starting."""
    started, failure = time.monotonic(), None
    while (waited := time.monotonic() - started) < seconds:
        try:
            if holds():
                return
        except OSError as error:
            failure = error
        # Some conditions start a command, which competes with the awaited work for the cores.
        time.sleep(min(0.1 + waited / 50, 1))
    raise TimeoutError(f"timed out after {seconds} s waiting until {what}") from failure
