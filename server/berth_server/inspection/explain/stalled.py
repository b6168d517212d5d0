"""Finds what waits although it is not Pending: workloads that lack items, and running items with a pending resize."""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

import msgspec

from berth_server.api.errors import PlacementError
from berth_server.api.explanation import ExplainPendingRequest, Stalled
from berth_server.api.verdict import Verdict
from berth_server.inspection.simulate.forecast.templates import pod_manifest
from berth_server.kinds.pod.advice import stalls
from berth_server.kinds.pod.model.objects import POD
from berth_server.kinds.pod.model.stored import StoredController
from berth_server.objects.advice import REFUSED, MissingReplicas
from berth_server.objects.item import Item
from berth_server.objects.related import Related
from berth_server.objects.steps import ShortSteps
from berth_server.placement.context.reader import Reader


class AllStalled(NamedTuple):
    """The first `max_names` entries, the number of all, and a negative verdict for each workload that is shown."""

    shown: Sequence[Stalled]
    total: int
    verdicts: Sequence[Verdict]
    notes: Sequence[str]


async def stalled(reader: Reader, request: ExplainPendingRequest, selected: Sequence[Item]) -> AllStalled:
    """Return what the request selects. `selected` has its items."""
    pause, state = ShortSteps(reader.clock), reader.state
    lacking = [related for related in state.related.values() if related.missing_replicas is not None]
    controllers = [controller async for controller in pause.each(lacking) if _is_selected(controller, request)]
    # A refusal does not pass by itself, while a queue of suspended Jobs may be long and in order.
    controllers.sort(key=lambda related: (_missing(related).reason != REFUSED, related.namespace, related.name))
    shown: list[Stalled] = []
    named = controllers[: request.max_names]
    for controller, cause in zip(named, stalls.uncreated(named, state.related), strict=True):
        missing = _missing(controller)
        top_kind, _, name = missing.owners[0].partition("/")
        counts = missing.wanted - missing.created, missing.wanted
        shown.append(Stalled(controller.namespace, top_kind, name, cause, *counts, lack=missing))
    resizing = await pause.filtered(selected, stalls.is_stalled)
    verdicts = [workload.verdict for workload in shown]
    for item in sorted(resizing, key=lambda item: item.title)[: request.max_names - len(shown)]:
        resize = stalls.stalled(item, state.view(item))
        if resize is not None:
            shown.append(Stalled(item.namespace, item.kind, item.name, resize))
    return AllStalled(shown, len(controllers) + len(resizing), verdicts, list(_skipped_nodes(reader, request)))


def _skipped_nodes(reader: Reader, request: ExplainPendingRequest) -> Iterator[str]:
    """Say why the DaemonSet that is asked about leaves Nodes out. It reports that nowhere, not even as an Event."""
    kind, _, name = request.workload.lower().partition("/")
    related = reader.state.related.get((POD, "DaemonSet", request.namespace, name))
    if kind != "daemonset" or related is None or not related.controller:
        return
    stored = msgspec.json.decode(related.controller, type=StoredController)
    if not stored.spec.template:
        return
    try:
        pod = reader.translate(pod_manifest(stored.manifest(related.namespace), ""), "template")
    except PlacementError:  # nothing has validated a file
        return
    yield from stalls.skipped_nodes(pod, reader.state.view(pod))


def _missing(controller: Related) -> MissingReplicas:
    assert controller.missing_replicas is not None
    return controller.missing_replicas


def _is_selected(controller: Related, request: ExplainPendingRequest) -> bool:
    missing = _missing(controller)
    is_of_workload = not request.workload or request.workload.lower() in map(str.lower, missing.owners)
    return (
        is_of_workload and request.namespace in ("", controller.namespace) and request.selector.matches(missing.labels)
    )
