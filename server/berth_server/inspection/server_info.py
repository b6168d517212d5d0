"""Describes the server to its callers, mostly for GetServerInfo.

`inspector` also adds to other answers what the server has looked at. "Nothing is Pending" would mislead a user who has
misspelt the namespace, or who asks a server that watches only Runs.
"""

from collections import Counter
from collections.abc import Callable, Iterator
from typing import Final

from berth_server.api.server_info import PluginInfo, ProfileInfo, ViewInfo
from berth_server.framework.profile import Profile
from berth_server.groups.model.boost import boost_of
from berth_server.kinds.pod.devices.index import conflicts
from berth_server.objects.steps import ShortSteps
from berth_server.placement.cycle.other_schedulers import SharedNodeCounter
from berth_server.placement.service import PlacementService
from berth_server.queue.entry import GroupBoost
from berth_server.state.reservation_records import State

_NAMESPACE: Final = "Namespace"
_POD: Final = "Pod"


def describe_views(service: PlacementService) -> list[ViewInfo]:
    """Describe the server's view of each watched kind."""
    views = []
    for kind, view in service.ingest.watch_caches.items():
        # `absent` says why the kind could not be listed, if so. If the cluster may have such objects all the same, as
        # when Berth lacks the right to list them, the limitation tells the user what Berth cannot do without them.
        limitation = ""
        if view.absent and view.absent.hides_objects:
            limitation = service.kinds.followed[kind].limitation
        info = ViewInfo(
            kind=kind,
            objects=len(view.known),
            version=view.version,
            age=service.ingest.age(kind),
            undecodable=view.undecodable,
            absent=view.absent,
            limitation=limitation,
        )
        views.append(info)
    return views


def describe_profiles(service: PlacementService) -> list[ProfileInfo]:
    """Describe each profile, with its plugins for all kinds."""
    profiles = []
    for name, engine_by_kind in service.reader.engines.items():
        plugins: list[PluginInfo] = []
        for engine in engine_by_kind.values():
            plugins += _describe_plugins(engine.profile)
        profiles.append(ProfileInfo(name, plugins))
    return profiles


def _describe_plugins(profile: Profile) -> Iterator[PluginInfo]:
    weights = {plugin.NAME: weight for plugin, weight in profile.scores}
    for name, arguments in profile.arguments.items():
        arguments_as_text = {key: str(value) for key, value in arguments.items()}
        yield PluginInfo(name, weights.get(name, 0), arguments_as_text)


async def count_objects(service: PlacementService, process_counts: Callable[[], dict[str, int]]) -> dict[str, int]:
    """Return the `counts` of GetServerInfo. The scans work on copies, in short steps."""
    state = service.state

    item_count_by_kind = Counter[str]()
    uncompiled_terms = 0  # the affinity terms of placed items that Berth could not compile
    sharing = SharedNodeCounter(service.reader)  # finds the candidates that Berth shares with another scheduler
    async for item in ShortSteps(service.clock).each(list(state.items.values())):
        item_count_by_kind[item.kind] += 1
        sharing.add(item)
        if state.occupancy.where(item.uid):
            uncompiled_terms += item.uncompiled_terms

    groups = list(state.groups)
    partly_bound_groups = 0
    async for group in ShortSteps(service.clock).each(groups):
        # Only a group that has bound members, but fewer than its minimum, has another rank in the queue.
        if boost_of(state, service.kinds, group) is not GroupBoost.NONE:
            partly_bound_groups += 1

    return {
        "candidates": len(state.candidates),
        **{kind.messages.items: item_count_by_kind[kind.name] for kind in service.kinds},
        "overcommitted_candidates": len(state.overcommits),
        "unguarded_candidates": sharing.unguarded(),
        "groups": len(groups),
        "partly_bound_groups": partly_bound_groups,
        "device_conflicts": len(conflicts(state)),
        "uncompiled_terms": uncompiled_terms,
        **process_counts(),
        **_count_reservations(service),
        **_count_pending(service),
    }


def _count_reservations(service: PlacementService) -> dict[str, int]:
    count_by_state = Counter(reservation.state for reservation in service.reservations)
    return {f"reservations_{state.value.lower()}": count_by_state[state] for state in State}


def _count_pending(service: PlacementService) -> dict[str, int]:
    return {f"pending_{name}": count for name, count in service.queue_counts().items()}


def cluster_uid(service: PlacementService) -> str:
    """Return the UID of kube-system, which lives as long as its cluster. Empty if Namespaces are not watched."""
    view = service.ingest.watch_caches.get(_NAMESPACE)
    if not view:
        return ""
    # `known` has the watched objects by (namespace, name). A Namespace is itself in no namespace.
    kube_system = view.known.get(("", "kube-system"))
    if kube_system is None:
        return ""
    uid, _version = kube_system
    return uid


def listed_kinds(service: PlacementService) -> list[str]:
    """Return the kinds of items that the server watches, and that the cluster has."""
    return sorted(kind.name for kind in service.kinds if service.ingest.watch_caches[kind.name].absent is None)


def blind_spots(service: PlacementService, namespace: str, workload: str, *, has_items: bool) -> Iterator[str]:
    """Yield a sentence for each reason why "nothing is Pending" may be untrue of what the caller meant."""
    is_only_about_runs = workload.lower().startswith("workflowrun/")
    if _POD not in listed_kinds(service) and not is_only_about_runs:
        yield (
            "Pods were not looked at, because this server does not watch them."
            " Set kinds.pod.mode to read, or ask with --cluster kubernetes."
        )
    may_be_misspelt = bool(namespace) and not has_items
    if may_be_misspelt and _is_known_not_to_exist(service, namespace):
        yield f"There is no namespace {namespace}."


def _is_known_not_to_exist(service: PlacementService, namespace: str) -> bool:
    # Files often leave out Namespace objects, and a server may lack the right to list them. So a missing namespace
    # means something only if kube-system is there.
    sees_kube_system = bool(cluster_uid(service))
    if not sees_kube_system:
        return False
    return ("", namespace) not in service.ingest.watch_caches[_NAMESPACE].known
