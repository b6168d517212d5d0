"""Reads the gang that a Pod, or the template of its controller, declares outside the Workload API.

A Pod can declare a gang with a label or an annotation: see `objects.declarations`. If Berth cannot honour the
declaration, placing the Pods one by one could start only a part of the gang. So they wait, unless the configuration
accepts a split.
"""

from collections.abc import Callable
from dataclasses import replace
from functools import lru_cache
from typing import Any, Final

from berth_server.kinds.pod.model.objects import Pod
from berth_server.kinds.pod.model.owners import owner_uid_of
from berth_server.kinds.pod.model.pod_selectors import PodMeta, Replicating
from berth_server.kinds.pod.model.spec import needs_of
from berth_server.objects.declarations import USE_THE_LABEL, Declaration, declaration_of_pod
from berth_server.objects.item import Item
from berth_server.objects.json_values import at
from berth_server.objects.resources import ObjectMeta

_UNSUPPORTED_WORKLOAD_REF: Final = Declaration(
    refusal=f"spec.workloadRef of Kubernetes 1.35 is not supported: {USE_THE_LABEL}"
)
_REVISION: Final = "deployment.kubernetes.io/revision"
_MAX_REVISION_DIGITS: Final = 18
"""So many digits always fit into an int64."""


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


def template_gang(controller: Replicating) -> Declaration | None:
    """Return the gang that a controller's template declares, or None if it declares none with a minimum."""
    template = controller.spec.template if controller.spec else None
    if not isinstance(template, dict):
        return None
    declaration = gang_declared_in(template.get("metadata"))
    if declaration is None or not declaration.minimum:
        return None
    return replace(declaration, revision=_deployment_revision(controller.metadata))


def _deployment_revision(metadata: PodMeta) -> int:
    """Return the revision that a Deployment has given its ReplicaSet, or 0 if there is none."""
    annotations = metadata.annotations or {}
    digits = annotations.get(_REVISION, "")[:_MAX_REVISION_DIGITS]
    return int(digits) if digits.isdecimal() else 0


def gang_declared_in(metadata: Any) -> Declaration | None:
    """Return the gang that a template's metadata declares. If the template comes from a file, it may be malformed."""
    labels = {key: str(value) for key, value in at(metadata, "labels").items()}
    annotations = {key: str(value) for key, value in at(metadata, "annotations").items()}
    return declaration_of_pod(ObjectMeta(name="", labels=labels, annotations=annotations))
