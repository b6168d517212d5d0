"""Turns the options --add, --resize, --cordon, --drain and --without into the changes of a Simulate request."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from berth import items, whatif
from berth.cli.arguments.group_lookup import Named, look_up
from berth.cli.arguments.lookup import is_name_of_node
from berth.cli.arguments.options import ANY_GROUP, ANY_KIND
from berth.cli.connection.session import Session
from berth.cli.simulate.candidate_specs import CandidateSpec
from berth.client import Client
from berth.v1 import simulation_pb2 as pb
from berth.v1.group_service_pb2 import PlanGroupRequest
from berth.v1.resources_pb2 import Item

_GROUP_REFERENCES: Final = {"PodGroup": items.pod_group, "CompositePodGroup": items.composite_pod_group}


@dataclass(frozen=True, slots=True)
class RequestedChanges:
    """The parsed options that change the cluster before a simulation.

    `pool_namespace` is the namespace of Runtime Pods that an option does not name, as in `--add pods=2`.
    """

    session: Session
    pool_namespace: str
    add: Sequence[CandidateSpec]
    resize: Sequence[CandidateSpec]
    cordon: Sequence[CandidateSpec]
    drain: Sequence[CandidateSpec]
    without: Sequence[CandidateSpec | Named]

    async def to_messages(self, client: Client, auto_count: int) -> list[pb.ClusterChange]:
        """Return the changes for the request. `auto_count` is the number of candidates to add for `auto`."""
        removed = [await self._resolve_removed(client, target) for target in self.without]

        changes = self._additions(auto_count)
        changes += [whatif.resize(self._key_of(spec), spec.capacity) for spec in self.resize]
        changes += [whatif.cordon(self._key_of(spec)) for spec in self.cordon]
        changes += [whatif.drain(self._key_of(spec)) for spec in self.drain]
        changes += [whatif.without(target) for target in removed]
        return changes

    def _additions(self, auto_count: int) -> list[pb.ClusterChange]:
        """Return the additions, with that of `auto` last.

        The response lists the additions in the same order, and `fewest_added` reads the last one to learn which
        candidate the server has copied for `auto`.
        """
        fixed = [spec for spec in self.add if not spec.is_auto]
        automatic = [spec for spec in self.add if spec.is_auto]
        changes = [whatif.add(self._key_of(spec), spec.count, spec.capacity) for spec in fixed]
        if auto_count:
            changes += [whatif.add(self._key_of(spec), auto_count, spec.capacity) for spec in automatic]
        return changes

    async def _resolve_removed(
        self, client: Client, target: CandidateSpec | Named
    ) -> pb.CandidateKey | Item | PlanGroupRequest:
        """Resolve a value of --without. A bare name means a Node only if no Run has that name."""
        if isinstance(target, CandidateSpec):
            return self._key_of(target)
        kind, name = target
        if kind == ANY_KIND and await is_name_of_node(client, self.session, name):
            return whatif.node(name)
        return await resolve_name(client, self.session, target)

    def _key_of(self, spec: CandidateSpec) -> pb.CandidateKey:
        if spec.is_node:
            return whatif.node(spec.name)
        namespace = self.session.settings.namespace if spec.name else self.pool_namespace
        return whatif.runtime_pod(spec.name, namespace=namespace)


async def resolve_name(client: Client, session: Session, named: Named) -> Item | PlanGroupRequest:
    """Return a reference to a Pod, Run or group of the cluster. For `group/NAME`, the server is asked for the kind."""
    kind, name = named
    if kind == ANY_GROUP:
        group = await look_up(client, session, named)
        kind = group.kind
    if kind in _GROUP_REFERENCES:
        return _GROUP_REFERENCES[kind](name, namespace=session.settings.namespace)
    return session.item_ref(kind, name)
