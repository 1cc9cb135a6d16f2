"""Runs two replicas of every service under load, and kills the process of each pod in turn.
Finally, PostgreSQL crashes and restarts.

No service may be interrupted for more than 20 seconds. Afterwards, every acknowledged listing must
exist, every `verify` command must pass, and every email must have arrived.
"""

import json
import time

from rigs.launcher import until

from . import outside, release
from .canaries import Canary, Tasks
from .certificates import Issuer
from .control import Plane
from .pod import Pod, ready, running

INTERRUPTION_SECONDS_MAX = 20
POSTGRESQL_DOWN_SECONDS = 3
# Batching delays count towards an interruption, so they are shorter than the defaults. So is the
# time after which SQS redelivers the messages of a killed ingester.
SETTINGS = """
node.shards = 6
ingest = {visibility_seconds = 10, consumers = 2}
warehouse.every = 4
backup.every = 2
alerts = {wait = 1, listing_page = "https://example.com/homes/{id}/"}
"""
REPLICATED = ("routers", "ingesters", "search", "comps", "alerts", "console", "warehouse", "backup", "kafka")
VALUES = [
    *[f"{service}.replicas=2" for service in REPLICATED],
    "settings=" + SETTINGS.replace(",", "\\,"),
    "comps.enabled=true", "comps.group=comps", "console.exposed=true", "admin.enabled=true",
    f"ingesters.queueUrl={outside.QUEUE_URL}", "ingesters.envFrom[0].secretRef.name=sqs",
    "alerts.enabled=true", "alerts.database.secret=database", "alerts.envFrom[0].secretRef.name=smtp",
    "warehouse.to=s3://platbook/warehouse", "warehouse.envFrom[0].secretRef.name=s3",
    "backup.to=s3://platbook/backup", "backup.envFrom[0].secretRef.name=s3", "backup.group=backup",
    f"kafka.brokers={outside.ADDRESS}:{outside.KAFKA_PORT}", "kafka.secret=kafka",
]
# The consumer groups that have a canary, by the start of their names.
GROUPS = ("warehouse", "backup", "kafka")


def start_canaries(tasks: Tasks) -> list[Canary]:
    def groups() -> dict[str, str]:
        names = [group["name"] for group in tasks.call("router", "GET", "/v1/groups")["groups"]]
        return {service: name for name in names for service in GROUPS if name.startswith(service)}
    until("the consumer groups exist", lambda: len(groups()) == len(GROUPS))
    direct = (tasks.store, tasks.ingest, tasks.search, tasks.comps, tasks.console, tasks.alerts)
    return [*[Canary(task.__name__, task) for task in direct],
            *[Canary(service, tasks.group(name)) for service, name in groups().items()]]


def await_recovery(canaries: list[Canary], tasks: Tasks) -> None:
    """Waits until every canary has started and finished a task."""
    start = time.monotonic()
    try:
        until("all services work", lambda: all(canary.confirmed > start for canary in canaries), 120)
    except TimeoutError:
        stuck = [canary.name for canary in canaries if canary.confirmed <= start]
        raise SystemExit(f"no progress for two minutes: {stuck}; last responses: {tasks.last_error}") from None


def kill(pod: Pod, canaries: list[Canary], tasks: Tasks) -> dict[str, float]:
    """Kills a pod's process, and returns the longest task of each canary until it has recovered."""
    for canary in canaries:
        canary.longest = 0
    pod.kill()
    until(f"{pod.name} restarts", lambda: running()[pod.name].restarts > pod.restarts, 120)
    await_recovery(canaries, tasks)
    until(f"{pod.name} is ready", lambda: running()[pod.name].is_ready, 120)
    # The pod's return may move work again.
    await_recovery(canaries, tasks)
    longest = {canary.name: canary.longest for canary in canaries}
    slowest = max(longest, key=longest.__getitem__)
    print(f"killed {pod.name}: the longest task took {longest[slowest]:.1f} s ({slowest})", flush=True)
    return longest


def restart_postgresql(plane: Plane, canaries: list[Canary], tasks: Tasks) -> dict[str, float]:
    """Crashes the database, and returns the longest task of each canary, less the database's own outage."""
    for canary in canaries:
        canary.longest = 0
    start = time.monotonic()
    outside.crash_postgresql(plane, POSTGRESQL_DOWN_SECONDS)
    outage = time.monotonic() - start
    await_recovery(canaries, tasks)
    longest = {canary.name: max(0, canary.longest - outage) for canary in canaries}
    print(f"PostgreSQL was down for {outage:.1f} s: the longest task took {max(longest.values()):.1f} s more",
          flush=True)
    # Otherwise the outage would count towards the tasks that follow it.
    for canary in canaries:
        canary.longest = 0
    return longest


def verify_copies() -> None:
    """Runs every `verify` command."""
    release.verify()
    print("cluster verify passed", flush=True)
    [admin] = ready("admin")
    commands = [
        *[(admin, ["comps", "verify", "--comps", f"https://{pod.name}.{release.NAMESPACE}.svc:8088"])
          for pod in ready("comps")],
        *[(pod, ["search", "verify", "--data", "/data/search"]) for pod in ready("search")],
        (ready("warehouse")[0], ["warehouse", "verify", "--warehouse", "s3://platbook/warehouse"]),
        (ready("backup")[0], ["backup", "verify", "--from", "s3://platbook/backup"]),
        (ready("kafka")[0], ["kafka", "verify", "--brokers", f"{outside.ADDRESS}:{outside.KAFKA_PORT}"]),
    ]
    for pod, words in commands:
        report = pod.execute(*words).splitlines()[-1]
        print(f"{words[0]} verify passed in {pod.name}: {report}", flush=True)


def verify_results(tasks: Tasks) -> None:
    exported = ready("search")[0].execute("export").splitlines()
    stored = {json.loads(line)["ListingKey"] for line in exported}
    if missing := tasks.written - stored:
        raise SystemExit(f"{len(missing)} acknowledged listings are missing, such as {min(missing)}")
    relay = tasks.relay
    if lost := [to for to, name in tasks.expected.items() if f"/homes/{name}/" not in relay.texts.get(to, "")]:
        raise SystemExit(f"emails are lost or lack their listing: {lost}")
    repeated = relay.received.total() - len(tasks.expected)
    print(f"all {len(tasks.written)} listings are present; all {len(tasks.expected)} emails arrived, "
          f"with {repeated} duplicates", flush=True)


def check(plane: Plane) -> None:
    relay, issuer = outside.start(plane), Issuer(plane.work)
    issuer.deploy("install", *VALUES)
    tasks = Tasks(issuer, relay)
    canaries = start_canaries(tasks)
    await_recovery(canaries, tasks)
    pods = [pod for pod in running().values() if pod.component != "admin"]
    print(f"installed: {len(pods)} pods are ready", flush=True)
    rounds = [kill(pod, canaries, tasks) for pod in pods]
    rounds.append(restart_postgresql(plane, canaries, tasks))
    for canary in canaries:
        canary.ends = True
    until("the load ends", lambda: not any(canary.thread.is_alive() for canary in canaries), 120)
    longest = {canary.name: max(canary.longest, *(each[canary.name] for each in rounds)) for canary in canaries}
    print("longest tasks:", ", ".join(f"{name} {seconds:.1f} s" for name, seconds in longest.items()), flush=True)
    verify_results(tasks)
    verify_copies()
    if crashed := [pod.name for pod in pods if running()[pod.name].restarts != pod.restarts + 1]:
        raise SystemExit(f"these pods also exited without being killed: {crashed}")
    if slow := [name for name, seconds in longest.items() if seconds > INTERRUPTION_SECONDS_MAX]:
        raise SystemExit(f"interrupted for more than {INTERRUPTION_SECONDS_MAX} s: {slow}")
