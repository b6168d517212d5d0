"""The JSON of kube-scheduler's extender protocol (k8s.io/kube-scheduler/extender/v1). Keys are Go's field names.

kube-scheduler sends Nodes and victims in one of two forms: as names and UIDs if its configuration has
`nodeCacheCapable: true`, and otherwise as whole objects.
"""

from collections.abc import Mapping, Sequence
from typing import Annotated, Any, Final, TypeVar

import msgspec
from msgspec import Meta, Raw, Struct, field

from berth_server.api.errors import invalid_field
from berth_server.objects.repair import with_valid_text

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


class Offer(Struct):
    """ExtenderArgs, the request of filter and prioritize. `nodeCacheCapable` selects `node_names` over `nodes`."""

    pod: Raw = field(name="Pod")
    nodes: _NodeList | None = field(name="Nodes", default=None)
    node_names: list[str] | None = field(name="NodeNames", default=None)

    def names(self) -> list[str]:
        """Return the names of the offered Nodes. Raises PlacementError INVALID_FIELD."""
        if self.node_names is not None:
            return self.node_names
        if self.nodes is None:
            raise invalid_field("NodeNames", "is required, unless Nodes is set")
        return [decode(node, _Object, "Nodes.items").metadata.name for node in self.nodes.items or ()]

    def filtered(self, names: Sequence[str], rejected: Mapping[str, str]) -> dict[str, Any]:
        """Return the ExtenderFilterResult, with names or whole Nodes as in the request.

        `names` are the offered Nodes, and `rejected` has the reason for each rejected Node.

        Every rejection is unresolvable: kube-scheduler's preemption does not call filter, so it cannot tell which
        evictions would help.
        """
        # `names()` has refused a request with neither form, so the second test is only for mypy.
        if self.node_names is not None or self.nodes is None:
            passed: dict[str, Any] = {
                "NodeNames": [name for name in names if name not in rejected] if rejected else names
            }
        else:
            pairs = zip(names, self.nodes.items or (), strict=True)
            passed = {"Nodes": {"items": [node for name, node in pairs if name not in rejected]}}
        return {**passed, "FailedNodes": {}, "FailedAndUnresolvableNodes": rejected, "Error": ""}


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
    pods: list[_Object] | None = field(name="Pods", default=None)
    violations: int = field(name="NumPDBViolations", default=0)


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
        return {
            name: MetaVictims([_MetaPod(pod.metadata.uid) for pod in offered.pods or ()], offered.violations)
            for name, offered in self.whole.items()
        }


class BindingArgs(Struct):
    """ExtenderBindingArgs, the request of bind."""

    name: _Name = field(name="PodName")
    namespace: _Name = field(name="PodNamespace")
    uid: _Name = field(name="PodUID")
    node: _Name = field(name="Node")


def decode(data: bytes | Raw, into: type[T], where: str = "the request") -> T:
    """Decode JSON, and skip unknown fields. Raises PlacementError INVALID_FIELD."""
    try:
        try:
            return msgspec.json.decode(data, type=into)
        except (msgspec.DecodeError, UnicodeDecodeError):
            # Try again with repaired text: kube-scheduler passes on the managedFields of a Pod or a Node byte for byte.
            return msgspec.json.decode(with_valid_text(bytes(data)), type=into)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise invalid_field(where, str(error)) from None
    except RecursionError:
        raise invalid_field(where, "it is nested too deeply to be read") from None
