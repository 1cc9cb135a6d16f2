"""Moves every service from the shared identity to its own by following the manual, then checks that all
services work, that only the ingester can write, and that the admin pod can diagnose the installation."""

import json
import time

from rigs.launcher import until

from . import failover, outside
from .canaries import Tasks, listing
from .certificates import Issuer
from .control import Plane
from .pod import Pod, ready

VALUES = [*failover.VALUES, *[f"{service}.replicas=1" for service in failover.REPLICATED if service != "comps"]]
SHARED = "cert:spiffe://platbook/platbook/client/platbook"
OWNERS = {"alerts", "backup", "comps", "kafka", "warehouse"}


def owners(admin: Pod) -> dict[str, str]:
    groups = map(json.loads, admin.execute("group", "list").splitlines())
    return {group["name"]: group["owner"] for group in groups}


def service_of(group: str) -> str:
    return next(service for service in OWNERS if group.startswith(service))


def hand_over(issuer: Issuer) -> None:
    [admin] = ready("admin")
    until("every service has a group", lambda: set(map(service_of, owners(admin))) == OWNERS, 60)
    groups = owners(admin)
    if set(groups.values()) != {SHARED}:
        raise SystemExit(f"expected the shared identity to own every group: {groups}")
    for group in groups:
        admin.execute("group", "owner", group, "--remove")
    issuer.deploy("upgrade", *VALUES)
    [admin] = ready("admin")
    for group in groups:
        admin.execute("group", "owner", group, "--to", f"{SHARED}-{service_of(group)}")
    print("handed over:", ", ".join(groups), flush=True)


def check_permissions(tasks: Tasks) -> None:
    for service in sorted(OWNERS | {"console", "search", "metrics"}):
        caller = Tasks(tasks.issuer, tasks.relay, f"{service}-identity")
        for server, method, path, body, expected in (
                ("router", "PUT", "/v1/listings/X", json.dumps(listing("X", "98103", 1)), 403),
                ("router", "GET", "/metrics", None, 200),
                ("alerts", "GET", "/v1/users/user1/searches", None, 200 if service == "console" else 403)):
            status, data = caller.exchange(server, method, path, body)
            if status != expected:
                raise SystemExit(f"{method} {path} as {service}: expected {expected}, got {status} {data[:200]!r}")
    if Tasks(tasks.issuer, tasks.relay, "ingest-identity").exchange("alerts", "GET", "/v1/users/user1/searches", None)[0] != 403:
        raise SystemExit("the ingester can act for users")
    print("no service can write listings, and only the console can act for users", flush=True)


def diagnose(admin: Pod) -> str:
    """Returns the report of `doctor`, allowing the cluster a minute to settle."""
    deadline = time.monotonic() + 60
    while True:
        try:
            return admin.execute("doctor", "--output", "table")
        except SystemExit:
            if time.monotonic() > deadline:
                raise
            time.sleep(5)


def check(plane: Plane) -> None:
    relay, issuer = outside.start(plane), Issuer(plane.work)
    issuer.deploy("install", *VALUES, "tls.identities=shared")
    tasks = Tasks(issuer, relay)
    tasks.store(0)
    hand_over(issuer)
    canaries = failover.start_canaries(tasks)
    failover.await_recovery(canaries, tasks)
    for canary in canaries:
        canary.ends = True
    until("the load ends", lambda: not any(canary.thread.is_alive() for canary in canaries), 120)
    check_permissions(tasks)
    failover.verify_results(tasks)
    failover.verify_copies()
    [admin] = ready("admin")
    print(admin.execute("explain", "S0-98103", "--output", "table"), flush=True)
    print(report := diagnose(admin), flush=True)
    if "unchecked" in report:
        raise SystemExit("the admin pod could not make every check")
