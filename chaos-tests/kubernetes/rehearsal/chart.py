"""Renders the chart for one machine."""

import pathlib
from typing import Any

import yaml

from pods import run

CHART = pathlib.Path(__file__).parents[3] / "ops/helm/platbook"
# Drop the resource requests so that all pods fit on one machine.
SMALL = ["nodes.resources=null", "search.resources=null", "routers.resources=null", "nodes.stopWait=60"]
# Enough shards for each of five nodes to hold replicas.
SHARDS = "settings=node.shards = 6"

Manifest = dict[str, Any]


def render(*values: str) -> list[Manifest]:
    """Returns the manifests that Helm renders for these values."""
    settings = [word for value in [*SMALL, SHARDS, "tls.identities=perService", *values] for word in ("--set", value)]
    text = run("helm", "template", "platbook", str(CHART), "--is-upgrade", "--namespace", "default", *settings)
    return [document for document in yaml.safe_load_all(text) if document]
