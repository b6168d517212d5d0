"""Creating groups from an existing Workload: the API server contract, and the order of creation."""

import pytest
from msgspec.structs import replace

from berth.workload import ObjectMeta, PodGroup, WorkloadReference
from examples.job_controller.client import ApiError
from examples.job_controller.groups import create_groups
from testkit.contracts.controller import ControllerContract, Place, stored_workload
from testkit.fakes.api_server import FakeApiServer, FakeClient


class TestInMemory(ControllerContract):
    """Runs the contract suite that a real API server also passes."""

    @pytest.fixture
    def place(self) -> Place:
        return Place(FakeClient(FakeApiServer()), "ml")


async def test_the_order_of_creation() -> None:
    """Parents first; a second call writes nothing."""
    server = FakeApiServer()
    workload = await stored_workload(FakeClient(server), "ml")
    await create_groups(FakeClient(server), workload, "workload")
    await create_groups(FakeClient(server), workload, "workload")
    assert server.writes[1:] == [
        "create CompositePodGroup workload-root",
        "create PodGroup workload-workers",
        "create PodGroup workload-driver",
    ]


async def test_a_failure_leaves_a_start_that_the_next_call_completes() -> None:
    """A group never exists without its parent."""
    server = FakeApiServer()
    workload = await stored_workload(FakeClient(server), "ml")
    server.broken = "workload-workers"
    with pytest.raises(ApiError):
        await create_groups(FakeClient(server), workload, "workload")
    assert server.writes[1:] == ["create CompositePodGroup workload-root"]
    server.broken = None
    await create_groups(FakeClient(server), workload, "workload")
    assert server.writes[2:] == ["create PodGroup workload-workers", "create PodGroup workload-driver"]


async def test_a_name_that_is_taken_by_another_template_is_no_match() -> None:
    """Linking Pods to another Workload's group would be worse than having no group."""
    server = FakeApiServer()
    workload = await stored_workload(FakeClient(server), "ml")
    (*_, driver) = await create_groups(FakeClient(server), workload, "workload")
    other = replace(
        driver,
        metadata=ObjectMeta(name="other-driver", namespace="ml"),
        spec=replace(driver.spec, workload_ref=WorkloadReference(workload_name="x", template_name="y")),
    )
    assert isinstance(other, PodGroup)
    server.create(other)
    with pytest.raises(ValueError, match="other-driver exists"):
        await create_groups(FakeClient(server), workload, "other")
