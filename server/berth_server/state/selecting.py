"""Finds the related objects, such as Services, whose label selectors match an item."""

from collections.abc import Iterator, Mapping

from berth_server.objects.related import Related, RelatedKey
from berth_server.objects.selectors import Operator, Selector

_Pair = tuple[str, str]


class SelectorIndex:
    """Indexes the related objects whose value is a Selector that requires a label to have one value.

    Each object is filed under one such label, so a lookup visits only objects that share a label with the item.
    """

    __slots__ = ("_buckets", "_filed")

    def __init__(self) -> None:
        self._buckets: dict[tuple[str, str, str], dict[_Pair, dict[str, Selector]]] = {}
        self._filed: dict[RelatedKey, _Pair] = {}

    def put(self, related: Related) -> None:
        """Add or update an object. One whose value is not such a Selector is ignored."""
        self.remove(related.key)
        if not isinstance(related.value, Selector):
            return
        pairs = [
            (requirement.key, *requirement.values)
            for requirement in related.value.requirements or ()
            if requirement.operator is Operator.IN and len(requirement.values) == 1
        ]
        if pairs:
            buckets = self._buckets.setdefault(related.key[:3], {})
            pair = min(((key, value) for key, value in pairs), key=lambda label: len(buckets.get(label, ())))
            buckets.setdefault(pair, {})[related.name] = related.value
            self._filed[related.key] = pair

    def remove(self, key: RelatedKey) -> None:
        """Remove an object, if it is indexed."""
        pair = self._filed.pop(key, None)
        if pair is not None:
            buckets = self._buckets[key[:3]]
            del buckets[pair][key[3]]
            if not buckets[pair]:
                del buckets[pair]
            if not buckets:
                del self._buckets[key[:3]]

    def matching(self, place: tuple[str, str, str], labels: Mapping[str, str]) -> Iterator[Selector]:
        """Yield the selectors that match `labels`. `place` is a RelatedKey without the name."""
        buckets = self._buckets.get(place)
        if buckets is not None:
            for pair in labels.items():
                if pair in buckets:
                    yield from (selecting for selecting in buckets[pair].values() if selecting.matches(labels))
