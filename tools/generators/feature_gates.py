"""Reads from Kubernetes' sources which API fields need a feature gate, and the stage and default of each gate."""

import json
import os
import re
import subprocess
from collections.abc import Collection, Iterator
from pathlib import Path
from typing import Final

import yaml

from testkit.cluster.binaries import GO_ENVIRONMENT, MODULES, RELEASE

STORED: Final = Path(__file__).with_suffix(".yaml")
_HEAD: Final = "# Generated from Kubernetes' sources by `make rules-docs`. A field that is not listed is GA.\n"
_LIFECYCLES: Final = "test/compatibility_lifecycle/reference/versioned_feature_list.yaml"
_STRUCT: Final = re.compile(r"^type (\w+) struct \{$(.*?)^\}", re.MULTILINE | re.DOTALL)
_FIELD: Final = re.compile(r'((?:^\t//.*\n)*)^\t\w.*`json:"(\w+)', re.MULTILINE)
_MARKER: Final = re.compile(r"\+featureGate=([\w,]+)")

Gates = dict[str, dict[str, dict[str, str | bool]]]
"""For each `Type.field`, its gates by name, each with `stage` and `default`."""


def stored() -> Gates:
    """Return what `store` last wrote."""
    gates: Gates = yaml.safe_load(STORED.read_text())
    return gates


def store(gates: Gates) -> None:
    """Write the gates to their file."""
    STORED.write_text(_HEAD + yaml.safe_dump(gates, default_flow_style=None))


def from_sources(types: Collection[str]) -> Gates:
    """Return the gated fields of these types of core/v1 and resource/v1, in the release of the tests. Needs Go."""
    lifecycles = yaml.safe_load((module_folder("k8s.io/kubernetes") / _LIFECYCLES).read_text())
    newest = {gate["name"]: gate["versionedSpecs"][-1] for gate in lifecycles}
    api = module_folder("k8s.io/api")
    return {
        field: {name: {"stage": newest[name]["preRelease"], "default": newest[name]["default"]} for name in names}
        for group in ("core", "resource")
        for field, names in _gated_fields((api / group / "v1" / "types.go").read_text(), types)
    }


def _gated_fields(source: str, types: Collection[str]) -> Iterator[tuple[str, list[str]]]:
    for struct, body in _STRUCT.findall(source):
        for comment, field in _FIELD.findall(body) if struct in types else ():
            if markers := _MARKER.findall(comment):
                yield f"{struct}.{field}", ",".join(markers).split(",")


def module_folder(name: str) -> Path:
    """Return the folder of a module from which the API server is built."""
    command = ["go", "mod", "download", "-json", name]
    output = subprocess.check_output(command, cwd=MODULES / RELEASE, env=os.environ | GO_ENVIRONMENT)  # noqa: S603 - Go
    return Path(json.loads(output)["Dir"])
