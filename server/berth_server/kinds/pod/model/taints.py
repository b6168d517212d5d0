"""Parses and matches taints and tolerations, by the rules of `Toleration.ToleratesTaint` in k8s.io/api.

For advice and simulations, each taint also gets a `TaintRole` from its key. For example, a toleration is good advice
for `nvidia.com/gpu`, which dedicates a Node, but not for `node.kubernetes.io/not-ready`.
"""

import re
from collections.abc import Iterable, Sequence
from dataclasses import field
from enum import Enum, auto
from typing import Any, Final

from berth_server.kinds.pod.model.node_selectors import parse_int64
from berth_server.kinds.pod.model.untyped import as_list
from berth_server.objects.faults import Faults
from berth_server.objects.frozen import Frozen, read_only
from berth_server.objects.resources import REMOVAL_TAINTS

NO_SCHEDULE: Final = "NoSchedule"
NO_EXECUTE: Final = "NoExecute"
PREFER_NO_SCHEDULE: Final = "PreferNoSchedule"
INVALID_TOLERATION: Final = "InvalidToleration"
INVALID_TAINT: Final = "InvalidTaint"

_EFFECTS: Final = ("", NO_SCHEDULE, PREFER_NO_SCHEDULE, NO_EXECUTE)
_OPERATORS: Final = ("", "Equal", "Exists", "Lt", "Gt")
_DECIMAL: Final = re.compile(r"0|-?[1-9][0-9]*")
_MAX_TOLERATIONS: Final = 256

PREEMPTING: Final = "status-taint.cluster-autoscaler.kubernetes.io/berth-preempting"
"""The key of a preemption's taint. With this prefix, Cluster Autoscaler leaves it out of its model of a new Node."""
CONTROL_PLANE_KEYS: Final = frozenset(
    f"node-role.kubernetes.io/{role}" for role in ("control-plane", "controlplane", "master", "etcd")
)
"""The keys of the labels and taints of control-plane Nodes."""
_CONDITION_PREFIX: Final = "node.kubernetes.io/"
"""The prefix of the taints that Kubernetes sets for a Node's conditions, and for a cordon."""
_STARTUP_KEYS: Final = re.compile(
    r"(not-?ready|/uninitialized|/unregistered)$"
    r"|^(startup|ignore)-taint\.cluster-autoscaler\."
    r"|^readiness\.k8s\.io/",
    re.IGNORECASE,
)
"""Matches the keys of the taints that a Node starts with.

An agent, such as Cilium's, or a controller removes such a taint once the Node is set up.
"""
_TRANSITION_PREFIXES: Final = (
    "node.cloudprovider.kubernetes.io/",
    "status-taint.cluster-autoscaler.kubernetes.io/",
    "DeletionCandidateOfClusterAutoscaler",
    *REMOVAL_TAINTS,
)
"""The prefixes of the taints with which clouds and autoscalers mark a Node that is coming or going."""


class TaintRole(Enum):
    """What a taint says about its Node."""

    DEDICATED = auto()
    """The Node is for the Pods that tolerate the taint."""
    CONTROL_PLANE = auto()
    CONDITION = auto()
    """The Node is unhealthy."""
    CORDON = auto()
    TRANSITION = auto()
    """The Node is starting, being removed, or being cleared for a preemptor."""


LASTING: Final = (TaintRole.DEDICATED, TaintRole.CONTROL_PLANE)
"""The roles of the taints that a whole node group has. The others describe one Node at one time."""


@read_only
class Taint:
    """One taint of a Node."""

    key: str
    value: str
    effect: str
    time_added: str = field(default="", compare=False)
    """Kept only to be written back, because a patch replaces all taints of a Node."""

    @property
    def repels(self) -> bool:
        """Whether the taint rejects Pods that do not tolerate it."""
        return self.effect in (NO_SCHEDULE, NO_EXECUTE)

    @property
    def role(self) -> TaintRole:
        """What the taint says about its Node."""
        if self.key in CONTROL_PLANE_KEYS or self.key == "CriticalAddonsOnly":
            return TaintRole.CONTROL_PLANE
        if self.key == UNSCHEDULABLE.key:
            return TaintRole.CORDON
        if self.key.startswith(_CONDITION_PREFIX):
            return TaintRole.CONDITION
        if self.key.startswith(_TRANSITION_PREFIXES) or _STARTUP_KEYS.search(self.key):
            return TaintRole.TRANSITION
        return TaintRole.DEDICATED

    @property
    def is_defect(self) -> bool:
        """Whether the taint says that the Node does not work, as opposed to what somebody has decided about it."""
        return self.role is TaintRole.CONDITION or bool(_STARTUP_KEYS.search(self.key))

    @property
    def condition(self) -> str:
        """The state for which Kubernetes has set the taint, such as `NotReady`, or ""."""
        if not self.key.startswith(_CONDITION_PREFIX):
            return ""
        name = self.key.removeprefix(_CONDITION_PREFIX)
        return name.title().replace("-", "")  # `not-ready` becomes `NotReady`

    def __str__(self) -> str:
        return f"{self.key}={self.value}:{self.effect}" if self.value else f"{self.key}:{self.effect}"


class Toleration(Frozen):
    """One toleration. An empty key matches every key, and an empty effect matches every effect."""

    key: str
    operator: str
    value: str
    effect: str

    def tolerates(self, taint: Taint) -> bool:
        """Whether the toleration matches the taint. A stored Pod has Lt or Gt only if their feature gate is on."""
        if self.effect and self.effect != taint.effect:
            return False
        if self.key and self.key != taint.key:
            return False
        if self.operator in ("", "Equal"):
            return self.value == taint.value
        if self.operator == "Exists":
            return True

        # The operator is Gt or Lt.
        number = _strict_integer(taint.value)
        bound = _strict_integer(self.value)
        if number is None or bound is None:
            return False
        return number > bound if self.operator == "Gt" else number < bound


def _strict_integer(text: str) -> int | None:
    """Parse an integer without a plus sign or a leading zero. Return None for any other text."""
    return parse_int64(text) if _DECIMAL.fullmatch(text) else None


UNSCHEDULABLE: Final = Taint("node.kubernetes.io/unschedulable", "", NO_SCHEDULE)
"""The taint that a cordoned Node is assumed to have, even before the node controller adds it."""
IGNORES_PREEMPTING: Final = Toleration(PREEMPTING, "Exists", "", NO_SCHEDULE)


def tolerated(taint: Taint, tolerations: Iterable[Toleration]) -> bool:
    """Whether any of the tolerations matches the taint."""
    return any(toleration.tolerates(taint) for toleration in tolerations)


def first_untolerated(taints: Sequence[Taint], tolerations: Sequence[Toleration]) -> Taint | None:
    """Return the first NoSchedule or NoExecute taint that is not tolerated."""
    for taint in taints:
        if taint.repels and not tolerated(taint, tolerations):
            return taint
    return None


def parse_tolerations(raw: Any, faults: Faults) -> tuple[Toleration, ...]:
    """Read `spec.tolerations`."""
    path = "spec.tolerations"
    entries = as_list(raw, path, faults)
    if len(entries) > _MAX_TOLERATIONS:
        faults.invalid(INVALID_TOLERATION, path, f"{len(entries)} tolerations; the limit is {_MAX_TOLERATIONS}")
        return ()
    tolerations = [_parse_toleration(entry, f"{path}[{index}]", faults) for index, entry in enumerate(entries)]
    return tuple(toleration for toleration in tolerations if toleration is not None)


def parse_taints(raw: Any, faults: Faults) -> tuple[Taint, ...]:
    """Read `spec.taints` of a Node."""
    path = "spec.taints"
    entries = as_list(raw, path, faults)
    taints = [_parse_taint(entry, f"{path}[{index}]", faults) for index, entry in enumerate(entries)]
    return tuple(taint for taint in taints if taint is not None)


def _parse_taint(raw: Any, path: str, faults: Faults) -> Taint | None:
    """Read one taint. Report a fault and return None if it is malformed."""
    texts = _string_fields(raw, ("key", "value", "effect"), path, faults)
    if texts is None:
        return None
    key, value, effect = texts
    if not key or not effect or effect not in _EFFECTS:
        faults.invalid(INVALID_TAINT, path, "a taint needs a key and a known effect")
        return None
    time_added = raw.get("timeAdded")
    return Taint(key, value, effect, time_added if isinstance(time_added, str) else "")


def _parse_toleration(raw: Any, path: str, faults: Faults) -> Toleration | None:
    """Read one toleration. Report a fault and return None if it is malformed."""
    texts = _string_fields(raw, ("key", "operator", "value", "effect"), path, faults)
    if texts is None:
        return None
    key, operator, value, effect = texts
    if operator not in _OPERATORS:
        faults.unsupported(f"{path}.operator", operator)
        return None
    if effect not in _EFFECTS:
        faults.unsupported(f"{path}.effect", effect)
        return None
    if not key and operator != "Exists":
        faults.invalid(INVALID_TOLERATION, f"{path}.operator", "a toleration without a key needs operator Exists")
        return None
    return Toleration(key, operator, value, effect)


def _string_fields(raw: Any, names: Sequence[str], path: str, faults: Faults) -> list[str] | None:
    """Return the named string fields of an object, with "" for an absent one. None if a type is wrong."""
    if not isinstance(raw, dict):
        faults.unsupported(path, raw)
        return None
    for name in names:
        if not isinstance(raw.get(name), str | None):
            faults.unsupported(f"{path}.{name}", raw[name])
            return None
    return [raw.get(name) or "" for name in names]
