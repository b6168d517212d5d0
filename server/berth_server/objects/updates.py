"""Reads from the manifest of a workload when and how it replaces its Pods.

The forecast of an upgrade needs both. *How* is the update strategy, such as RollingUpdate with a maxSurge of 25%.
*When* follows from Helm's hooks: a Job with `helm.sh/hook: pre-upgrade` runs to its end before the rollouts begin.
"""

import re
from dataclasses import replace
from enum import Enum, auto
from typing import Final

import msgspec

from berth_server.objects.admitted_pods import admitted_spec
from berth_server.objects.frozen import Frozen
from berth_server.objects.template import JSON, Complain, at


class Strategy(Enum):
    """How a controller replaces its Pods. The values are those of its manifest."""

    ROLLING = "RollingUpdate"
    RECREATE = "Recreate"
    ON_DELETE = "OnDelete"


class ReleasePhase(Enum):
    """When the Pods of a manifest run in an upgrade. The Jobs before and after the rollouts run one at a time."""

    BEFORE = auto()
    ROLLOUT = auto()
    AFTER = auto()
    NEVER = auto()


class IntOrPercent(Frozen):
    """A number of Pods, or a percentage of them."""

    amount: int
    is_percent: bool = False

    @classmethod
    def parse(cls, value: object) -> "IntOrPercent | None":
        """Parse a value such as 2 or "25%". Return None for anything else."""
        if type(value) is int and value >= 0:
            return cls(value)
        if isinstance(value, str) and re.fullmatch(r"[0-9]{1,9}%", value):
            return cls(int(value[:-1]), is_percent=True)
        return None

    def of(self, pods: int, *, round_up: bool) -> int:
        """Return the number of Pods that this value means for a workload of `pods` Pods."""
        if not self.is_percent:
            return self.amount
        whole, rest = divmod(self.amount * pods, 100)
        return whole + 1 if rest and round_up else whole


_NONE = IntOrPercent(0)
_ONE = IntOrPercent(1)
_QUARTER = IntOrPercent(25, is_percent=True)


class UpdatePolicy(Frozen):
    """How and when the Pods of a manifest replace the running Pods of the same workload."""

    strategy: Strategy
    max_surge: IntOrPercent = _NONE
    max_unavailable: IntOrPercent = _NONE
    partition: int | None = 0
    """For a StatefulSet: the number of ordinals that are not replaced. None if no `rollingUpdate` would be stored."""
    first_ordinal: int = 0
    """`spec.ordinals.start` of a StatefulSet."""
    is_parallel: bool = False
    """Whether a StatefulSet has `podManagementPolicy: Parallel`."""
    is_paused: bool = False
    phase: ReleasePhase = ReleasePhase.ROLLOUT
    template: bytes = b"null"
    """The Pod template as JSON. If it equals the template that runs, nothing is replaced."""
    spec: bytes = b"{}"
    """The rest of the spec as JSON."""
    is_hook: bool = False
    """Whether Helm or Argo CD deletes the object before it applies the manifest."""
    runs_twice: bool = False
    """Whether the object is a hook both before and after the rollouts."""
    is_merged: bool = False
    """Whether the manifest comes from an API server, and so has the fields that others have set."""
    starts_early: bool = False
    """Whether the object is a pre-upgrade hook of any kind, even a DaemonSet, for which Helm does not wait."""
    hook_weight: int = 0
    admitted: bytes = b""
    """The kind and spec as JSON, with the template as admission has changed it. Empty unless a Pod had a dry run."""


_ROLLING: Final = {
    "Deployment": ("strategy", (Strategy.ROLLING, Strategy.RECREATE), _QUARTER, _QUARTER),
    "StatefulSet": ("updateStrategy", tuple(Strategy), _NONE, _ONE),
    "DaemonSet": ("updateStrategy", (Strategy.ROLLING, Strategy.ON_DELETE), _NONE, _ONE),
}
"""Kind -> the field of its strategy, the types that it allows, and its default maxSurge and maxUnavailable."""
REPLICA_SETS: Final = ("ReplicaSet", "ReplicationController")


def update_of(owner: JSON, field: str, complain: Complain) -> UpdatePolicy:
    """Return the policy of a workload's manifest. `field` is the manifest's path, which begins each complaint.

    ReplicaSets and ReplicationControllers keep their Pods. Any other kind without a strategy, such as a Job, recreates
    them.
    """
    kind = str(owner.get("kind"))
    spec = at(owner, "spec")
    if kind in _ROLLING:
        policy = _strategy(kind, spec, f"{field}.spec", complain)
    else:
        policy = UpdatePolicy(Strategy.ON_DELETE if kind in REPLICA_SETS else Strategy.RECREATE)
    start = at(spec, "ordinals").get("start")
    admitted = admitted_spec(owner)
    return replace(
        policy,
        first_ordinal=start if type(start) is int else 0,
        is_parallel=spec.get("podManagementPolicy") == "Parallel",
        is_paused=spec.get("paused") is True,
        phase=_phase(kind, owner),
        template=msgspec.json.encode(spec.get("template")),
        spec=msgspec.json.encode(spec | {"template": None}),
        is_hook=not at(owner, "metadata", "annotations").keys().isdisjoint(("helm.sh/hook", "argocd.argoproj.io/hook")),
        runs_twice={"pre-upgrade", "post-upgrade"} <= hooks_of(owner),
        is_merged=bool(at(owner, "metadata").get("uid")),  # only an API server gives an object a UID
        starts_early="pre-upgrade" in hooks_of(owner),
        hook_weight=_hook_weight(owner),
        admitted=msgspec.json.encode({"kind": kind, "spec": admitted}) if admitted else b"",
    )


def _hook_weight(manifest: JSON) -> int:
    """Return the weight that orders a hook of Helm. As in Helm, a weight that is no integer counts as 0."""
    weight = str(at(manifest, "metadata", "annotations").get("helm.sh/hook-weight"))
    return int(weight) if re.fullmatch(r"[+-]?[0-9]{1,18}", weight) else 0


def hooks_of(manifest: JSON) -> set[str]:
    """Return the events for which an object is a hook of Helm."""
    annotation = str(at(manifest, "metadata", "annotations").get("helm.sh/hook") or "")
    return {hook.strip().lower() for hook in annotation.split(",")} - {""}


def _phase(kind: str, owner: JSON) -> ReleasePhase:
    """Return when the Pods of a workload run. Those of a suspended workload, or of a hook such as `test`, never do."""
    hooks = hooks_of(owner)
    # Kueue resumes the Jobs that it admits.
    is_queued = kind == "Job" and "kueue.x-k8s.io/queue-name" in at(owner, "metadata", "labels")
    is_suspended = at(owner, "spec").get("suspend") is True and not is_queued
    if is_suspended or (hooks and hooks.isdisjoint(("pre-upgrade", "post-upgrade"))):
        return ReleasePhase.NEVER
    if hooks and kind in ("Job", "Pod"):  # Helm waits for the end of no other kind
        return ReleasePhase.BEFORE if "pre-upgrade" in hooks else ReleasePhase.AFTER
    # A CronJob's Pods start at its next scheduled time, so they are taken to run after the rollouts.
    return ReleasePhase.AFTER if kind == "CronJob" else ReleasePhase.ROLLOUT


def _strategy(kind: str, spec: JSON, path: str, complain: Complain) -> UpdatePolicy:
    """Read the strategy of a Deployment, StatefulSet or DaemonSet, with the API server's defaults and checks."""
    key, allowed, surge, unavailable = _ROLLING[kind]  # the last two are defaults, which the manifest may replace
    given = at(spec, key)
    names = [strategy.value for strategy in allowed]
    name = given.get("type") or Strategy.ROLLING.value
    if name not in names:
        complain(f"{path}.{key}.type", f"must be {' or '.join(names)}")  # and go on as for RollingUpdate
    elif name != Strategy.ROLLING.value:
        return UpdatePolicy(Strategy(name))
    rolling = at(given, "rollingUpdate")
    path = f"{path}.{key}.rollingUpdate"
    partition = None
    if kind != "StatefulSet":
        surge = _limit(rolling, "maxSurge", surge, path, complain)
    # With an explicit `type: RollingUpdate` alone, the API server adds no `rollingUpdate`, so there is no partition.
    elif given.get("rollingUpdate") is not None or not given.get("type"):
        partition = _limit(rolling, "partition", _NONE, path, complain).amount
    unavailable = _limit(rolling, "maxUnavailable", unavailable, path, complain)
    if not surge.amount and not unavailable.amount:
        complain(f"{path}.maxUnavailable", "must be above 0 if maxSurge is 0")
    if kind == "DaemonSet" and surge.amount and unavailable.amount:
        complain(f"{path}.maxUnavailable", "must be set to 0 if maxSurge is above 0")
    return UpdatePolicy(Strategy.ROLLING, surge, unavailable, partition)


def _limit(rolling: JSON, key: str, default: IntOrPercent, path: str, complain: Complain) -> IntOrPercent:
    """Read maxSurge, maxUnavailable or partition. Return `default` if the field is unset or invalid."""
    limit = IntOrPercent.parse(rolling.get(key))
    allows_percent = key != "partition"
    if limit is not None and (allows_percent or not limit.is_percent):
        return limit
    if rolling.get(key) is not None:
        alternative = ", or a percentage such as 25%" if allows_percent else ""
        complain(f"{path}.{key}", f"must be an integer of at least 0{alternative}")
    return default
