"""Chooses a preemption policy that matches the PriorityClass of a template or group.

Admission rejects a group whose policy differs from its class's policy. An omitted policy is normally taken from the
class, but v1.37 defaults it to PreemptLowerPriority. There, a group whose class has the policy Never must set Never
itself. If the caller passes the classes, the builder sets the policy before the template is stored and becomes
immutable.
"""

from berth.workload.admission import Forbidden, PriorityClasses
from berth.workload.builder.errors import BuilderError
from berth.workload.validation.priority import PREEMPT_LOWER_PRIORITY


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
        resolved = classes.resolve(class_name)
    except Forbidden as unknown:
        raise BuilderError(str(unknown)) from None
    wanted = resolved.preemption_policy or PREEMPT_LOWER_PRIORITY
    if policy not in (None, wanted):
        named = f"of PriorityClass {resolved.name!r}" if resolved.name else "where there is no PriorityClass"
        raise BuilderError(f"preemptionPolicy {policy!r} contradicts {wanted!r}, the policy {named}")
    # Without a name, `resolved` only stands in for "no class at all", so there is no policy to copy from it.
    return wanted if resolved.name else policy
