"""The pages show gangs that are declared without the Workload API, also from a dump."""

import pytest

from testkit.calls.replays import dump_of
from testkit.groups.declared_gangs import COSCHEDULING, LABEL
from testkit.pods import node_json, pod_json, stage


@pytest.mark.parametrize(
    ("source", "want_text"),
    [pytest.param(LABEL, "needs 4 members", id="too-large"), pytest.param(COSCHEDULING, "create it", id="refused")],
)
async def test_a_gang_has_its_page(serve, tmp_path, source, want_text):
    pods = [source.join(pod_json(f"g{at}"), "train", 4) for at in range(4)]
    site = await serve(await dump_of(await stage(node_json(cpu="3"), *pods), tmp_path))
    assert want_text in await site.text("/podgroups/ns/train")
    assert "train" in await site.text("/groups?namespace=ns")
