"""Checks the structure of the rendered chart, and its agreement with the AWS example.

usage: chart.py redundancy|upgrade|agreement VALUES

VALUES enables and replicates every service. `chart.py record CHART` prints the immutable fields of a
released chart.
"""

import json
import pathlib
import re
import shlex
import shutil
import string
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from typing import Any

import yaml

ROOT = pathlib.Path(__file__).resolve().parents[4]
CHART, TERRAFORM = ROOT / "ops/helm/platbook", ROOT / "ops/terraform"
RELEASED = ROOT / "ops/cli/tests/released"
IMMUTABLE = {
    "StatefulSet": ("selector", "serviceName", "podManagementPolicy", "volumeClaimTemplates"),
    "Deployment": ("selector",),
    "Service": ("clusterIP",),
}

Manifest = dict[str, Any]


def render(*words: object, chart: pathlib.Path = CHART, release: str = "platbook") -> list[Manifest]:
    done = subprocess.run(["helm", "template", release, chart, *map(str, words)], capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return [each for each in yaml.load_all(done.stdout, getattr(yaml, "CSafeLoader", yaml.SafeLoader)) if each]


def of_kind(documents: list[Manifest], *kinds: str) -> list[Manifest]:
    return [each for each in documents if each["kind"] in kinds]


def workloads(documents: list[Manifest]) -> Iterator[tuple[Manifest, dict[str, str], Manifest]]:
    """Yields each workload with the labels and the spec of its pods."""
    for each in of_kind(documents, "Deployment", "StatefulSet"):
        template = each["spec"]["template"]
        yield each, template["metadata"]["labels"], template["spec"]


def selects(selector: Manifest, labels: dict[str, str]) -> bool:
    return selector["matchLabels"].items() <= labels.items()


def check_redundant(documents: list[Manifest]) -> None:
    scaled = {each["spec"]["scaleTargetRef"]["name"]: each["spec"]["minReplicas"]
              for each in of_kind(documents, "HorizontalPodAutoscaler")}
    for workload, labels, pod in workloads(documents):
        name = workload["metadata"]["name"]
        assert (workload["spec"].get("replicas") or scaled[name]) >= 2, f"{name} has one replica"
        # The eviction API refuses a pod that has several budgets.
        budgets = [each for each in of_kind(documents, "PodDisruptionBudget") if selects(each["spec"]["selector"], labels)]
        assert [each["spec"]["maxUnavailable"] for each in budgets] == [1], f"{name} needs exactly one budget"
        assert any(each["topologyKey"] == "topology.kubernetes.io/zone" and each["whenUnsatisfiable"] == "DoNotSchedule"
                   and selects(each["labelSelector"], labels) for each in pod["topologySpreadConstraints"]), name
        owners = [other for other, _, _ in workloads(documents) if selects(other["spec"]["selector"], labels)]
        assert owners == [workload], f"the pods of {name} match another selector"


def redundancy(values: str) -> None:
    documents = render("--set", values)
    check_redundant(documents)
    commands = {}
    for workload, _, pod in workloads(documents):
        name, container = workload["metadata"]["name"].removeprefix("platbook-"), pod["containers"][0]
        for probe, path in (("livenessProbe", "/healthz"), ("readinessProbe", "/readyz")):
            assert container[probe]["httpGet"]["path"] == path, name
        commands[name] = " ".join(container["args"])
        assert f"--listen [::]:{container['ports'][0]['containerPort']}" in commands[name], name
        assert ("--data" in container["args"]) == (workload["kind"] == "StatefulSet"), f"{name} lacks a volume"
        mounted = {mount["mountPath"] for mount in container["volumeMounts"]}
        assert "/secrets/" not in commands[name] or "/secrets" in mounted, name
    expected = {
        "node": "", "router": "", "ingest": "", "warehouse": "", "comps": "", "console": "",
        "backup": "--group backup", "alerts": "--smtp-rate 7", "search": "--role api",
        "indexer": "--role indexer --engine-shards 8",
        "kafka-0-of-2": "--fencing required --properties /secrets/kafka.properties --part 0/2",
        "kafka-1-of-2": "--part 1/2",
    }
    assert commands.keys() == expected.keys(), commands
    for name, flags in expected.items():
        assert flags in commands[name], commands[name]


def immutable(chart: pathlib.Path) -> dict[str, Any]:
    documents = render("--values", RELEASED / "values-2d7497f.yaml", chart=chart)
    found = {f"{each['kind']}/{each['metadata']['name']}": {field: each["spec"].get(field) for field in IMMUTABLE[each["kind"]]}
             for each in of_kind(documents, *IMMUTABLE)}
    # A process that looked for its data elsewhere would start empty.
    for workload, _, pod in workloads(documents):
        container = pod["containers"][0]
        if workload["kind"] == "StatefulSet":
            mount = next(each["mountPath"] for each in container["volumeMounts"] if each["name"] == "data")
            found[f"StatefulSet/{workload['metadata']['name']}"]["data"] = [
                mount, container["args"][container["args"].index("--data") + 1]]
    return found


def upgrade(_values: str) -> None:
    released = json.loads((RELEASED / "immutable-2d7497f.json").read_text())
    with tempfile.TemporaryDirectory() as directory:
        # With --reuse-values, Helm ignores the defaults of the new chart.
        reused = pathlib.Path(shutil.copytree(CHART, f"{directory}/platbook"))
        (reused / "values.yaml").write_text("")
        for current in (immutable(CHART), immutable(reused)):
            for name, fields in released.items():
                assert current.get(name) == fields, f"{name} changed from {fields} to {current.get(name)}"


def option(words: list[str], name: str) -> str:
    return words[words.index(name) + 1]


def commands(script: str, *start: str) -> list[list[str]]:
    """Returns the words of the script's commands that begin with `start`."""
    lines = [line.strip() for line in script.replace("\\\n", " ").splitlines()]
    return [shlex.split(line) for line in lines if line.startswith(" ".join(start))]


def agreement(_values: str) -> None:
    module = "\n".join(file.read_text() for file in sorted((TERRAFORM / "services").glob("*.tf")))
    names = dict(re.findall(r'^  (\w+) += "([^"$]+)"$', re.search(r"locals \{\n  namespace.*?\n\}", module, re.S)[0], re.M))
    prepare = (TERRAFORM / "prepare.sh").read_text()
    job = yaml.safe_load((ROOT / ".github/workflows/release.yml").read_text())["jobs"]["deploy"]
    script = "\n".join(step.get("run", "") for step in job["steps"])

    [install], [test] = commands(script, "helm", "upgrade"), commands(script, "helm", "test")
    assert install[2] == test[2] == names["release"]
    assert option(install, "--namespace") == option(test, "--namespace") == names["namespace"]
    assert f"\nnamespace={names['namespace']}\n" in prepare
    assert job["environment"] == names["environment"]
    assert f"--repository-names {names['image_repository']} " in script
    [fetch] = commands(script, "aws", "ssm", "get-parameter")
    assert option(fetch, "--name") == names["values_parameter"]

    # Render the chart with the files that the workflow passes.
    committed, generated = [install[at + 1] for at, word in enumerate(install) if word == "--values"]
    assert f">{generated}" in fetch
    inputs = re.findall(r"^    (\w+) +=", re.search(r"templatefile\(.*?\n  \}\)", module, re.S)[0], re.M)
    text = string.Template((TERRAFORM / "services/values.yaml.tftpl").read_text()).substitute(dict.fromkeys(inputs, "7"))
    with tempfile.NamedTemporaryFile("w") as file:
        print(text, file=file, flush=True)
        words = ["--namespace", names["namespace"], "--values", ROOT / committed, "--values", file.name]
        documents = render(*words, chart=ROOT / install[3], release=install[2])
        embedded = render(*words, "--set", "search.engine.url=,alerts.database.secret=,alerts.replicas=1")
    check_redundant(documents)
    check_roles(documents, module, names["release"])
    check_cluster(documents, embedded, prepare)


def check_roles(documents: list[Manifest], module: str, release: str) -> None:
    """Checks that exactly the pods that call AWS have a role."""
    assert 'service_account = "${local.release}-${each.key}"' in module and "namespace       = local.namespace" in module
    roles = re.findall(r"^    (\w+) +=", re.search(r"  permissions = \{.*?\n  \}", module, re.S)[0], re.M)
    callers = set()
    for _, _, pod in workloads(documents):
        assert pod["serviceAccountName"] in [each["metadata"]["name"] for each in of_kind(documents, "ServiceAccount")]
        if re.search("s3://|--queue-url|--engine-aws-region", " ".join(pod["containers"][0]["args"])):
            callers.add(pod["serviceAccountName"])
    assert callers == {f"{release}-{role}" for role in roles}, (callers, roles)


def check_cluster(documents: list[Manifest], embedded: list[Manifest], prepare: str) -> None:
    """Checks that the cluster provides everything that the manifests rely on."""
    storage = {each["metadata"]["name"] for each in yaml.safe_load_all((TERRAFORM / "storage-class.yaml").read_text())}
    assert "storage-class.yaml" in prepare
    for each in of_kind(documents + embedded, "StatefulSet"):
        assert each["spec"]["volumeClaimTemplates"][0]["spec"].get("storageClassName") in storage, each["metadata"]

    secrets = {words[3] for words in commands(prepare, "ensure", "secret")}
    secrets |= {each["spec"]["secretName"] for each in of_kind(documents, "Certificate")}
    for _, _, pod in workloads(documents):
        used = {volume["secret"]["secretName"] for volume in pod["volumes"] if "secret" in volume}
        used |= {source["secretRef"]["name"] for source in pod["containers"][0].get("envFrom", [])}
        assert used <= secrets, used - secrets

    cluster = (TERRAFORM / "main.tf").read_text()
    for kind, provider in (("Certificate", "cert-manager "), ("HorizontalPodAutoscaler", "metrics-server "),
                           ("NetworkPolicy", 'enableNetworkPolicy = "true"'), ("StatefulSet", "aws-ebs-csi-driver ")):
        assert of_kind(documents, kind) and re.search(f"^ +[^# ].*{provider}|^ +{provider}", cluster, re.M), kind
    [balancer] = [each for each in of_kind(documents, "Service") if each["spec"].get("type") == "LoadBalancer"]
    assert balancer["metadata"]["annotations"]["service.beta.kubernetes.io/aws-load-balancer-internal"] == "true"
    assert '"kubernetes.io/role/internal-elb"' in cluster
    account = re.search(r"rbac\.serviceAccount\.name=([\w-]+)", prepare)[1]
    assert f'service_account = "{account}"' in (TERRAFORM / "services/roles.tf").read_text()


if sys.argv[1] == "record":
    lines = [f"{json.dumps(name)}: {json.dumps(fields)}" for name, fields in immutable(pathlib.Path(sys.argv[2])).items()]
    print("{\n" + ",\n".join(lines) + "\n}")
else:
    {"redundancy": redundancy, "upgrade": upgrade, "agreement": agreement}[sys.argv[1]](sys.argv[2])
