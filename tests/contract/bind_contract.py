"""What a binding of a Pod is, for every store: the embedded one and a real API server must agree."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Any

import pytest

from berth_server.api.ports import ConflictError, NotFoundError, ObjectRef, Store
from berth_server.kinds.pod.objects import Pod
from berth_server.objects.decode import version_of

JSON = dict[str, Any]


@dataclass
class BindSubject:
    """A store that knows Pods, and what others do to its cluster."""

    store: Store
    namespace: str
    create: Callable[[JSON], Awaitable[JSON]]
    delete: Callable[[ObjectRef], Awaitable[None]]

    async def pod(self, name: str, **spec: Any) -> tuple[ObjectRef, int]:
        """Create a Pod; return its reference and version."""
        main = {"name": "main", "image": "main:1"}
        made = await self.create(
            {
                "apiVersion": "v1",
                "kind": "Pod",
                "metadata": {"name": name, "namespace": self.namespace},
                "spec": {"schedulerName": "nobody", "containers": [main]} | spec,
            }
        )
        metadata = made["metadata"]
        return ObjectRef("Pod", self.namespace, name, metadata["uid"]), int(metadata["resourceVersion"])

    async def now(self, ref: ObjectRef) -> Pod:
        """Read a Pod."""
        found = await self.store.read(ref)
        assert isinstance(found, Pod)
        return found


def condition(kind: str, status: str, message: str = "") -> JSON:
    """Build a condition."""
    return {"type": kind, "status": status, "message": message}


class BindContract:
    """Bindings, and status patches of what merges its conditions."""

    async def test_a_binding_names_the_node(self, subject: BindSubject) -> None:
        """It lands at the newest version, brings the condition, and nobody looks whether the Node is there."""
        ref, version = await subject.pod("a")
        await subject.store.bind(ref, "nowhere", version=version)
        found = await subject.now(ref)
        assert found.spec is not None
        assert found.status is not None
        assert found.spec.node_name == "nowhere"
        assert [(each.type, each.status) for each in found.status.conditions or ()] == [("PodScheduled", "True")]
        assert found.metadata.version > version

    async def test_the_version_is_a_condition(self, subject: BindSubject) -> None:
        """A status write at the version of a binding keeps that binding out for ever."""
        ref, version = await subject.pod("a")
        fence = {"conditions": [condition("PodScheduled", "False", f"version {version}")]}
        fenced = await subject.store.patch_status(ref, fence, version=version)
        with pytest.raises(ConflictError):
            await subject.store.bind(ref, "n1", version=version)
        await subject.store.bind(ref, "n1", version=version_of(fenced))

    async def test_a_binding_fences_the_fence(self, subject: BindSubject) -> None:
        """Whichever comes second is refused."""
        ref, version = await subject.pod("a")
        await subject.store.bind(ref, "n1", version=version)
        with pytest.raises(ConflictError):
            await subject.store.patch_status(ref, {"conditions": [condition("PodScheduled", "False")]}, version=version)

    async def test_a_bound_pod_stays_where_it_is(self, subject: BindSubject) -> None:
        """Binding again is a conflict, to the same Node, too."""
        ref, version = await subject.pod("a")
        await subject.store.bind(ref, "n1", version=version)
        newest = (await subject.now(ref)).metadata.version
        for node in ("n1", "n2"):
            with pytest.raises(ConflictError):
                await subject.store.bind(ref, node, version=newest)

    async def test_another_uid_is_refused(self, subject: BindSubject) -> None:
        """A Pod that was created anew under the same name is not the one that was meant."""
        ref, version = await subject.pod("a")
        other = ObjectRef("Pod", ref.namespace, ref.name, "00000000-0000-4000-8000-000000000000")
        with pytest.raises(ConflictError):
            await subject.store.bind(other, "n1", version=version)

    async def test_a_gated_pod_is_refused(self, subject: BindSubject) -> None:
        """Gates are the API's to enforce as well."""
        ref, version = await subject.pod("a", schedulingGates=[{"name": "example.com/wait"}])
        with pytest.raises(ConflictError):
            await subject.store.bind(ref, "n1", version=version)

    async def test_a_pod_that_is_gone_is_not_found(self, subject: BindSubject) -> None:
        """Nothing is made for it."""
        ref, version = await subject.pod("a")
        await subject.delete(ref)
        with pytest.raises(NotFoundError):
            await subject.store.bind(ref, "n1", version=version)

    async def test_a_status_patch_keeps_conditions_of_others(self, subject: BindSubject) -> None:
        """It names ours alone; theirs stay, and ours is replaced."""
        ref, version = await subject.pod("a")
        for own in (condition("Theirs", "True"), condition("Ours", "False", "1"), condition("Ours", "False", "2")):
            version = version_of(await subject.store.patch_status(ref, {"conditions": [own]}, version=version))
        found = await subject.now(ref)
        assert found.status is not None
        told = {each.type: each.message for each in found.status.conditions or ()}
        assert told["Theirs"] in ("", None)
        assert told["Ours"] == "2"
