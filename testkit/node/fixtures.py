"""The fixtures of the scenarios that run inside the test node. A scenario imports the fixtures that it needs."""

from collections.abc import AsyncIterator, Iterator

import pytest
import pytest_asyncio

from testkit.node.commands import sh
from testkit.node.daemons import Node, running_node
from testkit.node.release import Release, prepared


@pytest.fixture(scope="module")
def node() -> Iterator[Node]:
    with running_node() as running:
        yield running


@pytest_asyncio.fixture(scope="module", loop_scope="module", autouse=True)
async def release(node: Node) -> AsyncIterator[Release]:
    """The observers of the release. The container logs are saved at the end."""
    async with prepared(node.cluster) as made:
        yield made
        await sh("cp -r /var/log/pods ~; kubectl get pods,events --all-namespaces > ~/objects.log")
