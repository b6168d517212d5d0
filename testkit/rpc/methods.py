"""Looks up the methods of berth.v1 in the descriptors of the generated code."""

import importlib
import pkgutil
from typing import Any

import berth.v1


def methods() -> dict[str, Any]:
    """Return every method of berth.v1, by its path."""
    files = [
        importlib.import_module(f"berth.v1.{each.name}")
        for each in pkgutil.iter_modules(berth.v1.__path__)
        if each.name.endswith("_pb2")
    ]
    services = [service for file in files for service in file.DESCRIPTOR.services_by_name.values()]
    return {f"/{service.full_name}/{method.name}": method for service in services for method in service.methods}


def method_of(rpc: str) -> Any:
    """Return the method of that name."""
    return next(method for path, method in methods().items() if path.endswith(f"/{rpc}"))
