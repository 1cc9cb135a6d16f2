"""Checks that the API server accepts every resource that the chart can render."""

from rigs.launcher import until

from .api import CHART, apply, helm, items, kubectl, restricted

# cert-manager and the Prometheus Operator are not installed, so their kinds are not validated.
FOREIGN = {
    "cert-manager.io/v1": ["Issuer", "Certificate"],
    "monitoring.coreos.com/v1": ["PodMonitor", "PrometheusRule"],
}
SETS = {
    "defaults": [],
    "secrets": ["tls.source=secret"],
    "autoscaling": ["routers.autoscaling.enabled=true"],
    "one-node": ["nodes.replicas=1", "console.enabled=false", "search.enabled=false"],
    "everything": [
        "nodes.replicas=5", "nodes.drain=always", "routers.autoscaling.enabled=true", "alerts.enabled=true",
        "ingesters.queueUrl=https://sqs.us-west-2.amazonaws.com/1/listings", "kafka.brokers=kafka:9092",
        "warehouse.to=s3://bucket/warehouse", "backup.to=s3://bucket/backup", "access=revoked = []",
        "console.exposed=true", "console.operator=true", "monitoring.scrape=true", "monitoring.alarms=true",
        "monitoring.dashboard=true", "monitoring.labels.release=prometheus", "admin.enabled=true",
        "console.ingress.host=homes.example", "console.proxyAuthenticates=true", "alerts.ingress.host=homes.example"],
}


def define_foreign():
    """Registers minimal CRDs that accept any content."""
    for version, kinds in FOREIGN.items():
        group, number = version.split("/")
        schema = {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
        versions = [{"name": number, "served": True, "storage": True, "schema": {"openAPIV3Schema": schema}}]
        for kind in kinds:
            plural = f"{kind.lower()}s"
            name, names = f"{plural}.{group}", {"kind": kind, "plural": plural}
            spec = {"group": group, "scope": "Namespaced", "names": names, "versions": versions}
            apply({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
                   "metadata": {"name": name}, "spec": spec})
            kubectl("wait", "--for=condition=Established", f"crd/{name}")


def pods_are_made(namespace):
    """Returns whether all pods were created. Exits if pod security admission rejects one."""
    for event in items("events", namespace):
        if event["reason"] == "FailedCreate":
            raise SystemExit(f"{namespace}: {event['message']}")
    wanted = sum(each["spec"]["replicas"] for each in items("statefulsets,deployments", namespace))
    return len(items("pods", namespace)) == wanted


def check():
    for name, values in SETS.items():
        restricted(name)
        helm("install", str(CHART), "--namespace", name, values=values)
        until(f"the pods of '{name}' are created", lambda: pods_are_made(name), 60)
        count = len(items("pods", name))
        hooks = helm("get hooks", "--namespace", name)
        kubectl("create", "--dry-run=server", "--warnings-as-errors", text=hooks)
        # There are no worker machines yet to run the upgrade hook.
        helm("upgrade", str(CHART), "--namespace", name, "--no-hooks", values=[*values, "settings=# changed"])
        print(f"accepted: {name}, {count} pods", flush=True)
        helm("uninstall", "--namespace", name)
        kubectl("delete", "namespace", name, "--wait=false")
