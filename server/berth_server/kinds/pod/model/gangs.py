"""Joins a Pod to the gang that it declares outside the Workload API, or keeps it from being placed alone.

A Pod can declare a gang with a label or an annotation: see `objects.declarations`. If Berth cannot honour the
declaration, placing the Pods one by one could start only a part of the gang. So they wait, unless the configuration
accepts a split.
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

_UNSUPPORTED_WORKLOAD_REF: Final = Declaration(
    refusal=f"spec.workloadRef of Kubernetes 1.35 is not supported: {USE_THE_LABEL}"
)


def with_gang(item: Item, pod: Pod, is_ours: Callable[[Item], bool], *, accepts_split: bool) -> Item:
    """Return the item with the gang that its Pod declares. A member of a PodGroup is returned as it is.

    A Pod of another scheduler gets the declaration but joins no group, because that scheduler may ignore the labels.
    """
    if item.group is not None:
        return item
    declaration = declaration_of_pod(pod.metadata)
    if declaration is None and pod.spec is not None and pod.spec.workload_ref:
        declaration = _UNSUPPORTED_WORKLOAD_REF
    if declaration is None:
        return item

    if is_ours(item):
        declaration = _with_accepts_split(declaration, accepts_split=accepts_split)
        group = declaration.name
    else:
        # Berth cannot keep another scheduler from splitting a gang.
        declaration = _with_accepts_split(declaration, accepts_split=True)
        group = None

    if declaration.name:
        return replace(item, declaration=declaration, group=group, owner_uid=owner_uid_of(pod.metadata))

    # Without a name, Berth cannot tell which gang the Pod declares, so there is no group in which it could wait.
    if declaration.accepts_split:
        return item
    return _blocked_by_caveat(item, declaration)


def _blocked_by_caveat(item: Item, declaration: Declaration) -> Item:
    """Return the Pod with a caveat, which keeps it from being bound."""
    needs = needs_of(item)
    caveat = f"Gang ({declaration.refusal})"  # the refusal says what Berth cannot honour
    blocked_needs = replace(needs, caveats=(*needs.caveats, caveat))
    return replace(item, spec=blocked_needs)


@lru_cache(maxsize=1024)
def _with_accepts_split(declaration: Declaration, *, accepts_split: bool) -> Declaration:
    """Return the declaration with `accepts_split` set. The result is cached, so that the members of a gang share it."""
    return replace(declaration, accepts_split=accepts_split)
