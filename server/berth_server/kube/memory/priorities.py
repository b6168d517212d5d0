"""Resolves `priorityClassName` in manifests that no API server has admitted, as its admission would."""

from collections.abc import Callable, Iterator
from typing import Final

from msgspec import structs

from berth_server.kube.memory.unpack import JSON, Found
from berth_server.kube.memory.verbatim import Verbatim
from berth_server.objects.group import COMPOSITE_POD_GROUP, POD_GROUP
from berth_server.objects.item import SYSTEM_CLASSES

_KINDS: Final = ("Pod", POD_GROUP, COMPOSITE_POD_GROUP)


def with_priorities(found: list[Found], note: Callable[[str], None]) -> Iterator[Found]:
    """Yield the objects. One that names a class and has no priority gets the priority and the policy of that class."""
    classes: dict[str, JSON] = {name: {"value": value} for name, value in SYSTEM_CLASSES.items()}
    classes |= {one.name: _whole(one) for one in found if one.kind == "PriorityClass"}
    missing: dict[str, str] = {}
    for one in found:
        raw = _whole(one) if _may_need_class(one) else {}
        spec = raw.get("spec")
        name = spec.get("priorityClassName") if isinstance(spec, dict) and spec.get("priority") is None else None
        if not name or not isinstance(name, str):
            yield one
        elif type((known := classes.get(name, {})).get("value")) is not int or abs(known["value"]) >= 2**31:
            missing.setdefault(name, one.title)
            yield one
        else:
            never = {"preemptionPolicy": "Never"} if known.get("preemptionPolicy") == "Never" else {}
            yield structs.replace(one, raw=raw | {"spec": raw["spec"] | never | {"priority": known["value"]}})
    for name, title in missing.items():
        note(f"{title} gets priority 0: it has no spec.priority, and the files have no valid PriorityClass {name}")


def _may_need_class(one: Found) -> bool:
    """Rule out most objects without decoding them. One with a resourceVersion has been admitted."""
    if one.version or one.kind not in _KINDS:
        return False
    return not isinstance(one.raw, Verbatim) or b"priorityClassName" in bytes(one.raw.source)


def _whole(one: Found) -> JSON:
    return one.raw.whole() if isinstance(one.raw, Verbatim) else one.raw
