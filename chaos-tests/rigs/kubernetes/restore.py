"""Backs up a cluster, destroys it, and restores it with the chart's Job, one of whose parts is killed."""

import json

from rigs.launcher import until

from . import network, outside
from .api import helm, kubectl
from .canaries import Tasks
from .certificates import Issuer
from .control import Plane
from .machines import Machine
from .pod import ready
from .release import NAMESPACE

VALUES = ["nodes.replicas=1", "routers.replicas=1", "console.enabled=false", "backup.group=backup",
          "backup.envFrom[0].secretRef.name=s3"]
OLD, NEW = "s3://platbook/old", "s3://platbook/new"
JOB = [f"restore.from={OLD}", "restore.parts=3", "restore.exchange=s3://platbook/exchange", "restore.storageClass=scratch"]


def destroy() -> None:
    """Uninstalls the release and deletes its claims. Their volumes are never bound again."""
    helm("uninstall", "--namespace", NAMESPACE)
    kubectl("delete", "pods", "--all", "--namespace", NAMESPACE, "--now")
    kubectl("delete", "persistentvolumeclaims", "--all", "--namespace", NAMESPACE)


def interrupt_job(machines: list[Machine]) -> None:
    # With one volume, only one part can start, so the restore cannot finish before the kill.
    network.offer_volumes(machines[:1], 1, "scratch")
    until("the first part waits", lambda: any("waiting for --part" in pod.log() for pod in ready("restore")), 120)
    until("no router is ready", lambda: not ready("router"), 60)
    [first] = ready("restore")
    first.kill()
    until("the part has failed", lambda: not ready("restore"), 60)
    network.offer_volumes(machines[1:], 3, "scratch")
    kubectl("wait", "--for=condition=Complete", "job/platbook-restore-1", "--namespace", NAMESPACE, "--timeout=5m")


def check(plane: Plane, machines: list[Machine]) -> None:
    relay, issuer = outside.start(plane), Issuer(plane.work)
    issuer.deploy("install", *VALUES, f"backup.to={OLD}")
    before = Tasks(issuer, relay)
    for number in range(10):
        before.store(number)
    before.group("backup")(0)
    destroy()

    values = [*VALUES, f"backup.to={NEW}"]
    issuer.deploy("install", *values, *JOB, wait=False)
    interrupt_job(machines)
    issuer.deploy("upgrade", *values)
    [search] = ready("search")
    restored = {json.loads(line)["ListingKey"] for line in search.execute("export").splitlines()}
    if restored != before.written:
        raise SystemExit(f"restored {len(restored)} of {len(before.written)} listings")
    search.execute("search", "verify", "--data", "/data/search")
    Tasks(issuer, relay).group("backup")(0)
    print(f"restored all {len(restored)} listings in three parts; search and the new backup are current", flush=True)
