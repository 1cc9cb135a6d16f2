"""Checks the structure of the rendered chart, and its agreement with the AWS example.

usage: chart.py CHECK VALUES
       chart.py upgrade VALUES CHART

VALUES enables and replicates every service. CHART is that of an earlier release.
"""

import functools
import json
import pathlib
import re
import shlex
import shutil
import string
import subprocess
import sys
import tempfile
import tomllib
from collections.abc import Iterator
from typing import Any

import yaml

ROOT = pathlib.Path(__file__).resolve().parents[4]
CHART, TERRAFORM = ROOT / "ops/helm/platbook", ROOT / "ops/terraform"
IMMUTABLE = {
    "StatefulSet": ("selector", "serviceName", "podManagementPolicy", "volumeClaimTemplates"),
    "Deployment": ("selector",),
    "Service": ("clusterIP",),
}
SHARED = "spiffe://platbook/platbook/client/platbook"
EMBEDDED = "search.engine.url=,alerts.database.secret=,alerts.replicas=1,kafka.parts=1"

Manifest = dict[str, Any]


@functools.cache
def parse(document: str) -> Any:
    """Parses one manifest. Most are identical between renderings, so callers must not modify the result."""
    return yaml.load(document, getattr(yaml, "CSafeLoader", yaml.SafeLoader))


def render(*words: object, chart: pathlib.Path = CHART, release: str = "platbook") -> list[Manifest]:
    done = subprocess.run(["helm", "template", release, chart, *map(str, words)], capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return [each for each in map(parse, re.split(r"^---\n", done.stdout, flags=re.M)) if each]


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
        "kafka-1-of-2": "--part 1/2", "pull-metro": "--source metro --preset spark",
    }
    assert commands.keys() == expected.keys(), commands
    for name, flags in expected.items():
        assert flags in commands[name], commands[name]


def named(documents: list[Manifest], kind: str, name: str) -> Manifest:
    [found] = [each for each in of_kind(documents, kind) if each["metadata"]["name"] == name]
    return found


def certificate(documents: list[Manifest], pod: Manifest) -> Manifest:
    """Returns the spec of the certificate that a pod mounts."""
    [secret] = [each["secret"]["secretName"] for each in pod["volumes"] if each["name"] == "tls"]
    [found] = [each["spec"] for each in of_kind(documents, "Certificate") if each["spec"]["secretName"] == secret]
    return found


def members(values: str) -> None:
    documents = render("--set", f"{values},comps.replicas=3")
    pod = named(documents, "StatefulSet", "platbook-comps")["spec"]["template"]["spec"]
    url = option(pod["containers"][0]["args"], "--member-url")
    for member in (f"platbook-comps-{index}" for index in range(3)):
        service = named(documents, "Service", member)["spec"]
        assert service["publishNotReadyAddresses"] and service["selector"]["statefulset.kubernetes.io/pod-name"] == member
        assert url.format(member=member) == f"https://{member}.default.svc:{service['ports'][0]['port']}"
        assert f"{member}.default.svc" in certificate(documents, pod)["dnsNames"]
    assert "publishNotReadyAddresses" not in named(documents, "Service", "platbook-comps")["spec"]
    assert immutable(render("--set", f"{values},comps.group=")).items() <= immutable(documents).items()


def sql(values: str) -> None:
    documents = render("--set", f"{values},sql.enabled=true,console.publicSite=true")
    check_redundant(documents)
    pod = named(documents, "Deployment", "platbook-sql")["spec"]["template"]["spec"]
    container = pod["containers"][0]
    assert container["args"] == ["sql", "serve", "--listen", "[::]:5433", "--warehouse", "s3://bucket/warehouse"]
    # The PodMonitor scrapes every port that is named `http`.
    assert container["ports"] == [{"name": "postgres", "containerPort": 5433}]
    for probe in ("startupProbe", "livenessProbe", "readinessProbe"):
        assert container[probe]["tcpSocket"] == {"port": "postgres"} and "httpGet" not in container[probe]
    assert named(documents, "Service", "platbook-sql")["spec"]["ports"][0]["port"] == 5433
    assert "platbook-sql.default.svc" in certificate(documents, pod)["dnsNames"]
    assert named(documents, "ServiceAccount", pod["serviceAccountName"])["metadata"]["name"] == "platbook-sql"
    assert permissions(documents)["sql"] == set()
    documents = render("--set", f"{values},sql.enabled=true,admin.enabled=true,restore.from=s3://bucket/old")
    admin = named(documents, "Deployment", "platbook-admin")["spec"]["template"]["spec"]
    settings = mounted_file(documents, admin, "PLATBOOK_CONFIG")
    assert settings["client"]["monitor"] == [*settings["monitor"], "sql=postgresql://platbook-sql.default.svc:5433"]
    assert settings["doctor"] == {"restoring": True}


def check_feeds_wait(values: str) -> None:
    for choice in ("perService", "shared"):
        documents = render("--set", f"{values},console.monitor=false,tls.identities={choice}")
        pods = {labels["app.kubernetes.io/component"]: pod for _, labels, pod in workloads(documents)}
        urls = []
        for name in ("warehouse", "backup"):
            host = f"platbook-{name}.default.svc"
            assert host in certificate(documents, pods[name])["dnsNames"], choice
            urls.append(f"https://{host}:{named(documents, 'Service', f'platbook-{name}')['spec']['ports'][0]['port']}")
            # `forget` finds the backup in both pods.
            assert {"name": "PLATBOOK_BACKUP", "value": "s3://bucket/backup"} in pods[name]["containers"][0]["env"]
        for feed in ("ingest", "pull"):
            assert {"name": "PLATBOOK_WAIT_FOR", "value": ",".join(urls)} in pods[feed]["containers"][0]["env"], feed


def restore(values: str) -> None:
    check_feeds_wait(values)
    documents = render("--set", values, "--set", "backup.envFrom[0].secretRef.name=s3,restore.from=s3://bucket/old",
                       "--set", "restore.at=2026-12-17T09:00:00Z,restore.parts=3,restore.exchange=s3://bucket/exchange")
    job = named(documents, "Job", "platbook-restore-1")["spec"]
    pod = job["template"]["spec"]
    container = pod["containers"][0]
    assert job["completions"] == job["parallelism"] == 3
    assert option(container["args"], "--part") == "$(JOB_COMPLETION_INDEX)/3"
    assert option(container["args"], "--at") == "2026-12-17T09:00:00Z"
    assert pod["serviceAccountName"] == "platbook-backup" and container["envFrom"] == [{"secretRef": {"name": "s3"}}]
    assert [each["name"] for each in pod["volumes"] if "ephemeral" in each] == ["tmp"]
    running = {each["metadata"]["name"] for each, _, _ in workloads(documents) if each["spec"].get("replicas") != 0}
    assert running == {"platbook-node", "platbook-router"}, running
    assert named(documents, "Service", "platbook-router")["spec"]["publishNotReadyAddresses"]
    assert "publishNotReadyAddresses" not in named(render("--set", values), "Service", "platbook-router")["spec"]


def mounted_file(documents: list[Manifest], pod: Manifest, variable: str) -> dict[str, Any]:
    """Parses the TOML file that an environment variable of the pod names."""
    [path] = [each["value"] for each in pod["containers"][0]["env"] if each["name"] == variable]
    return tomllib.loads(named(documents, "ConfigMap", "platbook")["data"][path.removeprefix("/etc/platbook/")])


def permissions(documents: list[Manifest]) -> dict[str, set[str]]:
    """Returns the permissions of each service, after checking that every server has the same rules."""
    pods = {labels["app.kubernetes.io/component"]: pod for _, labels, pod in workloads(documents)}
    rules = mounted_file(documents, pods["router"], "PLATBOOK_ACCESS")
    assert all(mounted_file(documents, pod, "PLATBOOK_ACCESS") == rules for pod in pods.values())
    return {name: set(rules["certificates"][certificate(documents, pod)["uris"][0]]["allow"])
            for name, pod in pods.items() if name not in ("node", "router")}


def check_certificates_state(documents: list[Manifest]) -> None:
    """Checks that each service has the same permissions without its entry in the access file."""
    granted = permissions(documents)
    for _, labels, pod in workloads(documents):
        if (name := labels["app.kubernetes.io/component"]) in granted:
            [unit] = certificate(documents, pod)["subject"]["organizationalUnits"]
            assert set(unit.split(" ")) == {f"platbook:{each}" for each in granted[name] or [""]}, (name, unit)


def check_least_privilege(values: str) -> None:
    def entries(*words: str) -> dict[str, set[str]]:
        text = named(render("--set", values, *words), "ConfigMap", "platbook")["data"]["permissions.toml"]
        return {key.rsplit("/", 1)[1]: set(entry["allow"]) for key, entry in tomllib.loads(text)["certificates"].items()}

    table = json.loads((CHART / "files/permissions.json").read_text())
    expected = {f"platbook-{name}": set(allow) for name, allow in table.items()}
    assert entries("--set", "console.enabled=false,console.ingress.host=") == expected | {"platbook": {"read", "ingest", "follow"}}
    expected["platbook-console"].add("users")
    # An existing installation's own clients may use the shared certificate for users.
    assert entries("--is-upgrade", "--set", "tls.identities=perService") == expected
    assert entries("--set", "ingesters.trackHistory=true")["platbook-ingest"] == {"ingest", "read"}


def identities(values: str) -> None:
    public = f"{values},console.operator=false,console.publicSite=true"
    check_certificates_state(render("--set", f"{values},sql.enabled=true"))
    documents = render("--set", public)
    granted = permissions(documents)
    assert [name for name, allowed in granted.items() if allowed & {"ingest", "operate"}] == ["ingest", "pull"], granted
    check_least_privilege(public)
    assert [name for name, allowed in granted.items() if "users" in allowed] == ["console"], granted
    assert permissions(render("--set", values))["console"] == {"read", "follow", "users", "ingest", "operate"}
    assert "platbook-metrics-identity" in json.dumps(of_kind(documents, "PodMonitor"))
    assert named(documents, "ConfigMap", "platbook")["data"]["access.toml"] == "[revoked]"

    key = '"spiffe://platbook/platbook/client/platbook-console"'
    for access, expected in ((f"[certificates.{key}]\nallow = ['read']", {"read"}),
                             (f"[certificates]\n{key} = {{allow = ['read']}}", {"read"}),
                             (f"# [certificates.{key}]\n[revoked]\nsubjects = [\n{key}]", granted["console"])):
        assert permissions(render("--set", public, "--set-literal", f"access={access}"))["console"] == expected, access

    for existing in ("--is-upgrade", "--set=tls.source=secret", "--set=tls.identities=shared"):
        documents = render("--set", public, existing)
        text = json.dumps(documents)
        assert "-identity" not in text and "permissions.toml" not in text, existing
        # The console shares this identity, and reaches the accounts with it.
        alerts = named(documents, "Deployment", "platbook-alerts")["spec"]["template"]["spec"]
        assert mounted_file(documents, alerts, "PLATBOOK_ACCESS")["certificates"] == {
            SHARED: {"allow": ["read", "write", "follow", "users"]}}, existing
    check_certificates_state(documents)
    own = f'access=[certificates."{SHARED}"]\nallow = ["read", "write", "follow"]'
    words = ["helm", "template", "platbook", CHART, "--is-upgrade", "--set", public, "--set-literal", own]
    assert 'add "users"' in subprocess.run(words, capture_output=True, text=True).stderr


def administration(values: str) -> None:
    for choice in ("tls.identities=perService", "tls.identities=shared,console.monitor=false,comps.group="):
        documents = render("--set", f"{values},admin.enabled=true,{choice}")
        admin = named(documents, "Deployment", "platbook-admin")["spec"]["template"]["spec"]
        assert "/operator/" in certificate(documents, admin)["uris"][0]
        unmonitored = {labels["app.kubernetes.io/component"] for _, labels, _ in workloads(documents)}
        for entry in mounted_file(documents, admin, "PLATBOOK_CONFIG")["monitor"]:
            name, host, port = re.split("=https://|:", entry)
            service = named(documents, "Service", host.removesuffix(".default.svc"))["spec"]
            component = service["selector"]["app.kubernetes.io/component"]
            pod = next(pod for _, labels, pod in workloads(documents) if labels["app.kubernetes.io/component"] == component)
            assert name.split("-")[0] == pod["containers"][0]["args"][0], entry
            assert int(port) == service["ports"][0]["port"] == pod["containers"][0]["ports"][0]["containerPort"], entry
            assert host in certificate(documents, pod)["dnsNames"], entry
            unmonitored.discard(component)
        assert unmonitored == {"node", "admin"}, unmonitored
        assert "*.platbook-node.default.svc" in named(documents, "Certificate", "platbook-node")["spec"]["dnsNames"]
        peers = named(documents, "NetworkPolicy", "platbook-node")["spec"]["ingress"][0]["from"]
        assert {"podSelector": named(documents, "Deployment", "platbook-admin")["spec"]["selector"]} in peers


def customisation(values: str) -> None:
    volume, mount = {"name": "ca", "configMap": {"name": "ca"}}, {"name": "ca", "mountPath": "/ca"}
    common = {"priorityClassName": "common", "podAnnotations": {"a": "common", "b": "common"},
              "extraEnv": [{"name": "A", "value": "common"}, {"name": "B", "value": "common"}],
              "extraVolumes": [volume], "extraVolumeMounts": [mount], "podSecurityContext": {"runAsUser": 1000680000}}
    documents = render("--is-upgrade", "--set-json", f"pods={json.dumps(common)}", "--set", values,
                       "--set", "admin.enabled=true,warehouse.job.command=verify,nodes.priorityClassName=own",
                       "--set", "nodes.podAnnotations.b=own,nodes.extraEnv[0].name=B,nodes.extraEnv[0].value=own")
    for each in of_kind(documents, "Deployment", "StatefulSet", "Job", "Pod"):
        name, template = each["metadata"]["name"], each["spec"].get("template", each)
        annotations, pod = template["metadata"]["annotations"], template["spec"]
        container = pod["containers"][0]
        expected = "own" if name == "platbook-node" else "common"
        assert (annotations["a"], annotations["b"], pod["priorityClassName"]) == ("common", expected, expected), name
        assert [entry["value"] for entry in container["env"] if entry["name"] in ("A", "B")] == ["common", expected], name
        assert volume in pod["volumes"] and mount in container["volumeMounts"], name
        assert repr(pod["securityContext"]["runAsUser"]) == "1000680000" and pod["securityContext"]["runAsNonRoot"], name
        if each["kind"] in ("Deployment", "StatefulSet"):
            local = ",".join(entry["name"] for entry in pod["volumes"] if "emptyDir" in entry)
            assert annotations["cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes"] == local, name

    routes = {path["path"]: path["backend"]["service"] for each in of_kind(documents, "Ingress")
              for path in each["spec"]["rules"][0]["http"]["paths"]}
    assert {path: backend["name"].removeprefix("platbook-") for path, backend in routes.items()} == {
        "/": "console", "/v1": "router", "/u": "alerts", "/c": "alerts", "/b": "alerts"}
    for backend in routes.values():
        assert named(documents, "Service", backend["name"])["spec"]["ports"][0]["name"] == backend["port"]["name"]
    assert named(documents, "Job", "platbook-job-1")["spec"]["ttlSecondsAfterFinished"] == 86400
    check_gateway_routes(values)


def check_gateway_routes(values: str) -> None:
    gateways = [f"{part}.ingress.gateway.{key}" for part in ("console", "routers", "alerts")
                for key in ("name=public", "caConfigMap=ca")]
    documents = render("--set", ",".join([values, *gateways]))
    assert not of_kind(documents, "Ingress")
    encrypted = {each["spec"]["targetRefs"][0]["name"] for each in of_kind(documents, "BackendTLSPolicy")}
    paths = []
    for route in of_kind(documents, "HTTPRoute"):
        assert route["spec"]["parentRefs"] == [{"name": "public"}]
        [rule] = route["spec"]["rules"]
        [backend] = rule["backendRefs"]
        port = named(documents, "Service", backend["name"])["spec"]["ports"][0]
        assert (port["port"], port["appProtocol"] == "https") == (backend["port"], backend["name"] in encrypted)
        paths += [match["path"]["value"] for match in rule["matches"]]
    assert sorted(paths) == ["/", "/b", "/c", "/u", "/v1"]


def immutable(documents: list[Manifest]) -> dict[str, Any]:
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


def upgrade(values: str, earlier: str) -> None:
    released = pathlib.Path(earlier)
    with tempfile.TemporaryDirectory() as directory:
        # With --reuse-values, Helm takes the defaults of the installed chart instead of the new ones.
        reused = pathlib.Path(shutil.copytree(CHART, f"{directory}/platbook"))
        shutil.copy(released / "values.yaml", reused)
        for chosen in (values, f"{values},{EMBEDDED}", "alerts.enabled=true,comps.enabled=true"):
            installed = immutable(render("--set", chosen, chart=released))
            for chart in (CHART, reused):
                current = immutable(render("--set", chosen, chart=chart))
                for name, fields in installed.items():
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
    for name in ("platbook-console", "platbook-alerts"):
        pod = named(documents, "Deployment", name)["spec"]["template"]["spec"]
        assert "--comps" in pod["containers"][0]["args"], f"{name} has no valuations"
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


CHECKS = (redundancy, members, sql, restore, identities, administration, customisation, upgrade, agreement)
{check.__name__: check for check in CHECKS}[sys.argv[1]](*sys.argv[2:])
