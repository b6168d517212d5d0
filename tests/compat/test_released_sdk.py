"""The SDK of each released commit works against this server.

An archive holds `client/berth` of its commit, without the command line, the web pages, the workload library, the
linter, the test helpers and the type stubs.
"""

import subprocess
import sys
import tarfile
from pathlib import Path

import pytest

from testkit.builders import run, runtime_pod
from testkit.cli import Cluster
from testkit.e2e.process import DEADLINE, environment, serving
from testkit.groups.group_objects import member_run, pod_group
from testkit.pods import node_json, pod_json
from testkit.releases import RELEASES

HERE = Path(__file__).parent


@pytest.mark.one_in(4)
@pytest.mark.e2e
@pytest.mark.parametrize("commit", RELEASES)
def test_the_released_sdk_calls_every_rpc(tmp_path, commit):
    """The calls run in a process that imports `berth` from the archive."""
    with tarfile.open(HERE / f"sdk-{commit}.tar.gz") as archive:
        archive.extractall(tmp_path, filter="data")
    runs = run("a"), run("b"), run("c"), run("waits", runtime="none"), member_run("g1"), member_run("g2")
    pods = pod_json("web"), pod_json("low", on="n2", cpu="2"), pod_json("foreign", scheduler="other")
    nodes = node_json("n1"), node_json("n2")
    cluster = Cluster(tmp_path, runtime_pod(capacity={"runs": 9}), *runs, pod_group("g"), *nodes, *pods)
    with serving("--driver", "off", cluster=cluster.path) as (_, target):
        result = subprocess.run(  # noqa: S603 - our own script
            [sys.executable, HERE / "released_sdk_calls.py", target, commit],
            env=environment() | {"PYTHONPATH": str(tmp_path)},
            capture_output=True,
            text=True,
            timeout=DEADLINE,
            check=False,
        )
    assert result.returncode == 0, result.stderr
    assert result.stdout == str(tmp_path / "berth" / "__init__.py")
