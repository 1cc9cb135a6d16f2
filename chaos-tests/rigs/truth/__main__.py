"""Compares every answer of the product with a simulated market, and exits with 1 if one differs."""

import argparse
import os
import shutil
import signal
import sys
import tempfile
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from .daily import DailyScenario, is_daily
from .listing import ZONE, ZONES
from .report import Report
from .scenario import Scenario
from .site import Programs, Site
from .weekly import WeeklyScenario, is_weekly

# The processes see no other variable, so that no configuration can point them at a real system.
INHERITED = ("PATH", "TMPDIR", "RUST_LOG", "RUST_BACKTRACE", "PLATBOOK_BUG")
AWS = {"AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test", "AWS_REGION": "us-east-1",
       "AWS_EC2_METADATA_DISABLED": "true"}


def run(seed: int, programs: Programs, sites: list[Site]) -> bool:
    """Runs one seed, prints its result, and returns whether it passed."""
    started = time.monotonic()
    site = Site(programs, Path(tempfile.mkdtemp(prefix=f"platbook-truth-{seed}-")))
    weekly = Site(programs, site.directory / "weekly")
    sites += [weekly, site]
    report = Report()
    ZONE.set(list(ZONES)[seed % len(ZONES)])
    scenario = DailyScenario(seed, site, report) if is_daily(seed) else Scenario(seed, site, report)
    errors = []
    try:
        scenario.run()
        if is_weekly(seed):
            site.stop()
            weekly.directory.mkdir()
            WeeklyScenario(scenario.market, weekly, report).run()
    except Exception:  # The differences that were found before the error often explain it.
        errors.append(f"  {report.stage}: {traceback.format_exc()}")
    finally:
        site.stop()
        weekly.stop()
    failures = [difference.describe() for difference in report.differences] + errors
    result = (f"seed {seed}: {'FAILED' if failures else 'ok'}, {len(scenario.market.changes)} changes, "
              f"{len(scenario.received)} messages, {report.rows} rows compared, {time.monotonic() - started:.0f} s")
    if failures:
        (site.directory / "differences.txt").write_text("".join(f"{one.describe(None)}\n" for one in report.differences))
        (site.directory / "messages.txt").write_text("".join(f"{message}\n" for message in scenario.received))
        failures.append(f"  The differences, messages, logs and data are in {site.directory}")
    else:
        shutil.rmtree(site.directory)
    print("\n".join([result, *failures]), flush=True)
    return not failures


def main() -> int:
    parser = argparse.ArgumentParser(prog="truth", description=__doc__)
    parser.add_argument("--platbook", type=Path, required=True, help="this checkout's command, which serves the queue")
    parser.add_argument("--programs", type=Path, metavar="DIR", help="test these programs, such as an earlier release")
    parser.add_argument("--seeds", type=int, default=1, help="the number of seeds")
    parser.add_argument("--start", type=int, default=1, help="the first seed")
    parser.add_argument("--jobs", type=int, default=min(2 * len(os.sched_getaffinity(0)), 10),
                        help="the number of seeds that run at a time")
    options = parser.parse_args()
    if min(options.seeds, options.jobs) < 1:
        parser.error("--seeds and --jobs must be at least 1")
    product = options.programs / "platbook" if options.programs else options.platbook
    programs = Programs(product.absolute(), queue=options.platbook.absolute())
    for name in os.environ.keys() - INHERITED:
        del os.environ[name]
    os.environ.update(AWS)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    sites: list[Site] = []
    pool = ThreadPoolExecutor(options.jobs)
    try:
        seeds = range(options.start, options.start + options.seeds)
        passed = sum(pool.map(lambda seed: run(seed, programs, sites), seeds))
    except KeyboardInterrupt:
        for site in sites:
            site.stop()
            shutil.rmtree(site.directory, ignore_errors=True)
        # An orderly exit would wait until every thread has given up on its processes.
        os._exit(130)
    print(f"truth: {passed} of {options.seeds} seeds passed, in {sum(os.times()[:4]):.0f} CPU seconds")
    return 0 if passed == options.seeds else 1


if __name__ == "__main__":
    sys.exit(main())
