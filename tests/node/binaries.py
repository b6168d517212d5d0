"""The programs that the test node needs beyond the API server, built once from their Go module.

The module pins the same versions as that of the API server, so that both builds share Go's build cache. Run as a
program, this module builds what is missing of both and prints the folder.
"""

import shutil
import sys
from pathlib import Path
from typing import Final

from tests.cluster.binaries import BuildError, build, cache_of, obtain

MODULE: Final = Path(__file__).parent / "programs"
PACKAGES: Final = {
    "pause": "./pause",
    "kubelet": "k8s.io/kubernetes/cmd/kubelet",
    "kube-controller-manager": "k8s.io/kubernetes/cmd/kube-controller-manager",
    "kube-proxy": "k8s.io/kubernetes/cmd/kube-proxy",
}


def program(name: str) -> Path:
    """Return the path that a program has once it is built."""
    return cache_of(MODULE) / name


if __name__ == "__main__":
    if shutil.which("go") is None:
        sys.exit("the test node is built with Go, which is not here: see https://go.dev/dl")
    try:
        obtain(sys.stderr)
        print(build(PACKAGES, MODULE, sys.stderr))
    except BuildError as error:
        sys.exit(str(error))
