"""Applies the manifests of related objects, such as claims and classes, to a simulation's copy of the state.

A chart may bring a StorageClass and a claim along with the Deployment that uses them. Without these objects, the
simulated Pods would wait for a missing claim. An object that placement does not read, such as a Service, is ignored.

`runner` calls `apply_objects` once, for the objects of the request. `creator` calls `create_missing` for the claims
that a controller would create along with a Pod, such as `data-db-1`. Bad input raises PlacementError INVALID_FIELD.
"""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

import msgspec

from berth_server.api.requests import HypotheticalItem
from berth_server.api.simulation import Step, StepName, StepResult
from berth_server.kinds.pod.simulation.manifest_changes import applied_over
from berth_server.objects.admission import APPLIED, Admitted
from berth_server.objects.followed import Role
from berth_server.objects.related import Related, RelatedKey
from berth_server.objects.resources import Resource
from berth_server.objects.steps import ShortSteps
from berth_server.objects.updates import hooks_of
from berth_server.placement.context.reader import Reader
from berth_server.placement.cycle.resource_quotas import ResourceQuotaCheck


class AppliedObjects(NamedTuple):
    """What has become of the related objects of a request."""

    refused: list[StepResult]
    """A result for each object that the API server would refuse."""
    before_request: dict[RelatedKey, Related | None]
    """What each applied object has replaced, or None for a new object.

    Helm's pre-upgrade hooks run in that earlier state. An object that is such a hook itself has no entry, so the other
    hooks see it.
    """


async def apply_objects(
    reader: Reader, objects: Sequence[HypotheticalItem], admission: ResourceQuotaCheck, pause: ShortSteps
) -> AppliedObjects:
    """Apply a request's objects to the fork that `reader` reads, as `kubectl apply` would."""
    refused = []
    before_request: dict[RelatedKey, Related | None] = {}
    async for field, what in pause.each(_in_order_of_admission(reader, objects)):
        for admitted, new in _admit(reader, what, field):
            if refusal := admission.refusal(items=(), others=[admitted]):
                name = StepName(new.kind, new.namespace, new.name)
                refused.append(StepResult(Step(field, what), name, last=refusal))
                continue
            admission.charge((), [admitted])  # counts the object, and no item, against the quotas
            before = reader.state.related.get(new.key)
            if not _is_pre_upgrade_hook(what):
                before_request.setdefault(new.key, before)
            reader.state.put_related(new if before is None else applied_over(new, before))
    reader.state.take_events()  # drops the events, because a fork has no queue to wake
    return AppliedObjects(refused, before_request)


def _in_order_of_admission(reader: Reader, objects: Sequence[HypotheticalItem]) -> list[tuple[str, HypotheticalItem]]:
    """Return the objects of the kinds that Berth reads, each with its path in the request.

    Claims go last, because their admission reads the classes, LimitRanges and quotas of the request.
    """
    claims = []
    others = []
    for index, what in enumerate(objects):
        if what.kind not in reader.kinds.followed:
            continue
        entry = (f"objects[{index}]", what)
        if what.kind.endswith("Claim"):
            claims.append(entry)
        else:
            others.append(entry)
    return [*others, *claims]


def _is_pre_upgrade_hook(what: HypotheticalItem) -> bool:
    return "pre-upgrade" in hooks_of(msgspec.json.decode(what.manifest))


async def create_missing(
    reader: Reader, objects: Sequence[HypotheticalItem], field: str, pause: ShortSteps
) -> tuple[Admitted, ...]:
    """Create those of a Pod's claims that do not exist, as a controller would. Return the admission of each new one."""
    state = reader.state
    created = []
    async for what in pause.each(objects):
        for admitted, new in _admit(reader, what, field):
            if new.key not in state.related:
                state.put_related(new)
                created.append(admitted.of_part(f"{new.kind} {new.name}"))
    state.take_events()  # drops the events, as above
    return tuple(created)


def _admit(reader: Reader, what: HypotheticalItem, field: str) -> Iterator[tuple[Admitted, Related]]:
    """Yield the object's admission and its form in the state, once for each kind of item that reads such objects."""
    if what.kind not in reader.kinds.followed:
        return
    for kind, role in reader.kinds.followers(what.kind):
        # Nodes, Pods and groups do not come this way, but as changes and steps.
        if role is not Role.RELATED:
            continue
        admitted = reader.admit(kind, what, field)
        resource = _as_stored(reader, what, admitted, field)
        # Translate the object as if a watch had just shown it for the first time.
        new = kind.decoding.translate(resource, monotonic=0.0, before=None)
        if isinstance(new, Related):
            yield admitted, new


def _as_stored(reader: Reader, what: HypotheticalItem, admitted: Admitted, field: str) -> Resource:
    """Decode an admitted manifest, and add what a stored object has: its namespace, and a made-up UID."""
    resource = reader.decode(HypotheticalItem(what.kind, admitted.manifest), field)
    is_namespaced = reader.kinds.followed[what.kind].api.namespaced
    namespace = what.namespace if is_namespaced else ""
    uid = f"{APPLIED}{what.kind}/{namespace}/{resource.metadata.name}"
    metadata = msgspec.structs.replace(resource.metadata, namespace=namespace, uid=uid, resource_version="")
    return msgspec.structs.replace(resource, metadata=metadata)
