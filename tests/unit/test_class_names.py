"""A class name has one meaning in the server, so a reader need not look at the imports."""

import ast
from collections import defaultdict
from pathlib import Path

import pytest

SERVER = Path(__file__).parents[2] / "server" / "berth_server"


@pytest.mark.costly
def test_no_two_modules_export_a_class_of_the_same_name():
    homes = defaultdict(list)
    for path in sorted(SERVER.rglob("*.py")):
        for node in ast.parse(path.read_text(encoding="utf-8")).body:
            if isinstance(node, ast.ClassDef) and not node.name.startswith("_"):
                homes[node.name].append(str(path.relative_to(SERVER)))
    assert len(homes) > 100
    assert {name: paths for name, paths in homes.items() if len(paths) > 1} == {}
