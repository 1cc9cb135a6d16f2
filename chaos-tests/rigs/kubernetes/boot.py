"""Boots a machine inside its namespaces: mounts, then containerd, kube-proxy and the kubelet.

    python3 boot.py SETTINGS

SETTINGS is a file that `machines.py` writes.
"""

import fcntl
import json
import pathlib
import shutil
import sys

from rigs.launcher import Process, run

# Kernel settings that the kubelet requires. Bind mounts fake them so it leaves the host unchanged.
SYSCTLS = {"vm/overcommit_memory": 1, "vm/panic_on_oom": 0, "kernel/panic": 10, "kernel/panic_on_oops": 1}
SOCKET = "/run/containerd/containerd.sock"


def mount_files(home, logs):
    run("mount", "--make-rprivate", "/")
    run("mount", "-t", "tmpfs", "tmpfs", "/run")
    run("mount", "--bind", str(logs), "/var/log")
    (home / "kubelet").mkdir(exist_ok=True)
    # The socket for device plugins is here whatever --root-dir says, so the kubelets would compete for it.
    run("mount", "--mkdir", "-t", "tmpfs", "tmpfs", "/var/lib/kubelet")
    for name, value in SYSCTLS.items():
        override = home / name.replace("/", "-")
        override.write_text(f"{value}\n")
        run("mount", "--bind", str(override), f"/proc/sys/{name}")


def mount_groups(name):
    """Mounts the cgroup hierarchies and creates a cgroup for this machine."""
    top = pathlib.Path("/sys/fs/cgroup")
    lines = [line.split(":", 2) for line in pathlib.Path("/proc/self/cgroup").read_text().splitlines()]
    hierarchies = [controllers for _, controllers, _ in lines if controllers]
    if not hierarchies:  # cgroup v2 has a single hierarchy.
        run("mount", "-t", "cgroup2", "cgroup2", str(top))
        controllers = (top / "cgroup.controllers").read_text().split()
        (top / "cgroup.subtree_control").write_text(" ".join(f"+{each}" for each in controllers))
        (top / name).mkdir(exist_ok=True)
        return
    run("mount", "-t", "tmpfs", "tmpfs", str(top))
    for controllers in hierarchies:
        place = top / controllers.removeprefix("name=")
        place.mkdir()
        run("mount", "-t", "cgroup", "-o", controllers, "cgroup", str(place))
        group = place / name
        group.mkdir(exist_ok=True)
        if controllers == "cpuset":
            for file in ("cpuset.cpus", "cpuset.mems"):
                (group / file).write_text((place / file).read_text())


def spawn(logs, *words):
    name = pathlib.Path(words[0]).name
    return Process(name, words, logs / f"{name}.log")


def start_containerd(home: pathlib.Path, logs: pathlib.Path) -> Process:
    pathlib.Path(SOCKET).unlink(missing_ok=True)
    server = spawn(logs, "containerd", "--config", home / "containerd.toml")
    server.await_ready(pathlib.Path(SOCKET).exists, 30)
    return server


def install_images(home: pathlib.Path, logs: pathlib.Path, images: list[str]) -> None:
    """An import is slow, so the first machine does it for all."""
    own, shared = home / "containerd", home.parent / "images"
    with open(home.parent / "images.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not shared.exists():
            server = start_containerd(home, logs)
            for image in images:
                run("ctr", "--address", SOCKET, "--namespace", "k8s.io", "images", "import", image)
            server.stop(60)
            own.rename(shared)
    run("cp", "--archive", "--link", str(shared), str(own))
    # Unlike the layers, the databases change.
    for database in list(own.glob("*/*.db")):
        database.unlink()
        shutil.copy(shared / database.relative_to(own), database)


def main():
    settings = json.loads(pathlib.Path(sys.argv[1]).read_text())
    name = settings["name"]
    home, logs, place = (pathlib.Path(settings[each]) for each in ("home", "logs", "place"))
    run("hostname", name)
    mount_files(home, logs)
    mount_groups(settings["group"])
    if not (home / "containerd").exists():
        install_images(home, logs, settings["images"])
    start_containerd(home, logs)
    spawn(logs, place / "bin" / "kube-proxy", f"--config={home / 'proxy.json'}")
    kubelet = spawn(
        logs, place / "bin" / "kubelet", f"--root-dir={home / 'kubelet'}", f"--config={home / 'kubelet.json'}",
        f"--kubeconfig={settings['config']}", f"--hostname-override={name}", f"--node-ip={settings['address']}",
        f"--node-labels=topology.kubernetes.io/zone={settings['zone']}")
    raise SystemExit(f"kubelet exited with status {kubelet.wait()}")


main()
