"""Worker machines, isolated from each other by namespaces and cgroups."""

import json
import sys
from pathlib import Path

from rigs.launcher import Process, run

from .api import kubectl
from .control import ADDRESS

PODS = "10.90.0.0/16"
DOMAIN = "cluster.local"

CONTAINERD = """
version = 2
root = "{home}/containerd"
state = "/run/containerd"
[grpc]
address = "/run/containerd/containerd.sock"
[plugins."io.containerd.internal.v1.opt"]
path = "{home}/opt"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "docker.io/library/pause:here"
# Needed on hosts where even root cannot lower OOM scores.
restrict_oom_score_adj = true
[plugins."io.containerd.grpc.v1.cri".cni]
bin_dir = "{place}/lib/cni"
conf_dir = "{home}/cni"
"""


def proxy(name, config):
    """Returns the kube-proxy configuration."""
    return json.dumps({
        "apiVersion": "kubeproxy.config.k8s.io/v1alpha1", "kind": "KubeProxyConfiguration", "mode": "nftables",
        "hostnameOverride": name, "clientConnection": {"kubeconfig": config}, "clusterCIDR": PODS,
        # Leave the kernel-wide conntrack settings unchanged.
        "conntrack": {"maxPerCore": 0, "min": 0, "tcpEstablishedTimeout": "0s", "tcpCloseWaitTimeout": "0s"}})


def kubelet(group):
    return json.dumps({
        "apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration",
        "containerRuntimeEndpoint": "unix:///run/containerd/containerd.sock",
        "cgroupDriver": "cgroupfs", "cgroupRoot": f"/{group}", "failCgroupV1": False, "failSwapOn": False,
        "clusterDNS": [ADDRESS], "clusterDomain": DOMAIN, "resolvConf": "",
        # Allows `kubectl logs`. This is safe because the network is isolated.
        "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
        "authorization": {"mode": "AlwaysAllow"},
        # The disk is shared with the host, so ignore disk pressure.
        "imageGCHighThresholdPercent": 100,
        "evictionHard": {"nodefs.available": "0%", "nodefs.inodesFree": "0%", "imagefs.available": "0%"}})


class Machine:
    def __init__(self, plane, number, zone, images):
        self.name, self.zone, self.number = f"machine-{number}", zone, number
        self.address, self.pods = f"172.30.0.{number + 1}", f"10.90.{number}.0/24"
        self.home, self.logs = plane.home / self.name, plane.logs / self.name
        self.logs.mkdir()
        (self.home / "cni").mkdir(parents=True)
        config, group = plane.config(f"system:node:{self.name}"), f"{plane.logs.name}-{number}"
        network = {"type": "ptp", "ipam": {
            "type": "host-local", "ranges": [[{"subnet": self.pods}]], "routes": [{"dst": "0.0.0.0/0"}],
            "dataDir": "/run/cni"}}
        settings = {
            "name": self.name, "zone": zone, "address": self.address, "group": group, "config": config,
            "home": str(self.home), "logs": str(self.logs), "place": str(plane.place),
            "images": [str(image) for image in images]}
        for file, text in {
            "cni/pods.conflist": json.dumps({"cniVersion": "1.0.0", "name": "pods", "plugins": [network]}),
            "containerd.toml": CONTAINERD.format(home=self.home, place=plane.place),
            "proxy.json": proxy(self.name, plane.config("system:kube-proxy")),
            "kubelet.json": kubelet(group),
            "settings.json": json.dumps(settings),
        }.items():
            (self.home / file).write_text(text)

    def connect(self, others):
        """Creates a network namespace on the bridge, with routes to the other machines' pods."""
        link = f"m{self.number}"
        run("ip", "netns", "add", self.name)
        run("ip", "link", "add", link, "type", "veth", "peer", "name", "eth0", "netns", self.name)
        run("ip", "link", "set", link, "master", "machines", "up")
        inside = ["ip", "-n", self.name]
        run(*inside, "link", "set", "lo", "up")
        run(*inside, "address", "add", f"{self.address}/24", "dev", "eth0")
        run(*inside, "link", "set", "eth0", "up")
        run(*inside, "route", "add", "default", "via", ADDRESS)
        for other in others:
            if other is not self:
                run(*inside, "route", "add", other.pods, "via", other.address)
        run("ip", "route", "add", self.pods, "via", self.address)
        run("ip", "netns", "exec", self.name, "sysctl", "--write", "net.ipv4.ip_forward=1")

    def start(self):
        command = ["ip", "netns", "exec", self.name, "unshare", "--mount", "--uts", "--ipc", "--pid", "--fork",
                   "--mount-proc", "--kill-child", sys.executable, Path(__file__).parent / "boot.py",
                   self.home / "settings.json"]
        self.process = Process(self.name, command, self.logs / "boot.log")

    def await_ready(self):
        for condition in ("create", "condition=Ready"):
            kubectl("wait", f"--for={condition}", f"node/{self.name}", "--timeout=2m")

    def stop(self):
        """Kills all of the machine's processes without a graceful shutdown."""
        self.process.crash()
