"""What the chart renders, on a real API server: it takes every object, and the rights are enough for the server."""

import asyncio
import json
from pathlib import Path

import pytest
import yaml

from tests.chart.binaries import Binaries
from tests.chart.conftest import chart, tools
from tests.chart.rendering import Chart
from tests.cluster.api import admin
from tests.cluster.processes import Cluster

__all__ = ["chart", "tools"]  # fixtures
pytestmark = pytest.mark.cluster
MORE = {
    "strategy": {"type": "Recreate"},
    "socket": {"enabled": True},
    "networkPolicy": {"enabled": True},
    "grafanaDashboard": {"enabled": True},
    "kinds": {"pod": {"mode": "schedule"}},
}


@pytest.mark.parametrize("values", [pytest.param({}, id="defaults"), pytest.param(MORE, id="more")])
async def test_the_api_server_takes_every_object(
    shared_cluster: Cluster, tools: Binaries, chart: Chart, values: dict[str, object], tmp_path: Path
) -> None:
    """A dry run by kubectl, strictly: unknown fields are errors."""
    async with admin(shared_cluster) as api:
        namespace = await api.new_namespace()
        rendered = chart.render(values, namespace)
        file = tmp_path / "rendered.json"
        file.write_text(json.dumps({"apiVersion": "v1", "kind": "List", "items": rendered.objects}))
        process = await asyncio.create_subprocess_exec(
            *(str(tools.kubectl), "--kubeconfig", str(shared_cluster.kubeconfig())),
            *("apply", "--dry-run=server", "--validate=strict", "-f", str(file)),
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
        )
        said, wrong = await process.communicate()
        await api.clear(namespace)
    assert process.returncode == 0, wrong.decode()
    assert len(said.decode().splitlines()) == len(rendered.objects)
    assert yaml.safe_load(rendered.config)["leaseNamespace"] == namespace
