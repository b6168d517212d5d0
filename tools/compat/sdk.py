"""The names and signatures of the Python SDK and the workload library.

griffe finds the names in the source, including attributes that `__init__` sets. Signatures come from the imported
objects, which resolves decorators, generated constructors and defaults that are named constants.
"""

import inspect
from collections.abc import Iterator
from enum import Enum
from importlib import import_module
from typing import Any, Final

import griffe

from tools.compat.snapshot import REQUIRED, ROOT, Surface, describe

PUBLIC_MODULES: Final = (
    "berth",
    "berth.embedded",
    "berth.errors",
    "berth.kube",
    "berth.listing",
    "berth.plugins",
    "berth.testing",
    "berth.testing.plugin",
    "berth.whatif",
    "berth.workload",
    "berth.workload.builder",
    "berth.workload.errors",
    "berth.workload.models",
    "berth.workload.validation.formats",
    "berth.workload.validation.shapes",
)
"""`berth.v1` is generated from the proto files, which `buf breaking` checks."""
_SHOWN_NAMES: Final = {"berth.embedded": ("EmbeddedError",)}
"""The modules of which the manual shows only some names."""
_PROTOCOL_METHODS: Final = {"__enter__", "__aenter__", "__iter__", "__aiter__", "__call__"}
_Entries = Iterator[tuple[str, str]]


def surface() -> Surface:
    """Return each module's `__all__`, or else the public names that it defines."""
    loader = griffe.GriffeLoader(search_paths=[ROOT / "client"], allow_inspection=False)
    loader.load("berth")
    found: dict[str, str] = {}
    for path in PUBLIC_MODULES:
        module = import_module(path)
        members = loader.modules_collection[path].members
        defined = [name for name, each in members.items() if not (each.is_alias or name.startswith("_"))]
        for name in _SHOWN_NAMES.get(path) or getattr(module, "__all__", defined):
            found.update(_export(f"{path}.{name}", members[name], getattr(module, name)))
    return found


def _export(path: str, source: Any, value: Any) -> _Entries:
    if inspect.isclass(value):
        yield from _class(path, source, value)
    elif inspect.isfunction(inspect.unwrap(value)):
        yield from _function(path, value)
    else:
        # The value of an identifier such as a finalizer is fixed. A sentence may be reworded.
        yield path, describe(value) if isinstance(value, str) and " " not in value else "name"


def _class(path: str, source: Any, cls: type) -> _Entries:
    yield path, "class"
    if issubclass(cls, Enum):
        yield from ((f"{path}.{name}", describe(each)) for name, each in cls.__members__.items())
        return
    if issubclass(cls, Exception):
        yield from ((f"{path} except:{base.__name__}", "catches it") for base in cls.__mro__[1:-3])
    constructor = inspect.getattr_static(cls, "__init__")
    try:
        yield from _parameters(path, constructor if inspect.isfunction(constructor) else cls)
    except ValueError:
        yield f"{path} *", "variadic"  # the constructor of a built-in base class
    for name in source.all_members:
        if name in _PROTOCOL_METHODS or not name.startswith("_"):
            member = getattr(cls, name, None)
            if inspect.isroutine(member) and callable(member):
                yield from _function(f"{path}.{name}", member)
            else:
                yield f"{path}.{name}", "attribute"


def _function(path: str, function: Any) -> _Entries:
    yield path, "async function" if inspect.iscoroutinefunction(function) else "function"
    yield from _parameters(path, function)


def _parameters(path: str, function: Any) -> _Entries:
    parameters = [each for each in inspect.signature(function).parameters.values() if each.name != "self"]
    for position, each in enumerate(parameters):
        default = REQUIRED if each.default is each.empty else describe(each.default)
        match each.kind:
            case each.VAR_POSITIONAL:
                yield f"{path} *", "variadic"
            case each.VAR_KEYWORD:
                yield f"{path} **", "variadic"
            case each.POSITIONAL_ONLY:
                yield f"{path} #{position}", default
            case each.POSITIONAL_OR_KEYWORD:
                yield f"{path} #{position}", f"takes {each.name}"
                yield f"{path} {each.name}", default
            case _:
                yield f"{path} {each.name}", default
