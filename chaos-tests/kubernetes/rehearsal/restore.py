"""Backs up a cluster, destroys it, and restores it with the chart's Job, one of whose parts is killed."""

import copy
import json
import shutil

import outside
from canaries import Tasks
from chart import Manifest, render
from pods import Pod
from workloads import Cluster, together, until

VALUES = ["nodes.replicas=1", "routers.replicas=1", "console.enabled=false", "backup.group=backup",
          "backup.envFrom[0].secretRef.name=s3"]
OLD, NEW = "s3://platbook/old", "s3://platbook/new"


def destroy(cluster: Cluster) -> None:
    """Uninstalls the release and deletes its claims."""
    together(*[(pod.stop,) for pod in cluster.host.pods.values()])
    cluster.workloads.clear()
    shutil.rmtree(cluster.host.work / "claims")


def part(job: Manifest, index: int) -> Manifest:
    """Returns the pod of one index of a Job."""
    template = copy.deepcopy(job["template"])
    template["spec"]["containers"][0]["env"].append({"name": "JOB_COMPLETION_INDEX", "value": str(index)})
    return template


def run_job(cluster: Cluster, job: Manifest) -> None:
    first = Pod(cluster.host, "restore-killed", "restore", part(job, 0))
    until("the first part waits", lambda: first.log.exists() and "waiting for --part" in first.log.read_text(), 120)
    until("no router is ready", lambda: not cluster.host.ready("router"), 60)
    first.kill()
    first.gone()
    together(*[(cluster.run, f"restore-{index}", part(job, index)) for index in range(job["completions"])])


def rehearse(cluster: Cluster) -> None:
    host = cluster.host
    outside.start_s3(host)
    keys = outside.AWS | {"AWS_ENDPOINT_URL": f"http://{outside.ADDRESS}:{outside.S3_PORT}"}
    cluster.authority.mount(host.work / "secrets" / "s3", {key: text.encode() for key, text in keys.items()})
    cluster.apply(render(*VALUES, f"backup.to={OLD}"))
    tasks = Tasks(host, outside.Relay())
    for number in range(10):
        tasks.store(number)
    tasks.group("backup")(0)
    destroy(cluster)

    values = [*VALUES, f"backup.to={NEW}"]
    documents = render(*values, f"restore.from={OLD}", "restore.parts=3", "restore.exchange=s3://platbook/exchange")
    cluster.apply(documents)
    run_job(cluster, next(each["spec"] for each in documents if each["kind"] == "Job"))
    cluster.apply(render(*values))
    search = host.ready("search")[0]
    restored = {json.loads(line)["ListingKey"] for line in search.execute("export").splitlines()}
    if restored != tasks.written:
        raise SystemExit(f"restored {len(restored)} of {len(tasks.written)} listings")
    search.execute("search", "verify", "--data", "/data/search")
    tasks.group("backup")(0)
    print(f"restored all {len(restored)} listings in three parts; search and the new backup are current", flush=True)
