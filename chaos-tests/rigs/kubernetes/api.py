"""Wrappers for kubectl and Helm that treat API server warnings as errors."""

import json
import pathlib
import subprocess

from rigs.launcher import run

CHART = pathlib.Path(__file__).parents[3] / "ops/helm/platbook"


def kubectl(*words, text=None):
    """Runs kubectl with the manifests in `text`, if any, and returns its output."""
    more = ["--filename", "-"] if text else []
    return run("kubectl", *words, *more, input=text)


def apply(*documents):
    text = json.dumps({"apiVersion": "v1", "kind": "List", "items": documents})
    kubectl("apply", "--server-side", "--warnings-as-errors", text=text)


def create_secret(namespace: str, name: str, keys: dict[str, str]) -> None:
    apply({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name, "namespace": namespace}, "stringData": keys})


def items(kinds, namespace):
    return json.loads(run("kubectl", "get", kinds, "--namespace", namespace, "--output=json"))["items"]


def helm(verb, *words, values=()):
    settings = [word for value in values for word in ("--set", value)]
    done = subprocess.run(["helm", *verb.split(), "platbook", *words, *settings], capture_output=True, text=True)
    # Helm logs the chart's symbolic links at INFO level.
    said = [line for line in done.stderr.splitlines() if not line.startswith("level=INFO")]
    if done.returncode != 0 or said:
        raise SystemExit("\n".join([f"helm {verb} {' '.join(words)}", *said]))
    return done.stdout


def restricted(name):
    """Creates a namespace that enforces the restricted Pod Security Standard."""
    words = {f"pod-security.kubernetes.io/{what}": "restricted" for what in ("enforce", "warn")}
    apply({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name, "labels": words}})
