"""Calls every operation of a comps service and checks the response against its OpenAPI document.

usage: openapi.py HOST:PORT LISTING_ID"""

import sys
from typing import Any

import requests
from jsonschema import Draft202012Validator
from openapi_spec_validator import validate

TERMS = {"plan": "home", "down": "20", "mortgage": "6"}


def closed(schema: Any) -> Any:
    """Returns a version of the schema that rejects undocumented fields."""
    if not isinstance(schema, dict):
        return schema
    found = {name: closed(value) for name, value in schema.items()}
    if isinstance(schema.get("properties"), dict):
        found.setdefault("additionalProperties", False)
    return found


def check(url: str, listing: str) -> None:
    document = requests.get(f"{url}/v1/openapi.json", timeout=90).json()
    validate(document)
    for path, operations in document["paths"].items():
        for method, operation in operations.items():
            terms = TERMS if path in ("/v1/offers", "/v1/estimates/{id}") else {}
            query, body = (None, terms) if "requestBody" in operation else (terms, None)
            target = url + path.format(id=listing)
            target += "?set_beds=5&max_km=5" if "{id}" in path else ""
            response = requests.request(method, target, params=query, json=body, timeout=90)
            content = operation["responses"][str(response.status_code)].get("content")
            if content:
                schema = content[response.headers["content-type"]]["schema"]
                schema = closed(schema | {"components": document["components"]})
                Draft202012Validator(schema).validate(response.json())


check(f"http://{sys.argv[1]}", sys.argv[2])
