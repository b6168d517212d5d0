"""Size limits for files and functions, which keep them readable and focused."""

import ast
from pathlib import Path

import pytest

from testkit.files.source_files import SOURCES, handwritten
from testkit.paths import ROOT

MAX_SOURCE_LINES, MAX_TEST_LINES, MAX_FUNCTION_LINES = 600, 600, 80
TESTS = [path for folder in ("tests", "testkit") for path in sorted((ROOT / folder).rglob("*.py"))]


def too_long(paths: list[Path], most: int) -> dict[str, int]:
    """Return the line count of each file with more than `most` lines."""
    lines = {str(path.relative_to(ROOT)): len(path.read_text(encoding="utf-8").splitlines()) for path in paths}
    return {path: count for path, count in lines.items() if count > most}


def long_functions(path: Path, most: int) -> dict[str, int]:
    """Return the line count of each function with more than `most` lines, including decorators and docstring."""
    found = {}
    for node in ast.walk(ast.parse(path.read_text(encoding="utf-8"))):
        if isinstance(node, (ast.FunctionDef, ast.AsyncFunctionDef)) and node.end_lineno is not None:
            first = min([node.lineno, *(decorator.lineno for decorator in node.decorator_list)])
            count = node.end_lineno - first + 1
            if count > most:
                found[f"{path.relative_to(ROOT)}:{first} {node.name}"] = count
    return found


@pytest.mark.parametrize(
    ("paths", "most"),
    [
        pytest.param(handwritten(SOURCES), MAX_SOURCE_LINES, id="sources"),
        pytest.param(TESTS, MAX_TEST_LINES, id="tests"),
    ],
)
def test_files_are_short(paths: list[Path], most: int) -> None:
    """A longer file has more than one idea."""
    assert len(paths) > 20, "the files were not found"
    assert too_long(paths, most) == {}


@pytest.mark.costly
def test_functions_are_short() -> None:
    """A longer function does more than one thing."""
    found: dict[str, int] = {}
    for path in handwritten(SOURCES):
        found |= long_functions(path, MAX_FUNCTION_LINES)
    assert found == {}


def test_what_is_too_long_is_found(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Tests the checks themselves: the limit is inclusive."""
    monkeypatch.setattr("tests.unit.test_sizes.ROOT", tmp_path)
    path = tmp_path / "a.py"
    path.write_text("@x\ndef f():\n    pass\n\nasync def g():\n    return\n", encoding="utf-8")
    assert (too_long([path], 6), too_long([path], 5)) == ({}, {"a.py": 6})
    assert (long_functions(path, 3), long_functions(path, 2)) == ({}, {"a.py:1 f": 3})
