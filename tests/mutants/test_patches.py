"""Checks that the mutant patches stay valid between runs of `make mutants`."""

import ast
from pathlib import Path

import pytest

from testkit.machine.process import ROOT
from testkit.mutants.__main__ import attack
from testkit.mutants.patches import PATCHES, Mutant, PatchError, read

MUTANT = Mutant("m", "server/m.py", "f", "    return 1", "    return 2")


def test_there_are_enough() -> None:
    """Update a patch that no longer applies; do not delete it."""
    assert len(PATCHES) >= 25


@pytest.mark.parametrize("patch", PATCHES, ids=lambda patch: patch.stem)
def test_patch_applies(patch: Path) -> None:
    """It changes the code, and the result is still Python."""
    mutant = read(patch)
    source = (ROOT / mutant.path).read_text(encoding="utf-8")
    assert ast.dump(ast.parse(mutant.applied_to(source))) != ast.dump(ast.parse(source))


def test_nearby_edits_do_not_matter() -> None:
    """The line may move, be indented further, and occur in other functions."""
    source = "def g():\n    return 1\ndef f():\n    if x:\n        return {}\n"
    assert MUTANT.applied_to(source.format(1)) == source.format(2)


@pytest.mark.parametrize(
    "source",
    [
        pytest.param("def f():\n    return 10\n", id="line changed"),
        pytest.param("def g():\n    return 1\n", id="function renamed"),
        pytest.param("def f():\n    if x:\n        return 1\n    return 1\n", id="ambiguous"),
    ],
)
def test_an_outdated_patch_fails(source: str) -> None:
    """The error names the file to update."""
    with pytest.raises(PatchError, match=r"update testkit/mutants/m\.patch"):
        MUTANT.applied_to(source)


@pytest.mark.slow
def test_the_machine_kills_a_mutant() -> None:
    """Runs one mutant end to end, so that CI notices if the state machine can no longer fail."""
    history, result = attack(PATCHES[0].with_name("release-on-500.patch"))
    assert history, result
    assert result.startswith("CAP: ")
