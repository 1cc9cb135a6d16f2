"""Infrastructure shared by the machines: a network bridge, DNS and storage."""

import os

from rigs.launcher import run

from .api import apply
from .control import ADDRESS, SERVICES
from .machines import DOMAIN, proxy

# A typical CoreDNS configuration, including negative caching.
NAMES = """
{domain} {{
    bind {address}
    errors
    kubernetes {domain} {{
        kubeconfig {config} it
        ttl 30
    }}
    cache 30
    loadbalance
}}
. {{
    bind {address}
    template ANY ANY {{
        rcode NXDOMAIN
    }}
}}
"""


def start_switch():
    run("mount", "--make-rprivate", "/")
    run("mount", "-t", "tmpfs", "tmpfs", "/run")
    os.mkdir("/run/netns")
    run("ip", "link", "set", "lo", "up")
    run("ip", "link", "add", "machines", "type", "bridge")
    run("ip", "address", "add", f"{ADDRESS}/24", "dev", "machines")
    run("ip", "link", "set", "machines", "up")
    # Clients need a route to the service range before kube-proxy can redirect them to a pod.
    run("ip", "route", "add", SERVICES, "dev", "machines")


def start_services(plane):
    """Starts CoreDNS, and a kube-proxy for clients outside the machines."""
    names = plane.work / "Corefile"
    names.write_text(NAMES.format(address=ADDRESS, domain=DOMAIN, config=plane.config("dns")))
    plane.spawn("coredns", plane.place / "bin" / "coredns", "-conf", names)
    settings = plane.work / "proxy.json"
    settings.write_text(proxy("outside", plane.config("system:kube-proxy")))
    plane.spawn("proxy", plane.place / "bin" / "kube-proxy", f"--config={settings}")


def offer_volumes(machines, count=4, storage_class="local"):
    """Creates local persistent volumes, each of which pins its pod to one machine."""
    default = {"storageclass.kubernetes.io/is-default-class": str(storage_class == "local").lower()}
    apply({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "provisioner": "kubernetes.io/no-provisioner",
           "metadata": {"name": storage_class, "annotations": default},
           "volumeBindingMode": "WaitForFirstConsumer"})
    for machine in machines:
        here = {"key": "kubernetes.io/hostname", "operator": "In", "values": [machine.name]}
        for number in range(count):
            path = machine.home / f"{storage_class}-{number}"
            path.mkdir()
            apply({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": f"{machine.name}-{path.name}"},
                   "spec": {"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"],
                            "storageClassName": storage_class, "local": {"path": str(path)},
                            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [here]}]}}}})
