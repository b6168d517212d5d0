"""Builds Kueue and Karpenter's kwok provider. `python -m testkit.neighbours.binaries` fills the cache."""

import os
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Final

from testkit.cache import folder_for, locked
from testkit.cluster.binaries import GO_ENVIRONMENT
from testkit.needs import skip

_MODULE: Final = Path(__file__).parent / "tools"
_FLAGS: Final = ("-trimpath", "-gcflags=all=-N -l -dwarf=false", "-ldflags=-s -w")
"""The tests need no optimized code."""
_MANIFESTS: Final = {
    "sigs.k8s.io/kueue": ("config/components/crd/bases/*.yaml", "config/components/webhook/manifests.yaml"),
    "sigs.k8s.io/karpenter": ("pkg/apis/crds/*.yaml", "kwok/apis/crds/*.yaml"),
}


def _folder() -> Path:
    return folder_for("neighbours", (_MODULE / "go.mod").read_bytes())


def _go(*arguments: str) -> str:
    command, environment = ["go", "-C", str(_MODULE), *arguments], os.environ | GO_ENVIRONMENT | {"CGO_ENABLED": "0"}
    return subprocess.run(command, env=environment, check=True, stdout=subprocess.PIPE, text=True).stdout


def build() -> Path:
    """Build both programs unless they are cached, and return the folder with them and their manifests."""
    folder = _folder()
    with locked(folder):
        if not folder.is_dir():
            new = folder.with_suffix(".new")
            _go("build", *_FLAGS, "-o", f"{new}/", "tool")
            for module, patterns in _MANIFESTS.items():
                source = Path(_go("list", "-m", "-f", "{{.Dir}}", module).strip())
                for path in (path for pattern in patterns for path in source.glob(pattern)):
                    shutil.copyfile(path, new / path.name)
            new.rename(folder)
    return folder


def require() -> Path:
    """Return the folder. Without it, skip the test."""
    return _folder() if _folder().is_dir() else skip("Kueue and Karpenter are not built: run make test-neighbours")


if __name__ == "__main__":
    if shutil.which("go") is None:
        sys.exit("Kueue and Karpenter are built with Go: see https://go.dev/dl")
    print(build())
