"""The Go stubs, through the example program in go/example."""

import os
import subprocess
from pathlib import Path

import pytest

from testkit import needs
from testkit.e2e.process import ROOT, serving


@pytest.mark.programs
@pytest.mark.timeout(900)
def test_a_go_client_places_runs_and_keeps_its_connection(tmp_path: Path) -> None:
    """It pings every 10 s. A server with gRPC's default policy closes the connection at the fourth ping."""
    program = tmp_path / "example"
    # Use the same flags as `make proto`, to reuse the packages that it compiled.
    build = [needs.tool("go", "see https://go.dev/dl"), "build", "-trimpath", "-o", str(program), "./example"]
    subprocess.run(build, cwd=ROOT / "go", env={**os.environ, "GOTOOLCHAIN": "auto"}, check=True)  # noqa: S603 - ours
    with serving("--driver", "off") as (_, address):
        flags = ["-server", address, "-namespace", "web", "-idle", "45s"]
        command = [str(program), *flags, "render-news", "resize-images", "no-such-run"]
        done = subprocess.run(command, capture_output=True, text=True, check=False)  # noqa: S603 - ours
    assert (done.returncode, done.stderr) == (0, "")
    assert done.stdout.splitlines() == [
        "render-news: bound to nodejs-4",
        "resize-images: waits: 0/0 runtime pods: NoRuntimePods",
        "no-such-run: refused: UNKNOWN_ITEM",
    ]
