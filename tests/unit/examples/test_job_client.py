"""The client's paths, bodies and errors, against a fake API server on loopback."""

from collections.abc import AsyncIterator

import pytest
from kubernetes_asyncio.client import ApiClient, Configuration
from msgspec.structs import replace

from berth.workload import CompositePodGroup, ObjectMeta, PodGroup, PodGroupSpec, Workload, gang
from berth.workload.models import Pod, PodSpec
from examples.job_controller.client import ApiError, Client, Conflict, NotFound
from examples.job_controller.controller import Controller
from testkit.fakes.api_server import FakeApiServer, FakeClient
from testkit.job_controller.http_api import Handler, api_server
from testkit.job_controller.jobs import job, role, tree

TOKEN = "t0"  # noqa: S105 - of a server in this file


@pytest.fixture(name="served")
async def _served() -> AsyncIterator[tuple[Client, type[Handler]]]:
    with api_server() as (url, handler):
        async with ApiClient(Configuration(url, api_key={"BearerToken": f"Bearer {TOKEN}"})) as api:
            yield Client(api), handler


def _group() -> PodGroup:
    return PodGroup(metadata=ObjectMeta(name="g", namespace="ml"), spec=PodGroupSpec(scheduling_policy=gang(2)))


async def test_the_controller_works_over_http(served: tuple[Client, type[Handler]]) -> None:
    """The controller creates the same objects as in memory, and every request carries the token."""
    client, handler = served
    spec = tree(role("workers", 2, schedulingPolicy={"gang": {}}))
    await Controller(client).reconcile(job(spec))
    in_memory = FakeApiServer()
    await Controller(FakeClient(in_memory)).reconcile(job(spec))
    assert handler.store.writes == in_memory.writes
    for kind in (Workload, PodGroup, CompositePodGroup, Pod):
        assert await client.list(kind, "ml") == in_memory.list(kind, "ml")
    assert {token for _, _, token in handler.seen} == {f"Bearer {TOKEN}"}


async def test_one_object_there_and_back(served: tuple[Client, type[Handler]]) -> None:
    """Create, get and replace each return the stored object."""
    client, handler = served
    created = await client.create(_group())
    assert await client.get(PodGroup, "ml", "g") == created
    changed = replace(created, spec=replace(created.spec, scheduling_policy=gang(3)))
    assert (await client.replace(changed)).spec.scheduling_policy == gang(3)
    assert [(method, path) for method, path, _ in handler.seen] == [
        ("POST", "/apis/scheduling.k8s.io/v1beta1/namespaces/ml/podgroups"),
        ("GET", "/apis/scheduling.k8s.io/v1beta1/namespaces/ml/podgroups/g"),
        ("PUT", "/apis/scheduling.k8s.io/v1beta1/namespaces/ml/podgroups/g"),
    ]


async def test_errors_have_their_kind(served: tuple[Client, type[Handler]]) -> None:
    """Covers a duplicate name, a stale update, a missing object, and a validation error with the server's reason."""
    client, _ = served
    created = await client.create(_group())
    with pytest.raises(Conflict, match="already exists"):
        await client.create(_group())
    await client.replace(created)
    with pytest.raises(Conflict, match="modified"):
        await client.replace(replace(created, metadata=replace(created.metadata, resource_version="99999")))
    with pytest.raises(NotFound):
        await client.get(PodGroup, "ml", "other")
    with pytest.raises(ApiError, match=r"422: .*minCount"):
        await client.create(
            replace(
                _group(), metadata=ObjectMeta(name="h", namespace="ml"), spec=PodGroupSpec(scheduling_policy=gang(0))
            )
        )


async def test_an_answer_that_is_no_json(served: tuple[Client, type[Handler]]) -> None:
    """The response comes from something other than an API server, such as a proxy's error page."""
    client, handler = served
    handler.store.create(Pod(metadata=ObjectMeta(name="html", namespace="ml"), spec=PodSpec()))
    with pytest.raises(ApiError, match="no JSON"):
        await client.get(Pod, "ml", "html")
