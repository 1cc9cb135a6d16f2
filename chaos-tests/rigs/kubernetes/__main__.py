"""Tests the chart on a local Kubernetes cluster. After checking that the API server accepts the
manifests, it upgrades and scales a release and kills pods and a machine, all under read and write
load. No request may fail. It then starts every service, each with its own identity.

    chaos-tests/kubernetes/cluster.sh PROGRAMS [--api-only | --failover | --identities | --restore]

`--api-only` stops before any machine starts. The other flags run the module of that name instead.
"""

import pathlib
import sys

from rigs.launcher import until

from . import accepted, failover, faults, identities, network, release, restore, services, upgrades
from .api import restricted
from .authority import Authority
from .control import Plane
from .image import images
from .load import Load
from .machines import Machine

ZONES = ["a", "b", "c", "a", "b"]


def prepare_machines(plane: Plane, zones: list[str]) -> list[Machine]:
    archives = images(plane.home / "image", plane.home)
    machines = [Machine(plane, at + 1, zone, archives) for at, zone in enumerate(zones)]
    for machine in machines:
        machine.connect(machines)
    network.start_services(plane)
    network.offer_volumes(machines)
    restricted(release.NAMESPACE)
    return machines


def start_machines(plane: Plane) -> list[Machine]:
    """Starts one machine in each zone."""
    machines = prepare_machines(plane, ZONES[:3])
    for machine in machines:
        machine.start()
    for machine in machines:
        machine.await_ready()
    return machines


def operate(plane: Plane) -> None:
    machines = prepare_machines(plane, ZONES)
    authority = Authority(plane.home / "image/usr/bin/platbook", plane.home / "certificates")
    release.install(machines)

    service = release.address()
    changed = "settings=node.shards = 6 # changed"
    load = Load(authority.directory / "client", lambda: service)
    load.stage("all pods replaced", lambda: release.deploy("upgrade", changed))
    load.stage("invalid configuration rolled back", lambda: faults.misconfigure(changed))
    load.stage("missing image rolled back", lambda: faults.use_missing_image(changed))
    load.stage("a process killed", lambda: faults.kill("platbook-node-2"))
    load.stage("a pod deleted by force", lambda: faults.delete("platbook-node-3"))
    load.stage("a machine lost", lambda: faults.lose(machines))
    load.stage("a machine drained and uncordoned", faults.maintain)
    load.stage("certificates renewed", authority.renew)
    load.stage("grown to 5 nodes", lambda: release.deploy("upgrade", changed, "nodes.replicas=5"))
    load.stage("rebalanced", lambda: until("new nodes have replicas", lambda: release.is_rebalanced(load)))
    load.stage("shrunk to 3", lambda: release.deploy("upgrade", changed))
    load.end()
    services.check(plane, authority, load, changed)
    release.open_console()
    release.verify()
    print("all replicas are identical")


def main():
    place, work, logs = (pathlib.Path(word) for word in sys.argv[1:4])
    network.start_switch()
    plane = Plane(place, work, logs, len(ZONES))
    plane.start()
    accepted.define_foreign()
    match sys.argv[4:]:
        case ["--failover"]:
            start_machines(plane)
            failover.check(plane)
        case ["--identities"]:
            start_machines(plane)
            identities.check(plane)
        case ["--restore"]:
            restore.check(plane, start_machines(plane))
        case flags:
            accepted.check()
            upgrades.check()
            if flags != ["--api-only"]:
                operate(plane)


main()
