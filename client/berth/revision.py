"""Finds the commit from which Berth was built. The build runs this file too, so it needs only the standard library."""

from functools import cache
from pathlib import Path
from typing import Final

STAMP: Final = Path(__file__).with_name("REVISION")
"""The build adds this file to a wheel, a source archive and the image."""
# `--exclude=*` ignores all tags, so git prints the full hash of the commit.
_DESCRIBE: Final = ("git", "describe", "--always", "--dirty", "--abbrev=40", "--exclude=*")


@cache
def revision() -> str:
    """Return the commit, followed by `-dirty` if the tree had changes. Return "" if the commit is unknown."""
    if STAMP.is_file():
        return STAMP.read_text(encoding="ascii").strip()
    client = STAMP.parent.parent
    # In a checkout, this file is in client/berth. An installed package may lie in another project's repository.
    if client.name != "client" or not (client.parent / ".git").exists():
        return ""
    import subprocess  # noqa: PLC0415 - only a checkout needs it

    try:
        done = subprocess.run(_DESCRIBE, cwd=client, capture_output=True, text=True, check=False)  # noqa: S603
    except OSError:
        return ""
    return done.stdout.strip()
