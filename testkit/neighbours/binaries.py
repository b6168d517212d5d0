"""Builds the programs that run beside Berth. `python -m testkit.neighbours.binaries` fills the cache."""

import os
import shutil
import subprocess
import sys
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from testkit.cluster.binaries import GO_ENVIRONMENT, GO_FLAGS
from testkit.programs.cache import folder_for, locked
from testkit.programs.needs import skip


@dataclass(frozen=True)
class Module:
    """A Go module whose tools are built together, and cached with their manifests."""

    title: str
    source: Path
    flags: tuple[str, ...]
    environment: Mapping[str, str]
    manifests: Mapping[str, tuple[str, ...]]
    """The files to copy from each dependency."""
    has_subfolders: bool = False
    """Whether the files of each dependency get a folder, because their names collide."""

    def build(self) -> Path:
        """Build the programs unless they are cached, and return their folder."""
        folder = self._folder()
        with locked(folder):
            if not folder.is_dir():
                new = folder.with_suffix(".new")
                self._go("build", *self.flags, "-ldflags=-s -w", "-o", f"{new}/", "tool")
                for module, patterns in self.manifests.items():
                    source = Path(self._go("list", "-m", "-f", "{{.Dir}}", module).strip())
                    target = new / module if self.has_subfolders else new
                    target.mkdir(parents=True, exist_ok=True)
                    for path in (path for pattern in patterns for path in source.glob(pattern)):
                        shutil.copyfile(path, target / path.name)
                new.rename(folder)
        return folder

    def require(self) -> Path:
        """Return the folder. Without it, skip the test."""
        folder = self._folder()
        return folder if folder.is_dir() else skip(f"{self.title} are not built: run make test-neighbours")

    def _folder(self) -> Path:
        return folder_for("neighbours", (self.source / "go.mod").read_bytes())

    def _go(self, *arguments: str) -> str:
        command = ["go", "-C", str(self.source), *arguments]
        environment = {**os.environ, **GO_ENVIRONMENT, **self.environment}
        return subprocess.run(command, env=environment, check=True, stdout=subprocess.PIPE, text=True).stdout


TOOLS: Final = Module(
    "Kueue and Karpenter",
    Path(__file__).parent / "tools",
    flags=("-trimpath", "-gcflags=all=-N -l -dwarf=false"),  # the tests need no optimized code
    environment={"CGO_ENABLED": "0"},
    manifests={
        "sigs.k8s.io/kueue": ("config/components/crd/bases/*.yaml", "config/components/webhook/manifests.yaml"),
        "sigs.k8s.io/karpenter": ("pkg/apis/crds/*.yaml", "kwok/apis/crds/*.yaml"),
    },
)
OPERATORS: Final = Module(
    "JobSet, LeaderWorkerSet and KubeRay",
    Path(__file__).parent / "operators",
    flags=GO_FLAGS,
    environment={},
    manifests={
        "sigs.k8s.io/jobset": ("config/components/crd/bases/*.yaml", "config/components/webhook/manifests.yaml"),
        "sigs.k8s.io/lws": ("config/crd/bases/*.yaml", "config/webhook/manifests.yaml"),
        "github.com/ray-project/kuberay/ray-operator": ("config/crd/bases/*.yaml",),
    },
    has_subfolders=True,
)
"""It has the API server's toolchain, libraries and flags, so that Go reuses the compiled packages."""

if __name__ == "__main__":
    if shutil.which("go") is None:
        sys.exit("these programs are built with Go: see https://go.dev/dl")
    print(OPERATORS.build())
    print(TOOLS.build())
