"""pyproject.toml has the version. `make docs-update` rewrites its copies."""

import os
import re
import tomllib

from testkit.paths import ROOT

VERSION = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["version"]
NUMBER = r"\d+\.\d+\.\d+"
IN_A_NAME = "berth-server[:-]|berth_scheduler-|/berth-|dist/|name: berth, version: "
COPIES = {
    "charts/berth/Chart.yaml": "version: |appVersion: ",
    "Dockerfile": "VERSION=",
    "docs/**/*.md": IN_A_NAME,
    "examples/**/*.yaml": IN_A_NAME,
    "examples/**/Dockerfile": IN_A_NAME,
}
"""What precedes a copy in which files."""


def test_every_copy_of_the_version_is_current():
    outdated = []
    for files, before in COPIES.items():
        for path in ROOT.glob(files):
            text = path.read_text(encoding="utf-8")
            want = re.sub(f"({before}){NUMBER}", rf"\g<1>{VERSION}", text)
            if text != want and os.environ.get("GOLDEN") == "update":
                path.write_text(want, encoding="utf-8")
            elif text != want:
                outdated.append(path)
    assert not outdated, "run `make docs-update`"


def test_the_changelog_has_the_version_with_its_date():
    changelog = (ROOT / "CHANGELOG.md").read_text(encoding="utf-8")
    assert re.search(rf"^## {re.escape(VERSION)} - \d{{4}}-\d\d-\d\d$", changelog, re.MULTILINE)
