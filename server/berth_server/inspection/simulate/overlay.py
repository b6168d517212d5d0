"""Lays the manifests of related objects, such as claims and classes, over the fork of a simulation."""

from collections.abc import Iterable

import msgspec

from berth_server.api.requests import HypotheticalItem
from berth_server.objects.admission import APPLIED
from berth_server.objects.followed import Role
from berth_server.objects.related import Related
from berth_server.placement.context.reader import Reader


def apply_objects(reader: Reader, objects: Iterable[HypotheticalItem], field: str) -> None:
    """Apply manifests to the reader's state, as `kubectl apply` would. Raises PlacementError INVALID_FIELD.

    An object that no kind of item follows as a related object is ignored.
    """
    state = reader.state
    for what in objects:
        for kind, role in reader.kinds.followers(what.kind) if what.kind in reader.kinds.followed else ():
            if role is not Role.RELATED:
                continue
            manifest = kind.simulation.admit(what.kind, what.manifest, state.related).manifest
            resource = reader.decode(HypotheticalItem(what.kind, manifest), field)
            namespace = what.namespace if reader.kinds.followed[what.kind].api.namespaced else ""
            uid = f"{APPLIED}{what.kind}/{namespace}/{resource.metadata.name}"
            metadata = msgspec.structs.replace(resource.metadata, namespace=namespace, uid=uid, resource_version="")
            new = kind.decoding.translate(
                msgspec.structs.replace(resource, metadata=metadata), monotonic=0.0, before=None
            )
            if isinstance(new, Related):
                before = state.related.get(new.key)
                state.put_related(new if before is None else kind.simulation.applied(new, before))
    state.take_events()
