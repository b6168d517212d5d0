"""The programs that the test node needs beyond the control plane, built from the API server's Go module.

Run as a program, this module builds those that are missing and prints their folder.
"""

import sys
from pathlib import Path
from typing import Final

from testkit.cluster.binaries import RELEASE, build, cache_of
from testkit.programs.cache import UnavailableError

PACKAGES: Final = {
    "pause": "./pause",
    "kubelet": "k8s.io/kubernetes/cmd/kubelet",
    "kube-proxy": "k8s.io/kubernetes/cmd/kube-proxy",
}


def program(name: str) -> Path:
    """Return the path that a program has once it is built."""
    return cache_of(RELEASE) / name


if __name__ == "__main__":
    try:
        print(build(PACKAGES, RELEASE))
    except UnavailableError as error:
        sys.exit(str(error))
