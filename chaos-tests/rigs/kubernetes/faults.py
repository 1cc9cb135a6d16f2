"""Fault injection for pods and machines."""

from rigs.launcher import run, until

from .api import items, kubectl
from .pod import running
from .release import NAMESPACE, deploy, machines_of, pods


def await_new(name, was):
    """Waits until the pod is ready with a container other than `was`."""
    def is_new():
        pod = pods("node").get(name)
        return pod and is_ready(pod) and identity(pod) != was
    until(f"{name} is ready again", is_new)


def is_ready(pod):
    conditions = {each["type"]: each["status"] for each in pod["status"].get("conditions", [])}
    return conditions.get("Ready") == "True"


def identity(pod):
    """Returns the container ID, which changes on every restart."""
    return pod["status"]["containerStatuses"][0].get("containerID")


def kill(name):
    """Sends SIGKILL to the pod's process, as the OOM killer would."""
    was = identity(pods("node")[name])
    running()[name].kill()
    await_new(name, was)


def delete(name):
    """Force-deletes a pod and waits for its replacement."""
    was = identity(pods("node")[name])
    run("kubectl", "delete", "pod", name, "--namespace", NAMESPACE, "--grace-period=0", "--force")
    await_new(name, was)


def lose(machines):
    """Kills a storage node's machine and restarts it once Kubernetes detects the failure."""
    busy = machines_of("router")
    name, pod = next((name, pod) for name, pod in pods("node").items() if pod["spec"]["nodeName"] not in busy)
    was = identity(pod)
    machine = next(each for each in machines if each.name == pod["spec"]["nodeName"])
    machine.stop()
    kubectl("wait", "--for=condition=Ready=Unknown", f"node/{machine.name}", "--timeout=2m")
    machine.start()
    await_new(name, was)


def maintain():
    """Drains a machine, then uncordons it."""
    name, pod = next(iter(pods("node").items()))
    was, machine = identity(pod), pod["spec"]["nodeName"]
    run("kubectl", "drain", machine, "--delete-emptydir-data", "--timeout=3m")
    kubectl("uncordon", machine)
    await_new(name, was)


def misconfigure(settings):
    """Rolls out an invalid configuration, waits for the new pods to crash, and rolls back."""
    def crashes():
        found = [pod["status"].get("containerStatuses", [{}])[0] for pod in items("pods", NAMESPACE)]
        return [each["name"] for each in found if each.get("restartCount", 0) > 1 and not each["ready"]]
    deploy("upgrade", "settings=node = wrong", wait=False)
    until("new pods are in a crash loop", lambda: {"node", "router", "search"} <= set(crashes()), 180)
    deploy("upgrade", settings)


def use_missing_image(settings):
    """Rolls out a missing image, waits for the new pods to stall, and rolls back."""
    def waits():
        found = [pod["status"].get("containerStatuses", [{}])[0] for pod in items("pods", NAMESPACE)]
        return {each["name"] for each in found if "waiting" in each.get("state", {})}
    deploy("upgrade", settings, "image.tag=missing", "image.pullPolicy=Never", wait=False)
    until("new pods wait for an image", lambda: {"node", "router", "search"} <= waits(), 180)
    deploy("upgrade", settings)
