"""The last release: the only one with which this checkout must work."""

import shlex
import subprocess
from pathlib import Path
from typing import Final

from testkit.e2e.process import COMMAND
from testkit.paths import ROOT
from testkit.programs import needs

COMMIT: Final = "4f93a3443"


def export(folder: Path, *paths: str, commit: str = COMMIT) -> None:
    """Write the release's files below `paths`, or all of them, into `folder`."""
    command = [needs.tool("git", "install git"), "-C", ROOT, "archive", commit, *paths]
    archive = subprocess.run(command, capture_output=True, check=False)
    if archive.returncode:
        needs.skip(f"this checkout lacks the commit {commit}")
    folder.mkdir(exist_ok=True)
    subprocess.run([needs.tool("tar", "install tar"), "-x", "-C", folder], input=archive.stdout, check=True)


def server_command(folder: Path, commit: str = COMMIT) -> str:
    """Export the release into `folder`, and return a program that runs its `berth-server`."""
    export(folder, "client", "server", "charts/berth", commit=commit)
    words = ["exec", "env", f"PYTHONPATH={folder}/client:{folder}/server", COMMAND]
    program = folder / "berth-server"
    program.write_text(f'#!/bin/sh\n{shlex.join(words)} "$@"\n')
    program.chmod(0o755)
    return str(program)
