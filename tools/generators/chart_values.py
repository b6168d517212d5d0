"""Generates the chart's README from the `# --` comments of values.yaml. Run as a program, it rewrites that file."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import yaml

CHART: Final = Path(__file__).parents[2] / "charts" / "berth"
README: Final = CHART / "README.md"
_MARK: Final = "# -- "
_HEAD: Final = """\
# Berth

A gRPC placement service for Kubernetes. [Choose a set-up](../../docs/tasks/choose-a-setup.md) for a file of values to
start from, and then [install](../../docs/tasks/install.md) it.

## Values

<!-- Generated from values.yaml by `make chart-docs`. -->

| value | default | description |
|---|---|---|
"""


def readme() -> str:
    """Return the README. Fails on a value that has no comment."""
    text = (CHART / "values.yaml").read_text()
    values = yaml.compose(text)
    assert isinstance(values, yaml.MappingNode)
    return _HEAD + "".join(_rows(values, "", text.splitlines()))


def _rows(mapping: yaml.MappingNode, prefix: str, lines: list[str]) -> Iterator[str]:
    for key, value in mapping.value:
        path = prefix + key.value
        above = lines[key.start_mark.line - 1].strip()
        if above.startswith(_MARK):
            default = json.dumps(yaml.safe_load(yaml.serialize(value)))
            yield f"| `{path}` | `{default}` | {above.removeprefix(_MARK)} |\n"
        elif isinstance(value, yaml.MappingNode) and value.value:
            yield from _rows(value, f"{path}.", lines)
        else:
            raise AssertionError(f"values.yaml: {path} needs a comment that starts with {_MARK!r}")


if __name__ == "__main__":
    README.write_text(readme())
