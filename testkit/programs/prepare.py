"""Prints what `make test-all` will build or install, and then runs those targets of the Makefile."""

import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from testkit.chart import binaries as chart
from testkit.cluster import upstream
from testkit.cluster.binaries import ASSETS, CONDA_PACKAGES, OLDEST, RELEASE, is_complete, version
from testkit.cluster.integration import expectations
from testkit.cluster.integration.program import Program
from testkit.node import binaries as node
from testkit.node.launch import missing_on_host
from testkit.programs import needs
from testkit.programs.cache import UnavailableError


class Step(NamedTuple):
    """A target of the Makefile, the program that it needs, and what it does."""

    target: str
    needs: str
    action: str


def steps() -> Iterator[Step]:
    """Yield a step for everything that is missing, the short ones first."""
    if chart.find() is None:
        yield Step("helm", "micromamba", f"install {' and '.join(chart.PACKAGES)} from conda-forge")
    if not is_complete(OLDEST):
        packages = " and ".join(CONDA_PACKAGES[OLDEST])
        yield Step(f"apiserver-{OLDEST}", "micromamba", f"install {packages} from conda-forge")
    if not needs.find("prometheus") and shutil.which("apt-get"):
        yield Step("promtool", "apt-get", "unpack promtool from Debian's package of Prometheus")
    if not needs.find("grpcurl"):
        yield Step("grpcurl", "go", "install grpcurl from conda-forge, or else build it (about 1 minute)")
    if not is_complete(RELEASE):
        action = f"build etcd and the control plane of {version(RELEASE)} (about 12 minutes)"
        yield Step("apiserver", "go", action)
    if not upstream.program().is_file():
        yield Step("upstream-suite", "go", "build the scheduling specs of Kubernetes' e2e suite (about 2 minutes)")
    if not Program(expectations.load()).path.is_file():
        yield Step("integration-suite", "go", "build Kubernetes' integration tests of its scheduler (about 2 minutes)")
    if not missing_on_host() and not all(node.program(name).is_file() for name in node.PACKAGES):
        yield Step("node-tools", "go", "build kubelet and kube-proxy (about 3 minutes)")


def main() -> int | str:
    """Return the exit code of make, or the reason why nothing was started."""
    try:
        plan = list(steps())
    except UnavailableError as error:
        return str(error)
    if reason := missing_on_host():
        print(f"The node test will be skipped: {reason}.")
    if not (needs.find("chromium") and needs.find("chromedriver")):
        print("The browser tests will be skipped: Chromium or ChromeDriver is missing. `make packages` installs them.")
    if not plan:
        print("All programs that the tests need are installed.")
        return 0
    print("The tests need programs that are not installed yet. This happens once; the times are for two cores.")
    for step in plan:
        print(f"  make {step.target:<15} {step.action}")
    sys.stdout.flush()
    if absent := sorted({step.needs for step in plan if not shutil.which(step.needs)}):
        return (
            f"Cannot continue without {' and '.join(absent)}. Install what is missing, or put the programs above "
            f"on the PATH and Kubernetes into {ASSETS[RELEASE]} and {ASSETS[OLDEST]} "
            "(see docs/contributing/testing.md)."
        )
    command = [os.environ.get("MAKE", "make"), "--no-print-directory", *(step.target for step in plan)]
    return subprocess.run(command, cwd=Path(__file__).parents[2], check=False).returncode


if __name__ == "__main__":
    sys.exit(main())
