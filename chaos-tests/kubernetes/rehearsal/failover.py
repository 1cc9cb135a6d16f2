"""Runs two replicas of every service under load, and kills the process of each pod in turn.

No service may be interrupted for more than 20 seconds. Afterwards, every acknowledged listing must
exist, every `verify` command must pass, and every email must have arrived.
"""

import copy
import json
import time

import outside
from canaries import Canary, Tasks
from chart import Manifest, render
from pods import Pod
from workloads import Cluster, until

INTERRUPTION_SECONDS_MAX = 20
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
    "comps.enabled=true", "comps.group=comps", "console.exposed=true",
    f"ingesters.queueUrl={outside.QUEUE_URL}", "ingesters.envFrom[0].secretRef.name=sqs",
    "alerts.enabled=true", "alerts.database.secret=database", "alerts.envFrom[0].secretRef.name=smtp",
    "warehouse.to=s3://platbook/warehouse", "warehouse.envFrom[0].secretRef.name=s3",
    "backup.to=s3://platbook/backup", "backup.envFrom[0].secretRef.name=s3", "backup.group=backup",
    f"kafka.brokers={outside.ADDRESS}:{outside.KAFKA_PORT}", "kafka.secret=kafka",
]
# The consumer groups that have a canary, by the start of their names.
GROUPS = ("warehouse", "backup", "kafka")


def start_outside(cluster: Cluster) -> outside.Relay:
    """Starts the external systems and creates the Secrets that refer to them."""
    host = cluster.host
    outside.start_s3(host)
    outside.start_sqs(host, str(host.image / "usr/bin/platbook"))
    outside.start_kafka()
    secrets = {
        "database": {"url": outside.start_postgresql(host)},
        "smtp": {"PLATBOOK_SMTP": f"smtp://{outside.ADDRESS}:{outside.SMTP_PORT}"},
        "s3": outside.AWS | {"AWS_ENDPOINT_URL": f"http://{outside.ADDRESS}:{outside.S3_PORT}"},
        "sqs": outside.AWS | {"PLATBOOK_ENDPOINT_URL": f"http://{outside.ADDRESS}:{outside.SQS_PORT}"},
        "kafka": {"kafka.properties": "client.id=rehearsal\n"},
    }
    for name, keys in secrets.items():
        cluster.authority.mount(host.work / "secrets" / name, {key: text.encode() for key, text in keys.items()})
    return outside.Relay()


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
    starts = pod.starts
    for canary in canaries:
        canary.longest = 0
    pod.kill()
    until(f"{pod.name} restarts", lambda: pod.starts > starts, 60)
    await_recovery(canaries, tasks)
    until(f"{pod.name} is ready", lambda: pod.is_ready, 120)
    # The pod's return may move work again.
    await_recovery(canaries, tasks)
    longest = {canary.name: canary.longest for canary in canaries}
    slowest = max(longest, key=longest.__getitem__)
    print(f"killed {pod.name}: the longest task took {longest[slowest]:.1f} s ({slowest})", flush=True)
    return longest


def verify_copies(cluster: Cluster, documents: list[Manifest]) -> None:
    """Runs every `verify` command."""
    host = cluster.host
    test = next(each for each in documents if each["kind"] == "Pod")
    cluster.run("verify", test)
    print("cluster verify passed", flush=True)
    for pod in host.ready("comps"):
        # Every certificate has the name `platbook`, which addresses one replica here.
        host.aliases["platbook"] = pod.address
        command = copy.deepcopy(test)
        command["spec"]["containers"][0]["args"] = ["comps", "verify", "--comps", "https://platbook:8088"]
        cluster.run(f"verify-{pod.name}", command)
        print(f"comps verify passed for {pod.name}", flush=True)
    commands = [
        *[(pod, ["search", "verify", "--data", "/data/search"]) for pod in host.ready("search")],
        (host.ready("warehouse")[0], ["warehouse", "verify", "--at", "s3://platbook/warehouse"]),
        (host.ready("backup")[0], ["backup", "verify", "--from", "s3://platbook/backup"]),
        (host.ready("kafka")[0], ["kafka", "verify", "--brokers", f"{outside.ADDRESS}:{outside.KAFKA_PORT}"]),
    ]
    for pod, words in commands:
        report = pod.execute(*words).splitlines()[-1]
        print(f"{words[0]} verify passed in {pod.name}: {report}", flush=True)


def verify_results(cluster: Cluster, tasks: Tasks) -> None:
    exported = cluster.host.ready("search")[0].execute("export").splitlines()
    stored = {json.loads(line)["ListingKey"] for line in exported}
    if missing := tasks.written - stored:
        raise SystemExit(f"{len(missing)} acknowledged listings are missing, such as {min(missing)}")
    relay = tasks.relay
    if lost := [to for to, name in tasks.expected.items() if f"/homes/{name}/" not in relay.texts.get(to, "")]:
        raise SystemExit(f"emails are lost or lack their listing: {lost}")
    repeated = relay.received.total() - len(tasks.expected)
    print(f"all {len(tasks.written)} listings are present; all {len(tasks.expected)} emails arrived, "
          f"with {repeated} duplicates", flush=True)


def rehearse(cluster: Cluster) -> None:
    relay = start_outside(cluster)
    documents = render(*VALUES)
    cluster.apply(documents)
    pods = sorted(cluster.host.pods.values(), key=lambda pod: pod.name)
    print(f"installed: {len(pods)} pods are ready", flush=True)
    tasks = Tasks(cluster.host, relay)
    canaries = start_canaries(tasks)
    await_recovery(canaries, tasks)
    starts = {pod.name: pod.starts for pod in pods}
    rounds = [kill(pod, canaries, tasks) for pod in pods]
    for canary in canaries:
        canary.ends = True
    until("the load ends", lambda: not any(canary.thread.is_alive() for canary in canaries), 120)
    longest = {canary.name: max(canary.longest, *(each[canary.name] for each in rounds)) for canary in canaries}
    print("longest tasks:", ", ".join(f"{name} {seconds:.1f} s" for name, seconds in longest.items()), flush=True)
    verify_results(cluster, tasks)
    verify_copies(cluster, documents)
    if crashed := [pod.name for pod in pods if pod.starts != starts[pod.name] + 1]:
        raise SystemExit(f"these pods also exited without being killed: {crashed}")
    if slow := [name for name, seconds in longest.items() if seconds > INTERRUPTION_SECONDS_MAX]:
        raise SystemExit(f"interrupted for more than {INTERRUPTION_SECONDS_MAX} s: {slow}")
