"""Installs and inspects a Helm release by following the manual."""

import http.client
import subprocess

from rigs.launcher import until

from .api import CHART, helm, items, kubectl

NAMESPACE = "listings"
PARTS = "nodes routers ingesters pull search comps alerts kafka warehouse backup restore console sql admin".split()
# Small requests, because all machines may share two CPU cores.
VALUES = [
    "image.repository=docker.io/library/platbook", "image.tag=here", "tls.source=secret", "nodes.stopWait=60",
    "tls.identities=perService", *[f"{part}.storage=1Gi" for part in ("nodes", "search", "comps", "alerts", "restore")],
    *[f"{part}.resources.requests.{request}" for part in PARTS for request in ("cpu=50m", "memory=256Mi")]]


def deploy(verb, *values, wait=True):
    """Installs or upgrades the release and, by default, waits until it is ready."""
    patience = ["--wait", "--timeout", "10m"] if wait else []
    helm(verb, str(CHART), "--namespace", NAMESPACE, *patience, values=[*VALUES, "settings=node.shards = 6", *values])


def pods(component):
    """Returns a component's pods, keyed by name."""
    found = {pod["metadata"]["name"]: pod for pod in items("pods", NAMESPACE)}
    return {name: pod for name, pod in found.items() if name.startswith(f"platbook-{component}-")}


def machines_of(component):
    return [pod["spec"]["nodeName"] for pod in pods(component).values() if "nodeName" in pod["spec"]]


def install(machines):
    """Installs with two zones available and checks that the third node waits for the third zone."""
    for machine in machines[:2]:
        machine.start()
    for machine in machines[:2]:
        machine.await_ready()
    deploy("install", wait=False)
    until("two nodes have a machine", lambda: len(machines_of("node")) >= 2, 60)
    for machine in machines[2:]:
        machine.start()
    kubectl("rollout", "status", "statefulset", "--namespace", NAMESPACE, "--timeout=5m")
    kubectl("rollout", "status", "deployment", "--namespace", NAMESPACE, "--timeout=5m")
    zones = [machine.zone for machine in machines if machine.name in machines_of("node")]
    if sorted(zones) != ["a", "b", "c"]:
        raise SystemExit(f"expected one node per zone, found zones {zones}")
    for pod in items("pods", NAMESPACE):
        if pod["status"]["containerStatuses"][0]["restartCount"] > 0:
            raise SystemExit(f"{pod['metadata']['name']} restarted during installation")


def address(component="router"):
    """Returns the address of a component's Service."""
    name = f"platbook-{component}"
    service = next(each for each in items("services", NAMESPACE) if each["metadata"]["name"] == name)
    return service["spec"]["clusterIP"], service["spec"]["ports"][0]["port"]


def is_rebalanced(load):
    """Whether the fourth and the fifth node have replicas."""
    addresses = [pods("node")[f"platbook-node-{number}"]["status"]["podIP"] for number in (4, 5)]
    return all(load.replicas(address) > 0 for address in addresses)


def verify():
    helm("test", "--namespace", NAMESPACE)


def open_console():
    """Checks that the port-forward command in the chart's notes reaches the console."""
    def answers():
        try:
            connection = http.client.HTTPConnection("localhost", 8083, timeout=10)
            connection.request("GET", "/")
            return connection.getresponse().status == 200
        except (OSError, http.client.HTTPException):
            return False
    words = ["kubectl", "--namespace", NAMESPACE, "port-forward", "deployment/platbook-console", "8083"]
    forward = subprocess.Popen(words, stdout=subprocess.DEVNULL)
    until("the web application responds", answers, 60)
    forward.terminate()
