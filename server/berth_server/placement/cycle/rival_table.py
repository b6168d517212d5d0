"""Stores the pending items of other schedulers by their template, for `rivals`.

A Deployment may have 1,000 pending Pods. They all fit alike, so if one does not fit, `Rivals` can skip the rest.
"""

from collections.abc import Collection, Hashable

from berth_server.objects.candidate import PoolKey
from berth_server.objects.item import Item


class RivalTable:
    """Each rival is stored under exactly one template, and each template has at least one rival."""

    def __init__(self) -> None:
        self._rivals_by_template: dict[Hashable, dict[str, Item]] = {}
        """The rivals of each template, by their UIDs."""
        self._template_by_uid: dict[str, Hashable] = {}

    def __bool__(self) -> bool:
        return bool(self._rivals_by_template)

    def add(self, rival: Item) -> None:
        """Add a rival that is not in the table."""
        template = _template_of(rival)
        self._template_by_uid[rival.uid] = template
        self._rivals_by_template.setdefault(template, {})[rival.uid] = rival

    def discard(self, uid: str) -> None:
        """Remove the rival with this UID, if there is one."""
        if uid not in self._template_by_uid:
            return
        template = self._template_by_uid.pop(uid)
        rivals = self._rivals_by_template[template]
        del rivals[uid]
        if not rivals:
            del self._rivals_by_template[template]

    def in_pool(self, pool: PoolKey) -> list[Collection[Item]]:
        """Return the rivals of each template in a pool, the highest priority first."""
        templates = [rivals.values() for rivals in self._rivals_by_template.values()]
        in_pool = [rivals for rivals in templates if first_of(rivals).pool == pool]
        return sorted(in_pool, key=lambda rivals: -first_of(rivals).priority)


def first_of(rivals: Collection[Item]) -> Item:
    """Return the first of the rivals of one template, which stands for them all."""
    return next(iter(rivals))


def _template_of(rival: Item) -> Hashable:
    if not rival.owners:
        return rival.namespace, rival.template
    # The labels are left out. The Pods of a StatefulSet or an indexed Job differ in a label, which nearly never decides
    # where they fit. Replicas usually share one spec object, so its `id` saves a slow comparison.
    return rival.namespace, (rival.owners, id(rival.spec), rival.requests, rival.priority)
