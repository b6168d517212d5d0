"""The page of a gang compares domains only while a member needs a place."""

import pytest

from testkit.calls.replays import dump_of
from testkit.groups.group_objects import member_pod, pod_group, stage
from testkit.pods import node_json


@pytest.mark.parametrize("is_scheduled", [True, False], ids=["scheduled", "waiting"])
async def test_a_scheduled_gang_shows_no_domains(serve, tmp_path, is_scheduled):
    node = node_json("n1", cpu="4" if is_scheduled else "1")
    node["metadata"].setdefault("labels", {})["rack"] = "a"
    members = [member_pod(name) for name in "ab"]
    if is_scheduled:
        for member in members:
            member["spec"]["nodeName"] = "n1"
    site = await serve(await dump_of(await stage(node, pod_group(key="rack"), *members), tmp_path))
    text = await site.text("/podgroups/ns/g")
    assert ("Nearest domains" in text) != is_scheduled
    assert "0 of 0" not in text
