"""Run each code block of the guide for controller authors, and check the output shown below it.

A `text` block is what the preceding code printed. A `yaml` block starts with a comment that holds an expression, and
the rest of the block is its value. tests/cluster/test_tasks.py runs the `console` block.
"""

import contextlib
import io
import re
from pathlib import Path
from typing import Any, NamedTuple

import pytest
import yaml

from berth.workload import normalise, write
from testkit.workload.workload_corpus import FOLDERS

ROOT = Path(__file__).parents[3]
GUIDE = ROOT / "docs" / "tasks" / "workload-guide.md"
EXAMPLES = FOLDERS["1.37"].parent / "workload-examples"
_FENCE = re.compile(r"^```(\w+)\n(.*?)^```$", re.MULTILINE | re.DOTALL)


class Fence(NamedTuple):
    """One block of the guide."""

    language: str
    text: str


FENCES = [Fence(*found) for found in _FENCE.findall(GUIDE.read_text(encoding="utf-8")) if found[0] != "console"]


def _run_up_to(last: int) -> tuple[dict[str, Any], str]:
    """Run the Python blocks up to `last` in one namespace. Return the namespace and the last block's output."""
    names: dict[str, Any] = {}
    printed = io.StringIO()
    for number, fence in enumerate(FENCES[: last + 1]):
        if fence.language == "python":
            printed = io.StringIO()
            with contextlib.redirect_stdout(printed):
                exec(compile(fence.text, f"{GUIDE.name}#{number}", "exec"), names)  # noqa: S102 - our own document
    return names, printed.getvalue()


@pytest.mark.parametrize(
    "number", [pytest.param(number, id=f"{number}-{fence.language}") for number, fence in enumerate(FENCES)]
)
def test_every_block_is_true(number: int) -> None:
    fence = FENCES[number]
    names, printed = _run_up_to(number)
    match fence.language:
        case "text":
            assert printed == fence.text
        case "yaml":
            expression = fence.text.splitlines()[0].removeprefix("# ")
            assert yaml.safe_load(fence.text) == eval(expression, names)  # noqa: S307 - our own document
        case language:
            assert language == "python"


@pytest.mark.parametrize("file", ["gang-v1alpha2.yaml", "rack.yaml", "composite.yaml"])
def test_the_examples_of_the_documentation_are_in_it(file: str) -> None:
    """The specs match, ignoring the guide's `controllerRef`. For the composite example, the groups match too."""
    shown = [yaml.safe_load(fence.text) for fence in FENCES if fence.language == "yaml"]
    specs = [block.get("spec", block) for block in shown]
    documented = list(yaml.safe_load_all((EXAMPLES / file).read_text(encoding="utf-8")))
    uncontrolled = [{name: value for name, value in spec.items() if name != "controllerRef"} for spec in specs]
    assert documented[0]["spec"] in specs + uncontrolled
    if file == "composite.yaml":
        names, _ = _run_up_to(len(FENCES))
        made = [write(group) | {"metadata": {"name": group.metadata.name}} for group in names["groups"]]
        assert [normalise(each) for each in made] == [normalise(each) for each in documented[1:]]
