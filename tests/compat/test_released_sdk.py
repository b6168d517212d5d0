"""The SDK of commit b25db46 works against this server.

The archive holds `client/berth` of that commit, without the command line, the workload library and the type stubs.
"""

import subprocess
import sys
import tarfile
from pathlib import Path

import pytest

from testkit.builders import pod, run
from testkit.e2e.process import DEADLINE, environment, serving
from testkit.group_objects import member_run, pod_group
from testkit.pods import node_json, pod_json
from tests.unit.cli.asking import Cluster

HERE = Path(__file__).parent


@pytest.mark.e2e
def test_the_released_sdk_calls_every_rpc(tmp_path):
    """The calls run in a process that imports `berth` from the archive."""
    with tarfile.open(HERE / "sdk-b25db46.tar.gz") as archive:
        archive.extractall(tmp_path, filter="data")
    runs = run("a"), run("b"), run("c"), run("waits", runtime="none"), member_run("g1"), member_run("g2")
    cluster = Cluster(tmp_path, pod(capacity={"runs": 9}), *runs, pod_group("g"), node_json("n1"), pod_json("web"))
    with serving("--driver", "off", cluster=cluster.path) as (_, target):
        result = subprocess.run(  # noqa: S603 - our own script
            [sys.executable, HERE / "released_sdk_calls.py", target],
            env=environment() | {"PYTHONPATH": str(tmp_path)},
            capture_output=True,
            text=True,
            timeout=DEADLINE,
            check=False,
        )
    assert result.returncode == 0, result.stderr
    assert result.stdout == str(tmp_path / "berth" / "__init__.py")
