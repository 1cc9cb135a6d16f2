"""Checks that the search service responds as its OpenAPI document specifies.

usage: openapi.py URL
"""

import sys
from typing import Any

import requests
from jsonschema import Draft202012Validator
from openapi_spec_validator import validate

TIMEOUT_S = 60
document = requests.get(f"{sys.argv[1]}/v1/openapi.json", timeout=TIMEOUT_S).json()
validate(document)
components = document["components"]
for schema in components["schemas"].values():
    if "properties" in schema:
        schema["additionalProperties"] = False


def check(path: str, **params: Any) -> None:
    response = requests.get(sys.argv[1] + path, params, timeout=TIMEOUT_S)
    assert response.status_code == 200, response.text
    content = document["paths"][path]["get"]["responses"]["200"]["content"]
    expected = content["application/json"]["schema"] | {"components": components}
    Draft202012Validator(expected).validate(response.json())


check("/v1/search", q="3 bed seattle", facets="true", highlight="true", limit=1)
check("/v1/search", q="seattle moat")
check("/v1/suggest", q="sea")
check("/v1/clusters", bounds="-80,-170,80,170", zoom=1)
check("/v1/search/status")
bounds = [name for name in components["parameters"] if name.startswith(("min_", "max_"))]
check("/v1/search", **dict.fromkeys(bounds, 1))
for name in ["Sort", "Market", "Feature", "View"]:
    for value in components["schemas"][name]["enum"]:
        check("/v1/search", limit=1, **{name.lower(): value})
