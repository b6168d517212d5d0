"""During an upgrade, the SDK of the last release calls this server, and this SDK calls the last release's server."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from testkit import release
from testkit.builders import run, runtime_pod
from testkit.cli import Cluster
from testkit.e2e.process import ANY_PORT, DEADLINE, environment, process
from testkit.groups.group_objects import member_run, pod_group
from testkit.paths import ROOT
from testkit.pods import node_json, pod_json


@pytest.mark.e2e
@pytest.mark.parametrize("released_part", ["sdk", "server"])
def test_the_sdk_calls_every_rpc(tmp_path, released_part):
    released = tmp_path / "released"
    release.export(released, "client", "server")
    sdk, server = (released, ROOT) if released_part == "sdk" else (ROOT, released)

    runs = run("a"), run("b"), run("c"), run("waits", runtime="none"), member_run("g1"), member_run("g2")
    pods = pod_json("web"), pod_json("low", on="n2", cpu="2"), pod_json("foreign", scheduler="other")
    nodes = node_json("n1"), node_json("n2")
    cluster = Cluster(tmp_path, runtime_pod(capacity={"runs": 9}), *runs, pod_group("g"), *nodes, *pods)
    flags = "--cluster", str(cluster.path), "--listen", ANY_PORT, "--metrics-listen", "off", "--driver", "off"
    with process(*flags, wrapper=("env", f"PYTHONPATH={server}/client{os.pathsep}{server}/server")) as started:
        result = subprocess.run(  # noqa: S603 - our own script
            [sys.executable, Path(__file__).with_name("sdk_calls.py"), started.until_serving()],
            env=environment() | {"PYTHONPATH": str(sdk / "client")},
            capture_output=True,
            text=True,
            timeout=DEADLINE,
            check=False,
        )
    assert result.returncode == 0, result.stderr
    assert result.stdout == str(sdk / "client" / "berth" / "__init__.py")
