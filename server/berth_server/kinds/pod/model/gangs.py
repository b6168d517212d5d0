"""Joins a Pod to the gang that it declares outside the Workload API, or keeps it from being placed alone.

A Pod can declare a gang with a label or an annotation: see `objects.declarations`. If Berth cannot honour the
declaration, placing the Pods one by one could start only a part of the gang. So they wait, unless the configuration
*accepts a split*.
"""

from collections.abc import Callable
from dataclasses import replace
from functools import lru_cache
from typing import Final

from berth_server.kinds.pod.model.objects import Pod
from berth_server.kinds.pod.model.owners import owner_uid_of
from berth_server.kinds.pod.model.spec import needs_of
from berth_server.objects.declarations import USE_THE_LABEL, Declaration, declaration_of_pod
from berth_server.objects.item import Item

_WORKLOAD_REF: Final = Declaration(refusal=f"spec.workloadRef of Kubernetes 1.35 is not supported: {USE_THE_LABEL}")


def with_gang(item: Item, pod: Pod, is_ours: Callable[[Item], bool], *, accepts_split: bool) -> Item:
    """Return the item with the gang that its Pod declares. A member of a PodGroup is returned as it is.

    A Pod of another scheduler gets the declaration but joins no group, because that scheduler may ignore the labels.
    """
    if item.group is not None:
        return item
    declaration = declaration_of_pod(pod.metadata)
    if declaration is None and pod.spec is not None and pod.spec.workload_ref:
        declaration = _WORKLOAD_REF
    if declaration is None:
        return item
    # Berth cannot keep another scheduler from splitting a gang, so such a Pod always accepts a split.
    declaration = _shared(declaration, accepts_split=accepts_split or not is_ours(item))
    if declaration.name:
        group = declaration.name if is_ours(item) else None
        return replace(item, declaration=declaration, group=group, owner_uid=owner_uid_of(pod.metadata))
    # Without a name, the declaration has only a `refusal`: the text of what Berth cannot honour.
    if declaration.accepts_split:
        return item
    # Berth cannot tell which gang this is, so there is no group that could wait. A caveat blocks the Pod itself.
    needs = needs_of(item)
    return replace(item, spec=replace(needs, caveats=(*needs.caveats, f"Gang ({declaration.refusal})")))


@lru_cache(maxsize=1024)
def _shared(declaration: Declaration, *, accepts_split: bool) -> Declaration:
    """Return the declaration with `accepts_split` set. The result is cached, so that the members of a gang share it."""
    return replace(declaration, accepts_split=accepts_split)
