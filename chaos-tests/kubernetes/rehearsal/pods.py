"""Emulates the kubelet by running the chart's pods as local runc containers.

Each pod has a network namespace, an address that changes with every start, and the names, probes and
signals that Kubernetes gives it.
"""

import http.client
import json
import os
import pathlib
import re
import shutil
import signal
import ssl
import subprocess
import threading
import time
from typing import Any

SUBNET = "10.90"
UNVERIFIED = ssl._create_unverified_context()


def run(*words, **more):
    return subprocess.run(words, check=True, capture_output=True, text=True, **more).stdout


def expand(text: str, env: dict[str, str]) -> str:
    return re.sub(r"\$\((\w+)\)", lambda found: env[found[1]], text)


class Host:
    """State shared by all pods: the image, a network bridge, a hosts file and volumes."""

    def __init__(self, image, work):
        self.image, self.work = pathlib.Path(image), pathlib.Path(work)
        self.hosts = self.work / "hosts"
        self.hosts.write_text("")
        self.lock, self.pods, self.services, self.last = threading.RLock(), {}, {}, 1
        self.aliases: dict[str, str] = {}
        run("ip", "link", "set", "lo", "up")
        run("ip", "link", "add", "pods", "type", "bridge")
        run("ip", "address", "add", f"{SUBNET}.0.1/16", "dev", "pods")
        run("ip", "link", "set", "pods", "up")

    def address(self):
        with self.lock:
            self.last += 1
            return f"{SUBNET}.{self.last // 250}.{self.last % 250 + 2}"

    def publish(self):
        """Writes the hosts file. Pod names always resolve; services resolve to their endpoints."""
        with self.lock:
            lines = ["127.0.0.1 localhost", *[f"{address} {name}" for name, address in self.aliases.items()]]
            for pod in self.pods.values():
                if pod.address:
                    lines.append(f"{pod.address} {pod.name}.{pod.service}.default.svc")
            for name, service in list(self.services.items()):
                lines += [f"{pod.address} {name}.default.svc" for pod in list(self.pods.values()) if pod.serves(service)]
            text = "\n".join(lines) + "\n"
            # Write in place, because the file is bind-mounted into the pods.
            with open(self.hosts, "r+") as file:
                file.write(text)
                file.truncate()

    def ready(self, component):
        pods = list(self.pods.values())
        return [pod for pod in pods if pod.component == component and pod.is_ready and not pod.stops]


class Pod:
    """A pod whose container is restarted whenever it exits."""

    def __init__(self, host, name, service, template, index=None, zone=None):
        self.host, self.name, self.service, self.zone = host, name, service, zone
        self.template, self.spec = template, template["spec"]
        self.container = self.spec["containers"][0]
        labels = dict(template["metadata"]["labels"])
        self.component = labels["app.kubernetes.io/component"]
        if index is not None:
            labels["apps.kubernetes.io/pod-index"] = str(index)
            labels["statefulset.kubernetes.io/pod-name"] = name
        if zone:
            labels["topology.kubernetes.io/zone"] = zone
        self.labels, self.address = labels, None
        self.is_ready = self.stops = False
        self.starts, self.code, self.process = 0, None, None
        self.log = host.work / "logs" / f"{name}.log"
        host.pods[name] = self
        self.thread = threading.Thread(target=self.live, daemon=True)
        self.thread.start()

    def serves(self, service: dict[str, Any]) -> bool:
        """Whether this pod is an endpoint of the Service with this spec."""
        is_listed = service.get("publishNotReadyAddresses") or (self.is_ready and not self.stops)
        return bool(self.address and is_listed) and service["selector"].items() <= self.labels.items()

    def secret(self, name: str) -> dict[str, str]:
        return {file.name: file.read_text() for file in (self.host.work / "secrets" / name / "..data").iterdir()}

    def value(self, entry, known):
        if "valueFrom" not in entry:
            return expand(entry["value"], known)
        if reference := entry["valueFrom"].get("secretKeyRef"):
            return self.secret(reference["name"])[reference["key"]]
        path = entry["valueFrom"]["fieldRef"]["fieldPath"]
        label = re.fullmatch(r"metadata\.labels\['(.+)'\]", path)
        return self.labels.get(label[1], "") if label else {"metadata.name": self.name}[path]

    def mounts(self):
        volumes = {volume["name"]: volume for volume in self.spec.get("volumes", [])}
        for mount in self.container["volumeMounts"]:
            volume = volumes.get(mount["name"], {})
            if "secret" in volume:
                source = self.host.work / "secrets" / volume["secret"]["secretName"]
            elif "configMap" in volume:
                source = self.host.work / "maps" / volume["configMap"]["name"]
            else:  # Claims persist under the pod's name; other volumes are recreated.
                kind = "claims" if not volume else f"empty-{self.starts}"
                source = self.host.work / kind / f"{self.name}-{mount['name']}"
                source.mkdir(parents=True, exist_ok=True)
                os.chown(source, 0, self.spec["securityContext"]["fsGroup"])
                source.chmod(0o2775)
            yield str(source), mount["mountPath"], mount.get("readOnly", False)
        yield str(self.host.hosts), "/etc/hosts", True

    def bundle(self, network):
        """Writes the container's OCI bundle and returns its directory."""
        security, rules = self.spec["securityContext"], self.container["securityContext"]
        assert security["runAsNonRoot"] and rules["capabilities"]["drop"] == ["ALL"]
        env = {"PATH": "/usr/bin", "HOSTNAME": self.name}
        for source in self.container.get("envFrom", []):
            env |= self.secret(source["secretRef"]["name"])
        for entry in self.container["env"]:
            env[entry["name"]] = self.value(entry, env)
        directory = self.host.work / "bundles" / self.name
        shutil.rmtree(directory, ignore_errors=True)
        directory.mkdir(parents=True)
        run("runc", "spec", cwd=directory)
        config = json.loads((directory / "config.json").read_text())
        config["root"] = {"path": str(self.host.image), "readonly": rules["readOnlyRootFilesystem"]}
        config["hostname"] = self.name
        config["process"].update(
            terminal=False, cwd="/data", capabilities={}, noNewPrivileges=True,
            args=["/usr/bin/platbook", *(expand(word, env) for word in self.container["args"])],
            env=[f"{name}={value}" for name, value in env.items()],
            rlimits=[],
            user={"uid": security["runAsUser"], "gid": security["runAsGroup"],
                  "additionalGids": [security["fsGroup"]]})
        for source, target, is_read_only in self.mounts():
            options = ["rbind", "ro" if is_read_only else "rw"]
            config["mounts"].append(
                {"destination": target, "type": "bind", "source": source, "options": options})
        namespaces = [each for each in config["linux"]["namespaces"] if each["type"] != "network"]
        config["linux"]["namespaces"] = namespaces + [{"type": "network", "path": network}]
        (directory / "config.json").write_text(json.dumps(config))
        return directory

    def connect(self):
        """Creates a network namespace and attaches it to the bridge."""
        self.address = self.host.address()
        number = self.address.replace(SUBNET, "").replace(".", "-")
        space, link = f"pod{number}", f"v{number}"
        run("ip", "netns", "add", space)
        run("ip", "link", "add", link, "type", "veth", "peer", "name", "eth0", "netns", space)
        run("ip", "link", "set", link, "master", "pods", "up")
        run("ip", "-n", space, "address", "add", f"{self.address}/16", "dev", "eth0")
        run("ip", "-n", space, "link", "set", "eth0", "up")
        run("ip", "-n", space, "link", "set", "lo", "up")
        return space

    def live(self):
        space = self.connect()
        self.host.publish()
        self.log.parent.mkdir(exist_ok=True)
        pause = 0.5
        while not self.stops:
            self.starts += 1
            bundle = self.bundle(f"/run/netns/{space}")
            name = self.container_id = f"{self.name}-{time.monotonic_ns()}"
            with open(self.log, "ab") as log:
                self.process = subprocess.Popen(["runc", "run", "--bundle", bundle, name], stdout=log, stderr=log)
                probing = threading.Thread(target=self.probe, args=(self.process,), daemon=True)
                probing.start()
                self.code = self.process.wait()
            self.ready_is(False)
            subprocess.run(["runc", "delete", "--force", name], capture_output=True)
            if self.spec.get("restartPolicy") == "Never":
                break
            if not self.stops:
                time.sleep(pause)
                pause = min(pause * 2, 10)
        subprocess.run(["ip", "netns", "delete", space], capture_output=True)

    def ask(self, kind):
        probe = self.container[kind]
        get, port = probe["httpGet"], self.container["ports"][0]["containerPort"]
        kinds = {"HTTPS": http.client.HTTPSConnection, "HTTP": http.client.HTTPConnection}
        more = {"context": UNVERIFIED} if get["scheme"] == "HTTPS" else {}
        try:
            connection = kinds[get["scheme"]](self.address, port, timeout=probe["timeoutSeconds"], **more)
            connection.request("GET", get["path"])
            return connection.getresponse().status == 200
        except (OSError, http.client.HTTPException):
            return False

    def probe(self, process):
        if "readinessProbe" not in self.container:
            return self.ready_is(True)
        while process.poll() is None:
            self.ready_is(self.ask("readinessProbe"))
            time.sleep(self.container["readinessProbe"]["periodSeconds"] if self.is_ready else 0.5)

    def ready_is(self, is_ready):
        if is_ready != self.is_ready:
            self.is_ready = is_ready
            self.host.publish()

    def stop(self):
        """Terminates gracefully: removes the endpoint, runs the preStop hook and sends SIGTERM."""
        self.stops = True
        self.host.publish()
        hook = self.container.get("lifecycle", {}).get("preStop")
        if hook:
            time.sleep(hook["sleep"]["seconds"])
        self.process.send_signal(signal.SIGTERM)
        try:
            self.process.wait(self.spec["terminationGracePeriodSeconds"])
        except subprocess.TimeoutExpired:
            raise TimeoutError(f"{self.name} did not exit within its grace period")
        finally:
            self.gone()

    def kill(self) -> None:
        """Kills the container's process, which is then restarted."""
        run("runc", "kill", self.container_id, "KILL")

    def execute(self, *words: str) -> str:
        """Runs `platbook` in the container, like `kubectl exec`, and exits if it fails."""
        command = ["runc", "exec", self.container_id, "/usr/bin/platbook", *words]
        done = subprocess.run(command, capture_output=True, text=True, timeout=300)
        if done.returncode != 0:
            raise SystemExit(f"{' '.join(words)} failed in {self.name}: {done.stdout[-1000:]}{done.stderr[-1000:]}")
        return done.stdout

    def die(self):
        """Simulates a machine failure: cuts the network, then kills the container."""
        self.stops = True
        run("ip", "link", "delete", "v" + self.address.replace(SUBNET, "").replace(".", "-"))
        subprocess.run(["pkill", "-KILL", "-P", str(self.process.pid)])
        self.process.kill()
        self.gone()

    def gone(self):
        self.thread.join()
        with self.host.lock:
            if self.host.pods.get(self.name) is self:
                del self.host.pods[self.name]
        self.host.publish()
