"""Runs the Python tests of earlier releases, unchanged, against the current programs and client."""

import argparse
import os
import re
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor, as_completed
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from .cases import WORK, Case, Cases, scripts_run
from .exceptions import FILE, Exceptions, Verdict, judge
from .release import FIRST, ROOT, Release, is_covered, scripts

# Every other setting of the caller would change what the programs do.
KEPT_VARIABLES = ("PLATBOOK_CACHE", "PLATBOOK_BROWSER_TOOLS")
LINES_SHOWN_MAX = 40


@dataclass(frozen=True)
class Result:
    name: str
    verdict: Verdict
    seconds: float
    log: Path


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m rigs.released", description=__doc__)
    add = parser.add_argument
    add("releases", nargs="+", metavar="COMMIT", help=f"releases; any before {FIRST} has no tests")
    add("--programs", type=Path, required=True, metavar="DIR", help="the programs to test")
    add("--only", action="append", metavar="TEXT", help="run the tests whose names contain a TEXT")
    add("--list", action="store_true", help="check the exceptions, and print the tests' names")
    add("--jobs", type=int, default=len(os.sched_getaffinity(0)) + 1, help="concurrent tests")
    add("--timeout", type=float, default=1_200, metavar="SECONDS", help="the limit of one test")
    add("--logs", type=Path, default=ROOT / "target/released", metavar="DIR", help="for the output")
    return parser.parse_args()


def environment(programs: Path) -> dict[str, str]:
    inherited = {
        name: value
        for name, value in os.environ.items()
        if name in KEPT_VARIABLES or not name.startswith(("PLATBOOK_", "AWS_"))
    }
    return inherited | {
        "PLATBOOK_BIN": str(programs / "platbook"),
        "PLATBOOK_PYTHON": sys.executable,
        "PYTHONDONTWRITEBYTECODE": "1",
        "AWS_ACCESS_KEY_ID": "dummy",
        "AWS_SECRET_ACCESS_KEY": "dummy",
        "AWS_EC2_METADATA_DISABLED": "true",
    }


class Runner:
    def __init__(self, options: argparse.Namespace, exceptions: Exceptions) -> None:
        self.options = options
        self.exceptions = exceptions
        self.stopping = threading.Event()

    def run(self, commit: str, case: Case) -> Result:
        name = f"{commit} {case.name}"
        log = self.options.logs / (re.sub(r"[^\w.]+", "-", name) + ".log")
        started = time.monotonic()
        with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as work, log.open("w") as file:
            process = subprocess.Popen(
                [word.replace(WORK, work) for word in case.command],
                cwd=case.directory or work,
                env=environment(self.options.programs),
                stdin=subprocess.DEVNULL,
                stdout=file,
                stderr=file,
                start_new_session=True,
            )
            ends = started + self.options.timeout
            while (status := process.poll()) is None and time.monotonic() < ends:
                if self.stopping.wait(0.1):
                    break
            # A script that has failed may have left its servers running.
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()
        listed = self.exceptions.failure(commit, case.name)
        verdict = judge(status, log.read_text(errors="replace"), listed)
        return Result(name, verdict, time.monotonic() - started, log)

    def run_all(self, cases: list[tuple[str, Case]]) -> list[Result]:
        self.options.logs.mkdir(parents=True, exist_ok=True)
        results: list[Result] = []
        threads = ThreadPoolExecutor(self.options.jobs)
        try:
            for future in as_completed([threads.submit(self.run, *one) for one in cases]):
                results.append(result := future.result())
                progress = f"[{len(results):3}/{len(cases)}] {result.seconds:6.1f} s"
                print(f"{progress}  {result.verdict.value}: {result.name}", flush=True)
        finally:
            self.stopping.set()
            threads.shutdown(cancel_futures=True)
        return results


def plan(
    options: argparse.Namespace, exceptions: Exceptions, trees: Path
) -> list[tuple[str, Case]]:
    """Returns the selected tests. The exceptions are checked against all tests of each release."""
    mistakes = [*exceptions.unused_patterns({one: scripts(one) for one in exceptions.releases()})]
    mistakes += [f"{one} has no tests" for one in exceptions.releases() if not is_covered(one)]
    selected = []
    for commit in dict.fromkeys(options.releases):
        if not is_covered(commit):
            print(f"{commit} precedes {FIRST}, the first release whose tests are run", flush=True)
            continue
        release = Release(commit, trees / commit)
        release.extract()
        cases = Cases(release, options.programs).all()
        unrun = scripts(commit) - scripts_run(release, cases)
        mistakes += exceptions.mistakes(commit, {case.name for case in cases}, unrun)
        selected += [(commit, case) for case in cases]
    if mistakes:
        raise SystemExit("\n  ".join([f"{FILE} is wrong:", *mistakes]))
    for text in options.only or ():
        if not any(text in f"{commit} {case.name}" for commit, case in selected):
            raise SystemExit(f"no test has {text!r} in its name; see --list")
    texts = options.only or [""]
    return [one for one in selected if any(text in f"{one[0]} {one[1].name}" for text in texts)]


def report(results: list[Result], seconds: float) -> int:
    errors = [result for result in results if result.verdict.is_error]
    for error in errors:
        lines = error.log.read_text(errors="replace").splitlines()[-LINES_SHOWN_MAX:]
        print(f"\n--- {error.verdict.value}: {error.name} ({error.log})", *lines, sep="\n")
    counts = Counter(result.verdict.value for result in results)
    outcomes = "".join(f"; {count} {verdict}" for verdict, count in counts.items())
    print(f"\n{len(results)} tests of earlier releases in {seconds:.0f} s{outcomes}")
    if errors:
        print(f"Restore the earlier behaviour or, if it was wrong, update {FILE}.")
    return 1 if errors else 0


def main() -> int:
    options = arguments()
    options.programs = options.programs.resolve()
    # The tests have sessions of their own, which only an orderly exit ends.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        exceptions = Exceptions.parse((ROOT / FILE).read_text())
    except (TypeError, ValueError) as error:
        raise SystemExit(f"cannot read {FILE}: {error}") from error
    started = time.monotonic()
    with tempfile.TemporaryDirectory(prefix="platbook-released-") as trees:
        cases = plan(options, exceptions, Path(trees))
        if options.list:
            print(*(f"{commit} {case.name}" for commit, case in cases), sep="\n")
            return 0
        if not (options.programs / "platbook").is_file():
            raise SystemExit(f"{options.programs} has no program named platbook")
        results = Runner(options, exceptions).run_all(cases)
    return report(results, time.monotonic() - started)


if __name__ == "__main__":
    sys.exit(main())
