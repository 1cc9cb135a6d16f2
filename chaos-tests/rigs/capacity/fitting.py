"""Derives unit costs and the inputs of `platbook plan` from a run, and compares two runs."""

import json
import subprocess
import tempfile
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from .results import Check, Phase, Results, Usage, Usages
from .workload import SEARCHES_PER_ZIP

RECORDED = Path(__file__).resolve().parents[3] / "ops/cli/src/plan/costs.json"
FACTOR_MAX = 1.5
# Smaller costs are within the noise of the kernel's accounting, so they count as these.
NOISE = Usage(cpu_us=20, written_bytes=500)
CORES_MIN = 0.01
STORE = ["nodes", "routers"]
ALERTS = ["alerts", "PostgreSQL"]
# The components for which the plan has a cost of batches. A console refreshes a region when a phase ends,
# so `make bench-plan` measures its costs of changes.
BATCHING = ["ingesters", "search", "comps", "alerts", "PostgreSQL", "warehouse", "backup"]
# The number of comps replicas that store and score a change.
HOLDERS = 2
# The rig and the local queue stand in for the provider and the users.
UNPLANNED = ["rig", "queue", "restored"]


def unit_costs(results: Results) -> dict[str, Usages]:
    """Subtracts idle time and the work that earlier phases have priced from each phase."""
    costs: dict[str, Usages] = {}

    def derive(unit: str, name: str, counted: str, components: list[str] | None = None, **known: str) -> None:
        phase = results.phases.get(name)
        if not phase or not (count := getattr(phase.work, counted)):
            return
        others = [(costs["idle second"], phase.seconds)]
        others += [(costs[other], getattr(phase.work, field)) for field, other in known.items() if other in costs]
        costs[unit] = {}
        for component in components or list(phase.usage):
            left = phase.usage[component]
            for cost, times in others:
                left = left.plus(cost.get(component, Usage()), -times)
            costs[unit][component] = left.per(count)

    if not (idle := results.phases.get("idle")):
        return costs
    for unit, count in ("idle second", idle.seconds), ("idle shard second", idle.seconds * results.settings.shards):
        costs[unit] = {name: used.per(count) for name, used in idle.usage.items()}
    derive("change", "changes", "changes")
    derive("short change", "short changes", "changes")
    derive("change in a burst", "burst", "changes")
    # Both phases have both kinds of match, in very different shares, so this converges quickly.
    for _ in range(10):
        derive("match", "matches", "matches", ALERTS, changes="change", first_matches="first match")
        derive("first match", "first matches", "first_matches", ALERTS, changes="change", matches="match")
    derive("email", "emails", "emails", ALERTS + STORE, changes="change", matches="match", first_matches="first match")
    derive("empty digest", "empty digests", "digests", ALERTS)
    derive("digest", "digests", "digests", ALERTS + STORE)
    derive("digest email", "digests", "emails", ALERTS, digests="empty digest")
    derive("sale", "sales", "sales", ["comps"])
    derive("request", "requests", "requests")
    derive("ZIP read", "ZIP reads", "zip_reads", STORE)
    return costs


def plan(platbook: str, costs: dict[str, float], **flags: float) -> Any:
    with tempfile.NamedTemporaryFile("w") as file:
        json.dump(costs, file)
        file.flush()
        words = [f"--{name.replace('_', '-')}={value:f}" for name, value in flags.items()]
        return json.loads(subprocess.check_output([platbook, "plan", "-o", "json", "--costs", file.name, *words]))


def plan_inputs(results: Results, recorded: dict[str, float]) -> dict[str, float]:
    """Returns the inputs that a run measures. `recorded` has those that `make bench-plan` measures."""
    def cpu(unit: str, *components: str) -> float:
        if unit not in results.costs:
            raise ValueError(f"the run has not measured the cost per {unit}")
        return sum(results.costs[unit][name].cpu_us for name in components)

    def written(unit: str, component: str) -> float:
        return results.costs[unit][component].written_bytes

    def email(name: str) -> float:
        """Includes the first match, which only the mix of cuts measures apart, and one listing."""
        return cpu("email", name) + (0 if results.settings.is_production else cpu("first match", name))

    def change(name: str) -> float:
        """At a national rate, batches are as large as in a burst."""
        return cpu("change in a burst", name)

    def batching(*names: str) -> float:
        return max(cpu("change", *names) - cpu("change in a burst", *names), 0)

    settings, parts = results.settings, results.components
    requests = results.phases["requests"].work
    searches = requests.searches / requests.requests
    kb = settings.change_bytes / 1e3
    scoring = recorded["comps_score_us"]
    inputs = {
        "ingest_us_per_kb": change("ingesters") / kb,
        "warehouse_us_per_kb": change("warehouse") / kb,
        "backup_us_per_kb": change("backup") / kb,
        "comps_us_per_change": max(change("comps") - HOLDERS * scoring, 0) / parts["comps"].replicas + scoring,
        "comps_written_bytes_per_change": written("change", "comps") / HOLDERS,
        "comps_disk_bytes_per_listing": parts["comps"].disk_bytes / HOLDERS / settings.listings,
        "console_us_per_request": cpu("request", "console"),
        "read_us": cpu("request", *STORE) * requests.requests / requests.listings_read,
        "store_us_per_batch": batching(*STORE),
        "matches_per_cut": results.matches_per_cut * SEARCHES_PER_ZIP * results.zips / settings.searches,
        "alerts_us_per_change": change("alerts"),
        "alerts_us_per_email": email("alerts"),
        "alerts_us_per_digest": cpu("empty digest", "alerts"),
        "postgresql_us_per_change": change("PostgreSQL"),
        "postgresql_us_per_email": email("PostgreSQL"),
        "postgresql_us_per_digest": cpu("empty digest", "PostgreSQL"),
        "postgresql_written_bytes_per_change": written("change in a burst", "PostgreSQL"),
        "postgresql_written_bytes_per_email": written("email", "PostgreSQL"),
        "postgresql_bytes_per_search": results.phases["load the searches"].database_bytes / settings.searches,
    }
    if load := results.phases.get("load the services"):
        inputs["postgresql_bytes_per_listing"] = load.database_bytes / settings.listings
    if not settings.is_production:
        inputs |= {
            "alerts_us_per_instant_match": cpu("match", "alerts"),
            "postgresql_us_per_match": cpu("match", "PostgreSQL"),
            "postgresql_written_bytes_per_match": written("match", "PostgreSQL"),
        }
    for name in BATCHING:
        # PostgreSQL's batches are those of the alerts replicas.
        replicas = parts["alerts" if name == "PostgreSQL" else name].replicas
        prefix = "ingest" if name == "ingesters" else name.lower()
        inputs[f"{prefix}_batch_cores"] = batching(name) * settings.unit_rate / 1e6 / replicas
    if "OpenSearch" in parts:
        inputs |= {
            "indexer_us": change("indexers"),
            "opensearch_us_per_change": change("OpenSearch"),
            "search_api_us": cpu("request", "search") / searches,
            "opensearch_us_per_query": cpu("request", "OpenSearch") / searches,
        }
    else:
        replicas = parts["search"].replicas
        inputs |= {
            "index_us": change("search") / replicas,
            "embedded_query_us": cpu("request", "search") / searches,
        }
    if "kafka" in parts:
        inputs["kafka_us_per_kb"] = change("kafka") / kb
    return {name: float(f"{cost:.3g}") for name, cost in inputs.items()}


@dataclass
class Prediction:
    predicted_cores: float
    used_cores: float


def predict(platbook: str, fitted: Results, other: Results) -> dict[str, Prediction]:
    """Asks the plan, with the costs of one run, for the busy cores during the peak of another."""
    recorded = json.loads(RECORDED.read_text())
    costs = plan_inputs(fitted, recorded)
    settings, peak = other.settings, other.phases["peak"]
    work, seconds = peak.work, peak.seconds - peak.drain_seconds
    rate = work.changes / seconds
    # These assumptions of the plan are known for a run. It is too short for a second merge,
    # snapshot or fit, or for a digest's listings to matter. Its emails are evenly spread, and its idle
    # time is added below.
    known = {
        "compaction_us": 0, "snapshot_rows_per_change": 0, "idle_cores_per_node": 0,
        "comps_refit_us_per_listing": 0,
        "flagged_share": min(other.delays["peak"]["valued"].count / work.changes, 1),
        "email_peak_factor": 1, "morning_share": 0, "cut_share": (work.events or work.cuts) / work.changes,
        "digest_share": 0.5, "zips_per_search": 0,
        "alerts_us_per_listing_shown": 0, "postgresql_us_per_listing_shown": 0, "store_us_per_listing_shown": 0,
        "listings_per_request": work.listings_read / work.requests,
    }
    # A short morning can have more digests per second than one daily digest for every search gives.
    for name in "alerts_us_per_digest", "postgresql_us_per_digest":
        costs[name] *= work.digests / seconds * 86_400 / (settings.searches * known["digest_share"])
    # A run does not count the listings that it shows, so their cost stays part of its emails.
    for name in ALERTS:
        both = (fitted.costs[unit][name].cpu_us for unit in ("email", "digest email"))
        costs[f"{name.lower()}_us_per_email"] = sum(both) / 2
    # The plan counts a search's first match towards its email, which a quiet search does not send.
    for name, component in ("alerts_us_per_instant_match", "alerts"), ("postgresql_us_per_match", "PostgreSQL"):
        if not settings.is_production:
            costs[name] += fitted.costs["first match"][component].cpu_us * work.first_matches / work.matches
    for name in {"embedded_query_us", "search_api_us", "opensearch_us_per_query"} & costs.keys():
        costs[name] *= work.searches / work.requests
    found = plan(platbook, costs | known, listings=settings.listings, bytes=settings.change_bytes, rate=rate,
                 zips=other.zips, users=settings.searches, requests=work.requests / seconds, zip_reads=0,
                 events=0, emails=work.emails / seconds * 86_400 / settings.searches)
    rows = {row["name"]: row for row in found["components"]}
    cores = {name: row["cores"] for name, row in rows.items()}
    # Without the Kafka bridge, nothing reads each changed listing.
    unread = rate * costs["read_us"] / 1e6 * ("kafka" not in other.components)
    cores["store"] = cores.pop("routers") + found["node_cores"] - unread
    # Each further comps replica also reads every change.
    further = other.components["comps"].replicas - rows["comps"]["replicas"]
    reading = rate * (costs["comps_us_per_change"] - recorded["comps_score_us"]) / 1e6
    cores["comps"] += further * (reading + costs["comps_batch_cores"])
    predictions = {}
    for name, busy in cores.items():
        parts = {"store": STORE, "search API": ["search"]}.get(name, [name])
        if all(part in peak.usage and part in fitted.costs["idle shard second"] for part in parts):
            idle = settings.shards * sum(fitted.costs["idle shard second"][part].cpu_us for part in parts) / 1e6
            predictions[name] = Prediction(busy + idle, used_cores(peak, other.costs["idle second"], parts))
    return predictions


def used_cores(peak: Phase, idle: Usages, parts: list[str]) -> float:
    """Counts the work of catching up, but not the idle time until that was confirmed."""
    used = sum(peak.usage[part].cpu_us - peak.drain_seconds * idle[part].cpu_us for part in parts)
    return max(used, 0) / (peak.seconds - peak.drain_seconds) / 1e6


def floor_note(floor: float, *figures: float) -> str:
    return f" (less than {floor:g} counts as {floor:g})" if min(figures) < floor else ""


def compare(platbook: str, smaller: Results, larger: Results) -> list[Check]:
    for name in "mix", "unit_rate", "change_bytes":
        if getattr(smaller.settings, name) != getattr(larger.settings, name):
            raise ValueError(f"the runs differ in --{name.replace('_', '-')}, so their costs cannot be compared")
    if not all("peak" in run.delays for run in (smaller, larger)):
        raise ValueError("a run ended before its peak")
    checks = []
    for name, after in larger.costs["change"].items():
        if name in UNPLANNED or not (before := smaller.costs["change"].get(name)):
            continue
        for field, label in ("cpu_us", "us of CPU"), ("written_bytes", "bytes written"):
            old, new, floor = (getattr(usage, field) for usage in (before, after, NOISE))
            ratio = max(new, floor) / max(old, floor)
            checks.append(Check(f"growth of {name}: {label} per change", ratio <= FACTOR_MAX,
                                f"{old:,.0f}, then {new:,.0f}: {ratio:.2f}{floor_note(floor, old, new)}"))
    for name, one in predict(platbook, smaller, larger).items():
        ratio = max(one.predicted_cores, CORES_MIN) / max(one.used_cores, CORES_MIN)
        checks.append(Check(f"prediction of {name}: busy cores", 1 / FACTOR_MAX <= ratio <= FACTOR_MAX,
                            f"{one.predicted_cores:.3f} predicted, {one.used_cores:.3f} used: {ratio:.2f}"
                            + floor_note(CORES_MIN, one.predicted_cores, one.used_cores)))
    return checks


def update_costs(path: Path, found: dict[str, float]) -> None:
    costs = json.loads(path.read_text()) | {name: float(f"{cost:.3g}") for name, cost in found.items()}
    path.write_text(json.dumps(costs, indent=2, sort_keys=True) + "\n")
