"""Reads from the manifest of a workload when and how it replaces its Pods.

The forecast of an upgrade needs both. How is the update strategy, such as RollingUpdate with a maxSurge of 25%. When
follows from Helm's hooks: a Job with `helm.sh/hook: pre-upgrade` runs to its end before the rollouts begin.
"""

import re
from dataclasses import replace
from enum import Enum, auto
from typing import Final, NamedTuple

import msgspec

from berth_server.objects.admitted_pods import admitted_spec
from berth_server.objects.faults import Faults
from berth_server.objects.frozen import Frozen
from berth_server.objects.json_values import JSON, Complain, at
from berth_server.objects.selectors import compile_selector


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

    @property
    def is_above_all(self) -> bool:
        """Whether the value is a percentage above 100."""
        return self.is_percent and self.amount > 100

    def of(self, pods: int, *, round_up: bool) -> int:
        """Return the number of Pods that this value means for a workload of `pods` Pods."""
        if not self.is_percent:
            return self.amount
        whole, rest = divmod(self.amount * pods, 100)
        return whole + 1 if rest and round_up else whole


_NO_PODS = IntOrPercent(0)
_ONE_POD = IntOrPercent(1)
_QUARTER = IntOrPercent(25, is_percent=True)


class RefusedUpdate(NamedTuple):
    """Why the API server would refuse an update, and what the user can do about it."""

    problem: str
    fix: str


class UpdatePolicy(Frozen):
    """How and when the Pods of a manifest replace the running Pods of the same workload."""

    strategy: Strategy
    max_surge: IntOrPercent = _NO_PODS
    max_unavailable: IntOrPercent = _NO_PODS
    partition: int | None = 0
    """For a StatefulSet: the number of ordinals that are not replaced.

    None if the API server would store no `rollingUpdate`. That differs from 0: during an update, the controller then
    gives some new Pods the old template.
    """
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
    """Whether the object is a hook of Helm or Argo CD. They delete a hook and create it anew, and never update it."""
    runs_twice: bool = False
    """Whether the object is a hook both before and after the rollouts."""
    is_merged: bool = False
    """Whether the manifest comes from an API server, which has merged in the fields that others have set."""
    starts_early: bool = False
    """Whether the object is a pre-upgrade hook of any kind, even a DaemonSet, for which Helm does not wait."""
    hook_weight: int = 0
    admitted: bytes = b""
    """The kind and spec as JSON, with the template as admission has changed it. Empty unless a Pod had a dry run."""
    refusal: RefusedUpdate | None = None
    """A mistake for which the API server refuses the manifest, whether or not the workload exists."""

    def with_new_revision(self) -> "UpdatePolicy":
        """Return the policy with a template that equals no stored one, as `kubectl rollout restart` makes it."""
        template = msgspec.json.decode(self.template)
        metadata = at(template, "metadata")
        annotations = at(metadata, "annotations") | {"kubectl.kubernetes.io/restartedAt": "now"}
        restarted = at(template) | {"metadata": metadata | {"annotations": annotations}}
        return replace(self, template=msgspec.json.encode(restarted))


class _StrategyRules(Frozen):
    """What the API server allows, and what it sets by default, in the update strategy of one kind."""

    field: str
    """The field of the spec that has the strategy."""
    allowed: tuple[Strategy, ...]
    default_surge: IntOrPercent
    default_unavailable: IntOrPercent


_STRATEGY_RULES: Final = {
    "Deployment": _StrategyRules("strategy", (Strategy.ROLLING, Strategy.RECREATE), _QUARTER, _QUARTER),
    "StatefulSet": _StrategyRules("updateStrategy", tuple(Strategy), _NO_PODS, _ONE_POD),
    "DaemonSet": _StrategyRules("updateStrategy", (Strategy.ROLLING, Strategy.ON_DELETE), _NO_PODS, _ONE_POD),
}
_UPGRADE_HOOKS: Final = ("pre-upgrade", "post-upgrade")
APPS_KINDS: Final = (*_STRATEGY_RULES, "ReplicaSet")
REPLICA_SETS: Final = ("ReplicaSet", "ReplicationController")


def read_update_policy(owner: JSON, field: str, complain: Complain, *, as_resumed: bool = False) -> UpdatePolicy:
    """Return the policy of a workload's manifest. `field` is the manifest's path, which begins each complaint.

    With `as_resumed`, a suspended Job or CronJob runs like any other.
    """
    kind = str(owner.get("kind"))
    spec = at(owner, "spec")
    policy = _read_strategy(kind, spec, f"{field}.spec", complain)

    first_ordinal = at(spec, "ordinals").get("start")
    annotations = at(owner, "metadata", "annotations")
    hooks = hooks_of(owner)
    admitted = admitted_spec(owner)
    is_suspended = _stays_suspended(kind, owner) and not as_resumed
    phase = ReleasePhase.NEVER if is_suspended else _release_phase(kind, owner)
    return replace(
        policy,
        first_ordinal=first_ordinal if type(first_ordinal) is int else 0,
        is_parallel=spec.get("podManagementPolicy") == "Parallel",
        is_paused=spec.get("paused") is True,
        phase=phase,
        template=msgspec.json.encode(spec.get("template")),
        spec=msgspec.json.encode(spec | {"template": None}),
        is_hook="helm.sh/hook" in annotations or "argocd.argoproj.io/hook" in annotations,
        runs_twice=hooks.issuperset(_UPGRADE_HOOKS),
        is_merged=bool(at(owner, "metadata").get("uid")),  # only an API server gives an object a UID
        starts_early="pre-upgrade" in hooks,
        hook_weight=_hook_weight(owner),
        admitted=msgspec.json.encode({"kind": kind, "spec": admitted}) if admitted else b"",
        refusal=refusal_of_manifest(owner),
    )


def refusal_of_manifest(owner: JSON) -> RefusedUpdate | None:
    """Find a mistake that a manifest has by itself. Follows `ValidateDeploymentSpec` and `ValidateStatefulSetSpec`."""
    kind = str(owner.get("kind"))
    if kind not in APPS_KINDS:
        return None
    spec = at(owner, "spec")
    mistakes: dict[str, str] = {}
    strategy = _read_strategy(kind, spec, "spec", mistakes.__setitem__).strategy
    for path, problem in mistakes.items():
        # Without the feature gate MaxUnavailableStatefulSet, the API server drops that field before it validates.
        if kind != "StatefulSet" or not path.endswith(".maxUnavailable"):
            return RefusedUpdate(f"{path} {problem}", "correct the strategy")
    if forbids_rolling_update(kind, strategy):
        field = _STRATEGY_RULES[kind].field
        if at(spec, field).get("rollingUpdate") is not None:
            return RefusedUpdate(f"{strategy.value} allows no rollingUpdate", f"remove spec.{field}.rollingUpdate")

    selector = compile_selector(at(spec, "selector"), "", Faults())
    labels = {name: str(value or "") for name, value in at(spec, "template", "metadata", "labels").items()}
    if selector is not None and not selector.matches(labels):
        problem = "spec.selector does not match the template"
        return RefusedUpdate(problem, "give the template the labels of the selector")
    return None


def forbids_rolling_update(kind: str, strategy: Strategy) -> bool:
    """Whether the field `rollingUpdate` must be absent. A DaemonSet may have it with any strategy."""
    return kind in ("Deployment", "StatefulSet") and strategy is not Strategy.ROLLING


# --- when: hooks ---------------------------------------------------------------------------------------------------


def _hook_weight(manifest: JSON) -> int:
    """Return the weight that orders a hook of Helm. As in Helm, a weight that is no integer counts as 0."""
    weight = str(at(manifest, "metadata", "annotations").get("helm.sh/hook-weight"))
    return int(weight) if re.fullmatch(r"[+-]?[0-9]{1,18}", weight) else 0


def hooks_of(manifest: JSON) -> set[str]:
    """Return the events for which an object is a hook of Helm."""
    annotation = str(at(manifest, "metadata", "annotations").get("helm.sh/hook") or "")
    hooks = {hook.strip().lower() for hook in annotation.split(",")}
    hooks.discard("")
    return hooks


def _release_phase(kind: str, owner: JSON) -> ReleasePhase:
    """Return when the Pods of a workload run, unless it is suspended."""
    hooks = hooks_of(owner)
    if hooks and hooks.isdisjoint(_UPGRADE_HOOKS):
        return ReleasePhase.NEVER  # for example, the hook `test`
    if hooks and kind in ("Job", "Pod"):  # Helm waits for the end of no other kind
        return ReleasePhase.BEFORE if "pre-upgrade" in hooks else ReleasePhase.AFTER

    # A CronJob's Pods start at its next scheduled time, so they are taken to run after the rollouts.
    return ReleasePhase.AFTER if kind == "CronJob" else ReleasePhase.ROLLOUT


def _stays_suspended(kind: str, owner: JSON) -> bool:
    is_resumed_by_kueue = kind == "Job" and "kueue.x-k8s.io/queue-name" in at(owner, "metadata", "labels")
    return at(owner, "spec").get("suspend") is True and not is_resumed_by_kueue


# --- how: the strategy ---------------------------------------------------------------------------------------------


def _read_strategy(kind: str, spec: JSON, spec_path: str, complain: Complain) -> UpdatePolicy:
    """Read the update strategy, with the API server's defaults and checks."""
    if kind in REPLICA_SETS:
        return UpdatePolicy(Strategy.ON_DELETE)  # they keep their Pods
    rules = _STRATEGY_RULES.get(kind)
    if rules is None:
        return UpdatePolicy(Strategy.RECREATE)  # a kind without a strategy, such as a Job

    stated = at(spec, rules.field)
    path = f"{spec_path}.{rules.field}"
    strategy = _read_strategy_type(stated, rules, path, complain)
    if strategy is not Strategy.ROLLING:
        return UpdatePolicy(strategy)
    return _read_rolling_update(kind, stated, f"{path}.rollingUpdate", complain)


def _read_strategy_type(stated: JSON, rules: _StrategyRules, path: str, complain: Complain) -> Strategy:
    """Read `type`. Return RollingUpdate if the field is unset or invalid."""
    name = stated.get("type") or Strategy.ROLLING.value
    allowed_names = [strategy.value for strategy in rules.allowed]
    if name in allowed_names:
        return Strategy(name)
    complain(f"{path}.type", f"must be {' or '.join(allowed_names)}")
    return Strategy.ROLLING


def _read_rolling_update(kind: str, stated: JSON, path: str, complain: Complain) -> UpdatePolicy:
    rules = _STRATEGY_RULES[kind]
    rolling = at(stated, "rollingUpdate")
    if kind == "StatefulSet":
        surge = rules.default_surge  # a StatefulSet has no maxSurge
        partition = _read_partition(stated, path, complain)
    else:
        surge = _read_limit(rolling, "maxSurge", rules.default_surge, path, complain)
        partition = None
    unavailable = _read_limit(rolling, "maxUnavailable", rules.default_unavailable, path, complain)

    if not surge.amount and not unavailable.amount:
        complain(f"{path}.maxUnavailable", "must be above 0 if maxSurge is 0")
    if kind == "DaemonSet" and surge.amount and unavailable.amount:
        complain(f"{path}.maxUnavailable", "must be set to 0 if maxSurge is above 0")
    if unavailable.is_above_all:
        complain(f"{path}.maxUnavailable", "must not be above 100%")
    if kind == "DaemonSet" and surge.is_above_all:
        complain(f"{path}.maxSurge", "must not be above 100%")
    return UpdatePolicy(Strategy.ROLLING, surge, unavailable, partition)


def _read_partition(stated: JSON, path: str, complain: Complain) -> int | None:
    """Read the partition of a StatefulSet. Return 0 if the field is unset or invalid."""
    if stated.get("type") and stated.get("rollingUpdate") is None:
        return None  # with an explicit `type: RollingUpdate` alone, the API server adds no `rollingUpdate`
    value = at(stated, "rollingUpdate").get("partition")
    if type(value) is int and value >= 0:
        return value
    if value is not None:
        complain(f"{path}.partition", "must be an integer of at least 0")
    return 0


def _read_limit(rolling: JSON, key: str, default: IntOrPercent, path: str, complain: Complain) -> IntOrPercent:
    """Read maxSurge or maxUnavailable. Return `default` if the field is unset or invalid."""
    value = rolling.get(key)
    limit = IntOrPercent.parse(value)
    if limit is not None:
        return limit
    if value is not None:
        complain(f"{path}.{key}", "must be an integer of at least 0, or a percentage such as 25%")
    return default
