"""The last release: the only one with which this checkout must work."""

import subprocess
from pathlib import Path
from typing import Final

from testkit.paths import ROOT
from testkit.programs import needs

COMMIT: Final = "2be7dc8d"


def export(folder: Path, *paths: str, commit: str = COMMIT) -> None:
    """Write the release's files below `paths`, or all of them, into `folder`."""
    command = [needs.tool("git", "install git"), "-C", ROOT, "archive", commit, *paths]
    archive = subprocess.run(command, capture_output=True, check=False)
    if archive.returncode:
        needs.skip(f"this checkout lacks the commit {commit}")
    folder.mkdir(exist_ok=True)
    subprocess.run([needs.tool("tar", "install tar"), "-x", "-C", folder], input=archive.stdout, check=True)
