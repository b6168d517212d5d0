"""Follows "Route all Pods to Berth" on a real node, beside kube-scheduler.

`scenario.py` has the same step. To run it alone: `make node SCENARIO=routing`.
"""

import pytest

from testkit.node.commands import PATIENCE
from testkit.node.daemons import Node
from testkit.node.fixtures import node
from testkit.node.routing import route_all_pods_and_go_back

__all__ = ["node"]  # fixtures
pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.timeout(3 * PATIENCE)]


async def test_route_all_pods_and_go_back(node: Node) -> None:
    await route_all_pods_and_go_back()
