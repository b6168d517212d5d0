"""Detects an update that changes an immutable scheduling setting. Each controller chooses which are immutable.

Only the user's old and new input is compared, because the old item's defaults and callbacks are unknown.
"""

from collections.abc import Iterator

from berth.workload.builder.item import SchedulingConfig, WorkloadItem
from berth.workload.builder.options import Frozen
from berth.workload.builder.resolve import user_config
from berth.workload.models import PodGroupSchedulingPolicy


def changed(new: WorkloadItem, old: WorkloadItem) -> frozenset[Frozen]:
    """Return the parts that differ between two versions of an item. An empty block equals an omitted one."""
    new_config = user_config(new.input)
    old_config = user_config(old.input)
    return frozenset(_changed_parts(new_config, old_config, composite=new.is_composite))


def _changed_parts(new: SchedulingConfig, old: SchedulingConfig, *, composite: bool) -> Iterator[Frozen]:
    if _policy_variant(new.policy) != _policy_variant(old.policy):
        yield Frozen.POLICY_VARIANT
    elif composite and new.policy != old.policy:  # only the count differs; a leaf's count may always change
        yield Frozen.MIN_GROUP_COUNT
    if new.constraints != old.constraints:
        yield Frozen.CONSTRAINTS
    if new.disruption_mode != old.disruption_mode:
        yield Frozen.DISRUPTION_MODE
    if new.resource_claims != old.resource_claims:
        yield Frozen.RESOURCE_CLAIMS


def _policy_variant(policy: PodGroupSchedulingPolicy | None) -> str | None:
    """Return "basic" or "gang", or None for an omitted policy. A change of the count keeps the variant."""
    if policy is None:
        return None
    return "basic" if policy.gang is None else "gang"
