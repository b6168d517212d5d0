"""Parses topology spread constraints. Counting the matching Pods is left to the plugins.

The input is unvalidated JSON. Each parser gets the `path` of its field, and reports errors with it to `faults`.
"""

from collections.abc import Mapping
from typing import Any, Final

from berth_server.kinds.pod.model.affinity import DeclaringPod, with_pod_labels
from berth_server.kinds.pod.model.untyped import as_mapping, as_strings, terms_with_paths
from berth_server.objects.faults import Faults
from berth_server.objects.frozen import Frozen
from berth_server.objects.selectors import Operator, Selector, compile_selector

INVALID_SPREAD: Final = "InvalidTopologySpread"
_MAX_INT32: Final = 2**31 - 1


class Spread(Frozen):
    """One topology spread constraint."""

    topology_key: str
    max_skew: int
    selector: Selector
    min_domains: int = 1
    honors_affinity: bool = True
    """Count only the Nodes that the Pod selects (nodeAffinityPolicy: Honor)."""
    honors_taints: bool = False
    """Count only the Nodes whose taints the Pod tolerates (nodeTaintsPolicy: Honor)."""


def parse_spreads(
    raw: Any, pod: DeclaringPod, faults: Faults, path: str = "spec.topologySpreadConstraints"
) -> tuple[tuple[Spread, ...], tuple[Spread, ...]]:
    """Parse `spec.topologySpreadConstraints` into the DoNotSchedule and the ScheduleAnyway constraints."""
    required = []
    preferred = []
    for raw_entry, entry_path in terms_with_paths(raw, path, faults):
        entry = as_mapping(raw_entry, entry_path, faults)
        spread = _parse_spread(entry, entry_path, pod, faults)
        if spread is None:
            continue
        match entry.get("whenUnsatisfiable"):
            case "DoNotSchedule":
                required.append(spread)
            case "ScheduleAnyway":
                preferred.append(spread)
            case other:
                faults.unsupported(f"{entry_path}.whenUnsatisfiable", other)
    return tuple(required), tuple(preferred)


def _parse_spread(raw: Mapping[str, Any], path: str, pod: DeclaringPod, faults: Faults) -> Spread | None:
    """Parse one constraint, or return None if it is malformed."""
    topology_key = raw.get("topologyKey")
    if not isinstance(topology_key, str) or not topology_key:
        faults.invalid(INVALID_SPREAD, f"{path}.topologyKey", "a topology key is required")
        return None

    max_skew = _parse_positive(raw.get("maxSkew"), f"{path}.maxSkew", faults)
    min_domains: int | None = 1
    if raw.get("minDomains") is not None:
        min_domains = _parse_positive(raw["minDomains"], f"{path}.minDomains", faults)
    selector = compile_selector(raw.get("labelSelector"), f"{path}.labelSelector", faults)
    match_keys = as_strings(raw.get("matchLabelKeys"), f"{path}.matchLabelKeys", faults)
    honors_affinity = _parse_policy(raw.get("nodeAffinityPolicy"), f"{path}.nodeAffinityPolicy", faults, default=True)
    honors_taints = _parse_policy(raw.get("nodeTaintsPolicy"), f"{path}.nodeTaintsPolicy", faults, default=False)
    if max_skew is None or min_domains is None or selector is None or honors_affinity is None or honors_taints is None:
        return None

    full_selector = with_pod_labels(selector, match_keys, Operator.IN, pod)
    return Spread(topology_key, max_skew, full_selector, min_domains, honors_affinity, honors_taints)


def _parse_positive(raw: Any, path: str, faults: Faults) -> int | None:
    if isinstance(raw, int) and not isinstance(raw, bool) and 1 <= raw <= _MAX_INT32:
        return raw
    faults.invalid(INVALID_SPREAD, path, "a whole number of at least 1 is required")
    return None


def _parse_policy(raw: Any, path: str, faults: Faults, *, default: bool) -> bool | None:
    """Parse a node inclusion policy: True for Honor, False for Ignore, and None if it is malformed."""
    if raw is None:
        return default
    if raw == "Honor":
        return True
    if raw == "Ignore":
        return False
    faults.unsupported(path, raw)
    return None
