"""Lists the Python files of the product, for tests that check the source itself."""

from pathlib import Path

from testkit.paths import ROOT

GENERATED = ROOT / "client" / "berth" / "v1"
SOURCES = [path for folder in ("client", "server") for path in sorted((ROOT / folder).rglob("*.py"))]


def handwritten(paths: list[Path]) -> list[Path]:
    """Return the paths that are not generated code."""
    return [path for path in paths if GENERATED not in path.parents]
