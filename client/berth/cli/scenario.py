"""Builds the request of `berth simulate`: divides the manifests into steps, and orders the cluster changes.

A step is one thing to place: a Run, a Pod, a workload such as a Deployment, or a whole tree of groups.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any, Final, Literal

import click

from berth import items, whatif
from berth.cli.candidate_specs import CandidateSpec
from berth.cli.failures import CliError
from berth.cli.groups import Named, listed
from berth.cli.manifests import items_of, subjects_of
from berth.cli.options import ANY_GROUP
from berth.cli.printing import fields_of
from berth.cli.session import Session
from berth.client import Client
from berth.v1 import simulation_pb2 as pb
from berth.v1.group_service_pb2 import PlanGroupRequest
from berth.v1.resources_pb2 import Item

Manifest = dict[str, Any]
_Group = tuple[str, str, str]
"""(kind, namespace, name)."""
_GROUPS: Final = {"PodGroup": items.pod_group, "CompositePodGroup": items.composite_pod_group}
_APPLIED_KINDS: Final = (
    *("Namespace", "Service", "PersistentVolumeClaim", "PersistentVolume", "StorageClass", "PriorityClass"),
    *("RuntimeClass", "LimitRange", "ResourceQuota", "ResourceClaim", "ResourceClaimTemplate", "DeviceClass"),
)
"""Kinds that create no Pods but affect their placement. They are laid over the cluster."""
_SKIPPED_KINDS: Final = (
    *("Workload", "Ingress", "NetworkPolicy", "ConfigMap", "Secret"),
    *("ServiceAccount", "Role", "RoleBinding", "ClusterRole", "ClusterRoleBinding"),
    *("PodDisruptionBudget", "HorizontalPodAutoscaler", "ServiceMonitor", "CustomResourceDefinition"),
)
"""Kinds that create no Pods and are never sent. The server refuses any other kind that it does not know."""


@dataclass(frozen=True, slots=True)
class Scenario:
    """The parsed arguments of `berth simulate`."""

    session: Session
    names: Sequence[Named]
    files: Sequence[str]
    count: int | Literal["max"] | None
    add: Sequence[CandidateSpec]
    resize: Sequence[CandidateSpec]
    cordon: Sequence[CandidateSpec]
    without: Sequence[CandidateSpec | Named]

    def run(self, profile: str) -> pb.SimulateResponse:
        """Read the files and ask the server. Raises UsageError and CliError."""
        if not self.names and not self.files:
            raise click.UsageError("name items or groups, or give manifests with -f")
        manifests = [fields_of(each.manifest) for name in self.files for each in items_of(self.session, name)]
        given, applied = list(_steps(manifests)), [each for each in manifests if each.get("kind") in _APPLIED_KINDS]
        if not self.names and not given:
            raise CliError(f"{', '.join(self.files)}: found no objects to place")
        # If no existing object is named, `--add pods=2` adds Runtime Pods to the namespace of the first manifest.
        namespace = self.session.settings.namespace if self.names else given[0][0]

        async def ask(client: Client) -> pb.SimulateResponse:
            subjects = [*[await self._named(client, each) for each in self.names], *(each for _, each in given)]
            steps = [whatif.step(each, self.count) for each in subjects]
            changes = await self._changes(client, namespace)
            return await client.simulate(*steps, changes=changes, objects=applied, profile=profile)

        return self.session.about(*subjects_of(*self.names, *(each for _, each in given))).call(ask)

    async def _changes(self, client: Client, pool_namespace: str) -> list[pb.ClusterChange]:
        def key(spec: CandidateSpec) -> pb.CandidateKey:
            namespace = self.session.settings.namespace if spec.name else pool_namespace
            return whatif.node(spec.name) if spec.is_node else whatif.runtime_pod(spec.name, namespace=namespace)

        gone = [
            key(each) if isinstance(each, CandidateSpec) else await self._named(client, each) for each in self.without
        ]
        return [
            *(whatif.add(key(each), each.count, each.capacity) for each in self.add),
            *(whatif.resize(key(each), each.capacity) for each in self.resize),
            *(whatif.cordon(key(each)) for each in self.cordon),
            *map(whatif.without, gone),
        ]

    async def _named(self, client: Client, named: Named) -> Item | PlanGroupRequest:
        kind, name = named
        if kind == ANY_GROUP:
            kind = (await listed(client, self.session, named)).kind
        if kind in _GROUPS:
            return _GROUPS[kind](name, namespace=self.session.settings.namespace)
        return self.session.item(kind, name)


def _steps(manifests: Sequence[Manifest]) -> Iterator[tuple[str, Manifest | PlanGroupRequest]]:
    """Yield each step's namespace and what it places. A tree of groups is one step, ordered by its first manifest."""
    manifests = [each for each in manifests if each.get("kind") not in (*_SKIPPED_KINDS, *_APPLIED_KINDS)]
    parents = {own: _parent(each) for each in manifests if (own := _own(each))}
    steps: dict[_Group | int, list[Manifest]] = {}
    for number, each in enumerate(manifests):
        at, chain = _own(each) or _parent(each), list[_Group]()
        while at is not None and at not in chain:
            chain.append(at)
            at = parents.get(at)
        steps.setdefault(chain[-1] if chain else number, []).append(each)
    for first, *others in steps.values():
        yield _namespace(first), items.inline_group(first, *others) if others or _own(first) else first


def _own(manifest: Manifest) -> _Group | None:
    match manifest:
        case {"kind": str(kind), "metadata": {"name": str(name)}} if kind in _GROUPS:
            return kind, _namespace(manifest), name
    return None


def _parent(manifest: Manifest) -> _Group | None:
    """Return the group that a manifest belongs to, looking inside Pod and Job templates, or None."""
    part: Any = manifest
    while True:
        match part:
            case {"spec": {"parentCompositePodGroupName": str(name)}} if name:
                return "CompositePodGroup", _namespace(manifest), name
            case {"spec": {"schedulingGroup": {"podGroupName": str(name)}}}:
                return "PodGroup", _namespace(manifest), name
            case {"kind": "Run", "metadata": {"annotations": {"berth.dev/pod-group-name": str(name)}}}:
                return "PodGroup", _namespace(manifest), name
            case {"spec": {"template": inner} | {"jobTemplate": inner}} | {"template": inner}:
                part = inner
            case _:
                return None


def _namespace(manifest: Manifest) -> str:
    match manifest:
        case {"metadata": {"namespace": str(namespace)}}:
            return namespace
    return ""
