"""Replaying a dump of a server under load reproduces the decisions in its ring buffer."""

import json
from pathlib import Path

import pytest

from berth import SyncClient
from testkit.cli import berth
from testkit.e2e.load import write_cluster
from testkit.e2e.process import serving


@pytest.mark.slow
def test_live_dumps_replay_identically(tmp_path: Path) -> None:
    """Runs are placed, start and finish during the dumps. The second dump is taken after the ring buffer wraps."""
    cluster, dumps = tmp_path / "cluster.json", {300: tmp_path / "early.json", 2200: tmp_path / "late.json"}
    write_cluster(cluster, run_count=3000, pod_count=30, runs_a_pod=4)
    with serving("--play", "100ms", cluster=cluster) as (_, address), SyncClient(address) as client:
        for count, path in dumps.items():
            next(each for each in client.watch_decisions() if int(each.resume_id.rpartition("-")[2]) >= count)
            assert berth("dump", str(path), "-s", address, "--timeout", "60s").exit_code == 0
    for count, path in dumps.items():
        rows = json.loads(berth("replay", str(path), "-o", "json").stdout)["decisions"]
        assert len(rows) >= min(count, 2048)
        assert [row for row in rows if row["recorded"] != row["replayed"]] == []
