"""Sends requests through a client that openapi-python-client generates from a document."""

import importlib
import inspect
import json
import re
import subprocess
import sys
import tempfile
import types
import typing
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs

import httpx


def convert(value: Any, annotation: Any) -> Any:
    """Converts JSON or the text of a parameter to the type that a generated function declares."""
    if typing.get_origin(annotation) in (types.UnionType, typing.Union):
        annotation = next(one for one in typing.get_args(annotation) if one.__name__ != "Unset")
    if typing.get_origin(annotation) is list:
        items = value.split(",") if isinstance(value, str) else value
        return [convert(item, typing.get_args(annotation)[0]) for item in items]
    if annotation is bool:
        return value == "true"
    return getattr(annotation, "from_dict", annotation)(value)


class GeneratedClient:
    def __init__(self, document: dict[str, Any], url: str, timeout: float) -> None:
        self.directory = tempfile.TemporaryDirectory()
        root = Path(self.directory.name)
        (root / "openapi.json").write_text(json.dumps(document))
        (root / "config.json").write_text('{"post_hooks": []}')
        flags = "generate --path openapi.json --config config.json --meta none --output-path sdk"
        command = [sys.executable, "-m", "openapi_python_client", *flags.split()]
        done = subprocess.run(command, cwd=root, capture_output=True, text=True)
        output = done.stdout + done.stderr
        assert done.returncode == 0 and not re.search("not be generated|omitted", output), output
        sys.path.insert(0, str(root))
        self.responses: list[httpx.Response] = []
        hooks = {"event_hooks": {"response": [self.responses.append]}}
        self.client = importlib.import_module("sdk").Client(url, timeout=timeout, httpx_args=hooks)

    def call(
        self, operation: dict[str, Any], query: str, parameters: dict[str, Any]
    ) -> httpx.Response:
        """Calls an operation, which also parses the response, and returns the raw response."""
        name = re.sub("(?=[A-Z])", "_", operation["operationId"]).lower()
        function = importlib.import_module(f"sdk.api.{operation['tags'][0]}.{name}").sync_detailed
        declared = inspect.signature(function).parameters
        in_query = {name: ",".join(values) for name, values in parse_qs(query[1:]).items()}
        arguments = {}
        for name, value in {**in_query, **parameters}.items():
            name = name.lower().replace("-", "_")
            if value is None or (name == "x_deadline_ms" and name not in declared):
                continue
            name = name if name in declared else name + "_"
            arguments[name] = convert(value, declared[name].annotation)
        result = function(client=self.client, **arguments)
        assert result.parsed is not None or not result.content, f"{function.__module__}: not parsed"
        return self.responses.pop()
