"""Chooses a preemption policy that matches the PriorityClass of a template or group.

Admission rejects a group whose policy differs from its class's policy. An omitted policy is normally taken from the
class, but v1.37 defaults it to PreemptLowerPriority. There, a group whose class has the policy Never must set Never
itself. If the caller passes the classes, the builder sets the policy before the template is stored and becomes
immutable.
"""

from berth.workload.admission import Forbidden, PriorityClasses
from berth.workload.builder.errors import BuilderError
from berth.workload.validation.scheduling import PREEMPT_LOWER_PRIORITY


def agreed_policy(class_name: str, policy: str | None, classes: PriorityClasses | None) -> str | None:
    """Return the policy to write: `policy` if it is set, else the class's policy, else None.

    Args:
        class_name: the PriorityClass; empty for the cluster's default class, if there is one.
        policy: the configured policy, or None.
        classes: the cluster's classes, or None if the caller does not know them.

    Raises:
        BuilderError: there is no such class, or `policy` conflicts with it.
    """
    if classes is None:
        return policy
    try:
        priority_class = classes.resolve(class_name)
    except Forbidden as unknown_class:
        raise BuilderError(str(unknown_class)) from None

    # If no class is named and the cluster has no default class, `resolve` returns a placeholder without a name.
    has_class = bool(priority_class.name)
    class_policy = priority_class.preemption_policy or PREEMPT_LOWER_PRIORITY
    if policy is not None and policy != class_policy:
        origin = f"of PriorityClass {priority_class.name!r}" if has_class else "where there is no PriorityClass"
        raise BuilderError(f"preemptionPolicy {policy!r} contradicts {class_policy!r}, the policy {origin}")
    return class_policy if has_class else policy
