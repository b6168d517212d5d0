"""Lists as much of a real cluster as a question needs, for a command that runs without an installed server.

Listing a large cluster is slow, so `berth why` reads as little as it can:

1. It first reads one namespace. That is enough for a Pod that is bound but crashes, for example.
2. If an item in question has yet to be placed, it reads all namespaces, because the free capacity of Nodes matters.
3. Even then, a question about single Pods defers the resources that are large and that few Pods use, such as volumes
   and devices. They are listed only if the Pods show that they can change the answer.

Every step adds objects to `service.state`, and the next step decides by what is there by then. `store.request` begins
to list some kinds in the background. `service.start` takes the first lists into the state, where a kind that was not
requested is empty. `_list_into_service` adds a kind later, or replaces its earlier list.
"""

from collections.abc import Iterator, Sequence
from typing import Final

from berth_server.app.embedded.question import ANY, DEVICE_KINDS, RUN_KINDS, VOLUME_KINDS, Question, kinds_claimed_by
from berth_server.inspection.advice.unready import has_trouble
from berth_server.kinds.pod.model.jobs import JOBS
from berth_server.kinds.pod.model.objects import NODE, Namespace
from berth_server.kinds.pod.model.pod_selectors import DaemonSet
from berth_server.kube.snapshot import WHOLE, ListScope, SnapshotStore
from berth_server.objects.candidate import POD
from berth_server.objects.item import Item, Stage
from berth_server.placement.service import PlacementService
from berth_server.state.cluster import ClusterState

_MAX_NAMED_NODES: Final = 32
"""Each Node that is read by name takes a request. Beyond this, one list of all Nodes is kinder to the API server."""
_DEFERRABLE_KINDS: Final = (*VOLUME_KINDS, *DEVICE_KINDS, *RUN_KINDS, JOBS.kind, DaemonSet.kind)


async def try_start_on_namespace(question: Question, store: SnapshotStore, service: PlacementService) -> bool:
    """Start the service on one namespace. Return False if the question needs the whole cluster after all."""
    # The unbound Pods come first, so that a large namespace is not read twice.
    store.request([POD], ListScope(question.namespace, fields="spec.nodeName="))
    await service.start()
    if question.needs_cluster(store, service.state):
        return False

    namespaced_kinds = [kind for kind, followed in service.kinds.followed.items() if followed.api.namespaced]
    await _list_into_service(store, service, namespaced_kinds, ListScope(question.namespace))
    if question.needs_cluster(store, service.state) or question.may_wait_for_attached_volume(service.state):
        return False

    # The answer says "There is no namespace x" only if it sees kube-system, which proves that Namespaces can be read.
    await _list_into_service(store, service, [Namespace.kind], ListScope(names={question.namespace, "kube-system"}))
    await _list_relevant_nodes(question, store, service)
    return True


async def _list_relevant_nodes(question: Question, store: SnapshotStore, service: PlacementService) -> None:
    """List the Nodes that an answer about bound Pods needs. The Node of a Pod that is not ready may be the cause."""
    pods = question.asked_items(service.state)
    suspect_nodes = {pod.assigned_name for pod in pods if has_trouble(pod) and pod.assigned}

    if len(suspect_nodes) > _MAX_NAMED_NODES:
        await _list_into_service(store, service, [NODE])
        return

    if suspect_nodes:
        await _list_into_service(store, service, [NODE], ListScope(names=suspect_nodes))
        if not _knows_any_node(service):
            # All suspects are gone. But a missing Node counts as gone only once the service knows some other Node.
            await _list_into_service(store, service, [NODE])
            return

    # The answer about a DaemonSet counts the Nodes that the DaemonSet leaves out.
    if _names_daemon_set(question, service.state):
        await _list_into_service(store, service, [NODE])


def _knows_any_node(service: PlacementService) -> bool:
    return bool(service.ingest.watch_caches[NODE].known)


def _names_daemon_set(question: Question, state: ClusterState) -> bool:
    for asked in question.names:
        key = (POD, DaemonSet.kind, question.namespace, asked.name)
        if asked.kind in (ANY, "daemonset") and key in state.related:
            return True
    return False


async def start_on_all_namespaces(question: Question, store: SnapshotStore, service: PlacementService) -> None:
    """Start the service on all namespaces."""
    deferred_kinds = []
    if _may_name_only_single_pods(question):
        deferred_kinds = [kind for kind in service.kinds.followed if kind in _DEFERRABLE_KINDS]

    store.request(kind for kind in service.kinds.followed if kind not in deferred_kinds)
    await service.start()

    if deferred_kinds:
        needed_kinds = _needed_deferrable_kinds(question, service.state)
        await _list_into_service(store, service, [kind for kind in deferred_kinds if kind in needed_kinds])


def _may_name_only_single_pods(question: Question) -> bool:
    if not question.names:
        return False
    return all(asked.kind in ("pod", ANY) and asked.name != ANY for asked in question.names)


def _needed_deferrable_kinds(question: Question, state: ClusterState) -> set[str]:
    """Return the deferrable kinds that can change the answer. `state` must have all other kinds."""
    pods = _find_lone_unbound_pods(question, state)
    if pods is None:
        return set(_DEFERRABLE_KINDS)

    needed: set[str] = set()
    may_name_run = any(asked.kind == ANY for asked in question.names)
    may_evict_runs = len(state.groups) > 0  # a group that is evicted as a whole may have Runs as members
    if may_name_run or may_evict_runs:
        needed.update(RUN_KINDS)
    if _has_declared_gang(state):
        needed.add(JOBS.kind)  # the Jobs say which Pods such a gang has
    for pod in _pods_that_may_be_filtered(pods, state):
        needed.update(kinds_claimed_by(pod))
    return needed


def _has_declared_gang(state: ClusterState) -> bool:
    """Whether labels or another project's PodGroup define a gang. A group of the Workload API has no `source`."""
    return any(group.source for group in state.groups)


def _find_lone_unbound_pods(question: Question, state: ClusterState) -> list[Item] | None:
    """Return the Pods in question, or None unless every name is that of an unbound Pod outside any group."""
    pods = []
    for asked in question.names:
        uid = state.item_uids.get((POD, question.namespace, asked.name))
        if uid is None:
            return None
        pod = state.items[uid]
        is_in_group_or_declares_gang = pod.group or pod.declaration
        if is_in_group_or_declares_gang or pod.assigned:
            return None
        pods.append(pod)
    return pods


def _pods_that_may_be_filtered(asked_pods: Sequence[Item], state: ClusterState) -> Iterator[Item]:
    """Yield the Pods on which an answer may run the filters."""
    yield from asked_pods
    highest_priority = max(pod.priority for pod in asked_pods)
    for pod in state.items.values():
        if (
            pod.stage is Stage.PENDING  # it competes for the same Nodes
            or pod.priority < highest_priority  # a preview of preemption prefers victims that fit elsewhere
            or pod.group  # a member has its group's priority, so any member may be such a victim
            or pod.is_daemon  # a remedy that adds a Node starts the DaemonSets on it
        ):
            yield pod


async def _list_into_service(
    store: SnapshotStore, service: PlacementService, kinds: Sequence[str], scope: ListScope = WHOLE
) -> None:
    """List these kinds within `scope`, and wait until the service has taken them in."""
    store.request(kinds, scope)
    for kind in kinds:
        await service.ingest.relist(kind)
