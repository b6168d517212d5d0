"""The check of `berth-server doctor` for Nodes and device pools that Berth shares with another scheduler."""

from collections.abc import AsyncIterator, Iterable
from dataclasses import dataclass, field
from typing import Any, Final

from berth.cli.findings import Finding, State
from berth_server.config.file import Config
from berth_server.config.settings import Settings
from berth_server.framework.kinds import Kinds
from berth_server.kube.checkup import Checkup, NeededRight

_RUNNING: Final = "spec.nodeName!=,status.phase!=Succeeded,status.phase!=Failed"
_PER_NODE: Final = ("DaemonSet", "Node")
"""The owners of the Pods that every Node has. They rarely wait for capacity."""
_NAMED: Final = 3


@dataclass(slots=True)
class _Use:
    """The Nodes, or the device pools, that Berth's Pods and those of other schedulers use."""

    own: set[str] = field(default_factory=set)
    foreign: set[str] = field(default_factory=set)

    def add(self, names: Iterable[str], *, is_ours: bool) -> None:
        (self.own if is_ours else self.foreign).update(names)

    def shared(self) -> list[str]:
        """Until Berth has used any, nothing shows which ones it will keep away from."""
        return sorted(self.foreign & self.own if self.own else self.foreign)


async def neighbours(settings: Settings, config: Config, kinds: Kinds, checkup: Checkup) -> AsyncIterator[Finding]:
    """Warn if another scheduler could bind to the same capacity as Berth. Raises a KubeError."""
    if settings.role != "scheduler" or config.pods.mode != "schedule":
        return
    pods, claims = kinds.followed["Pod"].api, kinds.followed["ResourceClaim"].api
    if not await checkup.may(NeededRight("list", pods)):
        return
    nodes, pools, is_ours = _Use(), _Use(), dict[str, bool]()
    async for pod in checkup.objects(pods, fieldSelector=_RUNNING):
        metadata, spec = pod["metadata"], pod["spec"]
        if not any(owner["kind"] in _PER_NODE for owner in metadata.get("ownerReferences", ())):
            is_ours[metadata["uid"]] = spec.get("schedulerName") in config.pods.scheduler_names
            nodes.add([spec["nodeName"]], is_ours=is_ours[metadata["uid"]])
    if config.pods.allocate_devices and await checkup.may(NeededRight("list", claims)):
        async for claim in checkup.objects(claims):
            status = claim.get("status", {})
            for user in status.get("reservedFor", ()):
                if user["uid"] in is_ours:
                    pools.add(_pools(status), is_ours=is_ours[user["uid"]])

    has_guard = settings.extender_listen is not None or (config.preemption.enabled and config.preemption.taint_nodes)
    if nodes.shared() and not has_guard:
        remedy = "Use the extender, set preemption.taintNodes, or give each scheduler Nodes of its own."
        yield Finding("neighbours", State.WARNING, _unguarded("Nodes", nodes.shared()), remedy)
    # No guard covers devices: the other scheduler allocates them before the extender sees its bind.
    if pools.shared():
        remedy = "Let one scheduler allocate from each pool, or a device can be given twice."
        yield Finding("neighbours", State.WARNING, _unguarded("device pools", pools.shared()), remedy)


def _pools(status: dict[str, Any]) -> list[str]:
    results = status.get("allocation", {}).get("devices", {}).get("results", ())
    return [f"{result['driver']}/{result['pool']}" for result in results]


def _unguarded(what: str, names: list[str]) -> str:
    more = f" and {len(names) - _NAMED} more" if len(names) > _NAMED else ""
    return f"Berth shares {what} with another scheduler, and has no guard: {', '.join(names[:_NAMED])}{more}"
