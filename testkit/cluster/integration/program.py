"""Builds Kubernetes' integration tests as one program, from the Go module of the API server."""

import json
import os
import shutil
import subprocess
from pathlib import Path
from typing import Final

from testkit.cluster.binaries import GO_ENVIRONMENT, MODULES, RELEASE, go_build, version
from testkit.cluster.integration import edits, source
from testkit.cluster.integration.expectations import Expectations
from testkit.programs.cache import UnavailableError, folder_for, locked

MISSING: Final = "Kubernetes' integration tests are not built: run make integration-suite"
_CERTIFICATES: Final = "cmd/kube-apiserver/app/testing/testdata"
_GO_FLAGS: Final = (
    # The tests import a few modules that go.mod does not list. Kubernetes' own go.mod pins their versions.
    "-mod=mod",
    # Their tables are functions of thousands of lines, which take long to optimize.
    "-gcflags=berth/...=-dwarf=false -N -l",
)


class Program:
    """The built tests in the cache. Checkouts with the same harness share them, as Berth's path is an argument."""

    def __init__(self, expectations: Expectations) -> None:
        self._packages_not_run = expectations.packages_not_run()
        inputs = [MODULES / RELEASE / "go.mod", Path(__file__), Path(edits.__file__), Path(source.__file__)]
        inputs += sorted(source.OWN_GO_FILES.rglob("*.go"))
        content = b"".join(each.read_bytes() for each in inputs)
        self.folder = folder_for("integration", content + repr(self._packages_not_run).encode())
        self.path = self.folder / "integration-tests"

    def provide_certificates(self, scratch: Path) -> dict[str, str]:
        """Copy the certificates of test API servers to `scratch`, and return the variables that lead there.

        The API server looks for them beside its source file, whose path -trimpath has made relative.
        """
        workspace = scratch / "workspace"
        shutil.copytree(
            self.folder / "certificates", workspace / f"k8s.io/kubernetes@{version(RELEASE)}" / _CERTIFICATES
        )
        return {"TEST_SRCDIR": str(scratch), "TEST_WORKSPACE": workspace.name}

    def tests(self) -> list[str]:
        """Return all top-level tests, also those of the packages that are not in the program."""
        return (self.folder / "tests.txt").read_text().split()

    def build(self) -> None:
        """Build the program if it is missing. Raises UnavailableError."""
        with locked(self.folder):
            if self.path.is_file():
                return
            kubernetes = _download_kubernetes()
            files = source.read(kubernetes)
            tests = source.tests_in(files)
            packages = {test.partition(":")[0] for test in tests} - set(self._packages_not_run)

            shutil.rmtree(self.folder, ignore_errors=True)  # what an interrupted build has left
            module = self.folder / "module"
            source.write(files, packages, module / "integration")
            for name in ("go.mod", "go.sum"):
                shutil.copy(MODULES / RELEASE / name, module)
            (self.folder / "tests.txt").write_text("\n".join(tests))
            self._copy_certificates(kubernetes)
            go_build(self.path, "./integration", RELEASE, module=module, flags=_GO_FLAGS)

    def _copy_certificates(self, kubernetes: Path) -> None:
        target = self.folder / "certificates"
        target.mkdir()
        for path in (kubernetes / _CERTIFICATES).iterdir():
            shutil.copyfile(path, target / path.name)  # without the module cache's read-only mode


def _download_kubernetes() -> Path:
    """Return the folder of k8s.io/kubernetes in Go's module cache."""
    go = shutil.which("go")
    if go is None:
        raise UnavailableError("cannot build Kubernetes' integration tests: install Go")
    command = [go, "mod", "download", "-json", "k8s.io/kubernetes"]
    env = os.environ | GO_ENVIRONMENT
    done = subprocess.run(command, cwd=MODULES / RELEASE, env=env, capture_output=True, text=True, check=False)
    if done.returncode:
        raise UnavailableError(f"cannot download k8s.io/kubernetes: {' '.join((done.stderr or done.stdout).split())}")
    return Path(json.loads(done.stdout)["Dir"])
