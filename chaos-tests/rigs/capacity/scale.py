"""Runs the whole system at a share of the national size, and fits `platbook plan` to it.

`make scale` runs this script. docs/internals/scale-run.md describes the experiment."""

import argparse
import dataclasses
import fcntl
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import traceback
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
# The generator must leave the cores to the system that it measures.
os.environ["POLARS_MAX_THREADS"] = "1"

from . import accounting, country, fitting, report, settings
from .deployment import isolate_environment
from .experiment import Experiment
from .progress import FILE, Progress
from .results import Check, Results
from .supervision import Abort, Environment, Installation

# What `--reuse` keeps.
REUSED = ("nodes-0", "nodes-1", "nodes-2", "ports.json", "loaded")


def existing_directory(text: str) -> Path:
    if not Path(text).is_dir():
        raise argparse.ArgumentTypeError(f"{text} is not a directory")
    return Path(text)


def parser() -> argparse.ArgumentParser:
    programs = argparse.ArgumentParser(add_help=False)
    programs.add_argument("--programs", required=True, type=Path, metavar="DIR",
                          help="directory with platbook and its services")
    top = argparse.ArgumentParser(description=__doc__)
    commands = top.add_subparsers(required=True)
    run = commands.add_parser("run", parents=[programs], help="run the experiment")
    run.set_defaults(action=run_experiment)
    run.add_argument("--to", required=True, type=Path, metavar="DIR",
                     help="directory for results.json, summary.txt, lag.svg and the logs")
    run.add_argument("--postgres", type=Path, metavar="DIR", help="PostgreSQL's programs (default: installed)")
    run.add_argument("--scratch", type=existing_directory, metavar="DIR",
                     help="where to create the data (default: TMPDIR)")
    run.add_argument("--keep", action="store_true", help="keep the data, so that an interrupted run can be resumed")
    run.add_argument("--load-only", action="store_true", help="stop after the load, and keep the data for --resume")
    kept = run.add_mutually_exclusive_group()
    kept.add_argument("--reuse", type=existing_directory, metavar="DIR",
                      help="use and keep the store that --keep has left here, and replace the services' data")
    kept.add_argument("--resume", type=existing_directory, metavar="DIR",
                      help="continue the run in this directory, which stopped before its restore began, "
                           "and keep its data")
    run.add_argument("--cgroup", type=Path, metavar="DIR",
                     help="an empty, writable cgroup in which to enforce the memory caps")
    run.add_argument("--opensearch", metavar="URL", default=os.environ.get("SEARCH_ENGINE"),
                     help="search with this OpenSearch on the same machine (default: SEARCH_ENGINE)")
    run.add_argument("--kafka", metavar="BROKERS", help="also publish to these brokers, or to `mock`")
    sizes = run.add_argument_group("settings, whose defaults follow from --listings (default: 10M) and --mix")
    for field in dataclasses.fields(settings.Settings):
        if field.name == "mix":
            sizes.add_argument("--mix", choices=settings.MIXES, help=field.metadata["help"])
            continue
        sizes.add_argument(f"--{field.name.replace('_', '-')}", metavar="N", help=field.metadata["help"],
                           type=settings.count if field.type is int else settings.amount)
    compare = commands.add_parser("compare", parents=[programs],
                                  help="check the growth of costs, and the plan's prediction of the larger run")
    compare.set_defaults(action=compare_runs)
    compare.add_argument("smaller", type=Path, help="results.json of the smaller run")
    compare.add_argument("larger", type=Path, help="results.json of the larger run")
    fit = commands.add_parser("fit", parents=[programs], help="print the plan's inputs as a file for its --costs")
    fit.set_defaults(action=fit_plan)
    fit.add_argument("results", type=Path, help="results.json of a run")
    fit.add_argument("--write", action="store_true", help="also make them the defaults, in costs.json")
    return top


def prepare_directory(options: argparse.Namespace, chosen: settings.Settings) -> Path:
    if options.resume:
        check_space(options.resume, chosen.disk_bytes - accounting.disk_bytes(options.resume))
        return options.resume.resolve()
    if not options.reuse:
        parent = options.scratch or Path(tempfile.gettempdir())
        check_space(parent, chosen.disk_bytes)
        directory = Path(tempfile.mkdtemp(prefix="platbook-scale-", dir=parent.resolve()))
        lock(directory)
        return directory
    marker = options.reuse / "loaded"
    if not marker.exists() or marker.read_text() != f"{chosen.listings} {chosen.shards}":
        raise ValueError(f"--reuse: {options.reuse} has no loaded store with these --listings and --shards")
    check_space(options.reuse, chosen.disk_bytes - accounting.disk_bytes(options.reuse))
    for path in options.reuse.iterdir():
        if path.name not in REUSED:
            shutil.rmtree(path) if path.is_dir() else path.unlink()
    return options.reuse.resolve()


def lock(directory: Path) -> None:
    """Keeps other runs out of a data directory until this process ends."""
    try:
        fcntl.flock(os.open(directory, os.O_RDONLY), fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        raise ValueError(f"another run is using {directory}") from None


def check_space(directory: Path, needed: int) -> None:
    if (free := shutil.disk_usage(directory).free) < needed:
        raise ValueError(f"{directory} has {free / 1e9:.0f} GB free, but the run needs about {needed / 1e9:.0f} GB; "
                         "choose another --scratch, or fewer --listings")


def omissions(options: argparse.Namespace, results: Results) -> list[str]:
    notes = [
        (results.settings.is_test, "This size only tests the rig. Its costs mean nothing."),
        (not options.cgroup, "Without --cgroup, the memory caps are only checked against the peaks, "
                             "and the page cache is not limited."),
        (not options.opensearch, "Search uses its embedded index. OpenSearch was left out."),
        (not options.kafka, "The Kafka bridge was left out."),
        (options.kafka == "mock", "The mock Kafka broker drops old messages, so its topic was not verified."),
        (not results.settings.is_production and not results.settings.is_test,
         "Raft's timers are about ten times as slow as by default."),
        (not results.settings.closings and not results.settings.events,
         "No sale closes during the peak."),
        (not results.settings.rounds, "The peak includes a round of the warehouse only by chance."),
        (results.settings.awake < 100, f"{100 - results.settings.awake:g}% of the ordinary instant searches are "
                                       "in their quiet hours: their matches are stored, but not emailed."),
        (options.reuse, "The store was loaded by an earlier run."),
    ]
    return [note for applies, note in notes if applies]


def starting_point(options: argparse.Namespace, platbook: str) -> Progress:
    given = {field.name: value for field in dataclasses.fields(settings.Settings)
             if (value := getattr(options, field.name)) is not None}
    version = "{version}, commit {commit}, build {build}".format_map(
        json.loads(subprocess.check_output([platbook, "version", "-o", "json"])))
    if (options.resume or options.load_only) and (options.opensearch or options.kafka):
        raise ValueError("a run with --opensearch or --kafka cannot be resumed")
    if not options.resume:
        defaults = settings.for_size(given.get("listings", 10**7), options.searches, options.mix or settings.MIXES[0])
        chosen = dataclasses.replace(defaults, **given)
        settings.check(chosen)
        country.check(chosen)
        results = Results(chosen, version, len(os.sched_getaffinity(0)), accounting.machine_memory())
        results.notes = omissions(options, results)
        return Progress(results)
    progress = Progress.read(options.resume)
    results = progress.results
    for name, value in given.items():
        if value != (kept := getattr(results.settings, name)):
            raise ValueError(f"--resume: the run has --{name.replace('_', '-')} {kept}, which cannot change")
    results.notes.append("The run was stopped, and resumed.")
    if version != results.version:
        results.notes.append(f"Until then, it ran Platbook {results.version}.")
        results.version = version
    return progress


def run_experiment(options: argparse.Namespace, platbook: str) -> bool:
    if kept := options.resume or options.reuse:
        lock(kept)
    progress = starting_point(options, platbook)
    results = progress.results
    postgres = options.postgres or Path(subprocess.check_output([ROOT / "ops/setup/postgresql.sh"], text=True).strip())
    cgroups = accounting.Cgroups(options.cgroup) if options.cgroup else None
    (options.to / "logs").mkdir(parents=True, exist_ok=True)
    directory = prepare_directory(options, results.settings)
    print(f"The data and the logs are in {directory}.", flush=True)
    site = Installation(Environment(platbook, postgres, directory, cgroups, options.opensearch, options.kafka), results)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        experiment = Experiment(site, progress)
        experiment.load()
        if options.load_only:
            results.notes.append("With --load-only, no traffic was sent and nothing was verified.")
        else:
            experiment.run()
    except (Exception, KeyboardInterrupt) as error:
        if not isinstance(error, Abort | KeyboardInterrupt):
            traceback.print_exc()
        results.checks.append(Check("the run finishes", False, site.failure or str(error) or "interrupted"))
    finally:
        site.close()
    progress.save_components(directory)
    if cgroups and (left := cgroups.remove()):
        print(f"cannot remove {len(left)} cgroups in {options.cgroup}", file=sys.stderr)
    # A run that is resumed twice repeats its notes.
    results.notes = list(dict.fromkeys(results.notes))
    results.costs = fitting.unit_costs(results)
    results.write(options.to / "results.json")
    (options.to / "summary.txt").write_text(summary := report.summary(results))
    (options.to / "lag.svg").write_text(report.plot(results))
    for log in [*directory.glob("*.log"), *directory.glob("postgres/log")]:
        shutil.copy(log, options.to / "logs" / (log.name if log.suffix else "postgres.log"))
    if not (options.keep or options.reuse or options.resume or options.load_only):
        shutil.rmtree(directory)
    print(f"\n{summary}The results are in {options.to}.")
    if (directory / FILE).exists() and not (options.opensearch or options.kafka):
        print(f"To continue the run, pass --resume {directory}")
    return all(check.passed for check in results.checks)


def read_costs(path: Path) -> Results:
    results = Results.read(path)
    if results.settings.is_test:
        print(f"warning: the costs in {path} mean nothing, because a run with fewer than 200k listings only "
              "tests the rig", file=sys.stderr)
    return results


def compare_runs(options: argparse.Namespace, platbook: str) -> bool:
    checks = fitting.compare(platbook, read_costs(options.smaller), read_costs(options.larger))
    print(report.verdict(checks))
    return all(check.passed for check in checks)


def fit_plan(options: argparse.Namespace, platbook: str) -> bool:
    results = read_costs(options.results)
    if options.write and (results.settings.is_test or "development" in results.version):
        raise ValueError("--write needs a run of optimised programs with at least 200k listings")
    inputs = fitting.plan_inputs(results, json.loads(fitting.RECORDED.read_text()))
    print(json.dumps(inputs, indent=2, sort_keys=True))
    if options.write:
        fitting.update_costs(fitting.RECORDED, inputs)
    return True


def main() -> int:
    options = parser().parse_args()
    isolate_environment()
    try:
        return 0 if options.action(options, str(options.programs.resolve() / "platbook")) else 1
    except (OSError, ValueError, subprocess.CalledProcessError) as error:
        print(f"error: {error}", file=sys.stderr)
        return 2


if __name__ == "__main__":
    sys.exit(main())
