"""The check of `berth-server doctor` for Nodes and device pools that another scheduler uses too.

Two schedulers do not see each other's reservations, so both can give away the same capacity. The extender guards
against that: it checks each bind of kube-scheduler against what Berth holds. This check looks at the running Pods, and
warns if both schedulers use a Node or a pool without a guard.

If Berth has no Pod yet, nothing is shared so far. The check then warns of all that Berth could come to share: whatever
the other schedulers use, except the Nodes that Berth's profiles rule out.
"""

from collections.abc import AsyncIterator, Iterable
from dataclasses import dataclass, field
from typing import Any, Final

from berth.cli.doctor.findings import SHARED_NODES_REMEDY, Finding, State
from berth_server.app.components import engines_of, router_of
from berth_server.config.file import Config
from berth_server.config.settings import Settings
from berth_server.framework.kinds import Kinds
from berth_server.framework.profile import Profile
from berth_server.kinds.pod.plugins.node_affinity import NodeAffinity
from berth_server.kinds.pod.router import Router
from berth_server.kube.checkup import Checkup, NeededRight

_RUNNING_PODS: Final = "spec.nodeName!=,status.phase!=Succeeded,status.phase!=Failed"
_PER_NODE_OWNERS: Final = ("DaemonSet", "Node")
"""The owners of the Pods that every Node has, where `Node` owns static Pods. Such Pods rarely wait for capacity."""
_MAX_NAMES_IN_WARNING: Final = 3


@dataclass(slots=True)
class _UseByScheduler:
    """The names of the Nodes, or of the device pools, that Berth's Pods and those of other schedulers use."""

    by_berth: set[str] = field(default_factory=set)
    by_others: set[str] = field(default_factory=set)

    def add(self, names: Iterable[str], *, is_berths: bool) -> None:
        if is_berths:
            self.by_berth.update(names)
        else:
            self.by_others.update(names)

    def contested_names(self) -> list[str]:
        """Return what both sides use, or may come to use."""
        if not self.by_berth:
            return sorted(self.by_others)  # Berth uses none yet, so it may come to share any of these
        return sorted(self.by_others & self.by_berth)


@dataclass(slots=True)
class _RunningPods:
    """Which scheduler each running Pod counts for, and which Nodes the Pods use."""

    is_berths_by_uid: dict[str, bool] = field(default_factory=dict)
    nodes: _UseByScheduler = field(default_factory=_UseByScheduler)

    def add(self, pod: dict[str, Any], router: Router, config: Config) -> None:
        metadata = pod["metadata"]
        spec = pod["spec"]
        scheduler_name = spec.get("schedulerName", "")
        namespace = metadata["namespace"]
        priority = spec.get("priority", 0)
        labels = metadata.get("labels") or {}

        # A Pod counts for the scheduler that its replacement would get, after Berth's routing policy.
        next_scheduler = router.scheduler_of(scheduler_name, namespace, priority, labels)
        is_berths = next_scheduler in config.pods.scheduler_names
        self.is_berths_by_uid[metadata["uid"]] = is_berths

        # Routing leaves some Pods to kube-scheduler on purpose, such as those of kube-system. Their Nodes do not count.
        if not router.is_exempt(scheduler_name, namespace, priority):
            self.nodes.add([spec["nodeName"]], is_berths=is_berths)


async def neighbours(settings: Settings, config: Config, kinds: Kinds, checkup: Checkup) -> AsyncIterator[Finding]:
    """Warn if another scheduler could bind to the same capacity as Berth. Raises a KubeError."""
    if settings.role != "scheduler" or config.pods.mode != "schedule":
        return
    if not await checkup.may(NeededRight("list", kinds.followed["Pod"].api)):
        return

    pods = await _read_running_pods(config, kinds, checkup)
    pools = await _read_usage_of_device_pools(config, kinds, checkup, pods)
    nodes = pods.nodes
    contested_nodes = nodes.contested_names()
    if nodes.by_others and not nodes.by_berth:
        ruled_out = await _read_nodes_ruled_out(config, kinds, checkup)
        contested_nodes = [name for name in contested_nodes if name not in ruled_out]

    # Only the extender counts as a guard here. `preemption.taintNodes` protects a Node only during a preemption.
    if contested_nodes and settings.extender_listen is None:
        yield _unguarded_warning("Nodes", contested_nodes, f"Either {SHARED_NODES_REMEDY}.")

    # No guard covers devices: the other scheduler allocates them before the extender sees its bind.
    contested_pools = pools.contested_names()
    if contested_pools:
        remedy = "Let one scheduler allocate from each pool, or a device can be given twice."
        yield _unguarded_warning("device pools", contested_pools, remedy)


async def _read_running_pods(config: Config, kinds: Kinds, checkup: Checkup) -> _RunningPods:
    pods = _RunningPods()
    router = router_of(config)
    async for pod in checkup.objects(kinds.followed["Pod"].api, fieldSelector=_RUNNING_PODS):
        owners = pod["metadata"].get("ownerReferences", ())
        if not any(owner["kind"] in _PER_NODE_OWNERS for owner in owners):
            pods.add(pod, router, config)
    return pods


async def _read_usage_of_device_pools(
    config: Config, kinds: Kinds, checkup: Checkup, pods: _RunningPods
) -> _UseByScheduler:
    pools = _UseByScheduler()
    claims_api = kinds.followed["ResourceClaim"].api
    if not config.pods.allocate_devices or not await checkup.may(NeededRight("list", claims_api)):
        return pools

    async for claim in checkup.objects(claims_api):
        status = claim.get("status", {})
        for consumer in status.get("reservedFor", ()):
            uid = consumer["uid"]
            if uid in pods.is_berths_by_uid:
                pools.add(_allocated_pools(status), is_berths=pods.is_berths_by_uid[uid])
    return pools


def _allocated_pools(status: dict[str, Any]) -> list[str]:
    """Return the pool of each device in a ResourceClaim's status, as `driver/pool`."""
    results = status.get("allocation", {}).get("devices", {}).get("results", ())
    return [f"{result['driver']}/{result['pool']}" for result in results]


async def _read_nodes_ruled_out(config: Config, kinds: Kinds, checkup: Checkup) -> set[str]:
    """Return the Nodes that Berth never uses, because the `addedAffinity` of each profile in use rules them out."""
    profiles = _profiles_in_use(config, kinds)
    affinity_filters: list[NodeAffinity] = []
    for profile in profiles:
        affinity_filters += [plugin for plugin in profile.filters if isinstance(plugin, NodeAffinity)]
    if len(affinity_filters) < len(profiles):
        return set()  # a profile without that filter may use any Node

    nodes_api = kinds.followed["Node"].api
    if not await checkup.may(NeededRight("list", nodes_api)):
        return set()

    ruled_out = set()
    async for node in checkup.objects(nodes_api):
        name = node["metadata"]["name"]
        labels = node["metadata"].get("labels") or {}
        if all(affinity.rules_out(name, labels) for affinity in affinity_filters):
            ruled_out.add(name)
    return ruled_out


def _profiles_in_use(config: Config, kinds: Kinds) -> list[Profile]:
    """Return the profile for each of Berth's scheduler names. A name that no profile lists uses the first profile."""
    profiles = [engine_by_kind["Pod"].profile for engine_by_kind in engines_of(config, kinds).values()]
    profile_by_scheduler_name = {}
    for profile in profiles:
        for name in profile.scheduler_names:
            profile_by_scheduler_name[name] = profile
    return [profile_by_scheduler_name.get(name, profiles[0]) for name in config.pods.scheduler_names]


def _unguarded_warning(what: str, names: list[str], remedy: str) -> Finding:
    listed = ", ".join(names[:_MAX_NAMES_IN_WARNING])
    if len(names) > _MAX_NAMES_IN_WARNING:
        listed += f" and {len(names) - _MAX_NAMES_IN_WARNING} more"
    message = f"Berth shares {what} with another scheduler, and has no guard: {listed}"
    return Finding("neighbours", State.WARNING, message, remedy)
