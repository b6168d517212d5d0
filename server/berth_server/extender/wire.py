"""The JSON of kube-scheduler's extender protocol (k8s.io/kube-scheduler/extender/v1). Keys are Go's field names.

kube-scheduler sends Nodes and victims in one of two forms: as names and UIDs if its configuration has
`nodeCacheCapable: true`, and otherwise as whole objects.
"""

from collections.abc import Mapping, Sequence
from typing import Annotated, Any, Final, TypeVar

import msgspec
from msgspec import Meta, Raw, Struct, field

from berth_server.api.errors import invalid_field
from berth_server.objects.json_repair import with_valid_text

T = TypeVar("T")
_Name = Annotated[str, Meta(min_length=1, max_length=253)]
encode: Final = msgspec.json.Encoder().encode


class _Metadata(Struct, gc=False):
    name: str = ""
    uid: str = ""


class _Object(Struct, gc=False):
    metadata: _Metadata


class _NodeList(Struct):
    items: list[Raw] | None = None


class ExtenderArgs(Struct):
    """ExtenderArgs, the request of filter and prioritize. `nodeCacheCapable` selects `node_names` over `nodes`."""

    pod: Raw = field(name="Pod")
    nodes: _NodeList | None = field(name="Nodes", default=None)
    node_names: list[str] | None = field(name="NodeNames", default=None)

    def offered_names(self) -> list[str]:
        """Return the names of the offered Nodes. Raises PlacementError INVALID_FIELD."""
        if self.node_names is not None:
            return self.node_names
        if self.nodes is None:
            raise invalid_field("NodeNames", "is required, unless Nodes is set")
        return [decode(node, _Object, "Nodes.items").metadata.name for node in self.nodes.items or ()]

    def filter_result(self, names: Sequence[str], rejected: Mapping[str, str]) -> dict[str, Any]:
        """Return the ExtenderFilterResult, with names or whole Nodes as in the request.

        `names` are the offered Nodes, and `rejected` has the reason for each rejected Node.

        Every rejection is unresolvable: kube-scheduler's preemption does not call filter, so it cannot tell which
        evictions would help.
        """
        if self.node_names is not None:
            passed: dict[str, Any] = {"NodeNames": _names_except(names, rejected)}
        else:
            passed = {"Nodes": {"items": self._whole_nodes_except(names, rejected)}}
        return {**passed, "FailedNodes": {}, "FailedAndUnresolvableNodes": rejected, "Error": ""}

    def _whole_nodes_except(self, names: Sequence[str], rejected: Mapping[str, str]) -> list[Raw]:
        assert self.nodes is not None, "offered_names refuses a request with neither form"
        named_nodes = zip(names, self.nodes.items or (), strict=True)
        return [node for name, node in named_nodes if name not in rejected]


def _names_except(names: Sequence[str], rejected: Mapping[str, str]) -> Sequence[str]:
    if not rejected:
        return names
    return [name for name in names if name not in rejected]


class HostPriority(Struct, gc=False):
    """The score of one Node."""

    host: str = field(name="Host")
    score: int = field(name="Score")


class _MetaPod(Struct, gc=False):
    uid: str = field(name="UID")


class MetaVictims(Struct):
    """The Pods to evict from one Node, by UID."""

    pods: list[_MetaPod] | None = field(name="Pods", default=None)
    violations: int = field(name="NumPDBViolations", default=0)


class _Victims(Struct):
    """The Pods to evict from one Node, as whole objects."""

    pods: list[_Object] | None = field(name="Pods", default=None)
    violations: int = field(name="NumPDBViolations", default=0)

    def by_uid(self) -> MetaVictims:
        pods = [_MetaPod(pod.metadata.uid) for pod in self.pods or ()]
        return MetaVictims(pods, self.violations)


class PreemptionArgs(Struct):
    """ExtenderPreemptionArgs. `nodeCacheCapable` selects `by_uid` over `whole`."""

    pod: Raw = field(name="Pod")
    whole: dict[str, _Victims] | None = field(name="NodeNameToVictims", default=None)
    by_uid: dict[str, MetaVictims] | None = field(name="NodeNameToMetaVictims", default=None)

    def victims(self) -> dict[str, MetaVictims]:
        """Return the victims by Node name. Raises PlacementError INVALID_FIELD."""
        if self.by_uid is not None:
            return self.by_uid
        if self.whole is None:
            raise invalid_field("NodeNameToMetaVictims", "is required, unless NodeNameToVictims is set")
        return {name: victims.by_uid() for name, victims in self.whole.items()}


class BindingArgs(Struct):
    """ExtenderBindingArgs, the request of bind."""

    name: _Name = field(name="PodName")
    namespace: _Name = field(name="PodNamespace")
    uid: _Name = field(name="PodUID")
    node: _Name = field(name="Node")


def decode(data: bytes | Raw, into: type[T], where: str = "the request") -> T:
    """Decode JSON, and skip unknown fields. Raises PlacementError INVALID_FIELD."""
    try:
        return _decode_with_repair(data, into)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise invalid_field(where, str(error)) from None
    except RecursionError:
        raise invalid_field(where, "it is nested too deeply to be read") from None


def _decode_with_repair(data: bytes | Raw, into: type[T]) -> T:
    try:
        return msgspec.json.decode(data, type=into)
    except (msgspec.DecodeError, UnicodeDecodeError):
        # kube-scheduler passes on the managedFields of a Pod or a Node byte for byte, even if they are not valid text.
        return msgspec.json.decode(with_valid_text(bytes(data)), type=into)
