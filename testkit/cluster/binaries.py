"""etcd and the control plane of Kubernetes for tests, in several releases.

A release comes from the folder that its variable in `ASSETS` names, else from the cache. `python -m
testkit.cluster.binaries [RELEASE]` fills the cache: it builds the release's Go module in `apiserver/`, or installs its
packages from conda-forge. Tests never build anything.
"""

import os
import re
import shutil
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import pytest

from testkit.programs import conda
from testkit.programs.cache import UnavailableError, folder_for, locked
from testkit.programs.needs import skip

MODULES: Final = Path(__file__).parent / "apiserver"
RELEASE: Final = "1.38"
"""The release of every test that does not ask for another."""
OLDEST: Final = "1.34"
"""A release without the Workload API."""
ASSETS: Final = {OLDEST: "KUBEBUILDER_ASSETS_1_34", "1.37": "KUBEBUILDER_ASSETS_1_37", RELEASE: "KUBEBUILDER_ASSETS"}
CONDA_PACKAGES: Final = {OLDEST: ("kubernetes-server=1.34.3", "etcd=3.4.16")}
GO_PACKAGES: Final = {
    "etcd": "go.etcd.io/etcd/server/v3",
    "kube-apiserver": "k8s.io/kubernetes/cmd/kube-apiserver",
    "kube-scheduler": "k8s.io/kubernetes/cmd/kube-scheduler",
}
CONTROLLER_MANAGER: Final = "kube-controller-manager"
"""Built for `RELEASE` only."""
_NOT_INLINED: Final = (
    "client-go/informers",
    "kubectl",
    *(f"kubernetes/{tree}" for tree in ("cmd", "plugin", "test")),
    *(f"kubernetes/pkg/{tree}" for tree in ("controller", "controlplane", "kubelet", "proxy", "registry", "volume")),
)
"""Without inlining, they compile a quarter faster. The scheduling code stays as shipped: benchmarks time it."""
GO_FLAGS: Final = (
    "-trimpath",
    "-gcflags=all=-dwarf=false",
    *(f"-gcflags=k8s.io/{tree}/...=-dwarf=false -l" for tree in _NOT_INLINED),
)
"""The linker drops debug information anyway. Builds share compiled packages only if they have the same flags."""
GO_ENVIRONMENT: Final = {
    "GOTOOLCHAIN": "auto",  # a release may need a newer Go than the installed one, which then fetches it
    "GOGC": "400",  # the compiler otherwise spends much of its time collecting garbage
}
PROGRESS_SECONDS: Final = 30.0
"""The interval of progress lines without a terminal: a long silent build looks like a hang."""


@dataclass(frozen=True)
class Binaries:
    """The paths of the programs. `scheduler` is None if the folder has none, as in the published envtest assets."""

    apiserver: Path
    etcd: Path
    scheduler: Path | None = None


def missing(release: str) -> str:
    """Return the message for a release that is not installed."""
    target = "apiserver" if release == RELEASE else f"apiserver-{release}"
    return f"Kubernetes {release} is not installed: run make {target}, or {_alternative(release)}"


def _alternative(release: str) -> str:
    return f"set {ASSETS[release]} to a folder with kube-apiserver and etcd"


MISSING: Final = missing(RELEASE)


def find(release: str = RELEASE) -> Binaries | None:
    """Return the programs, or None if they are not installed. Raises UnavailableError if the assets lack one."""
    assets = os.environ.get(ASSETS[release])
    if assets:
        folder = Path(assets)
    elif release in CONDA_PACKAGES:
        folder = conda.find(CONDA_PACKAGES[release])
    else:
        folder = cache_of(release)
    there = {name: folder / name for name in GO_PACKAGES if folder and (folder / name).is_file()}
    lacking = [name for name in ("kube-apiserver", "etcd") if name not in there]
    if assets and lacking:
        raise UnavailableError(f"{ASSETS[release]}={assets} has no {' and no '.join(lacking)}")
    return None if lacking else Binaries(there["kube-apiserver"], there["etcd"], there.get("kube-scheduler"))


def require(release: str = RELEASE) -> Binaries:
    """Return the programs. Without them, skip the test, or fail it in CI."""
    return find(release) or skip(missing(release))


def marks_of(*releases: str) -> list[pytest.MarkDecorator]:
    """Return the markers of a test that needs these releases."""
    return [pytest.mark.kubernetes_1_37] if "1.37" in releases else []


def is_complete(release: str = RELEASE) -> bool:
    """Return whether `obtain` has nothing to do. An interrupted build can leave an API server without a scheduler."""
    found = find(release)
    if found is None:
        return False
    return bool(os.environ.get(ASSETS[release])) or all(
        found.apiserver.with_name(name).is_file() for name in _packages_of(release)
    )


def _packages_of(release: str) -> Mapping[str, str]:
    if release != RELEASE:
        return GO_PACKAGES
    return {**GO_PACKAGES, CONTROLLER_MANAGER: f"k8s.io/kubernetes/cmd/{CONTROLLER_MANAGER}"}


def obtain(release: str = RELEASE) -> Binaries:
    """Return the programs, and build or install those that are missing. Raises UnavailableError."""
    if not is_complete(release):
        if release in CONDA_PACKAGES:
            conda.install(CONDA_PACKAGES[release], _alternative(release))
        else:
            build(_packages_of(release), release, _alternative(release))
    found = find(release)
    assert found is not None
    return found


def version(release: str) -> str:
    """Return the pinned version of a release, as its API server reports it."""
    if release in CONDA_PACKAGES:
        return "v" + CONDA_PACKAGES[release][0].partition("=")[2]
    pinned = re.search(r"\bk8s\.io/kubernetes (v\S+)", (MODULES / release / "go.mod").read_text())
    assert pinned is not None, "go.mod pins no k8s.io/kubernetes"
    return pinned[1]


def cache_of(release: str) -> Path:
    """Return the folder for the programs of a release's Go module."""
    sources = [MODULES / release / "go.mod", *sorted((MODULES / release).rglob("*.go"))]
    return folder_for("apiserver", b"".join(each.read_bytes() for each in sources))


def build(programs: Mapping[str, str], release: str, alternative: str = "") -> Path:
    """Build the missing programs (name -> Go package) of a release, and return their folder."""
    folder = cache_of(release)
    with locked(folder):
        absent = [name for name in programs if not (folder / name).is_file()]
        if absent and shutil.which("go") is None:
            fix = ", or ".join(filter(None, ("install Go", alternative)))
            raise UnavailableError(f"cannot build {', '.join(absent)} of Kubernetes {release}: {fix}")
        folder.mkdir(exist_ok=True)
        for name in absent:
            go_build(folder / name, programs[name], release)
    return folder


def go_build(
    target: Path, package: str, release: str, *, module: Path | None = None, flags: Sequence[str] = ()
) -> None:
    """Build one program in the release's Go module, or in a copy of it. It gets its name only when it is complete."""
    new, title = target.with_suffix(".new"), f"{target.name} for Kubernetes {version(release)}"
    stamp = f"-X k8s.io/component-base/version.gitVersion={version(release)}"
    command = ["go", "build", "-v", *GO_FLAGS, *flags, "-ldflags", f"-s -w {stamp}", "-o", str(new), package]
    last: list[str] = []
    started = printed = time.monotonic()
    terminal = sys.stderr.isatty()
    print(f"building {title}", file=sys.stderr, flush=True)
    env = os.environ | GO_ENVIRONMENT
    folder = module or MODULES / release
    with subprocess.Popen(command, cwd=folder, env=env, stderr=subprocess.PIPE, text=True) as process:
        for count, line in enumerate(process.stderr, 1):
            last = [*last[-4:], line.strip()]
            now = time.monotonic()
            if terminal or now - printed >= PROGRESS_SECONDS:
                printed = now
                text = f"  {count} packages, {now - started:.0f} s"
                print(text, end="\r" if terminal else "\n", file=sys.stderr, flush=True)
    if process.returncode:
        raise UnavailableError(f"cannot build {title}: {' | '.join(last) or 'go printed no error'}")
    new.rename(target)
    print(f"built {target} in {time.monotonic() - started:.0f} s", file=sys.stderr, flush=True)


def main(release: str = RELEASE) -> str | None:
    """Obtain a release and print its folder. Return the error, if there is one."""
    if release not in ASSETS:
        return f"no test set-up for Kubernetes {release}: choose one of {', '.join(ASSETS)}"
    try:
        print(obtain(release).apiserver.parent)
    except UnavailableError as error:
        return str(error)
    return None


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:2]))
