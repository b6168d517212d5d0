"""Builds and runs Kubeflow's MPI operator. `python -m testkit.cluster.mpi_operator` fills the cache."""

import json
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from testkit.cluster.binaries import GO_ENVIRONMENT
from testkit.cluster.processes import Cluster, Process, install
from testkit.programs.cache import folder_for, locked
from testkit.programs.needs import skip

MODULE: Final = "github.com/kubeflow/mpi-operator@v0.8.2"
_FLAGS: Final = ("-trimpath", "-gcflags=all=-N -l -dwarf=false", "-ldflags=-s -w")
"""The test needs no optimized code, and this build shares no packages with that of Kubernetes."""
_CRDS: Final = {
    "github.com/kubeflow/mpi-operator": "manifests/base/kubeflow.org_mpijobs.yaml",
    "sigs.k8s.io/scheduler-plugins": "config/crd/bases/scheduling.x-k8s.io_podgroups.yaml",
}
"""The CRDs that the operator needs, by the Go module that has them."""


def _folder() -> Path:
    return folder_for("mpi-operator", MODULE.encode())


def _go(directory: Path, *arguments: str) -> str:
    command, environment = ["go", "-C", str(directory), *arguments], os.environ | GO_ENVIRONMENT
    return subprocess.run(command, env=environment, check=True, stdout=subprocess.PIPE, text=True).stdout


def build() -> Path:
    """Build the operator from its Go module unless it is cached, and return the folder with it and its CRDs."""
    folder = _folder()
    with locked(folder):
        if not (folder / "mpi-operator").is_file():
            folder.mkdir(exist_ok=True)
            source = Path(json.loads(_go(folder, "mod", "download", "-json", MODULE))["Dir"])
            _go(source, "build", *_FLAGS, "-o", str(folder / "new"), "./cmd/mpi-operator")
            for module, path in _CRDS.items():
                crd = Path(_go(source, "list", "-m", "-f", "{{.Dir}}", module).strip(), path)
                shutil.copyfile(crd, folder / crd.name)
            (folder / "new").rename(folder / "mpi-operator")
    return folder


@contextmanager
def operating(cluster: Cluster) -> Iterator[None]:
    """Install the CRDs, and run the operator with Berth as its gang scheduler. Port 8080 must be free for it."""
    binary = _folder() / "mpi-operator"
    if not binary.is_file():
        skip("the MPI operator is not built: run make test-mpi-operator")
    for crd in _folder().glob("*.yaml"):
        install(cluster, crd)
    # The operator prefers the variable to its flag --kubeConfig, and a developer's variable names a real cluster.
    command = ["/usr/bin/env", f"KUBECONFIG={cluster.kubeconfig()}", str(binary)]
    flags = ["--gang-scheduling=berth", "--lock-namespace=default"]
    process = Process([*command, *flags], cluster.folder / "mpi-operator.log")
    process.start()
    try:
        yield
    finally:
        process.kill()


if __name__ == "__main__":
    if shutil.which("go") is None:
        sys.exit("the MPI operator is built with Go: see https://go.dev/dl")
    print(build())
