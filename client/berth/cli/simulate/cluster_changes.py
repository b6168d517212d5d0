"""Turns the options --add, --resize, --cordon, --drain and --without into the changes of a Simulate request.

An argument such as `node/n1=2:cpu=8` has up to three parts: which candidate, `=COUNT`, and `:CAPACITY`. With --add, the
example means two more Nodes like n1, but with 8 cpu. `nodes` or `pods` in place of a name leaves the choice of the
candidate to the server. A name without a kind is a Node, as in `kubectl drain`.

Bad syntax raises BadParameter. The server validates the quantities.
"""

import re
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

import click

from berth import whatif
from berth.cli.arguments import options
from berth.cli.arguments.group_lookup import REQUEST_BUILDERS, Named, look_up
from berth.cli.arguments.lookup import is_name_of_node
from berth.cli.arguments.options import ANY_GROUP, ANY_KIND
from berth.cli.connection.session import Session
from berth.client import Client
from berth.v1 import simulation_pb2 as pb
from berth.v1.group_service_pb2 import PlanGroupRequest
from berth.v1.resources_pb2 import Item

_SPEC: Final = re.compile(
    r"(?:(?P<kind_without_name>pod|candidate|node)s"  # `nodes`
    r"|(?:(?P<kind>pod|candidate|node)s?/)?(?P<name>[^=:/]+))"  # or `node/n1`, or `n1`
    r"(?:=(?P<count>[1-9][0-9]{0,8}|auto))?"  # `=2`
    r"(?::(?P<capacity>[^=,]+=[^=,]+(?:,[^=,]+=[^=,]+)*))?"  # `:cpu=8,memory=64Gi`
)
AUTO_COUNT: Final = 0
"""Stands for `=auto`: as many as it takes for everything to fit."""
_ONE_CANDIDATE: Final = "node/NAME or candidate/NAME"


@dataclass(frozen=True, slots=True)
class CandidateSpec:
    """A Node or a Runtime Pod. If the name is empty, the server picks one that has the most common capacity."""

    is_node: bool
    name: str
    count: int
    capacity: dict[str, str]

    @property
    def is_auto(self) -> bool:
        """Whether the simulation must search for the count."""
        return self.count == AUTO_COUNT


def added(value: str) -> CandidateSpec:
    """Parse a value of --add."""
    syntax = "pods=N, nodes=N, node/NAME=N or candidate/NAME=N; a capacity may follow, as in :gpu=8"
    spec = _parse_spec(value, syntax)
    # `--add 2` and `--add node=2` are slips for `nodes=2`, and not the names of Nodes.
    if re.match(r"([0-9]+|auto|pod|candidate|node)([=:]|$)", value):
        raise _syntax_error(value, syntax)
    return spec


def resized(value: str) -> CandidateSpec:
    """Parse a value of --resize."""
    syntax = f"{_ONE_CANDIDATE} and its capacity, as in node/n1:cpu=8,memory=64Gi"
    return _parse_spec(value, syntax, required=("name", "capacity"), forbidden=("count",))


def candidate(value: str) -> CandidateSpec:
    """Parse a value of --cordon or --drain."""
    return _parse_spec(value, _ONE_CANDIDATE, required=("name",), forbidden=("count", "capacity"))


def removed(value: str) -> CandidateSpec | tuple[str, str]:
    """Parse a value of --without into a candidate, or into the kind and name of an item or a group.

    A bare name has an empty kind, because it may be a Node or a Run.
    """
    if re.match(r"(node|candidate)s?/", value):
        return candidate(value)
    return options.group_name(value) or options.any_item(value)


def _parse_spec(
    value: str, syntax: str, *, required: tuple[str, ...] = (), forbidden: tuple[str, ...] = ()
) -> CandidateSpec:
    """Parse an argument. `required` and `forbidden` name groups of `_SPEC`, and `syntax` is the advice in the error."""
    match = _SPEC.fullmatch(value)
    if match is None:
        raise _syntax_error(value, syntax)
    has_required_parts = all(match[part] for part in required)
    has_forbidden_part = any(match[part] for part in forbidden)
    if not has_required_parts or has_forbidden_part:
        raise _syntax_error(value, syntax)

    kind = match["kind_without_name"] or match["kind"] or "node"
    return CandidateSpec(
        is_node=kind == "node",
        name=match["name"] or "",
        count=_parse_count(match["count"]),
        capacity=_parse_capacity(match["capacity"]),
    )


def _parse_count(count: str | None) -> int:
    if count is None:
        return 1
    return AUTO_COUNT if count == "auto" else int(count)


def _parse_capacity(capacity: str | None) -> dict[str, str]:
    """Parse `cpu=8,memory=64Gi`."""
    if capacity is None:
        return {}
    return dict(pair.split("=") for pair in capacity.split(","))


def _syntax_error(value: str, syntax: str) -> click.BadParameter:
    return click.BadParameter(f"{value!r}: write {syntax}")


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

        The response lists the additions in the same order, and `find_fewest_added` reads the last one to learn which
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
    if kind in REQUEST_BUILDERS:
        return REQUEST_BUILDERS[kind](name, namespace=session.settings.namespace)
    return session.item_ref(kind, name)
