"""The control plane of Kubernetes: etcd, the API server, its controllers and the scheduler."""

import json
import os
import subprocess

from rigs.launcher import Process, run, until

# The address of the control plane and the external systems, in the private network namespace.
ADDRESS = "172.30.0.1"
SERVICES = "10.96.0.0/16"
URL = f"https://{ADDRESS}:6443"
# API server users and their RBAC groups.
USERS = {
    "admin": ["system:masters"],
    "system:kube-controller-manager": [],
    "system:kube-scheduler": [],
    "system:kube-proxy": [],
    "dns": ["system:masters"],
}


class Plane:
    """Runs on the machines' shared network. Its processes exit with the PID namespace."""

    def __init__(self, place, work, logs, machines):
        self.place, self.home, self.logs = place, work, logs
        self.work = work / "control"
        self.work.mkdir()
        self.users = USERS | {f"system:node:machine-{at + 1}": ["system:nodes"] for at in range(machines)}
        lines = [f'{self.token(user)},{user},{user},"{",".join(groups)}"\n' for user, groups in self.users.items()]
        (self.work / "tokens").write_text("".join(lines))
        self.key = self.work / "accounts.key"
        run("openssl", "ecparam", "-genkey", "-name", "prime256v1", "-noout", "-out", str(self.key))
        self.certificate = self.work / "apiserver.crt"
        # For kubectl and helm, which this program runs.
        os.environ["KUBECONFIG"] = self.config("admin")
        os.environ["PATH"] = f"{place}/bin:{os.environ['PATH']}"

    def token(self, user):
        return "token-of-" + user.replace(":", "-")

    def config(self, user):
        """Writes a kubeconfig for `user` and returns its path."""
        path = self.work / f"{user.replace(':', '-')}.json"
        cluster = {"server": URL, "certificate-authority": str(self.certificate)}
        path.write_text(json.dumps({
            "apiVersion": "v1", "kind": "Config", "current-context": "it",
            "clusters": [{"name": "it", "cluster": cluster}],
            "users": [{"name": "it", "user": {"token": self.token(user)}}],
            "contexts": [{"name": "it", "context": {"cluster": "it", "user": "it"}}]}))
        return str(path)

    def spawn(self, name, *words, **options):
        return Process(name, words, self.logs / f"{name}.log", **options)

    def start(self):
        programs = self.place / "bin"
        # The cluster is disposable, so etcd needs no durability.
        self.spawn("etcd", programs / "etcd", "--data-dir", self.work / "etcd", "--unsafe-no-fsync")
        self.spawn(
            "apiserver", programs / "kube-apiserver", "--etcd-servers=http://127.0.0.1:2379",
            f"--bind-address={ADDRESS}", f"--advertise-address={ADDRESS}", f"--cert-dir={self.work}",
            f"--token-auth-file={self.work / 'tokens'}", "--authorization-mode=Node,RBAC",
            # The machines have no DNS names.
            "--kubelet-preferred-address-types=InternalIP",
            f"--service-cluster-ip-range={SERVICES}", "--service-account-issuer=https://kubernetes.default.svc",
            f"--service-account-key-file={self.key}", f"--service-account-signing-key-file={self.key}",
            # Adds zone labels to pods. Enabled by default since Kubernetes 1.35.
            "--feature-gates=PodTopologyLabelsAdmission=true")
        until("the API server is ready", self.is_ready, 120)
        self.spawn(
            "controllers", programs / "kube-controller-manager", "--leader-elect=false",
            f"--kubeconfig={self.config('system:kube-controller-manager')}", "--use-service-account-credentials",
            f"--service-account-private-key-file={self.key}", f"--root-ca-file={self.certificate}")
        self.spawn(
            "scheduler", programs / "kube-scheduler", "--leader-elect=false",
            f"--kubeconfig={self.config('system:kube-scheduler')}")

    def is_ready(self):
        return subprocess.run(["kubectl", "get", "--raw", "/readyz"], capture_output=True).returncode == 0
