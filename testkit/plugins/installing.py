"""Makes custom plugins findable through their entry points, without pip."""

import tomllib
from pathlib import Path

from testkit.paths import ROOT

EXAMPLE = ROOT / "examples" / "plugin"


def install(folder, points, distribution="some-plugins"):
    """Write a package's metadata into `folder`, which must be on the path. `points` maps names to `module:Class`."""
    info = Path(folder) / f"{distribution.replace('-', '_')}-1.dist-info"
    info.mkdir(parents=True, exist_ok=True)
    (info / "METADATA").write_text(f"Metadata-Version: 2.1\nName: {distribution}\nVersion: 1\n")
    lines = [f"{name} = {target}" for name, target in points.items()]
    (info / "entry_points.txt").write_text("\n".join(["[berth.plugins]", *lines, ""]))


def install_example(folder):
    """Return the paths with which `Maintenance` of examples/plugin is found, for PYTHONPATH or sys.path."""
    project = tomllib.loads((EXAMPLE / "pyproject.toml").read_text())["project"]
    install(folder, project["entry-points"]["berth.plugins"], project["name"])
    return [str(folder), str(EXAMPLE)]
