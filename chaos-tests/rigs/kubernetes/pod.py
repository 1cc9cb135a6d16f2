"""The running pods of the release."""

import os
import signal
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from .api import items, kubectl
from .release import NAMESPACE


@dataclass(frozen=True)
class Pod:
    """A pod, as it was when it was listed."""

    name: str
    component: str
    restarts: int
    is_ready: bool

    def execute(self, *words: str) -> str:
        """Runs `platbook` in the container, and exits if it fails."""
        return kubectl("exec", "--namespace", NAMESPACE, self.name, "--", "platbook", *words)

    def log(self) -> str:
        return kubectl("logs", "--namespace", NAMESPACE, self.name)

    def kill(self) -> None:
        """Sends SIGKILL to the container's processes, as the OOM killer would."""
        [found] = [each for each in items("pods", NAMESPACE) if each["metadata"]["name"] == self.name]
        container = status(found)["containerID"].removeprefix("containerd://")
        for entry in Path("/proc").glob("[0-9]*/cgroup"):
            try:
                if container in entry.read_text():
                    os.kill(int(entry.parent.name), signal.SIGKILL)
            except OSError:
                continue  # The process has already exited.


def status(pod: dict[str, Any]) -> dict[str, Any]:
    return pod["status"].get("containerStatuses", [{}])[0]


def running() -> dict[str, Pod]:
    """Returns the pods that have started and are not being deleted, by name."""
    pods = [Pod(each["metadata"]["name"], each["metadata"]["labels"]["app.kubernetes.io/component"],
                status(each)["restartCount"], status(each)["ready"])
            for each in items("pods", NAMESPACE)
            if each["status"]["phase"] == "Running" and "deletionTimestamp" not in each["metadata"]]
    return {pod.name: pod for pod in pods}


def ready(component: str) -> list[Pod]:
    return [pod for pod in running().values() if pod.component == component and pod.is_ready]
