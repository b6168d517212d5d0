"""`make test-release`: builds a release and the one before it, and runs `tests/node/released.py` on their files."""

import subprocess
import sys
from pathlib import Path

import yaml

from testkit import release
from testkit.image import building
from testkit.node.launch import REPOSITORY, main


def export(folder: Path) -> None:
    """Leave the release's files in `folder`, its wheel installed in `venv`, and the earlier release in `previous`."""
    building.make("release", f"DIST={folder}")
    script = f"""
        sha256sum --check SHA256SUMS
        '{sys.executable}' -m venv venv
        venv/bin/pip install --quiet "$(ls ./*.whl)[all]"
    """
    subprocess.run(["sh", "-ec", script], cwd=folder, check=True)
    release.export(folder / "previous")
    image = building.build_on_top(folder / "previous", "localhost/berth-server:previous")
    # Until the next release both have the same version, and the node must not confuse their images.
    chart_file = folder / "previous/charts/berth/Chart.yaml"
    chart = yaml.safe_load(chart_file.read_text())
    chart["appVersion"] += "-previous"
    chart_file.write_text(yaml.safe_dump(chart))
    building.export(image.name, folder / "previous.tar", f"{REPOSITORY}:{chart['appVersion']}")


if __name__ == "__main__":
    sys.exit(main(["-m", "pytest", "-xvs", "--no-header", "tests/node/released.py"], export))
