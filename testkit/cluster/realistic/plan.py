"""The description of one realistic world, which the generators fill and the comparison creates."""

from dataclasses import dataclass, field
from typing import Any

from testkit.cluster.api import JSON


@dataclass
class Plan:
    """A world before any controller has run.

    Attributes:
        name: The prefix of its objects' names, so that no object of an earlier world can be mistaken for one of them.
        nodes: The Nodes. Their names repeat in every world, because node affinity terms refer to them.
        objects: Everything that Pods refer to. These are created before the workloads.
        workloads: Deployments, StatefulSets, Jobs, DaemonSets and ReplicationControllers.
        phases: The phase that the controllers will give each claim, by name, if it is not Pending.
        deleted: Objects with a finalizer, which are deleted right after their creation.
    """

    name: str
    nodes: list[JSON]
    objects: list[JSON] = field(default_factory=list)
    workloads: list[JSON] = field(default_factory=list)
    phases: dict[str, str] = field(default_factory=dict)
    deleted: list[JSON] = field(default_factory=list)

    def add(self, kind: str, name: str, namespace: str = "", metadata: JSON | None = None, **fields: Any) -> JSON:
        """Add an object and return it."""
        self.objects.append(manifest(kind, name, namespace, metadata, **fields))
        return self.objects[-1]


def manifest(kind: str, name: str, namespace: str = "", metadata: JSON | None = None, **fields: Any) -> JSON:
    """Return an object. It needs no apiVersion, because the path of the request implies it."""
    scope = {"namespace": namespace} if namespace else {}
    return {"kind": kind, "metadata": {"name": name} | scope | (metadata or {}), **fields}
