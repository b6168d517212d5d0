"""A controller that Berth has not stored is gone only if Berth watches its API group."""

import pytest

from testkit.builders import metadata
from testkit.groups.gang_owners import pods_of
from testkit.pods import node_json, node_of
from testkit.victims.preempting import Preempting


@pytest.mark.parametrize(
    ("api_version", "want_node"), [("apps/v1", ""), ("apps.kruise.io/v1beta1", "n1")], ids=["deleted", "OpenKruise"]
)
async def test_a_gang_of_two_stateful_sets(api_version, want_node):
    spec = {"replicas": 1, "selector": {"matchLabels": {"app": "a"}}}
    stored = {"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": metadata("a", "ns", "a", 1), "spec": spec}
    (other,) = pods_of("b", 1, 2, kind="StatefulSet")
    other["metadata"]["ownerReferences"][0]["apiVersion"] = api_version
    h = await Preempting(node_json(), stored, *pods_of("a", 1, 2, kind="StatefulSet"), other).start()
    await h.run_for(2)
    assert (node_of(h, "new-a-0"), node_of(h, "new-b-0")) == (want_node, want_node)
