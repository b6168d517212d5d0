"""The check of `berth-server doctor` for Nodes and device pools that another scheduler uses too.

Two schedulers do not see each other's reservations, so both can give away the same capacity. The extender is the
*guard* against that: it checks each bind of kube-scheduler against what Berth holds. This check looks at the running
Pods, and warns if both schedulers use a Node or a pool without a guard.
"""

from collections.abc import AsyncIterator, Iterable
from dataclasses import dataclass, field
from typing import Any, Final

from berth.cli.findings import SHARED_NODES_REMEDY, Finding, State
from berth_server.app.wiring import engines_of, router_of
from berth_server.config.file import Config
from berth_server.config.settings import Settings
from berth_server.framework.kinds import Kinds
from berth_server.kinds.pod.plugins.node_affinity import NodeAffinity
from berth_server.kube.checkup import Checkup, NeededRight

_RUNNING: Final = "spec.nodeName!=,status.phase!=Succeeded,status.phase!=Failed"
_PER_NODE: Final = ("DaemonSet", "Node")
"""The owners of the Pods that every Node has, where `Node` owns static Pods. Such Pods rarely wait for capacity."""
_NAMED: Final = 3
"""The most Nodes or pools that a warning names."""


@dataclass(slots=True)
class _Use:
    """The Nodes, or the device pools, that Berth's Pods and those of other schedulers use."""

    own: set[str] = field(default_factory=set)
    foreign: set[str] = field(default_factory=set)

    def add(self, names: Iterable[str], *, is_ours: bool) -> None:
        (self.own if is_ours else self.foreign).update(names)

    def shared(self) -> list[str]:
        """Return the names that both use. While Berth uses none, it may come to share any that the others use."""
        return sorted(self.foreign & self.own if self.own else self.foreign)


async def neighbours(settings: Settings, config: Config, kinds: Kinds, checkup: Checkup) -> AsyncIterator[Finding]:
    """Warn if another scheduler could bind to the same capacity as Berth. Raises a KubeError."""
    if settings.role != "scheduler" or config.pods.mode != "schedule":
        return
    if not await checkup.may(NeededRight("list", kinds.followed["Pod"].api)):
        return
    nodes, is_ours = await _use_of_nodes(config, kinds, checkup)
    pools = await _use_of_device_pools(config, kinds, checkup, is_ours)
    # If Berth has no Pods yet, every Node of the others counts, except those that its profiles rule out.
    if nodes.shared() and not nodes.own:
        nodes.foreign -= await _avoided_nodes(config, kinds, checkup)

    # Only the extender counts as a guard here. `preemption.taintNodes` protects a Node only during a preemption.
    if nodes.shared() and settings.extender_listen is None:
        remedy = f"Either {SHARED_NODES_REMEDY}."
        yield Finding("neighbours", State.WARNING, _unguarded("Nodes", nodes.shared()), remedy)
    # No guard covers devices: the other scheduler allocates them before the extender sees its bind.
    if pools.shared():
        remedy = "Let one scheduler allocate from each pool, or a device can be given twice."
        yield Finding("neighbours", State.WARNING, _unguarded("device pools", pools.shared()), remedy)


async def _use_of_nodes(config: Config, kinds: Kinds, checkup: Checkup) -> tuple[_Use, dict[str, bool]]:
    """Return which schedulers use which Nodes, and for the UID of each running Pod whether the Pod is Berth's."""
    nodes = _Use()
    is_ours: dict[str, bool] = {}
    router = router_of(config)
    async for pod in checkup.objects(kinds.followed["Pod"].api, fieldSelector=_RUNNING):
        metadata = pod["metadata"]
        spec = pod["spec"]
        if any(owner["kind"] in _PER_NODE for owner in metadata.get("ownerReferences", ())):
            continue
        named = spec.get("schedulerName", "")
        namespace = metadata["namespace"]
        priority = spec.get("priority", 0)
        # A Pod counts for the scheduler that its replacement would get, after Berth's routing policy.
        next_scheduler = router.scheduler_of(named, namespace, priority, metadata.get("labels") or {})
        is_ours[metadata["uid"]] = next_scheduler in config.pods.scheduler_names
        # Routing leaves some Pods to kube-scheduler on purpose, such as those of kube-system. They do not count.
        if not router.is_exempt(named, namespace, priority):
            nodes.add([spec["nodeName"]], is_ours=is_ours[metadata["uid"]])
    return nodes, is_ours


async def _use_of_device_pools(config: Config, kinds: Kinds, checkup: Checkup, is_ours: dict[str, bool]) -> _Use:
    """Return which schedulers use which device pools. `is_ours` says by UID whether a Pod is Berth's."""
    pools = _Use()
    claims = kinds.followed["ResourceClaim"].api
    if not config.pods.allocate_devices or not await checkup.may(NeededRight("list", claims)):
        return pools
    async for claim in checkup.objects(claims):
        status = claim.get("status", {})
        for user in status.get("reservedFor", ()):
            if user["uid"] in is_ours:
                pools.add(_pools(status), is_ours=is_ours[user["uid"]])
    return pools


async def _avoided_nodes(config: Config, kinds: Kinds, checkup: Checkup) -> set[str]:
    """Return the Nodes that the `addedAffinity` of each of Berth's scheduler names rules out."""
    profiles = [of_kinds["Pod"].profile for of_kinds in engines_of(config, kinds).values()]
    by_name = {name: profile for profile in profiles for name in profile.scheduler_names}
    # A scheduler name that no profile lists uses the first profile.
    used = [by_name.get(name, profiles[0]) for name in config.pods.scheduler_names]
    filters = [plugin for profile in used for plugin in profile.filters]
    affinities = [plugin for plugin in filters if isinstance(plugin, NodeAffinity)]
    api = kinds.followed["Node"].api
    # A profile without the NodeAffinity filter may use any Node.
    if len(affinities) < len(used) or not await checkup.may(NeededRight("list", api)):
        return set()
    avoided = set()
    async for node in checkup.objects(api):
        name = node["metadata"]["name"]
        labels = node["metadata"].get("labels") or {}
        if all(affinity.rules_out(name, labels) for affinity in affinities):
            avoided.add(name)
    return avoided


def _pools(status: dict[str, Any]) -> list[str]:
    """Return the pool of each device in a ResourceClaim's status, as `driver/pool`."""
    results = status.get("allocation", {}).get("devices", {}).get("results", ())
    return [f"{result['driver']}/{result['pool']}" for result in results]


def _unguarded(what: str, names: list[str]) -> str:
    more = f" and {len(names) - _NAMED} more" if len(names) > _NAMED else ""
    return f"Berth shares {what} with another scheduler, and has no guard: {', '.join(names[:_NAMED])}{more}"
