"""Installs pinned packages of conda-forge into the cache, with micromamba.

`python -m testkit.programs.conda PACKAGE...` prints the folder of their programs. It needs no virtual environment.
"""

import shutil
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

from testkit.programs.cache import UnavailableError, folder_for, locked

_COMPLETE = ".complete"


def find(packages: Sequence[str]) -> Path | None:
    """Return the folder with the programs of these packages, or None if they are not installed."""
    prefix = _prefix(packages)
    return prefix / "bin" if (prefix / _COMPLETE).exists() else None


def install(packages: Sequence[str], alternative: str) -> None:
    """Install the packages unless they are installed. `alternative` is the fix for a user without micromamba."""
    prefix, names = _prefix(packages), " and ".join(packages)
    with locked(prefix):
        if find(packages):
            return
        if shutil.which("micromamba") is None:
            raise UnavailableError(f"cannot install {names} from conda-forge: install micromamba, or {alternative}")
        print(f"installing {names} from conda-forge into {prefix}", file=sys.stderr, flush=True)
        shutil.rmtree(prefix, ignore_errors=True)  # left by an interrupted installation
        command = ["micromamba", "create", "--quiet", "--yes", "--prefix", str(prefix)]
        command += ["--override-channels", "--channel", "conda-forge", *packages]
        if subprocess.run(command, stdout=sys.stderr, check=False).returncode:
            raise UnavailableError(f"micromamba could not install {names}: see its output above, or {alternative}")
        (prefix / _COMPLETE).touch()


def _prefix(packages: Sequence[str]) -> Path:
    return folder_for("conda", " ".join(packages).encode())


if __name__ == "__main__":
    try:
        install(sys.argv[1:], "use programs of your own")
    except UnavailableError as error:
        sys.exit(str(error))
    print(find(sys.argv[1:]))
