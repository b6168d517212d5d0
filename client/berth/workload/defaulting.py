"""The defaults that the API server applies while decoding, before admission. Templates get no defaults."""

from msgspec.structs import replace

from berth.workload.gates import Gate
from berth.workload.models import (
    AnyObject,
    CompositePodGroup,
    DisruptionMode,
    Empty,
    Pod,
    PodGroup,
    PriorityClass,
    Workload,
)
from berth.workload.releases import Release
from berth.workload.validation.scheduling import PREEMPT_LOWER_PRIORITY

_SINGLE = DisruptionMode(single=Empty())


def default(new: AnyObject, release: Release, gates: frozenset[Gate]) -> AnyObject:
    """Fill in unset fields. A group gets `disruptionMode: {single: {}}` and, in v1.37, `PreemptLowerPriority`.

    Defaults apply to updates and stored objects too. An update may therefore omit a field whose stored value is the
    default.
    """
    if isinstance(new, Workload | Pod):
        return new
    if isinstance(new, PriorityClass):
        policy = PREEMPT_LOWER_PRIORITY if new.preemption_policy is None else new.preemption_policy
        return replace(new, preemption_policy=policy)
    filled: dict[str, object] = {}
    if new.spec.disruption_mode is None:
        filled["disruption_mode"] = _SINGLE
    defaults_policy = release.defaults_preemption_policy and Gate.PREEMPTION_POLICY in gates
    if defaults_policy and new.spec.preemption_policy is None:
        filled["preemption_policy"] = PREEMPT_LOWER_PRIORITY
    return _with_spec(new, filled)


def _with_spec(group: PodGroup | CompositePodGroup, filled: dict[str, object]) -> PodGroup | CompositePodGroup:
    # The two branches are alike. They are separate so that mypy knows which type of spec goes with which group.
    if isinstance(group, PodGroup):
        return replace(group, spec=replace(group.spec, **filled))
    return replace(group, spec=replace(group.spec, **filled))
