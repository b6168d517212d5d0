"""helm and kubectl for tests: the pinned packages of conda-forge if they are installed, else those on the PATH.

Run as a program, this module installs them if one is missing, and prints where they are.
"""

import shutil
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from testkit.programs import conda
from testkit.programs.cache import UnavailableError

PACKAGES: Final = ("kubernetes-helm=4.2.0", "kubernetes-client=1.34.3")
MISSING: Final = "helm or kubectl is not installed: run make helm, or put both on the PATH"


@dataclass(frozen=True, slots=True)
class Binaries:
    """The paths of both programs."""

    helm: Path
    kubectl: Path


def find() -> Binaries | None:
    """Return the programs, or None if one is missing. Installs nothing."""
    folder = conda.find(PACKAGES)
    helm, kubectl = (shutil.which(name, path=folder) for name in ("helm", "kubectl"))
    return Binaries(Path(helm), Path(kubectl)) if helm and kubectl else None


def obtain() -> Binaries:
    """Return the programs, and install them if one is missing. Raises UnavailableError."""
    if find() is None:
        conda.install(PACKAGES, "put helm and kubectl on the PATH")
    found = find()
    assert found is not None
    return found


if __name__ == "__main__":
    try:
        tools = obtain()
    except UnavailableError as error:
        sys.exit(str(error))
    print(tools.helm, tools.kubectl, sep="\n")
