"""Finds what waits although it is not Pending: workloads that lack items, and running items with a pending resize.

If a quota refuses the Pods of a Deployment, no Pod exists that could be Pending. Only the status of the ReplicaSet
shows the problem. `pending` adds these entries to the answer of ExplainPending.
"""

from collections.abc import Sequence
from typing import NamedTuple

import msgspec

from berth_server.api.errors import PlacementError
from berth_server.api.explanation import ExplainPendingRequest, Stalled
from berth_server.api.verdict import Verdict
from berth_server.inspection.simulate.forecast.templates import pod_manifest
from berth_server.kinds.pod.advice import stalls, unready
from berth_server.kinds.pod.model.controllers import NOT_CREATED
from berth_server.kinds.pod.model.objects import POD
from berth_server.kinds.pod.model.stored import StoredController
from berth_server.objects.advice import REFUSED, Cause, MissingReplicas
from berth_server.objects.item import Item
from berth_server.objects.related import Related
from berth_server.objects.steps import ShortSteps
from berth_server.objects.workload import top_owner
from berth_server.placement.context.reader import Reader


class AllStalled(NamedTuple):
    """The stalled workloads and resizes of one request."""

    shown: Sequence[Stalled]
    """The first `max_names` entries, workloads before resizes."""
    total: int
    """The number of all entries, shown or not."""
    verdicts: Sequence[Verdict]
    """A negative verdict for each workload that is shown."""
    notes: Sequence[str]
    """Sentences about the Nodes that a DaemonSet leaves out."""


async def stalled(
    reader: Reader, request: ExplainPendingRequest, selected: Sequence[Item], workloads: frozenset[str]
) -> AllStalled:
    """Return the stalled workloads and resizes that the request selects.

    `selected` are the request's items. `workloads` has the `kind/name`, in lower case, of the workload that it asks
    about and of those below that.
    """
    pause = ShortSteps(reader.clock)
    state = reader.state
    lacking = [related for related in state.related.values() if related.missing_replicas is not None]
    controllers = [
        controller async for controller in pause.each(lacking) if _is_selected(controller, request, workloads)
    ]
    # Refusals come first. A refusal does not pass by itself, while a long queue of suspended Jobs may be as intended.
    controllers.sort(key=lambda related: (_missing(related).reason != REFUSED, related.namespace, related.name))
    shown: list[Stalled] = []
    named = controllers[: request.max_names]
    for controller, cause in zip(named, stalls.uncreated(named, state.related), strict=True):
        missing = _missing(controller)
        top_kind, _, name = top_owner(missing.owners).partition("/")
        not_created = missing.wanted - missing.created
        shown.append(Stalled(controller.namespace, top_kind, name, cause, not_created, missing.wanted, lack=missing))
    total = len(controllers)
    notes = list[str]()
    if daemon := _daemon(reader, request):
        notes += stalls.skipped_nodes(daemon, state.view(daemon))
        # A DaemonSet that selects no Node lacks no Pod. It becomes the only entry, with the notes as its facts.
        if not (selected or controllers) and stalls.wants_no_node(daemon, state.view(daemon)):
            cause = Cause(NOT_CREATED, "no Node is eligible", notes)
            _kind, _, name = request.workload.partition("/")
            shown.append(Stalled(request.namespace, "DaemonSet", name, cause))
            total = 1
            notes = []
    resizing = await pause.filtered(selected, lambda item: unready.resize_of(item) is not None)
    verdicts = [workload.verdict for workload in shown]
    for item in sorted(resizing, key=lambda item: item.title)[: request.max_names - len(shown)]:
        resize = unready.resize_of(item)
        if resize is not None:
            shown.append(Stalled(item.namespace, item.kind, item.name, resize))
    return AllStalled(shown, total + len(resizing), verdicts, notes)


def _daemon(reader: Reader, request: ExplainPendingRequest) -> Item | None:
    """Return a Pod made from the template of the DaemonSet that is asked about, or None for any other request.

    The Pod shows why the DaemonSet leaves Nodes out, which not even an Event says.
    """
    kind, _, name = request.workload.lower().partition("/")
    related = reader.state.related.get((POD, "DaemonSet", request.namespace, name))
    # `controller` is the stored JSON of the DaemonSet's spec.
    if kind != "daemonset" or related is None or not related.controller:
        return None
    stored = msgspec.json.decode(related.controller, type=StoredController)
    if not stored.spec.template:
        return None
    try:
        return reader.translate(pod_manifest(stored.manifest(related.namespace), revision=""), "template")
    except PlacementError:  # a DaemonSet from a file may be invalid, as no API server has checked it
        return None


def _missing(controller: Related) -> MissingReplicas:
    assert controller.missing_replicas is not None
    return controller.missing_replicas


def _is_selected(controller: Related, request: ExplainPendingRequest, workloads: frozenset[str]) -> bool:
    missing = _missing(controller)
    is_of_workload = not request.workload or not workloads.isdisjoint(map(str.lower, missing.owners))
    return (
        is_of_workload and request.namespace in ("", controller.namespace) and request.selector.matches(missing.labels)
    )
