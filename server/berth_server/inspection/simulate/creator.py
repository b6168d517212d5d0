"""Creates the items of a simulation from their manifests, as controllers and the API server would."""

from collections import Counter
from collections.abc import Callable
from dataclasses import replace

from berth_server.api.requests import HypotheticalItem, InlineGroup, InlineObject
from berth_server.framework.admission import FORBIDDEN, Admitted
from berth_server.inspection.simulate.overlay import apply_objects
from berth_server.inspection.simulate.quotas import EXCEEDED_QUOTA, Quotas
from berth_server.objects.item import Item
from berth_server.placement.context.reader import Reader


class Creator:
    """Creates items on a fork, with their claims. Its methods raise PlacementError INVALID_FIELD."""

    def __init__(self, reader: Reader, is_running: Callable[[Item], bool] = lambda _: False) -> None:
        """`is_running` tells whether the name of an item is taken."""
        self._is_running = is_running
        self.quotas = Quotas(reader.state)
        self._reader = reader
        self._ordinals = Counter[str]()

    def item(self, what: HypotheticalItem, field: str) -> tuple[Item, Admitted]:
        """Create the next copy of a manifest. Copies differ only if `what.numbered` is set."""
        _, item, admitted = self._create(what, field)
        return replace(item, uid=""), admitted

    def template(self, what: HypotheticalItem, field: str) -> Item:
        """Return the item as its controller sees it, before admission."""
        resource = self._reader.decode(what, field)
        item = self._reader.kinds[what.kind].translate(resource, monotonic=0.0, before=None)
        assert isinstance(item, Item)
        return item

    def tree(self, inline: InlineGroup) -> tuple[InlineGroup, list[tuple[Item, Admitted]]]:
        """Create the next copy of a tree. Return it with each member and its admission."""
        objects: list[InlineObject] = []
        members: list[tuple[Item, Admitted]] = []
        for each in inline.objects:
            copies = 1 if each.copies is None else each.copies
            if each.what.numbered is not None and each.what.has_claims:
                for what, item, admitted in (self._create(each.what, each.field) for _ in range(copies)):
                    objects.append(InlineObject(each.field, what))
                    members.append((item, admitted))
            else:
                objects.append(each)
                if each.what.kind in self._reader.kinds:
                    members += [self._reader.admitted(each.what, each.field)] * copies
        return replace(inline, objects=tuple(objects)), members

    def refusal(self, kind: str, *admitted: Admitted) -> tuple[str, str] | None:
        """Return the reason and the message with which the API server would refuse one of these items, or None."""
        if refused := next((each.refusal for each in admitted if each.refusal), ""):
            return FORBIDDEN, f"the API server would refuse it: {refused}"
        exceeded = self.quotas.refusal(self._reader.kinds[kind], (one for each in admitted for one in each.charges))
        return (EXCEEDED_QUOTA, exceeded) if exceeded else None

    def _create(self, what: HypotheticalItem, field: str) -> tuple[HypotheticalItem, Item, Admitted]:
        """Create the next copy with its claims. Skip the ordinals of running items, whose claims are taken."""
        if what.numbered is None:
            return what, *self._reader.admitted(what, field)
        while True:
            manifest, *claims = what.numbered(self._ordinals[field])
            self._ordinals[field] += 1
            apply_objects(self._reader, claims, field)
            item, admitted = self._reader.admitted(manifest, field)
            if not self._is_running(item):
                return manifest, item, admitted
