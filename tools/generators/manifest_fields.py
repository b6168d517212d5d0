"""Writes the field names of the built-in kinds that Berth reads, from the OpenAPI document of Kubernetes. Needs Go."""

import json
from pathlib import Path
from typing import Any, Final

from berth.application.fields import STORED
from berth.application.reader import APPLIED
from berth.application.values import GROUPS, TEMPLATES
from tools.generators.feature_gates import module_folder

_KINDS: Final = (*TEMPLATES, *GROUPS, *APPLIED, "HorizontalPodAutoscaler", "PodDisruptionBudget")
_OF_OLDER_RELEASES: Final = {"core.v1.PodSpec": {"workloadRef": ""}}


def generated(document: Path) -> str:
    """Return the text of the file, with one line for each type. A kind is under its `apiVersion/kind`."""
    definitions = json.loads(document.read_text())["definitions"]
    types: dict[str, Any] = {}

    def fields_of(name: str) -> dict[str, str]:
        properties = definitions[name].get("properties", {})
        return {key: "" if key == "status" else type_of(schema) for key, schema in properties.items()}

    def type_of(schema: Any) -> str:
        name = schema.get("items", schema).get("$ref", "").rpartition("/")[2]
        if not name or "properties" not in definitions[name]:
            return ""
        short = ".".join(name.split(".")[-3:])
        if short not in types:
            types[short] = {}  # a type may contain itself
            types[short] = fields_of(name) | _OF_OLDER_RELEASES.get(short, {})
        return short

    for name, definition in definitions.items():
        for served in definition.get("x-kubernetes-group-version-kind", ()):
            if served["kind"] in _KINDS:
                types["{group}/{version}/{kind}".format(**served).lstrip("/")] = fields_of(name)
    lines = (f"{json.dumps(name)}: {json.dumps(fields)}" for name, fields in sorted(types.items()))
    return "{\n" + ",\n".join(lines) + "\n}\n"


if __name__ == "__main__":
    STORED.write_text(generated(module_folder("k8s.io/kubernetes") / "api/openapi-spec/swagger.json"))
