"""Upgrades the released chart on a real API server, which enforces immutable fields and lets the
chart inspect the live release. No pod runs, so hooks are skipped."""

import pathlib
import subprocess
import tempfile

from rigs.launcher import until

from .api import CHART, helm, items, kubectl, restricted

RELEASE, NAMESPACE = "2d7497f", "upgrades"
RELEASED = ["alerts.enabled=true", "ingesters.queueUrl=https://sqs.us-west-2.amazonaws.com/1/listings",
            "kafka.brokers=kafka:9092", "warehouse.to=s3://bucket/warehouse", "backup.to=s3://bucket/backup"]
DATABASE = ["alerts.database.secret=database", "alerts.envFrom[0].secretRef.name=smtp"]
REPLICATED = [*[f"{service}.replicas=2" for service in ("warehouse", "backup", "kafka", "search", "alerts")],
              "backup.group=backup", "zoneSpread=required", "serviceAccount.perComponent=true", *DATABASE]


def upgrade(*values: str, flags: tuple[str, ...] = ()) -> None:
    helm("upgrade", str(CHART), "--namespace", NAMESPACE, "--no-hooks", *flags, values=[*RELEASED, *values])


def refuse(reason: str, *values: str) -> None:
    try:
        upgrade(*values)
    except SystemExit as error:
        if reason not in str(error):
            raise
    else:
        raise SystemExit(f"the chart accepted {values}")


def claims() -> set[str]:
    found = items("persistentvolumeclaims", NAMESPACE)
    return {each["metadata"]["uid"] for each in found if "deletionTimestamp" not in each["metadata"]}


def check_identities() -> None:
    """Checks that only an explicit value changes the identity of an installation."""
    def expect(secret: str) -> None:
        [console] = [each for each in items("deployments", NAMESPACE) if each["metadata"]["name"] == "platbook-console"]
        found = console["spec"]["template"]["spec"]["volumes"][0]["secret"]["secretName"]
        if found != secret:
            raise SystemExit(f"the console mounts {found} instead of {secret}")

    expect("platbook-client")
    # cert-manager would have created this Secret, and left it behind.
    kubectl("create", "secret", "generic", "platbook-client", "--namespace", NAMESPACE)
    helm("uninstall", "--namespace", NAMESPACE, "--wait")
    helm("install", str(CHART), "--namespace", NAMESPACE, values=RELEASED)
    expect("platbook-client")
    upgrade("tls.identities=perService", "admin.enabled=true")
    upgrade(flags=("--reset-values",))
    expect("platbook-console-identity")


def check() -> None:
    restricted(NAMESPACE)
    with tempfile.TemporaryDirectory() as directory:
        archive = subprocess.run(["git", "-C", CHART.parents[2], "archive", RELEASE, "ops/helm", "ops/monitoring"],
                                 check=True, stdout=subprocess.PIPE).stdout
        subprocess.run(["tar", "--extract", "--directory", directory], input=archive, check=True)
        helm("install", str(pathlib.Path(directory) / "ops/helm/platbook"), "--namespace", NAMESPACE, values=RELEASED)
    until("the nodes, search and alerts have claims", lambda: len(claims()) == 5, 60)
    before = claims()
    upgrade(flags=("--reuse-values",))
    upgrade(flags=("--reset-values",))
    check_identities()

    refuse("still on the alerts volume", *REPLICATED)
    upgrade(*DATABASE, "alerts.database.migrate=true")
    kubectl("create", "--warnings-as-errors", text=helm("get hooks", "--namespace", NAMESPACE))
    refuse("the migration has not succeeded", *REPLICATED)
    kubectl("delete", "job", "platbook-alerts-migrate", "--namespace", NAMESPACE)
    upgrade(*REPLICATED)
    refuse("would lose its saved searches")
    refuse("already runs on PostgreSQL", *DATABASE, "alerts.database.migrate=true")

    upgrade(*REPLICATED, "search.engine.url=https://engine", "kafka.parts=2")
    upgrade(*REPLICATED, "comps.enabled=true")
    upgrade(*REPLICATED, "comps.enabled=true", "comps.group=comps")
    upgrade(*REPLICATED, "restore.from=s3://bucket/old", "restore.parts=2", "restore.exchange=s3://bucket/exchange")
    upgrade(*DATABASE)
    if not before <= claims():
        raise SystemExit("an upgrade deleted a volume claim")
    print(f"upgraded from {RELEASE}, to two replicas and back; all claims remain", flush=True)
    helm("uninstall", "--namespace", NAMESPACE)
    kubectl("delete", "namespace", NAMESPACE, "--wait=false")
