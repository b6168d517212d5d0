"""The values of the Helm chart, with their defaults and the choices that its schema allows."""

import json
from collections.abc import Iterator
from typing import Any, Final

import yaml

from tools.compat.snapshot import ROOT, Surface

_CHART: Final = ROOT / "charts" / "berth"


def surface() -> Surface:
    """Return the defaults of values.yaml, and what values.schema.json accepts."""
    values = yaml.safe_load((_CHART / "values.yaml").read_text(encoding="utf-8"))
    schema = json.loads((_CHART / "values.schema.json").read_text(encoding="utf-8"))
    return dict(_defaults("values", values)) | dict(_accepted("schema", schema))


def _defaults(path: str, value: Any) -> Iterator[tuple[str, str]]:
    if not isinstance(value, dict):
        yield path, json.dumps(value, sort_keys=True)
        return
    yield path, "object"
    for key, each in value.items():
        yield from _defaults(f"{path} {key}", each)


def _accepted(path: str, schema: dict[str, Any]) -> Iterator[tuple[str, str]]:
    yield path, "accepted"
    for choice in schema.get("enum", ()):
        yield f"{path} ={choice}", "choice"
    for key, each in schema.get("properties", {}).items():
        yield from _accepted(f"{path} {key}", each)
