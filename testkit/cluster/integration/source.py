"""Reads Kubernetes' integration tests from its Go module, and writes the edited copy that `program.py` builds."""

import re
import shutil
from collections.abc import Collection, Mapping
from pathlib import Path, PurePosixPath
from typing import Final

from testkit.cluster.integration.edits import MODULE, edited

OWN_GO_FILES: Final = Path(__file__).parent / "go"
_TREES: Final = ("scheduler", "volumescheduling", "dra")
"""The folders of test/integration that test the scheduler. A new package in them is found without a change here."""
_TEST_FUNCTION: Final = re.compile(r"^func (Test\w+)\(\w+ \*testing\.T\)", re.MULTILINE)


def read(kubernetes: Path) -> dict[str, str]:
    """Return the text of each Go file by its path below test/integration."""
    root = kubernetes / "test" / "integration"
    paths = [path for tree in _TREES for path in sorted((root / tree).rglob("*.go"))]
    # A main_test.go only starts etcd, and looks for goroutines that outlive the tests.
    paths = [path for path in paths if path.name != "main_test.go"]
    paths += [path for path in sorted((root / "util").glob("*.go")) if not path.name.endswith("_test.go")]
    return {path.relative_to(root).as_posix(): path.read_text() for path in paths}


def tests_in(files: Mapping[str, str]) -> list[str]:
    """Return the names of the top-level tests, such as `scheduler/podgroup:TestCPGScheduling`."""
    return [
        f"{_package_of(path)}:{function}"
        for path, text in files.items()
        if path.endswith("_test.go")
        for function in _TEST_FUNCTION.findall(text)
    ]


def write(files: Mapping[str, str], packages: Collection[str], folder: Path) -> None:
    """Write the Go package of a program that has the tests of `packages`."""
    shutil.copytree(OWN_GO_FILES, folder)
    for path, text in edited(files).items():
        if path.endswith("_test.go") and _package_of(path) not in packages:
            continue
        # Another package can import a test only from a file that does not end in _test.go.
        target = folder / path.replace("_test.go", "_test.edited.go")
        target.parent.mkdir(parents=True, exist_ok=True)
        target.write_text(text)
    tests = [test for test in tests_in(files) if test.partition(":")[0] in packages]
    (folder / "tests.go").write_text(_table_of(tests))


def _package_of(path: str) -> str:
    return str(PurePosixPath(path).parent)


def _table_of(tests: list[str]) -> str:
    aliases: dict[str, str] = {}
    rows = []
    for test in tests:
        package, _, function = test.partition(":")
        alias = aliases.setdefault(package, f"package{len(aliases)}")
        rows.append(f'\t"{test}": {alias}.{function},')
    imports = [f'import {alias} "{MODULE}/{package}"' for package, alias in aliases.items()]
    return "\n".join(
        ["package main", 'import "testing"', *imports, "var tests = map[string]func(*testing.T){", *rows, "}\n"]
    )
