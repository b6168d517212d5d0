"""Creates the items of a simulation from their manifests, as controllers and the API server would."""

from collections import Counter
from collections.abc import Callable
from dataclasses import replace

from berth_server.api.requests import HypotheticalItem, InlineGroup, InlineObject
from berth_server.inspection.simulate.overlay import create_missing
from berth_server.objects.item import Item
from berth_server.placement.context.reader import Reader
from berth_server.placement.cycle.admission import Admission


class Creator:
    """Creates items on a fork, with their claims. Its methods raise PlacementError INVALID_FIELD."""

    def __init__(self, reader: Reader, is_running: Callable[[Item], bool] = lambda _: False) -> None:
        """`is_running` tells whether the name of an item is taken."""
        self._is_running = is_running
        self.admission = Admission(reader)
        self._reader = reader
        self._ordinals = Counter[str]()

    def item(self, what: HypotheticalItem, field: str, *, is_copy: bool = False) -> Item:
        """Create the next copy of a manifest. Copies differ only if `what.numbered` is set."""
        if what.numbered is None:
            return replace(self._reader.hypothetical(what, field, is_copy=is_copy), uid="")
        return self._reader.hypothetical(self._next_replica(what, field), field, is_copy=True)

    def replica(self, what: HypotheticalItem, field: str, index: int) -> Item:
        """Create one particular copy, also if an item of that name runs."""
        assert what.numbered is not None
        manifest, *claims = what.numbered(index)
        created = create_missing(self._reader, claims, field)
        return self._reader.hypothetical(replace(manifest, created=created), field, is_copy=True)

    def tree(self, inline: InlineGroup) -> InlineGroup:
        """Create the claims for the next copy of a tree. Return the tree with a manifest for each Pod that has some."""
        objects: list[InlineObject] = []
        for given in inline.objects:
            if given.what.numbered is not None and given.what.has_claims:
                copies = range(1 if given.copies is None else given.copies)
                objects += [InlineObject(given.field, self._next_replica(given.what, given.field)) for _ in copies]
            else:
                objects.append(given)
        return replace(inline, objects=tuple(objects))

    def _next_replica(self, what: HypotheticalItem, field: str) -> HypotheticalItem:
        """Create the claims of the next ordinal, and return its Pod. Skip running Pods, whose claims are taken."""
        assert what.numbered is not None
        while True:
            manifest, *claims = what.numbered(self._ordinals[field])
            self._ordinals[field] += 1
            created = create_missing(self._reader, claims, field)
            if not self._is_running(self._reader.translate(manifest, field)):
                return replace(manifest, created=created)
