"""Resolves the PriorityClasses of manifests that no API server has admitted, as its admission would."""

from collections.abc import Callable, Iterator
from typing import Final

from msgspec import structs

from berth_server.kube.memory.unpack import JSON, ManifestObject
from berth_server.kube.memory.verbatim import Verbatim
from berth_server.objects.group import COMPOSITE_POD_GROUP, POD_GROUP
from berth_server.objects.priority_classes import PriorityClasses

_KINDS: Final = ("Pod", POD_GROUP, COMPOSITE_POD_GROUP)


def with_priorities(found: list[ManifestObject], note: Callable[[str], None]) -> Iterator[ManifestObject]:
    """Yield the objects. One without a priority gets the priority and the policy of its class or the default class."""
    classes = PriorityClasses({one.name: _whole(one) for one in found if one.kind == "PriorityClass"})
    missing: dict[str, str] = {}
    for one in found:
        raw = _whole(one) if _may_need_class(one, classes) else {}
        spec = raw.get("spec")
        name = classes.needed_by(spec) if isinstance(spec, dict) else None
        if name is None:
            yield one
        elif fields := classes.fields(name):
            if fields.get("preemptionPolicy") != "Never":
                fields.pop("preemptionPolicy", None)  # keep the object's own policy
            yield structs.replace(one, raw=raw | {"spec": raw["spec"] | fields})
        else:
            missing.setdefault(name, one.title)
            yield one
    for name, title in missing.items():
        note(f"{title} gets priority 0: it has no spec.priority, and the files have no valid PriorityClass {name}")


def _may_need_class(one: ManifestObject, classes: PriorityClasses) -> bool:
    """Rule out most objects without decoding them. One with a resourceVersion has been admitted."""
    if one.version or one.kind not in _KINDS:
        return False
    return bool(classes.default) or not isinstance(one.raw, Verbatim) or b"priorityClassName" in bytes(one.raw.source)


def _whole(one: ManifestObject) -> JSON:
    return one.raw.whole() if isinstance(one.raw, Verbatim) else one.raw
