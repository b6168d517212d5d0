"""Fills in the defaults that affect placement in the handwritten objects of `--cluster FILE`, as an API server would.

It refuses nothing: the file says that the objects exist.
"""

import re
from collections.abc import Callable, Mapping
from functools import cache
from typing import Final

import msgspec

from berth_server.kinds.pod.simulation.admission import defaults, limits
from berth_server.kinds.pod.simulation.admission.class_plugins import AdmissionNotes, add_runtime_class_fields
from berth_server.kinds.pod.simulation.admission.values import fill_missing
from berth_server.kinds.pod.volumes.translation import DEFAULT_CLASS_ANNOTATIONS
from berth_server.objects.json_values import JSON, at

_POD_FIELDS_WITH_DEFAULTS: Final = re.compile(rb'"(?:limits|hostNetwork|runtimeClassName)"')


class HandwrittenDefaults:
    """Completes the objects of one cluster. `objects_of` returns the objects of a kind and a namespace, by name."""

    def __init__(self, objects_of: Callable[[str, str], Mapping[str, JSON]]) -> None:
        self._objects_of = cache(objects_of)

    def __call__(self, kind: str, namespace: str, source: bytes) -> JSON | None:
        """Return the object with its defaults, or None if it lacks none."""
        if not self._may_lack_defaults(kind, namespace, source):
            return None
        body: JSON = msgspec.json.decode(source)
        if kind == "Pod":
            self._complete_pod(at(body, "spec"), namespace)
        elif kind == "PersistentVolumeClaim":
            self._complete_claim(at(body, "spec"))
        elif kind == "Namespace":
            fill_missing(body, ("metadata", "labels"), {"kubernetes.io/metadata.name": body["metadata"].get("name")})
        elif at(body, "status").get("allocatable") is None:
            fill_missing(body, ("status", "allocatable"), at(body, "status", "capacity"))
        return None if body == msgspec.json.decode(source) else body

    def _may_lack_defaults(self, kind: str, namespace: str, source: bytes) -> bool:
        """Rule out most objects without decoding them."""
        if kind == "Pod":
            return bool(_POD_FIELDS_WITH_DEFAULTS.search(source) or self._objects_of("LimitRange", namespace))
        return kind in ("Node", "Namespace", "PersistentVolumeClaim")

    def _complete_pod(self, spec: JSON, namespace: str) -> None:
        defaults.default_containers(spec)
        limits.apply_defaults(spec, self._objects_of("LimitRange", namespace))
        class_name = str(spec.get("runtimeClassName"))
        if runtime_class := self._objects_of("RuntimeClass", "").get(class_name):
            add_runtime_class_fields(spec, class_name, runtime_class, AdmissionNotes())
        defaults.default_pod_resources(spec)

    def _complete_claim(self, spec: JSON) -> None:
        """Give an unbound claim the newest default class. `storageClassName: ""` asks for no class."""
        if spec.get("volumeName") or spec.get("storageClassName") is not None:
            return
        created_by_name = {}
        for name, storage_class in self._objects_of("StorageClass", "").items():
            annotations = at(storage_class, "metadata", "annotations")
            if any(annotations.get(key) == "true" for key in DEFAULT_CLASS_ANNOTATIONS):
                created_by_name[name] = storage_class["metadata"].get("creationTimestamp") or ""
        if created_by_name:
            spec["storageClassName"] = max(sorted(created_by_name), key=lambda name: created_by_name[name])
