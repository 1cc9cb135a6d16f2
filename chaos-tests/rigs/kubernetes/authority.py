"""Creates the certificates for tls.source=secret by following the manual."""

import json
import shutil
import ssl
import subprocess

from rigs.launcher import until

from .api import CHART, kubectl
from .release import NAMESPACE, pods

SERVICES = json.loads((CHART / "files/permissions.json").read_text())
# The Services that each certificate names, by the suffix of its Secret.
HOSTS = {"node": ["*.platbook-node"], "router": ["platbook-router", "platbook-router-all"], "client": [], "operator": [],
         **{f"{service}-identity": [f"platbook-{service}"] for service in SERVICES}}


class Authority:
    """`platbook certs`, with one certificate for each role and each service."""

    def __init__(self, program, directory):
        self.program, self.directory = program, directory
        directory.mkdir()
        self.run("init", "ca")
        for role in HOSTS:
            self.issue(role)
            kubectl("create", "secret", "generic", *self.secret(role))

    def run(self, *words):
        subprocess.run([self.program, "certs", *words], cwd=self.directory, check=True, stdout=subprocess.DEVNULL)

    def issue(self, role):
        service = role.removesuffix("-identity")
        subject = ("client", f"platbook-{service}") if service in SERVICES else (role, "platbook")
        hosts = [f"{name}.{NAMESPACE}.svc" for name in HOSTS[role]]
        # The chart's access file has the permissions of the services. The rig itself uses `client`.
        allow = ["--allow=read,write,follow,users"] if role == "client" else []
        self.run("issue", *subject, *allow, "--ca", "ca", "--out", role, "--host", "platbook", *hosts)

    def secret(self, role):
        return f"platbook-{role}", f"--from-file={self.directory / role}", "--namespace", NAMESPACE

    def renew(self):
        """Reissues the certificates and waits until all processes serve them without a restart."""
        before = serials()
        for role in HOSTS:
            shutil.rmtree(self.directory / role)
            self.issue(role)
            made = kubectl("create", "secret", "generic", *self.secret(role), "--dry-run=client", "--output=yaml")
            kubectl("replace", text=made)
        until("new certificates are served", lambda: not set(before.values()) & set(serials().values()))
        if serials().keys() != before.keys():
            raise SystemExit("certificate renewal caused pods to be replaced")


def serials():
    """Returns the certificates served by nodes, routers and search, keyed by address."""
    ports = {"node": 7000, "router": 8443, "search": 8081}
    found = [(pod["status"]["podIP"], port) for component, port in ports.items() for pod in pods(component).values()]
    return {address: ssl.get_server_certificate(address) for address in found}
