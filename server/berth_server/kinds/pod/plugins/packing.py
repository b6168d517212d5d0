"""Decides which Pods `kinds.pod.pack` applies to.

NodeResourcesFit scores a packed Pod by the use of the listed resources, and PodTopologySpread gives it no built-in
spreading. Both are needed: spreading has twice the weight, and the workers of a training job usually have a Service.
"""

from collections.abc import Iterable

from berth_server.objects.item import Item


class Packing:
    """The base class of the plugins that score packed Pods differently."""

    _packed: frozenset[str] = frozenset()

    def pack(self, resources: Iterable[str]) -> None:
        """Set the packed resources. Call this before the first cycle, because scores are cached."""
        self._packed = frozenset(resources)

    def is_packed(self, item: Item) -> bool:
        """Whether the Pod requests a packed resource."""
        return bool(self._packed) and any(resource in self._packed for resource, _amount in item.requests)
