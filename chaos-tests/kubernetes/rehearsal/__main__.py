"""Tests the chart without Kubernetes: installation, upgrade, a zone outage, certificate renewal and
scaling, all under read and write load. No request may fail.

    chaos-tests/kubernetes/rehearse.sh PROGRAMS [--short | --failover | --identities | --restore]

The flags other than `--short` run the scenario in the module of that name instead.

The script passes a root file system built by `ops/image/root.sh`. The other modules emulate the
parts of Kubernetes, cert-manager and the pod network that the chart uses.
"""

import pathlib
import random
import ssl
import subprocess
import sys
import tempfile
import time

import failover
import identities
import restore
from certificates import Authority
from chart import SHARDS, render
from load import Load
from pods import Host, run
from workloads import Cluster, until


def lose_zone(cluster):
    """Kills the nodes of one zone and restarts them with their disks after ten seconds."""
    nodes = cluster.workloads["platbook-node"]
    lost = [key for key, pod in nodes.pods.items() if pod.zone == "b"]
    for key in lost:
        nodes.pods[key].die()
    time.sleep(10)
    for key in lost:
        nodes.start(key)
        nodes.await_ready(key)


def renew(cluster, documents):
    """Reissues the certificates and waits until every process serves a new one."""
    def serials():
        pods = [pod for pod in cluster.host.pods.values() if "ports" in pod.container]
        ports = [(pod.address, pod.container["ports"][0]["containerPort"]) for pod in pods]
        return {address: ssl.get_server_certificate(address) for address in ports}
    before = serials()
    for document in documents:
        if document and document["kind"] == "Certificate" and "uris" in document["spec"]:
            cluster.authority.issue(document["spec"])
    until("new certificates are served", lambda: not set(before.values()) & set(serials().values()))


def is_rebalanced(cluster, load):
    """Whether the fourth and the fifth node have replicas."""
    nodes = cluster.workloads["platbook-node"].pods
    return all(load.replicas(nodes[key].address) > 0 for key in (4, 5))


def verify(cluster, documents):
    test = next(each for each in documents if each and each["kind"] == "Pod")
    cluster.run("verify", test)


def rehearse(cluster: Cluster) -> None:
    host, work = cluster.host, cluster.host.work
    documents = render()
    start = time.monotonic()
    cluster.apply(documents)
    print(f"installed: all pods are ready after {time.monotonic() - start:.1f} s", flush=True)
    routers = lambda: (random.choice(host.ready("router")).address, 8443)
    load = Load(work / "secrets" / "platbook-client", routers)
    load.stage("load", lambda: time.sleep(5))
    other = f"{SHARDS} # changed"
    load.stage("all pods replaced", lambda: cluster.apply(render(other)))
    load.stage("a zone lost for 10 s", lambda: lose_zone(cluster))
    load.stage("certificates renewed", lambda: renew(cluster, documents))
    if "--short" not in sys.argv:
        load.stage("grown to 5 nodes", lambda: cluster.apply(render(other, "nodes.replicas=5")))
        load.stage("rebalanced", lambda: until("new nodes have replicas", lambda: is_rebalanced(cluster, load)))
        load.stage("shrunk to 3", lambda: cluster.apply(render(other, "nodes.drain=always")))
    load.end()
    verify(cluster, documents)
    print("all replicas are identical")


def main():
    image = pathlib.Path(sys.argv[1]).resolve()
    work = pathlib.Path(tempfile.mkdtemp(prefix="platbook-rehearsal-"))
    print(f"logs: {work}/logs", flush=True)
    run("mount", "--make-rprivate", "/")
    run("mount", "-t", "tmpfs", "tmpfs", "/run")
    pathlib.Path("/run/netns").mkdir()
    host = Host(image, work)
    cluster = Cluster(host, Authority(work))
    if "--failover" in sys.argv:
        failover.rehearse(cluster)
    elif "--identities" in sys.argv:
        identities.rehearse(cluster)
    elif "--restore" in sys.argv:
        restore.rehearse(cluster)
    else:
        rehearse(cluster)
    subprocess.run(["rm", "-rf", work])


main()
