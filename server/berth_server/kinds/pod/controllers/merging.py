"""Finds the placement rules that a running template has and a manifest lacks.

An upgrade keeps those that were set by hand, and removes those of the last release. The state does not show which is
which, so a forecast from a bare manifest tries both.
"""

from typing import Any, Final

from berth_server.kinds.pod.simulation.admission.values import at, containers, entries
from berth_server.objects.template import JSON

_RULES: Final = (
    *("nodeSelector", "affinity", "tolerations", "topologySpreadConstraints"),
    *("priorityClassName", "runtimeClassName", "hostNetwork", "resources"),
)


def keep_omitted(spec: JSON, running: JSON) -> list[str]:
    """Add to the spec of a Pod what it lacks of the running one. Return the names of those fields."""
    kept = [rule for rule in _RULES if _keep(spec, rule, running.get(rule))]
    stated = {str(container.get("name")): container for container in containers(spec)}
    for container in entries(running.get("containers")):
        name = str(container.get("name"))
        if name not in stated:
            spec["containers"] = [*entries(spec.get("containers")), container]
            kept.append(f"container {name}")
        elif _keep(stated[name], "resources", container.get("resources")):
            kept.append(f"resources of {name}")
    return kept


def _keep(parent: JSON, key: str, running: Any) -> bool:
    if isinstance(parent.get(key), dict):
        kept = [inner for inner, value in at(running).items() if _keep(parent[key], inner, value)]
        return bool(kept)
    if parent.get(key) is not None or running in (None, {}, []):
        return False
    parent[key] = running
    return True
