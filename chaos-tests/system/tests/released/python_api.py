"""Records the API of the `platbook` package, or checks that it includes that of every release.

    python_api.py record COMMIT    writes python-COMMIT.txt; put the release's package on PYTHONPATH
    python_api.py check

The facts are the exported names, their bases and members, and each parameter with its position and
default. A new optional parameter keeps them all, but a new required one does not.
"""

import inspect
import re
import sys
import typing
from collections.abc import Callable, Iterator
from inspect import Parameter
from pathlib import Path
from typing import Any

import platbook

HERE = Path(__file__).resolve().parent
PROTOCOLS = {"__enter__", "__exit__", "__iter__", "__len__", "__getitem__"}


def parameters(path: str, function: Callable[..., Any]) -> Iterator[str]:
    required = 0
    for position, parameter in enumerate(inspect.signature(function).parameters.values()):
        if parameter.kind == Parameter.VAR_POSITIONAL:
            yield f"{path}(*)"
        elif typing.get_origin(parameter.annotation) is typing.Unpack:
            [options] = typing.get_args(parameter.annotation)
            yield from (f"{path}({key})" for key in options.__annotations__)
        elif parameter.kind == Parameter.VAR_KEYWORD:
            yield f"{path}(**)"
        else:
            name = f"{path}({parameter.name})"
            if parameter.kind != Parameter.POSITIONAL_ONLY:
                yield name
            if parameter.kind != Parameter.KEYWORD_ONLY:
                yield f"{name} at {position}"
            if parameter.default is Parameter.empty:
                required += 1
            else:
                yield f"{name} = {parameter.default!r}"
    yield f"{path} requires {required}"


def members(path: str, kind: type) -> Iterator[str]:
    for base in kind.__mro__[:-1]:
        yield f"{path} is a {base.__name__}"
        if not base.__module__.startswith("platbook"):
            continue
        # Attributes that a constructor assigns are visible only in the source.
        assigned = re.findall(r"\bself\.(\w+)(?:: .+)? = ", inspect.getsource(base))
        for name in [*vars(base), *inspect.get_annotations(base), *assigned]:
            member = getattr(kind, name, None)
            is_public = not name.startswith("_")
            if is_public or name in PROTOCOLS:
                yield f"{path}.{name}"
            if (is_public or name == "__init__") and inspect.isroutine(member):
                signature = list(parameters(f"{path}.{name}", member))
                # Only the package can call a constructor that has a private parameter.
                if not any("(_" in fact for fact in signature):
                    yield from signature


def facts() -> Iterator[str]:
    for name in platbook.__all__:
        yield name
        item = getattr(platbook, name)
        if inspect.isfunction(item):
            yield from parameters(name, item)
        elif inspect.isclass(item):
            yield from members(name, item)


def recorded() -> set[str]:
    return {line for file in HERE.glob("python-*.txt") for line in file.read_text().splitlines()}


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["record", commit]:
            file = HERE / f"python-{commit}.txt"
            file.unlink(missing_ok=True)
            file.write_text("".join(f"{fact}\n" for fact in sorted(set(facts()) - recorded())))
        case ["check"]:
            assert recorded(), "the recordings are missing"
            if missing := sorted(recorded() - set(facts())):
                sys.exit("\n".join(["released items are missing or changed:", *missing]))
        case _:
            sys.exit(__doc__)
