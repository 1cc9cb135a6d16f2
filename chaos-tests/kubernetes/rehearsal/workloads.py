"""Emulates the Kubernetes controllers that install, upgrade and scale workloads."""

import json
import time
from concurrent.futures import ThreadPoolExecutor

from pods import Pod

ZONES = ["a", "b", "c"]
# A pod that starts more often than this is considered to be in a crash loop.
STARTS_MAX = 6


def until(what, condition, seconds=300):
    """Waits for a condition and returns the elapsed seconds."""
    start = time.monotonic()
    while not condition():
        if time.monotonic() - start > seconds:
            raise TimeoutError(f"timed out after {seconds} s waiting until {what}")
        time.sleep(0.1)
    return time.monotonic() - start


def together(*jobs):
    """Runs jobs concurrently and raises if any of them fails."""
    with ThreadPoolExecutor(len(jobs) or 1) as pool:
        for job in [pool.submit(*job) for job in jobs]:
            job.result()


class Workload:
    def __init__(self, host, document):
        self.host, self.name = host, document["metadata"]["name"]
        self.kind, self.pods, self.count = document["kind"], {}, 0

    def start(self, key):
        is_set = self.kind == "StatefulSet"
        self.count += 0 if is_set else 1
        name = f"{self.name}-{key if is_set else self.count}"
        zone = ZONES[(key - 1) % len(ZONES)] if is_set else None
        self.pods[key] = Pod(self.host, name, self.name, self.template, key if is_set else None, zone)

    def await_ready(self, key):
        pod = self.pods[key]

        def is_ready():
            if pod.starts > STARTS_MAX:
                raise RuntimeError(f"{pod.name} does not start: {pod.log.read_text()[-1000:]}")
            return pod.is_ready
        until(f"{pod.name} is ready", is_ready)

    def apply(self, spec):
        """Reconciles the pods with `spec`, replacing changed pods one at a time."""
        before, self.template = getattr(self, "template", None), spec["template"]
        first = spec.get("ordinals", {}).get("start", 0)
        wanted = range(first, first + spec.get("replicas", 1))
        changed = before is not None and json.dumps(before) != json.dumps(self.template)
        together(*[(self.pods.pop(key).stop,) for key in set(self.pods) - set(wanted)])
        old = sorted(self.pods, reverse=True)
        for key in wanted:
            if key not in self.pods:
                self.start(key)
        if changed:
            for key in old:
                self.replace(key)
        for key in wanted:
            self.await_ready(key)

    def replace(self, key):
        pod = self.pods[key]
        if self.kind == "StatefulSet":
            pod.stop()
            self.start(key)
            self.await_ready(key)
        else:  # A Deployment starts the replacement first.
            self.start(key)
            self.await_ready(key)
            pod.stop()


class Cluster:
    def __init__(self, host, authority):
        self.host, self.authority, self.workloads = host, authority, {}

    def apply(self, documents):
        """Applies all manifests, like `helm upgrade --wait`."""
        documents = [each for each in documents if each]
        hooks = [each for each in documents if "helm.sh/hook" in each["metadata"].get("annotations", {})]
        for document in documents:
            match document["kind"]:
                case "Certificate" if "uris" in document["spec"] and not self.has(document):
                    self.authority.issue(document["spec"])
                case "ConfigMap":
                    directory = self.host.work / "maps" / document["metadata"]["name"]
                    directory.mkdir(parents=True, exist_ok=True)
                    for name, text in document["data"].items():
                        (directory / name).write_text(text)
                case "Service":
                    self.host.services[document["metadata"]["name"]] = document["spec"]
        self.host.publish()
        for hook in hooks:
            if hook["metadata"]["annotations"]["helm.sh/hook"] == "pre-upgrade":
                self.run(hook["metadata"]["name"], hook["spec"]["template"])
        rollouts = []
        for document in documents:
            if document["kind"] in ("StatefulSet", "Deployment"):
                name = document["metadata"]["name"]
                workload = self.workloads.setdefault(name, Workload(self.host, document))
                rollouts.append((workload.apply, document["spec"]))
        together(*rollouts)

    def has(self, certificate):
        return (self.authority.secrets / certificate["spec"]["secretName"]).exists()

    def run(self, name, template):
        """Runs a pod to completion and exits if it fails."""
        pod = Pod(self.host, name, name, template)
        pod.thread.join()
        pod.gone()
        if pod.code != 0:
            raise SystemExit(f"{name} failed: {pod.log.read_text()[-2000:]}")
