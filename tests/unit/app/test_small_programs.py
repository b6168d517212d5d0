"""The guard and the driver stay small. The import contract cannot see what the entry point loads for a command."""

import os
import tomllib
from itertools import takewhile
from subprocess import PIPE, STDOUT, Popen

import pytest

from testkit.e2e.process import COMMAND
from testkit.paths import ROOT

CONTRACTS = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["importlinter"]["contracts"]
(FORBIDDEN,) = (set(each["forbidden_modules"]) for each in CONTRACTS if each["id"] == "small-programs")


@pytest.mark.costly
@pytest.mark.parametrize(
    ("name", "unwanted"),
    [pytest.param("guard", {"grpc", "google.protobuf"}, id="guard"), pytest.param("drive", {"aiohttp"}, id="drive")],
)
def test_a_command_loads_only_what_it_needs(tmp_path, name, unwanted):
    """The guard ends for a lack of TLS files once it has loaded. The driver is stopped as it waits for its server."""
    flags = [f"--target=unix://{tmp_path}/s"] if name == "drive" else []
    environment = os.environ | {"PYTHONPROFILEIMPORTTIME": "1"}
    command = [COMMAND, name, *flags]
    with Popen(command, env=environment, stdout=PIPE, stderr=STDOUT, text=True) as process:  # noqa: S603 -- ours
        lines = list(takewhile(lambda line: "driving" not in line, process.stdout))
        process.kill()
    loaded = {line.rpartition("|")[2].strip() for line in lines}

    assert f"berth_server.app.{name}" in loaded
    assert not loaded & (FORBIDDEN | unwanted)
