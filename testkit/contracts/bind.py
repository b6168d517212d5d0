"""The contract for binding a Pod, which the embedded store and a real API server must both meet."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Any

import pytest

from berth_server.api.ports import ConflictError, NotFoundError, ObjectRef, Store
from berth_server.kinds.pod.model.objects import Pod
from berth_server.objects.decode import version_of
from testkit.objects.manifests import pod_manifest

JSON = dict[str, Any]


@dataclass
class BindSubject:
    """A store for Pods, with functions that create and delete objects as another client would."""

    store: Store
    namespace: str
    create: Callable[[JSON], Awaitable[JSON]]
    delete: Callable[[ObjectRef], Awaitable[None]]

    async def create_pod(self, name: str, **spec: Any) -> tuple[ObjectRef, int]:
        """Create a Pod; return its reference and version."""
        made = await self.create(pod_manifest(name, namespace=self.namespace, schedulerName="nobody", **spec))
        metadata = made["metadata"]
        return ObjectRef("Pod", self.namespace, name, metadata["uid"]), int(metadata["resourceVersion"])

    async def now(self, ref: ObjectRef) -> Pod:
        found = await self.store.read(ref)
        assert isinstance(found, Pod)
        return found


def condition(kind: str, status: str, message: str = "") -> JSON:
    return {"type": kind, "status": status, "message": message}


class BindContract:
    """Tests of Pod bindings, and of status patches that merge conditions."""

    async def test_a_binding_names_the_node(self, subject: BindSubject) -> None:
        """A binding sets nodeName and PodScheduled and raises the version. The Node need not exist."""
        ref, version = await subject.create_pod("a")
        await subject.store.bind(ref, "nowhere", version=version)
        found = await subject.now(ref)
        assert found.spec is not None
        assert found.status is not None
        assert found.spec.node_name == "nowhere"
        assert [(each.type, each.status) for each in found.status.conditions or ()] == [("PodScheduled", "True")]
        assert found.metadata.version > version

    async def test_a_dry_run_changes_nothing(self, subject: BindSubject) -> None:
        """The Pod keeps its version, and can still be bound elsewhere."""
        ref, version = await subject.create_pod("a")
        await subject.store.dry_run_bind(ref, "n1")
        assert (await subject.now(ref)).metadata.version == version
        await subject.store.bind(ref, "n2", version=version)

    async def test_the_version_is_a_condition(self, subject: BindSubject) -> None:
        """A status write invalidates any binding that carries the earlier version."""
        ref, version = await subject.create_pod("a")
        fence = {"conditions": [condition("PodScheduled", "False", f"version {version}")]}
        fenced = await subject.store.patch_status(ref, fence, version=version)
        with pytest.raises(ConflictError):
            await subject.store.bind(ref, "n1", version=version)
        await subject.store.bind(ref, "n1", version=version_of(fenced))

    async def test_a_binding_fences_the_fence(self, subject: BindSubject) -> None:
        """Once a binding is applied, a status write with the same version is a conflict."""
        ref, version = await subject.create_pod("a")
        await subject.store.bind(ref, "n1", version=version)
        with pytest.raises(ConflictError):
            await subject.store.patch_status(ref, {"conditions": [condition("PodScheduled", "False")]}, version=version)

    async def test_a_bound_pod_stays_where_it_is(self, subject: BindSubject) -> None:
        """A second binding is a conflict, even to the same Node."""
        ref, version = await subject.create_pod("a")
        await subject.store.bind(ref, "n1", version=version)
        newest = (await subject.now(ref)).metadata.version
        for node in ("n1", "n2"):
            with pytest.raises(ConflictError):
                await subject.store.bind(ref, node, version=newest)

    async def test_another_uid_is_refused(self, subject: BindSubject) -> None:
        """A binding must not apply to a Pod that was recreated under the same name."""
        ref, version = await subject.create_pod("a")
        other = ObjectRef("Pod", ref.namespace, ref.name, "00000000-0000-4000-8000-000000000000")
        with pytest.raises(ConflictError):
            await subject.store.bind(other, "n1", version=version)

    async def test_a_gated_pod_is_refused(self, subject: BindSubject) -> None:
        """The API server also enforces scheduling gates."""
        ref, version = await subject.create_pod("a", schedulingGates=[{"name": "example.com/wait"}])
        with pytest.raises(ConflictError):
            await subject.store.bind(ref, "n1", version=version)

    async def test_a_pod_that_is_gone_is_not_found(self, subject: BindSubject) -> None:
        ref, version = await subject.create_pod("a")
        await subject.delete(ref)
        with pytest.raises(NotFoundError):
            await subject.store.bind(ref, "n1", version=version)

    async def test_a_status_patch_keeps_conditions_of_others(self, subject: BindSubject) -> None:
        """A patch replaces the condition that it names and keeps the others."""
        ref, version = await subject.create_pod("a")
        for own in (condition("Theirs", "True"), condition("Ours", "False", "1"), condition("Ours", "False", "2")):
            version = version_of(await subject.store.patch_status(ref, {"conditions": [own]}, version=version))
        found = await subject.now(ref)
        assert found.status is not None
        told = {each.type: each.message for each in found.status.conditions or ()}
        assert told["Theirs"] in ("", None)
        assert told["Ours"] == "2"
