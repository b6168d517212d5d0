"""Fills in what an API server would have set in a hand-written manifest: its UID, creation time and defaults.

An object with a resourceVersion was exported from a cluster, so admission has already set its priority.
"""

import uuid
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Final

import msgspec
from msgspec import structs

from berth_server.kube.memory.manifest_object import JSON, ManifestObject
from berth_server.kube.memory.verbatim import Verbatim
from berth_server.objects.group import COMPOSITE_POD_GROUP, POD_GROUP
from berth_server.objects.priority_classes import PriorityClasses

_UIDS: Final = uuid.uuid5(uuid.NAMESPACE_DNS, "berth.dev")
"""The UUIDv5 namespace of generated UIDs. Never change it: a file must always yield the same UIDs."""
_WITH_PRIORITY: Final = ("Pod", POD_GROUP, COMPOSITE_POD_GROUP)
_ObjectsOf = Callable[[str, str], Mapping[str, JSON]]
"""Returns the objects of a kind and a namespace, by name."""
_Complete = Callable[[str, str, bytes], JSON | None]
"""Takes an object's kind, namespace and JSON. Returns the object with its defaults, or None if it lacks none."""
DefaultsFactory = Callable[[_ObjectsOf], _Complete]


def complete_for_store(manifest: ManifestObject, default_time: str) -> JSON | Verbatim:
    """Return the object for the store, with a UID and a creation time.

    Decoded JSON is copied. A `Verbatim`, which is still the bytes of its file, is completed in place.
    """
    raw = manifest.raw
    if manifest.uid and manifest.created:
        return raw

    uid = _own_or_generated_uid(manifest)
    created = manifest.created or default_time
    if isinstance(raw, Verbatim):
        raw.uid = uid
        raw.created = created
        return raw
    metadata = {**raw["metadata"], "uid": uid, "creationTimestamp": created}
    return {**raw, "metadata": metadata}


def check_unique_uids(objects: Iterable[ManifestObject]) -> None:
    """Raise ManifestError if two objects have the same UID."""
    first_by_uid: dict[str, ManifestObject] = {}
    for manifest in objects:
        uid = _own_or_generated_uid(manifest)
        first = first_by_uid.setdefault(uid, manifest)
        if first is not manifest:
            raise manifest.fault(f"metadata.uid {uid} is also that of {first.title} in {first.location}")


def _own_or_generated_uid(manifest: ManifestObject) -> str:
    return manifest.uid or str(uuid.uuid5(_UIDS, f"{manifest.kind}/{manifest.namespace}/{manifest.name}"))


def with_defaults(objects: list[ManifestObject], defaults: DefaultsFactory) -> Iterator[ManifestObject]:
    """Yield the objects, with the defaults of those that no API server has stored."""
    by_scope: defaultdict[tuple[str, str], list[ManifestObject]] = defaultdict(list)
    for manifest in objects:
        by_scope[manifest.kind, manifest.namespace].append(manifest)
    complete = defaults(lambda kind, namespace: {each.name: each.whole() for each in by_scope[kind, namespace]})

    for manifest in objects:
        completed = None if manifest.version else complete(manifest.kind, manifest.namespace, manifest.source())
        if completed is None:
            yield manifest
        elif isinstance(manifest.raw, Verbatim):
            source = msgspec.Raw(msgspec.json.encode(completed))
            yield structs.replace(manifest, raw=structs.replace(manifest.raw, source=source, decoded=None))
        else:
            yield structs.replace(manifest, raw=completed)


def with_priorities(objects: list[ManifestObject], note: Callable[[str], None]) -> Iterator[ManifestObject]:
    """Yield the objects, with their priorities filled in as admission would do.

    A Pod or group without a priority gets the priority and the preemption policy of its PriorityClass, or of the
    default class. `note` gets a line for each class that is missing.
    """
    class_manifests = {manifest.name: manifest.whole() for manifest in objects if manifest.kind == "PriorityClass"}
    classes = PriorityClasses(class_manifests)
    missing_classes: dict[str, str] = {}  # by the name of the class, the title of the first object that needs it
    for manifest in objects:
        if not _may_need_class(manifest, classes):
            yield manifest
            continue
        completed, missing_class = _with_priority(manifest, classes)
        if missing_class is not None:
            missing_classes.setdefault(missing_class, manifest.title)
        yield completed

    for name, title in missing_classes.items():
        note(f"{title} gets priority 0: it has no spec.priority, and the files have no valid PriorityClass {name}")


def _may_need_class(manifest: ManifestObject, classes: PriorityClasses) -> bool:
    """Rule out most objects without decoding them. An object with a resourceVersion has passed admission."""
    if manifest.version or manifest.kind not in _WITH_PRIORITY:
        return False
    if classes.default:
        return True
    if not isinstance(manifest.raw, Verbatim):
        return True  # the object is decoded already, so ruling it out would save nothing
    return b"priorityClassName" in bytes(manifest.raw.source)


def _with_priority(manifest: ManifestObject, classes: PriorityClasses) -> tuple[ManifestObject, str | None]:
    """Return the object with the fields of its class, and the name of that class if it is missing, or else None."""
    raw = manifest.whole()
    spec = raw.get("spec")
    if not isinstance(spec, dict):
        return manifest, None
    class_name = classes.needed_by(spec)
    if class_name is None:
        return manifest, None

    fields = classes.fields(class_name)
    if fields is None:
        return manifest, class_name
    if fields.get("preemptionPolicy") != "Never":
        fields.pop("preemptionPolicy", None)  # only a class that never preempts overrides the object's policy
    return structs.replace(manifest, raw=raw | {"spec": spec | fields}), None
